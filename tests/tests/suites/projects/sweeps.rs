//! `--each`, `--each-line` and `--each-row`.

use std::process::Command;

use serde_json::Value;
use tests::cluster::{Client, Cluster};
use tests::process::{Ran, assert_has, binary};

/// Runs a Bash script in an empty directory. `r` is raftsman, and `run` is `job run` with an image.
fn sh(client: Option<&Client>, script: &str) -> Ran {
    let functions = r#"r() { "$EXE" "$1" "$2" -n "$NS" "${@:3}"; }; run() { r job run --image busybox "$@"; }"#;
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("bash");
    command.args(["-ec", &format!("{functions}\n{script}")]).current_dir(&directory);
    command.env("EXE", binary("raftsman")).env("NS", client.map_or("default", |client| &client.namespace));
    Ran::run(command.env("RAFTSMAN_KUBECONFIG", client.map_or("/dev/null".to_owned(), Client::kubeconfig)))
}

#[test]
fn each_task_gets_its_row_as_text_in_the_order_of_the_flags() {
    let client = Cluster::shared("sweep-rows");
    let script = r#"printf 'a;b\r\n007;$$\r\n1e-3;$(HOME)\r\n' > t.csv; echo 'x y' > lines
        run --each-row t.csv --each N=1..2 --each-line L=- -e 'E=<$(N)>' < lines \
            -- sh -c 'echo "$JOB_COMPLETION_INDEX $a $1 $E $L"' sh '$(b)'"#;
    let ran = sh(Some(&client), script);
    assert!(!ran.stderr.contains("Warning"), "{ran}");
    assert_has(
        &ran.ok(),
        &["0 007 $$ <1> x y", "1 007 $$ <2> x y", "2 1e-3 $(HOME) <1> x y", "3 1e-3 $(HOME) <2> x y"],
    );
}

#[test]
fn a_cron_job_keeps_its_table_and_one_row_is_an_array() {
    let client = Cluster::shared("sweep-cron");
    let script = r#"r cron create c --schedule @yearly --image busybox --each X=only --collect out -- sh -c 'echo $X > out'
        r cron run c; job=$(r job list -o name); r job wait $job; r job download $job; grep -H . */0/out"#;
    assert_has(&sh(Some(&client), script).ok(), &["/0/out:only"]);
}

#[test]
fn a_sweep_is_an_array_with_another_template() {
    for flags in ["--parallel 2 --queue q --retries 1 --after a=IndexComplete", "--gang --restart-all"] {
        let dry_run = |tasks| sh(None, &format!("run --name n --dry-run -o json {flags} {tasks}"));
        let ran = dry_run("--each A=x,y --each B=1..3");
        assert_has(&ran.stderr, &["6 tasks", "index 3: A=y B=1"]);
        let [mut sweep, mut array] = [ran, dry_run("--array 6")].map(|ran| ran.ok().parse::<Value>().unwrap());
        let [template, _] = [&mut sweep, &mut array].map(|job| job["spec"]["template"].take());
        assert!(template["spec"]["containers"][0]["envUpload"].is_string(), "{template}");
        assert_eq!(sweep, array);
    }
}

#[test]
fn an_invalid_sweep_fails_before_any_request() {
    for (flags, message) in [
        ("--each A=1..1000 --each B=1..1000 --each C=1..1000", "limit is 100000"),
        ("--each A=1 --each A=2", "A is used twice"),
        ("--each A=1 -e A=2", "A is also set"),
        ("--each OUTPUT_A=1 --after a", "OUTPUT_A is also set"),
        ("--each A=1 --array 2", "cannot be used with"),
        ("--each LINENO=7", "LINENO is reserved"),
        (r"--each-row - <<< $'Samples;\nsample id;b\nx;y'", "remove line 1 if it is a title"),
        ("--each A=1 -it", "cannot be used with"),
        ("--each-line A=- -i <<< x", "also reads stdin"),
        ("--each-line A=- --each-row /dev/stdin <<< x", "also reads stdin"),
        ("--each-line A=- < <(yes)", "larger than 32 MiB"),
        ("--each A=$(printf %070000d 0) --dry-run", "longer than 64 KiB"),
    ] {
        assert_has(&sh(None, &format!("run {flags}")).fails(2), &[message]);
    }
}

#[test]
fn a_variable_that_nothing_sets_casts_doubt_on_the_header() {
    for (flag, warns) in [("", true), ("-e who=me", false), ("--each who=me", false)] {
        let ran = sh(None, &format!(r"run --each-row - {flag} --dry-run -- sh -c 'echo $who' <<< $'ann\nbob'"));
        assert_eq!(ran.stderr.contains("uses $who, but line 1 is the header (ann)"), warns, "{ran}");
        ran.ok();
    }
}

#[test]
fn the_setup_script_of_python_causes_no_warning() {
    let ran = sh(None, "run --python 3.13 --each FILE=a --each key=b --dry-run -- python -V");
    assert!(!ran.stderr.contains("Warning"), "{ran}");
    ran.ok();
}

#[test]
fn a_retry_with_new_files_says_what_it_keeps() {
    let client = Cluster::shared("sweep-upload");
    let script = r#"touch file; for flag in each=A=1 label=python.raftsman.io/id=1; do
            run --name ${flag%%=*} --$flag --upload . -- sh -c 'echo No. > /dev/termination-log; false' || true
            r job why ${flag%%=*}; r job retry ${flag%%=*} --upload . 2>&1
        done"#;
    let expected = [
        "No; failed indexes",
        "keeps the sweep's parameters",
        "run the Python code again",
        "functions that the script defines",
    ];
    assert_has(&sh(Some(&client), script).ok(), &expected);
}
