//! The parameters of a sweep's tasks in logs, `job why` and downloads.

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has, binary};

/// Runs Bash scripts in one directory. `r` is raftsman, and `run SCRIPT FLAGS` runs the Job `train`.
fn shell(client: &Client) -> impl Fn(&str) -> Ran {
    let directory = tempfile::tempdir().unwrap();
    move |script| {
        let functions = r#"r() { "$EXE" "$1" "$2" -n "$NS" "${@:3}"; }
            run() { r job run --name train "${@:2}" --image busybox -- sh -ec "$1"; }"#;
        let mut command = Command::new("bash");
        command.args(["-ec", &format!("{functions}\n{script}")]).current_dir(&directory);
        command.env("EXE", binary("raftsman")).env("NS", &client.namespace);
        Ran::run(command.env("RAFTSMAN_KUBECONFIG", client.kubeconfig()))
    }
}

#[test]
fn parameters_follow_a_task_through_a_retry_and_into_the_history() {
    let client = Cluster::shared("parameters-shown");
    let sh = shell(&client);
    let ran = sh(r#"printf 'X,CODE\n-1,0\n007,3\n=a\033[2J,4\n1e-3,3\n' > rows.csv
        run 'echo hi | tee out; [ "$FIXED" = $CODE ] || exit $CODE' --each-row rows.csv --collect out"#);
    assert_has(&ran.stdout, &[" X=-1 CODE=0] hi\n", r" X==a\x1b[2J CODE=4] hi"]);
    assert_has(&ran.fails(3), &["index 1 (X=007 CODE=3): the command exited"]);
    let last = r"index 2 (X==a\x1b[2J CODE=4): exit 4";
    assert_has(
        &sh("r job why train").ok(),
        &["index 1 (X=007 CODE=3): exit 3", last, "index 3 (X=1e-3 CODE=3): exit 3"],
    );
    let why: Value = serde_json::from_str(&sh("r job why train -o json").ok()).unwrap();
    assert_eq!(why["failedTasks"][0], json!({"index": 1, "parameters": {"X": "007", "CODE": "3"}, "cause": "exit 3"}));
    let list = |state| {
        format!("index,state,X,CODE\n0,succeeded,-1,0\n1,{state},007,3\n2,failed,'=a\x1b[2J,4\n3,{state},1e-3,3\n")
    };
    let download = || sh("r job download train >&2 || cat train/tasks*").ok();
    assert_eq!(download(), list("failed"));

    sh("r job retry train -e FIXED=3").ok();
    client.wait_for_job("train-r1", "Failed", seconds(180));
    let uid = &client.get("job", "train")["metadata"]["uid"];
    assert_eq!(sh(&format!("r job download train old --uid {uid} >&2 || cat old/tasks*")).ok(), list("succeeded"));
    client.kubectl(&["delete", "jobs", "--all", "--cascade=foreground"]).ok();
    assert_eq!(download(), list("succeeded"));
    assert_has(&sh("r job why train-r1").ok(), &["deleted", "Failed tasks (1)", last]);
    let logs = || {
        eventually(seconds(60), || {
            let ran = sh("r job logs train --index 3");
            if ran.stdout == "hi\n" { Ok(ran.stderr) } else { Err(ran.to_string()) }
        })
    };
    assert_has(&logs(), &["index 3 (X=1e-3 CODE=3)"]);

    sh("r files delete --force $(r files list -o name | grep sha256)").ok();
    let notice = "cannot read the parameters";
    assert_has(&logs(), &[notice]);
    assert_has(&sh("r job why train-r1").ok(), &[notice, "index 2: exit 4"]);
    assert_has(&sh("r job download train new --index 0 2>&1; cat new/0/out").ok(), &[notice, "hi\n"]);
}

#[test]
fn the_list_of_tasks_grows_and_never_replaces_another_file() {
    let client = Cluster::shared("parameters-list");
    let sh = shell(&client);
    sh("run 'echo $state > $state.csv' --each state=a,tasks --collect . --rm").ok();
    let first = "index,task_state,state\n0,succeeded,a\n";
    let both = format!("{first}1,succeeded,tasks\n");
    let download = |flags: &str, files: &str| sh(&format!("r job download train {flags} >&2; cat {files}")).ok();
    assert_eq!(download("--index 0", "train/tasks*"), first);
    assert_eq!(download("--index 1", "train/tasks*"), both);
    assert_eq!(download("merged --merge --index 0", "merged/tasks*"), first);
    assert_eq!(download("merged --merge --index 1", "merged/tasks{,-2}.csv"), format!("tasks\n{both}"));
    sh("mkdir own; echo mine | tee {own,train}/tasks.csv").ok();
    for directory in ["own", "own", "train"] {
        let files = format!("{directory}/tasks{{.csv,-*}}");
        assert_eq!(download(&format!("{directory} --force"), &files), format!("mine\n{both}"));
    }
    sh("run 'touch out' --array 1 --collect out").ok();
    assert_eq!(download("own --force", "own/tasks*"), "mine\n");
}

#[test]
fn rows_are_found_in_a_table_of_the_largest_size() {
    let client = Cluster::shared("parameters-large");
    let ran = shell(&client)(
        "seq -f %040.0f 0 99999 | run true --each-line N=- --collect out --after absent -d >&2
        r job download train --index 999,1000,54321,99999 >&2 || cat train/tasks.csv",
    );
    let rows = [999, 1000, 54_321, 99_999].map(|index| format!("{index},unfinished,{index:040}\n"));
    assert_eq!(ran.ok(), format!("index,state,N\n{}", rows.concat()));
}
