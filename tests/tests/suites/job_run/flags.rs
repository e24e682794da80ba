//! Flags for the container, and hints about common mistakes.

use serde_json::json;
use tests::cluster::{Client, Cluster};
use tests::process::{Ran, assert_has};

use super::{raftsman, run, script};

#[test]
fn secrets_arrive_without_entering_the_job() {
    let client = Cluster::shared("run-secret");
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"KEY": "hunter2"}});
    Ran::with_input(&mut raftsman(&client, "job submit -"), secret.to_string().as_bytes()).ok();
    // `dev` is also the name of a command whose arguments are parsed twice.
    let words = "job run --name dev --secret db --secret ONE=db/KEY --secret db:/mnt --env-file /dev/stdin -e B=flag \
                 --user 1234:56 --node-selector kubernetes.io/os=linux";
    let mut command = script(&client, words, "echo $KEY $ONE $(cat /mnt/KEY) $A $B $(id -u):$(id -g)");
    assert_eq!(Ran::with_input(&mut command, b"A='a b'\nB=file").ok(), "hunter2 hunter2 hunter2 a b flag 1234:56\n");
    let job = client.get("job", "dev");
    assert!(!job.to_string().contains("hunter2"));
    assert_eq!(job["spec"]["template"]["spec"]["nodeSelector"], json!({"kubernetes.io/os": "linux"}));
    let missing = run(&client, "cron create c --schedule @yearly --secret typo -v data:/mnt -v /no/such/path", "true");
    assert_has(
        &missing.stderr,
        &[r#"Secret "typo" does not exist"#, "volume create data", "/no/such/path does not exist"],
    );
}

#[test]
fn a_task_timeout_fails_one_index_which_a_retry_can_give_more_time() {
    let client = Cluster::shared("run-task-timeout");
    let text = "[ $(JOB_COMPLETION_INDEX) = 1 -o -n \"$FIXED\" ] || { trap 'exit 0' TERM; sleep 600 & wait; }";
    let failure = run(&client, "job run --name t --array 2 --parallel 1 --task-timeout 3s", text).fails(124);
    assert_has(&failure, &["failed indexes: 0;", "timed out after 3s"]);
    assert_has(&client.raftsman(&["job", "why", "t"]).stdout, &["exceeded the task timeout", "--task-timeout 6s"]);
    client.raftsman(&["job", "retry", "t", "--task-timeout", "1m", "-e", "FIXED=1"]).ok();
    assert_eq!(client.get("job", "t-r1")["spec"]["template"]["spec"]["runDeadlineSeconds"], 60);
}

#[test]
fn a_command_that_exits_with_0_on_its_deadline_signal_has_timed_out() {
    let client = Cluster::shared("run-signal");
    let text = "trap 'echo saved; exit 0' USR1; sleep 600 & wait";
    let ran = run(&client, "job run --name s --task-timeout 1h --signal USR1@59m56s", text);
    assert_has(&ran.stdout, &["saved"]);
    assert_has(&ran.fails(124), &["after its deadline signal"]);
}

#[test]
fn the_timeout_of_an_array_points_to_the_task_timeout() {
    let client = Cluster::shared("run-array-timeout");
    assert_has(
        &run(&client, "job run --name a --array 2 --timeout 1s", "exec sleep 600").fails(124),
        &["--task-timeout"],
    );
    assert_has(&client.raftsman(&["job", "why", "a"]).stdout, &["--task-timeout"]);
}

#[test]
fn local_files_and_mistyped_host_paths_are_pointed_out() {
    let (client, directory) = (Cluster::shared("run-hints"), tempfile::tempdir().unwrap());
    std::fs::write(directory.path().join("sim.sh"), "true").unwrap();
    for (command, hint) in [(&["./sim.sh"][..], "--upload"), (&["sh", "sim.sh"], "--upload"), (&["echo hi"], "sh -c")] {
        let ran = Ran::run(raftsman(&client, "job run --image busybox --").args(command).current_dir(&directory));
        assert_has(&ran.stderr, &[hint]);
    }
    let words = format!("job run -v {}/typo:/mnt", directory.path().display());
    let mut attached = super::Attached::start(script(&client, &words, "until [ -e /mnt/end ]; do sleep 0.1; done"));
    attached.wait_for("typo did not exist on node");
    std::fs::write(directory.path().join("typo/end"), "").unwrap();
    assert_eq!(attached.finish().0, Some(0));
}

/// For the test that has a rootless node.
pub fn expect_unenforced_limits(client: &Client) {
    let mut attached = super::Attached::start(script(client, "job run --name limited --memory 32Mi", "exec sleep 600"));
    attached.wait_for("does not enforce CPU and memory limits");
    client.raftsman(&["job", "cancel", "limited"]).ok();
    assert_eq!(attached.finish().0, Some(122));
}
