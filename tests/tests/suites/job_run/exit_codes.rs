//! Each way in which a Job can end has its exit code and message.

use std::io::Read;
use std::process::Stdio;

use tests::cluster::Cluster;
use tests::patience::{eventually, seconds};
use tests::process::Ran;

use super::{Attached, raftsman, run, script};

#[test]
fn two_runs_share_a_claim() {
    let client = Cluster::shared("run-claim");
    let spec = serde_json::json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let metadata = serde_json::json!({"name": "work"});
    client.create(
        &serde_json::json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}),
    );
    let run = |volume: &str, text| run(&client, &format!("job run -v {volume}"), text);
    run("work:/mnt", "echo kept > /mnt/file").ok();
    assert_eq!(run("work:/mnt:ro", "cat /mnt/file; ! touch /mnt/other 2>/dev/null").ok(), "kept\n");
    assert!(run("./work:/mnt", "true").fails(2).contains("CLAIM:CONTAINER_PATH"));
}

#[test]
fn each_failure_has_its_code() {
    let client = &Cluster::shared("run-codes");
    let program = |words: &str| raftsman(client, &format!("job run {words}"));
    let cases = [
        (script(client, "job run --name three", "exit 3"), 3, "exited with code 3"),
        (script(client, "job run", "kill -TERM $$; sleep 5"), 143, "signal 15"),
        (script(client, "job run --timeout 1s", "sleep 600"), 124, "timed out after 1s"),
        (script(client, "job run --after three", "true"), 123, "three"),
        (program("--image busybox --name missing -- no-such-program"), 127, "no-such-program"),
        (program("--image busybox -- /etc/passwd"), 126, "permission denied"),
        (program("--image busybox -w /etc/passwd -- true"), 125, "working directory /etc/passwd: not a directory"),
        (program("--image busybox -v /usr:/etc/passwd:ro -- true"), 125, r#"at "/etc/passwd": not a directory"#),
        (program("--image busybox --name no-command"), 125, "no command specified; the Job was deleted"),
        (program("--image busybox --start-timeout 2s"), 125, "StartDeadlineExceeded"),
    ];
    std::thread::scope(|scope| {
        for (mut command, code, message) in cases {
            scope.spawn(move || {
                let stderr = Ran::run(&mut command).fails(code);
                assert!(stderr.lines().last().unwrap().contains(message), "{stderr}");
            });
        }
    });
    client.wait_until_gone("job", "no-command", seconds(60));
    assert!(client.raftsman(&["job", "logs", "missing"]).stderr.contains("could not start"));
    assert!(run(client, "job run --name three", "true").fails(1).contains("already exists"));
}

#[test]
fn an_array_finishes_all_indexes_and_reports_the_lowest_failed_one() {
    let client = Cluster::shared("run-array");
    let text = "echo part $JOB_COMPLETION_INDEX; exit $((JOB_COMPLETION_INDEX % 2 * (10 + JOB_COMPLETION_INDEX)))";
    let ran = run(&client, "job run --array 4", text);
    assert!((0..4).all(|index| ran.stdout.contains(&format!("] part {index}\n"))), "{ran}");
    assert!(ran.fails(11).contains("failed indexes: 1,3"));
}

#[test]
fn the_last_attempt_decides() {
    let client = Cluster::shared("run-retry");
    let directory = tempfile::tempdir().unwrap();
    let words = format!("job run --retries 1 -v {}:/mnt", directory.path().display());
    let ran = run(&client, &words, "test -e /mnt/tried && echo second && exit 6; touch /mnt/tried; echo first; exit 5");
    assert_eq!(ran.stdout, "first\nsecond\n");
    assert!(ran.fails(6).contains("2 attempts"));
}

#[test]
fn ctrl_c_leaves_the_job_and_a_cancelled_job_is_no_success() {
    let client = Cluster::shared("run-signal");
    let start = |name: &str| Attached::start(script(&client, &format!("job run --name {name} --gpus 99"), "true"));
    let (mut interrupted, mut cancelled) = (start("interrupted"), start("cancelled"));
    interrupted.wait_for("nvidia.com/gpu");
    // That may be the server's warning, which is printed before the command attaches.
    interrupted.wait_for("waits for a node");
    interrupted.daemon.signal(libc::SIGINT);
    let (code, stderr) = interrupted.finish();
    assert!(code == Some(130) && stderr.contains("raftsman job cancel interrupted -n run-signal"), "{code:?} {stderr}");
    client.raftsman(&["job", "cancel", "interrupted"]).ok();

    cancelled.wait_for("waits for a node");
    client.raftsman(&["job", "cancel", "cancelled"]).ok();
    assert_eq!(cancelled.finish().0, Some(122));
}

#[test]
fn logs_that_cannot_be_written_are_no_success() {
    let client = Cluster::shared("run-full");
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let output = script(&client, "job run", "echo lost").stdout(full).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(121) && stderr.contains("No space left"), "{output:?}");
}

#[test]
fn a_failed_job_whose_logs_were_not_printed_is_kept() {
    let client = Cluster::shared("run-keep");
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    // Without a line break the text is held, so that the Job may fail before the write does.
    let output = script(&client, "job run --rm --name kept", "printf why; exit 7").stdout(full).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("No space left"), "{output:?}");
    assert_eq!(client.raftsman(&["job", "logs", "-f", "kept"]).ok(), "why");
}

#[test]
fn a_job_that_cannot_start_fails_its_dependents() {
    let client = Cluster::shared("run-hopeless");
    let mut dependent = Attached::start(script(&client, "job run --after hopeless", "true"));
    dependent.wait_for("hopeless");
    Ran::run(&mut raftsman(&client, "job run --image busybox --name hopeless")).fails(125);
    assert_eq!(dependent.finish().0, Some(123));
}

#[test]
fn a_signal_ends_the_command_while_stdout_is_blocked() {
    let client = Cluster::shared("run-blocked");
    let mut command = script(&client, "job run --name loud", "seq 300000");
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    client.wait_for_job("loud", "Complete", seconds(60));
    // SAFETY: no pointers; the child has not been waited for.
    unsafe { libc::kill(child.id().cast_signed(), libc::SIGTERM) };
    eventually(seconds(30), || child.try_wait().unwrap().ok_or_else(|| "it still runs".to_owned()));
    assert_eq!(child.wait().unwrap().code(), Some(143));
}
