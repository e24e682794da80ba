//! What `job run` derives from its flags, and its warnings about scripts.

use std::fs;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, job};
use tests::process::{Ran, text};

use crate::job_run::{offline, raftsman};

/// Prints the number of threads and the KiB of `/dev/shm`.
const REPORT: &str = "touch /dev/shm/a && set -- $(df -k /dev/shm | tail -n 1); echo ${OMP_NUM_THREADS-unset} $2";

fn cli(client: &Client, words: &str) -> Ran {
    Ran::run(&mut raftsman(client, words))
}

fn run(client: &Client, words: &str, script: &str) -> Ran {
    Ran::run(raftsman(client, &format!("{words} --image busybox -- sh -c")).arg(script))
}

/// The logs of the Job `name`, which the command creates.
fn logs(client: &Client, words: &str, name: &str) -> String {
    cli(client, words).ok();
    cli(client, &format!("job watch {name}"));
    cli(client, &format!("job logs {name}")).ok()
}

#[test]
fn threads_and_shared_memory_follow_the_limits_unless_the_user_sets_them() {
    let client = Cluster::shared("defaults-flags");
    client.kubectl(&["create", "secret", "generic", "own", "--from-literal=OMP_NUM_THREADS=7"]).ok();
    client.kubectl(&["create", "secret", "generic", "other", "--from-literal=A=8"]).ok();
    for (flags, expected) in [
        ("--memory 200Mi --user 5:6", "1 204800\n"),
        ("--memory 32Mi -e OMP_NUM_THREADS=5", "5 65536\n"),
        ("--secret own", "7 65536\n"),
        ("--secret other", "1 65536\n"),
        ("--secret OMP_NUM_THREADS=other/A", "8 65536\n"),
        ("--each OMP_NUM_THREADS=9", "9 65536\n"),
    ] {
        let stdout = run(&client, &format!("job run --cpu 300m {flags}"), REPORT).ok();
        assert!(stdout.ends_with(expected), "{flags}: {stdout}");
    }
    assert_eq!(run(&client, "job run --memory 200Mi --secret other:/dev/shm/", "cat /dev/shm/A").ok().trim(), "8");
}

#[test]
fn they_follow_retries_and_manual_runs_but_not_in_a_manifest() {
    let client = Cluster::shared("defaults-retry");
    let script = format!("{REPORT}; kill -BUS $$");
    run(&client, "cron create c --schedule @yearly", &script).ok();
    assert_eq!(logs(&client, "cron run c --name a", "a"), "unset 65536\n");
    let why = cli(&client, "job why a").stdout;
    assert!(why.contains("/dev/shm") && why.contains("--memory"), "{why}");
    assert_eq!(logs(&client, "job retry a --cpu 300m --memory 100Mi", "a-r1"), "1 102400\n");
    assert_eq!(logs(&client, "job retry a-r1 --cpu 1001m --memory 200Mi", "a-r2"), "2 204800\n");
    assert_eq!(logs(&client, "job retry a-r2 --latest --cpu 300m --memory 300Mi", "a-r3"), "1 307200\n");
    assert_eq!(logs(&client, "cron run c --name b --cpu 300m --memory 100Mi -e OMP_NUM_THREADS=4", "b"), "4 102400\n");

    client.create_from(&job("m", &format!("{REPORT}; exit 135"), r#""backoffLimit": 0"#));
    cli(&client, "job watch m").fails(1);
    assert!(cli(&client, "job why m").stdout.contains("emptyDir"));
    assert_eq!(logs(&client, "job retry m --cpu 300m --memory 100Mi", "m-r1"), "unset 65536\n");
}

#[test]
fn a_task_knows_the_size_of_its_whole_array() {
    let client = Cluster::shared("defaults-size");
    run(
        &client,
        "job run --name a --array 3 -e A=$(JOB_COMPLETIONS)",
        "echo $A $JOB_COMPLETIONS; [ $JOB_COMPLETION_INDEX != 1 ]",
    )
    .fails(1);
    assert!(logs(&client, "job retry a", "a-r1").ends_with("3 3\n"));

    cli(&client, "cron create edited --schedule @yearly --array 5 --image busybox -- echo size=$(JOB_COMPLETIONS)")
        .ok();
    client
        .kubectl(&["patch", "cronjob", "edited", "-p", r#"{"spec":{"jobTemplate":{"spec":{"completions":1}}}}"#])
        .ok();
    assert!(logs(&client, "cron run edited --name b", "b").ends_with("size=1\n"));
}

#[test]
fn a_change_can_use_a_column_but_not_override_it() {
    let client = Cluster::shared("defaults-columns");
    cli(&client, "cron create c --schedule @yearly --each LR=x,y --image busybox -- echo").ok();
    let printed = logs(&client, "cron run c --name a -- $(LR) $(JOB_COMPLETIONS) $(HOME)", "a");
    assert!(printed.contains("x 2 $(HOME)") && printed.contains("y 2 $(HOME)"), "{printed}");
    for words in ["job retry a --rerun -e LR=z", "cron run c -e LR=z"] {
        let ran = cli(&client, words);
        assert!(ran.stderr.contains("parameter of the sweep"), "{ran}");
    }
    assert_eq!(client.list("jobs", "").len(), 1);
}

#[test]
fn an_import_has_the_hash_of_earlier_releases_and_so_keeps_later_edits() {
    let client = Cluster::shared("defaults-import");
    let words = "cron import - --apply --image busybox --cpu 1 --memory 1Gi --time-zone UTC --dialect debian -w / \
                 -e HOME=/ -e LOGNAME=a -e USER=a";
    Ran::with_input(&mut raftsman(&client, words), b"@yearly true\n").ok();
    let imported = &client.list("cronjobs", "")[0];
    assert!(imported["spec"].to_string().contains("OMP_NUM_THREADS"));
    assert_eq!(imported["metadata"]["annotations"]["raftsman.io/crontab-hash"], "9885af51b6005b3f");

    // Release 0.5 wrote node features for these flags.
    let words = format!("{words} --task-timeout 1h --stall-timeout 10m --signal USR1@60");
    Ran::with_input(&mut raftsman(&client, &words), b"@yearly true\n").ok();
    let imported = &client.list("cronjobs", "")[0];
    assert!(!imported["spec"].to_string().contains("requiredNodeFeatures"));
    assert_eq!(imported["metadata"]["annotations"]["raftsman.io/crontab-hash"], "398d27d168b2b5a1");
}

#[test]
fn the_same_command_does_not_edit_a_template_that_names_node_features() {
    let client = Cluster::shared("defaults-features");
    let create = "cron create nightly --replace --schedule @yearly --image busybox --task-timeout 1m -- true";
    let manifest = cli(&client, &create.replace("--replace", "--dry-run -o json")).ok();
    let mut stored: Value = serde_json::from_str(&manifest).unwrap();
    stored["spec"]["jobTemplate"]["spec"]["template"]["spec"]["requiredNodeFeatures"] = json!(["RunDeadline"]);
    client.create(&stored);
    let template = || client.list("cronjobs", "")[0]["spec"]["jobTemplate"].clone();
    let before = template();
    cli(&client, create).ok();
    assert_eq!(template(), before);
}

#[test]
fn taints_the_grace_period_and_gpus_reach_the_pod() {
    let words =
        "job run --image i --dry-run -o json --gpus 1 --grace-period 2m --tolerate a --tolerate gpu=true:NoSchedule";
    let job: Value = serde_json::from_str(&Ran::run(&mut offline(words)).ok()).unwrap();
    let pod = &job["spec"]["template"]["spec"];
    let exact = json!({"key": "gpu", "operator": "Equal", "value": "true", "effect": "NoSchedule"});
    assert_eq!(pod["tolerations"], json!([{"key": "a", "operator": "Exists"}, exact]));
    assert_eq!(pod["terminationGracePeriodSeconds"], 120);
    assert_eq!(pod["volumes"][0]["emptyDir"], json!({"medium": "Memory"}));
}

#[test]
fn a_script_that_will_run_is_checked_for_sbatch_lines_and_crlf() {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in [
        ("slurm.sh", "#!/bin/sh\n#SBATCH --array=1-4\n"),
        ("dos.sh", "echo a\r\n"),
        ("outer.sh", "##SBATCH -n 1\n# ./slurm.sh\n. ./dos.sh\nsh outer.sh\n"),
        ("train.py", "#!/usr/bin/env python3\r\n"),
        ("data.csv", "a,b\r\n"),
    ] {
        fs::write(directory.path().join(name), content).unwrap();
    }
    for (flags, command, expected) in [
        ("--upload .", "bash|-euo|pipefail|slurm.sh|data.csv", "#SBATCH"),
        ("-v DIR:/shared", "/shared/slurm.sh", "#SBATCH"),
        ("--upload .:code", "sh|-c|cd code && A=1 exec ./train.py", "CRLF"),
        ("--upload dos.sh:bin/go", "timeout|5m|sh|/work/bin/go", "CRLF"),
        ("--upload .", "sh|outer.sh", "CRLF"),
        ("--upload .", "python3|train.py|data.csv", ""),
        ("--upload . --python 3.13", "train.py", ""),
        ("--upload . --python 3.13", "bash|slurm.sh", "#SBATCH"),
        ("--upload .", "cat|slurm.sh|dos.sh", ""),
        ("--upload data.csv", "sh|dos.sh|data.csv", ""),
    ] {
        let words = format!("job run --image i --dry-run {} --", flags.replace("DIR", text(directory.path())));
        let ran = Ran::run(offline(&words).args(command.split('|')).current_dir(&directory));
        let found: String = ["#SBATCH", "CRLF"].into_iter().flat_map(|part| ran.stderr.matches(part)).collect();
        assert_eq!(found, expected, "{command}: {ran}");
        ran.ok();
    }
}
