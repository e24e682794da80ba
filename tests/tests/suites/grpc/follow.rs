//! `JobService/Follow`: grpcurl's exit code is the Job's result.

use serde_json::json;
use tests::cluster::{Cluster, job};
use tests::patience::seconds;

use super::{ABORTED, FAILED_PRECONDITION, NOT_FOUND, Stream, messages, rpc};

const FOLLOW: &str = "raftsman.v1.JobService/Follow";

#[test]
fn the_status_tells_completed_from_deleted_and_missing() {
    let client = Cluster::shared("grpc-follow");
    let named = |name: &str| json!({"namespace": client.namespace, "name": name});
    let spec = r#""suspend": true, "completions": 2, "parallelism": 2, "ttlSecondsAfterFinished": 0"#;
    client.kubectl_with(&["create", "-f", "-"], &[job("good", "true", spec), job("gone", "true", spec)].concat()).ok();
    let [mut good, mut gone] = ["good", "gone"].map(|name| Stream::open(&client, FOLLOW, &named(name)));
    assert_eq!([&good.next()["completions"], &gone.next()["completions"]], ["0/2"; 2]);
    client.patch("job", "good", &json!({"spec": {"suspend": false}}));
    client.delete("job", "gone");
    // Its TTL deletes it right after it completes.
    let last = messages(&good.end().ok()).pop().unwrap();
    assert_eq!([&last["state"], &last["completions"]], ["Complete", "2/2"]);
    assert!(gone.end().fails(ABORTED).contains("deleted"));
    client.wait_until_gone("job", "good", seconds(60));
    assert_eq!(messages(&rpc(&client, "JobService/Follow", &named("good")).ok()), [last]);
    rpc(&client, "JobService/Follow", &named("gone")).fails(ABORTED);
    rpc(&client, "JobService/Follow", &named("never")).fails(NOT_FOUND);
}

#[test]
fn a_failed_job_is_an_error_until_its_retry_completes() {
    let client = Cluster::shared("grpc-follow-retry");
    let named = json!({"namespace": client.namespace, "name": "flaky"});
    let script = "case $HOSTNAME in flaky-r1-*) exit 0;; *) exit 1;; esac";
    client.create_from(&job("flaky", script, r#""backoffLimit": 0"#));
    let handler = job("sweep", "true", r#""dependsOn": [{"name": "flaky", "condition": "Finished"}]"#);
    client.create_from(&handler);
    let sweep = json!({"namespace": client.namespace, "name": "sweep"});
    Stream::open(&client, FOLLOW, &sweep).end().ok();
    let failed = Stream::open(&client, FOLLOW, &named).end();
    assert_eq!(messages(&failed.stdout).pop().unwrap()["state"], "Failed", "{failed}");
    assert!(failed.fails(FAILED_PRECONDITION).contains("BackoffLimitExceeded"));
    rpc(&client, "JobService/Retry", &named).ok();
    let last = messages(&Stream::open(&client, FOLLOW, &named).end().ok()).pop().unwrap();
    assert_eq!([&last["name"], &last["state"]], ["flaky-r1", "Complete"]);
    let last = messages(&Stream::open(&client, FOLLOW, &sweep).end().ok()).pop().unwrap();
    assert_eq!(last["name"], "sweep-r1", "a completed handler is retried too");
    client.delete("job", "flaky");
    client.delete("job", "flaky-r1");
    assert_eq!(messages(&rpc(&client, "JobService/Follow", &named).ok())[0]["name"], "flaky-r1");
}

#[test]
fn a_failure_has_its_exit_code_or_root_cause_also_after_the_deletion() {
    let client = Cluster::shared("grpc-follow-cause");
    client.create_from(&job("extract", "exit 3", r#""backoffLimit": 0"#));
    client.create_from(&job("load", "true", r#""dependsOn": [{"name": "extract"}]"#));
    let follow = |name: &str| {
        let ended = Stream::open(&client, FOLLOW, &json!({"namespace": client.namespace, "name": name})).end();
        let last = messages(&ended.stdout).pop();
        tests::process::assert_has(&ended.fails(FAILED_PRECONDITION), &["exit 3"]);
        last.unwrap()
    };
    let [extract, load] = ["extract", "load"].map(follow);
    assert_eq!(extract["exitCode"], 3, "{extract}");
    assert_eq!([&load["verdict"]["verdict"], &load["rootCause"]["job"]], ["Blocked", "extract"]);
    client.delete("job", "load");
    client.delete("job", "extract");
    assert_eq!(["extract", "load"].map(follow), [extract, load]);
}

#[test]
fn a_skipped_job_is_not_an_error() {
    let client = Cluster::shared("grpc-follow-skipped");
    client.create_from(&job("load", "true", r#""backoffLimit": 0"#));
    client.create_from(&job("rollback", "true", r#""dependsOn": [{"name": "load", "condition": "Failed"}]"#));
    let ended = Stream::open(&client, FOLLOW, &json!({"namespace": client.namespace, "name": "rollback"})).end();
    let last = messages(&ended.ok()).pop().unwrap();
    assert_eq!([&last["state"], &last["verdict"]["verdict"]], ["Failed", "Skipped"]);
}

#[test]
fn the_progress_says_why_pods_cannot_start() {
    let client = Cluster::shared("grpc-follow-obstacle");
    let mut stuck: serde_json::Value = serde_json::from_str(&job("stuck", "true", r#""backoffLimit": 0"#)).unwrap();
    stuck["spec"]["template"]["spec"]["nodeSelector"] = json!({"disk": "absent"});
    client.create(&stuck);
    client.wait_for("job", "stuck", seconds(60), |job| job["status"]["waiting"]["reason"] == "Unschedulable");
    let mut stream = Stream::open(&client, FOLLOW, &json!({"namespace": client.namespace, "name": "stuck"}));
    let progress = stream.next();
    tests::process::assert_has(&progress["obstacle"].to_string(), &["waits for a node"]);
    tests::process::assert_has(&progress["nextStep"].to_string(), &["disk=absent"]);
    client.delete("job", "stuck");
    stream.end().fails(ABORTED);
}
