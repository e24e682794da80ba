//! `raftsman job` and `raftsman cron` with the default roles.

use tests::cluster::Cluster;

use super::{User, assert_has, refused, sh};

#[test]
fn an_editor_runs_retries_and_cancels_jobs_and_a_viewer_reads_them() {
    let admin = Cluster::shared("rbac-jobs");
    let (viewer, editor) = (User::bound_to(&admin, "viewer", "view"), User::bound_to(&admin, "editor", "edit"));
    assert_eq!(sh(&editor, "r job run --image busybox --name hello -- echo hi").ok(), "hi\n");
    let read =
        sh(&viewer, "r job watch hello; r job list -o wide; r job graph; r job get hello; r job logs hello").ok();
    assert!(read.ends_with("\nhi\n"), "{read}");

    let create = r#"r job run --image busybox --name first --dry-run -o yaml -- sleep 600 | r job submit -
        r job run --image busybox --name second --after first --detach -- true
        k wait job/first --for 'jsonpath={.metadata.finalizers}' --timeout 60s
        r job suspend first; r job resume first"#;
    sh(&editor, create).ok();
    refused(&viewer, "r job cancel first", r#"cannot create resource "jobs/cancel""#);
    assert_has(&sh(&editor, "r job cancel first 2>&1").ok(), "will treat it as failed");
    refused(&viewer, "r job watch second", "DependencyFailed");

    sh(&editor, "r job run --image busybox --name third --detach -- sleep 600").ok();
    let cancel = "k create --raw /apis/batch/v1/namespaces/$NS/jobs/third/cancel -f /dev/null";
    assert_has(&sh(&editor, cancel).ok(), r#""reason":"Cancelled""#);
    sh(&viewer, "k wait job/third --for condition=Failed --timeout 60s").ok();
    refused(&viewer, "r job retry third", r#"cannot create resource "jobs/retry""#);
    sh(&editor, "r job retry third; r job cancel third").ok();
}

#[test]
fn an_editor_manages_and_backfills_cron_jobs() {
    let admin = Cluster::shared("rbac-cron");
    let (viewer, editor) = (User::bound_to(&admin, "viewer", "view"), User::bound_to(&admin, "editor", "edit"));
    sh(&editor, "r cron create daily --schedule '0 2 * * *' --image busybox -- true; r cron pause daily").ok();
    sh(&viewer, "r cron list -o wide; r cron get daily; r cron next daily").ok();
    let backfill = "r cron backfill daily --from 2025-01-01 --to 2025-01-03 -o name";
    refused(&viewer, backfill, r#"cannot create resource "jobs""#);
    let runs = sh(&editor, &format!("{backfill}; r cron run daily -o name")).ok();
    assert_eq!(runs.lines().count(), 3, "{runs}");
    admin.kubectl(&["create", "clusterrole", "retrier", "--verb=get,list,create", "--resource=jobs,jobs/retry"]).ok();
    sh(&viewer, "r job watch daily-28928280").ok();
    let latest = "r job retry daily-28928280 --rerun --latest --dry-run";
    refused(&User::bound_to(&admin, "retrier", "retrier"), latest, r#"cannot get resource "cronjobs""#);
    sh(&editor, latest).ok();
    sh(&editor, "r cron resume daily; r cron delete daily").ok();
}
