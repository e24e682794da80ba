//! A full disk or a closed pipe in place of stdout or stderr.

use tests::cluster::Cluster;

use super::{IDLE, assert_has, create_job, sh};

#[test]
fn lost_output_is_one_error_line_or_the_exit_code_of_sigpipe() {
    let client = Cluster::shared("lost-output");
    create_job(&client, "idle", "x", "true", IDLE);
    sh(&client, "r job run --name said --image busybox -- echo hello").ok();
    let empty = tempfile::tempdir().unwrap();
    for command in [
        "r job list",
        "r job why said -o json",
        "r job logs said",
        "r job watch idle",
        "r job cancel idle --dry-run",
        "raftsman --help",
        "raftsman completion bash",
        &format!("raftsman image list -o json --data-dir {}", empty.path().display()),
    ] {
        let error = sh(&client, &format!("{command} > /dev/full")).fails(1);
        assert!(error.contains("No space left") && error.lines().count() == 1, "{command}: {error}");
        assert_eq!(sh(&client, &format!("exec > >(:); wait $!; {command}")).fails(141), "", "{command}");
    }
    // The note that the first Job has finished cannot be written.
    assert_has(&sh(&client, "r job suspend idle; r job resume said idle 2> /dev/full").ok(), "idle resumed");
}
