//! What a name means after its Job is deleted.

use serde_json::json;
use tests::cluster::{Client, Cluster, job};
use tests::patience::{eventually, seconds};
use tests::process::assert_has;

use crate::grpc::{ABORTED, FAILED_PRECONDITION, rpc};

const PASSES_WHEN_RETRIED: &str = "echo earlier; case $HOSTNAME in x-r1-*) exit 0;; *) exit 1;; esac";

/// Leaves `x-r1`, which completes once a Job `gate` has.
fn leave_a_retry(client: &Client) {
    client.create_from(&job("x", PASSES_WHEN_RETRIED, r#""dependsOn": [{"name": "gate"}]"#));
    client.delete("job", "x");
    client.wait_until_gone("job", "x", seconds(60));
    client.raftsman(&["job", "retry", "x"]).ok();
}

fn complete_the_retry(client: &Client) {
    client.create_from(&job("gate", "true", r#""backoffLimit": 0"#));
    client.raftsman(&["job", "watch", "x-r1"]).ok();
}

fn wait_for_explanation(client: &Client, name: &str, text: &str) {
    eventually(seconds(60), || {
        let why = client.raftsman(&["job", "why", name]).ok();
        if why.contains(text) { Ok(()) } else { Err(why) }
    });
}

#[test]
fn an_earlier_jobs_retry_does_not_hide_a_failure_that_a_ttl_removed() {
    let client = Cluster::shared("reused-name");
    leave_a_retry(&client);
    complete_the_retry(&client);
    client.raftsman(&["job", "watch", "x"]).ok();

    client.create_from(&job("x", "exit ${CODE:-3}", r#""backoffLimit": 0, "ttlSecondsAfterFinished": 0"#));
    client.wait_until_gone("job", "x", seconds(120));
    let follow = |name: &str| rpc(&client, "JobService/Follow", &json!({"namespace": client.namespace, "name": name}));
    assert_has(&follow("x").fails(FAILED_PRECONDITION), &["exit 3"]);
    client.raftsman(&["job", "watch", "x"]).fails(1);
    assert!(!client.raftsman(&["job", "logs", "x"]).stdout.contains("earlier"));
    follow("x-r1").ok();

    assert_eq!(client.raftsman(&["job", "retry", "x", "--env", "CODE=0"]).ok(), "job.batch/x-r2 created\n");
    client.wait_until_gone("job", "x-r2", seconds(120));
    assert_has(&follow("x").ok(), &["x-r2"]);
}

#[test]
fn an_earlier_jobs_retry_that_ends_last_does_not_stand_in_for_a_deleted_job() {
    let client = Cluster::shared("reused-name");
    leave_a_retry(&client);
    client.create_from(&job("x", "true", r#""suspend": true"#));
    client.create_from(&job("report", "true", r#""dependsOn": [{"name": "x"}]"#));
    client.delete("job", "x");
    client.wait_until_gone("job", "x", seconds(60));
    complete_the_retry(&client);

    let check = || {
        rpc(&client, "JobService/Follow", &json!({"namespace": client.namespace, "name": "x"})).fails(ABORTED);
        client.raftsman(&["job", "watch", "x"]).fails(1);
        assert!(!client.raftsman(&["job", "logs", "x"]).stderr.contains("x-r1"));
        wait_for_explanation(&client, "report", "not found: x");
    };
    check();
    client.delete("job", "x-r1");
    check();
}

#[test]
fn an_earlier_jobs_retry_does_not_keep_a_deleted_dependent_from_running_again() {
    let client = Cluster::shared("reused-name");
    leave_a_retry(&client);
    client.create_from(&job("load", "false", r#""backoffLimit": 0"#));
    client.create_from(&job("x", "true", r#""dependsOn": [{"name": "load"}], "ttlSecondsAfterFinished": 0"#));
    client.wait_until_gone("job", "x", seconds(120));
    client.kubectl(&["annotate", "job", "x-r1", "raftsman.io/name-reused-"]).ok();
    assert_has(&client.raftsman(&["job", "retry", "load"]).ok(), &["load-r1 created", "x-r2 created"]);
}

#[test]
fn an_earlier_job_is_retried_only_by_name_and_does_not_repair_the_newer_one() {
    let client = Cluster::shared("reused-name");
    client.create_from(&job("x", "exit ${CODE:-1}", r#""backoffLimit": 0"#));
    client.raftsman(&["job", "watch", "x"]).fails(1);
    client.raftsman(&["job", "retry", "x"]).ok();
    client.raftsman(&["job", "watch", "x-r1"]).fails(1);
    client.delete("job", "x");
    client.wait_until_gone("job", "x", seconds(60));
    client.create_from(&job("x", "exit 3", r#""backoffLimit": 0, "ttlSecondsAfterFinished": 0"#));
    client.wait_until_gone("job", "x", seconds(120));

    let all = client.raftsman(&["job", "retry", "--all"]);
    assert_has(&all.stderr, &["skipped x-r1"]);
    assert_eq!(all.ok(), "");

    client.raftsman(&["job", "retry", "x-r1", "--env", "CODE=0"]).ok();
    client.raftsman(&["job", "watch", "x-r2"]).ok();
    let why = client.raftsman(&["job", "why", "x"]).ok();
    assert!(why.contains("exit 3") && !why.contains("x-r2"), "{why}");
}

/// Returns the UID of a Job `x` that never started.
fn create_and_delete(client: &Client) -> String {
    client.create_from(&job("x", "true", r#""dependsOn": [{"name": "gate"}]"#));
    let uid = client.get("job", "x")["metadata"]["uid"].as_str().unwrap().to_owned();
    client.delete("job", "x");
    client.wait_until_gone("job", "x", seconds(60));
    uid
}

#[test]
fn a_uid_retries_that_job_and_warns_if_it_takes_the_name_back() {
    let client = Cluster::shared("reused-name");
    let retry = |uid: &str| client.raftsman(&["job", "retry", "x", "--uid", uid]);
    let warning = "a newer Job x was deleted";
    let earlier = create_and_delete(&client);
    let newer = create_and_delete(&client);

    let retried = retry(&newer);
    assert!(!retried.stderr.contains(warning), "{retried}");
    assert_eq!(retried.ok(), "job.batch/x-r1 created\n");
    assert_has(&retry(&earlier).fails(1), &["a newer Job is named x-r1"]);

    client.delete("job", "x-r1");
    client.wait_until_gone("job", "x-r1", seconds(60));
    let retried = retry(&earlier);
    assert_has(&retried.stderr, &[warning]);
    retried.ok();
    assert_eq!(client.get("job", "x-r1")["metadata"]["annotations"]["raftsman.io/first-attempt-uid"], earlier);
}

#[test]
fn a_uid_does_not_repeat_what_a_deleted_retry_has_completed() {
    let client = Cluster::shared("reused-name");
    let retry = |uid: &str| client.raftsman(&["job", "retry", "x", "--uid", uid]);
    let earlier = create_and_delete(&client);
    retry(&earlier).ok();
    create_and_delete(&client);
    assert_has(&retry(&earlier).fails(1), &["its retry x-r1 is Waiting"]);

    complete_the_retry(&client);
    client.delete("job", "x-r1");
    client.wait_until_gone("job", "x-r1", seconds(60));
    assert_has(&retry(&earlier).fails(1), &["x-r1", "is Complete", "--rerun"]);
}

#[test]
fn a_dependency_that_its_ttl_removed_is_reported_and_the_advice_ends_the_wait() {
    let client = Cluster::shared("expired-dependency");
    let create = |name: &str, spec: &str| client.kubectl_with(&["create", "-f", "-"], &job(name, "true", spec));
    let after_load = r#""dependsOn": [{"name": "load"}]"#;
    assert_eq!(create("early", after_load).stderr, "");
    create("load", r#""ttlSecondsAfterFinished": 0"#).ok();
    client.raftsman(&["job", "watch", "early"]).ok();
    client.wait_until_gone("job", "load", seconds(120));

    let advice = [
        "(Complete at ",
        "ttlSecondsAfterFinished",
        "submit one",
        "earlier dependents",
        "raftsman job retry load",
        "--rerun",
    ];
    assert_has(&create("late", after_load).stderr, &advice);
    wait_for_explanation(&client, "late", "not found: load");
    assert_has(&client.raftsman(&["job", "why", "late"]).ok(), &advice);
    assert!(!client.raftsman(&["job", "retry", "load", "--rerun"]).stderr.contains("ttlSecondsAfterFinished"));
    client.raftsman(&["job", "watch", "late"]).ok();
}
