//! A failure handler that was not needed has not failed.

use tests::cluster::Cluster;

use super::run;

#[test]
fn a_skipped_job_is_not_failed_in_exit_codes_and_lists() {
    let client = Cluster::shared("run-skipped");
    run(&client, "job run --name load", "true").ok();
    let skipped = run(&client, "job run --name rollback --after load=Failed", "echo ran");
    assert!(skipped.stderr.contains("was skipped"), "{skipped}");
    assert_eq!(skipped.ok(), "");
    for words in [&["job", "watch", "--all"][..], &["job", "list"], &["job", "graph"], &["job", "graph", "-o=dot"]] {
        let shown = client.raftsman(words).ok();
        assert!(shown.contains("Skipped") && !shown.contains(" Failed") && !shown.contains("=red"), "{shown}");
    }
}
