//! `raftsman cron import`.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::process::{Ran, write_program};

use crate::job_run::{offline, raftsman};

fn import(flags: &str, crontab: &str) -> Ran {
    let mut command = offline(&format!("cron import --image busybox -o json {flags}"));
    Ran::with_input(command.env("TZ", "America/Lima"), crontab.as_bytes())
}

fn cron_jobs(ran: &Ran) -> Vec<Value> {
    let printed: Value = serde_json::from_str(&ran.stdout).unwrap_or_else(|_| panic!("{ran}"));
    printed["items"].as_array().cloned().unwrap_or_else(|| vec![printed])
}

fn container(cron_job: &Value) -> &Value {
    &cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]
}

#[test]
fn a_command_reaches_its_shell_as_cron_would_pass_it() {
    let client = Cluster::shared("crontab-shell");
    let directory = tempfile::tempdir().unwrap();
    let shell = directory.path().join("shell");
    write_program(&shell, "#!/bin/sh\nprintf '[%s]' \"$@\" \"$V\" \"$PWD\"; cat\n");
    let cases = [
        (r#"echo "$(V)" $$ $(date +\%F) 'a	b' # c "#, r#"echo "$(V)" $$ $(date +%F) 'a	b' # c "#, ""),
        (r#"mail "it's"%$(V) `id` $$%%100\% \n"#, r#"mail "it's""#, "$(V) `id` $$\n\n100% \\n\n"),
        (r"a\\b \x%-n%", r"a\b \x", "-n\n"),
    ];
    let entries = cases.map(|(written, ..)| format!("0\t0 1 1\t*\t{written}")).join("\r\n");
    let crontab = format!("\u{feff}# comment\r\nSHELL=/mnt/shell\r\nHOME = /usr\r\nV=' $(HOME) $$ '\r\n\r\n{entries}");
    let words = format!("cron import - --image busybox --dialect debian -v {}:/mnt", directory.path().display());
    let yaml = Ran::with_input(&mut raftsman(&client, &words), crontab.as_bytes()).ok();
    let names = client.kubectl_with(&["apply", "-f", "-", "-o", "name"], &yaml).ok();
    assert_eq!(names.lines().count(), cases.len());
    for (index, name) in names.lines().enumerate() {
        client.raftsman(&["cron", "run", name, "--name", &format!("run-{index}")]).ok();
    }
    for (index, (_, command, input)) in cases.iter().enumerate() {
        let recorded = client.raftsman(&["job", "logs", "-f", &format!("run-{index}")]).ok();
        assert_eq!(recorded, format!("[-c][{command}][ $(HOME) $$ ][/usr]{input}"));
    }
}

#[test]
fn variables_apply_to_the_entries_below_them() {
    let ran = import("-", "@daily a\nCRON_TZ=Asia/Tokyo\nRANDOM_DELAY=2\n@daily b\nCRON_TZ=\nTZ=UTC\n@daily c\n");
    let cron_jobs = cron_jobs(&ran);
    let zones: Vec<&Value> = cron_jobs.iter().map(|cron_job| &cron_job["spec"]["timeZone"]).collect();
    assert_eq!(zones, ["America/Lima", "Asia/Tokyo", "America/Lima"]);
    assert_eq!(container(&cron_jobs[0])["env"], json!([{"name": "TZ", "value": "America/Lima"}]));
    assert_eq!(container(&cron_jobs[2])["env"][2], json!({"name": "TZ", "value": "UTC"}));
    let spec = &cron_jobs[1]["spec"];
    assert_eq!(
        json!([spec["jitterSeconds"], spec["catchUp"], spec["jobTemplate"]["spec"]["backoffLimit"]]),
        json!([120, "None", 0])
    );
    assert!(ran.stderr.contains("line 6: TZ applies to the commands only"), "{ran}");
}

#[test]
fn warnings_and_errors_name_their_lines() {
    let crontab = "MAILTO=ops\n@reboot a\n@daily /opt/b >/dev/null\n";
    let ran = import("-", crontab);
    for warning in ["line 1: MAILTO", "line 2: @reboot", "line 3: host paths are not visible in the container: /opt/b;"]
    {
        assert!(ran.code == Some(0) && ran.stderr.contains(warning), "{warning}: {ran}");
    }
    assert!(!import("- -v /opt", crontab).stderr.contains("host paths"));

    let ran = import("-", "61 * * * * a\n@daily b\nCRON_TZ=Mars\n@daily c\n");
    assert_eq!(cron_jobs(&ran).len(), 1);
    let stderr = ran.fails(1);
    for error in ["line 1: invalid minute", "line 3: CRON_TZ", "line 4: CRON_TZ", "3 line(s)"] {
        assert!(stderr.contains(error), "{error}: {stderr}");
    }
    assert!(import("-", "# nothing\n").fails(1).contains("no entries"));
    assert!(import("/dev/zero", "").fails(1).contains("larger than 1 MiB"));
}

#[test]
fn the_user_column_is_read_by_flag_or_location() {
    let crontab = "17 * * * *\troot\tdate\n@daily no-such-user date\n";
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cron.d/jobs");
    std::fs::create_dir(file.parent().unwrap()).unwrap();
    std::fs::write(&file, crontab).unwrap();
    for ran in [import("- --system", crontab), import(file.to_str().unwrap(), "")] {
        let cron_jobs = cron_jobs(&ran);
        assert_eq!(container(&cron_jobs[0])["command"], json!(["/bin/sh", "-c", "date"]));
        assert_eq!(container(&cron_jobs[0])["securityContext"]["runAsUser"], 0);
        assert!(ran.stderr.contains("line 2: user no-such-user does not exist"), "{ran}");
    }
    assert!(import("-", crontab).stderr.contains("pass --system"));
}

#[test]
fn importing_again_is_safe() {
    let client = Cluster::shared("crontab-again");
    let import = |flags: &str, crontab: &str| {
        Ran::with_input(
            &mut raftsman(&client, &format!("cron import --image busybox --apply {flags}")),
            crontab.as_bytes(),
        )
    };
    let directory = tempfile::tempdir().unwrap();
    let apply = |flags: &str, crontab: &str| {
        std::fs::write(directory.path().join("mine"), crontab).unwrap();
        import(&format!("{}/mine{flags}", directory.path().display()), "")
    };
    let verbs = |ran: Ran| ran.ok().lines().map(|line| line.split_once(' ').unwrap().1).collect::<Vec<_>>().join(" ");
    let crontab = "@yearly one\n@yearly two\n@yearly two\n";
    assert!(apply("", &format!("{crontab}nonsense\n")).fails(1).contains("nothing was applied"));
    assert_eq!(verbs(apply(" --suspend", crontab)), "created created created");
    assert_eq!(verbs(apply("", crontab)), "unchanged unchanged unchanged");
    assert!(import("-", crontab).fails(1).contains("use --prefix"), "another crontab has the same entries");
    assert!(import("- --prune", "@yearly other").fails(2).contains("--prune needs --prefix"));
    assert_eq!(verbs(import("- --prefix other", "@yearly one")), "created");

    let edited = "@monthly one\n@yearly two\nA=b\n@yearly two\n";
    let ran = apply("", edited);
    assert!(ran.stderr.contains("--prune deletes it") && ran.stderr.contains("is active"), "{ran}");
    assert_eq!(verbs(ran), "created unchanged configured");
    assert!(apply(" --prune --dry-run", edited).ok().ends_with(" pruned (dry run)\n"));
    assert_eq!(verbs(apply(" --prune", edited)), "unchanged unchanged unchanged pruned");
    let left = client.list("cronjobs", "raftsman.io/crontab");
    let paused: Vec<&Value> = left.iter().map(|cron_job| &cron_job["spec"]["suspend"]).collect();
    assert_eq!(paused, [false, false, true, true]);
}

#[test]
fn an_entry_runs_as_its_user_and_its_background_work_finishes() {
    let client = Cluster::shared("crontab-user");
    let entry = "@yearly ( (sleep 1; echo $(id -u):$(id -g):$LOGNAME:$HOME:$PWD >&2) >/dev/null & ); exit 3";
    let mut import = raftsman(&client, "cron import - --image busybox --user daemon --apply -o name");
    let name = Ran::with_input(&mut import, entry.as_bytes()).ok();
    let ran = client.raftsman(&["cron", "run", name.trim(), "--follow"]);
    let nix::unistd::User { uid, gid, dir, .. } = nix::unistd::User::from_name("daemon").unwrap().unwrap();
    let expected = format!("{uid}:{gid}:daemon:{0}:{0}\n", dir.display());
    assert!(ran.code == Some(3) && format!("{}{}", ran.stdout, ran.stderr).contains(&expected), "{ran}");
}

#[test]
fn each_difference_from_cron_gets_a_warning() {
    let cases = [
        ("CRON_TZ=Asia/Tokyo", "CRON_TZ does not change the times"),
        ("RANDOM_DELAY=30", "RANDOM_DELAY does not change the times"),
        ("0 0 9 * * 1-5 report", "1-5 is read as the command"),
        ("@daily no-such-user report", "no-such-user is read as the command"),
        ("0 0 * * fri-sun date", "the range that ends with Sunday"),
        ("@daily echo a%20b", "% ends the command"),
        ("@daily echo 100%", "% ends the command"),
        ("@daily date &", "& (in"),
        ("@daily tmux new -d date", "tmux detaches"),
    ];
    let ran = import("- --dialect debian", &cases.map(|(line, _)| line).join("\n"));
    for (number, (_, warning)) in (1..).zip(cases) {
        assert!(ran.stderr.contains(&format!("line {number}: {warning}")), "{warning}: {ran}");
    }
    assert!(ran.stderr.contains("run as the image's user"), "{ran}");
    let spec = &cron_jobs(&ran)[0]["spec"];
    assert_eq!(json!([spec["timeZone"], spec["jitterSeconds"]]), json!(["America/Lima", null]));

    let plain = "@daily cd data && ~/bin/report +\\%F >> out 2>&1\n";
    assert!(import("- --user root", plain).stderr.contains("pass --volume /root"));
    let ran = import("- --user root -v /root", plain);
    assert!(!ran.stderr.contains("line 1") && !ran.stderr.contains("--user"), "{ran}");
}

#[test]
fn busybox_keeps_percent_signs_and_does_not_overlap_runs() {
    let cron_job = &cron_jobs(&import("- --dialect busybox", "0 3 */2 * mon wget http://host/a%20b#c\n"))[0];
    assert_eq!(container(cron_job)["command"], json!(["/bin/sh", "-c", "wget http://host/a%20b"]));
    assert_eq!([&cron_job["spec"]["schedule"], &cron_job["spec"]["concurrencyPolicy"]], ["0 3 2-31/2 * mon", "Forbid"]);
}

#[test]
fn an_entry_keeps_the_name_that_an_earlier_release_gave_it() {
    let client = Cluster::shared("crontab-name");
    let entry = "@yearly if test -d /; then date; fi";
    let mut earlier = cron_jobs(&import("- --prefix a", entry)).remove(0);
    let name = format!("a-if-{}", earlier["metadata"]["name"].as_str().unwrap().strip_prefix("a-date-").unwrap());
    earlier["metadata"]["name"] = json!(name);
    client.create(&earlier);
    let mut apply = raftsman(&client, "cron import - --prefix a --image busybox --apply --prune");
    assert_eq!(Ran::with_input(&mut apply, entry.as_bytes()).ok(), format!("cronjob.batch/{name} configured\n"));
}

#[test]
fn output_for_the_log_of_pid_1_reaches_the_log_of_the_job() {
    let client = Cluster::shared("crontab-pid-1");
    let crontab = "LOG=/proc/1/fd/1\n@yearly echo a >/proc/1/fd/1 2>/proc/1/fd/2; echo b | tee $LOG >/dev/null\n";
    let imported =
        Ran::with_input(&mut raftsman(&client, "cron import - --image busybox --apply -o name"), crontab.as_bytes());
    assert!(imported.stderr.contains("/proc/1/fd/1"), "{imported}");
    client.raftsman(&["cron", "run", imported.ok().trim(), "--name", "run"]).ok();
    assert_eq!(client.raftsman(&["job", "logs", "-f", "run"]).ok(), "a\nb\n");
}
