//! A chain of CronJobs with real containers, and the validation of CronJobs.

use serde_json::json;
use tests::cluster::Cluster;
use tests::jobs::{ends, names};
use tests::patience::seconds;
use tests::process::assert_has;

use super::cron_job;

const YEARLY: &str = "0 2 1 1 *";

#[test]
fn a_chain_run_by_hand_gets_the_output_of_a_deleted_run() {
    let client = Cluster::shared("by-hand");
    let spec = || json!({"schedule": YEARLY, "timeZone": "Asia/Tokyo"});
    client.create(&cron_job(
        "gather",
        spec(),
        "printf batch7 > /dev/termination-log",
        r#""ttlSecondsAfterFinished": 0"#,
    ));
    let script = "echo $OUTPUT_GATHER $CRONJOB_SCHEDULED_TIME";
    client.create(&cron_job("store", spec(), script, r#""dependsOn": [{"cronJob": "gather"}]"#));
    client.raftsman(&["cron", "run", "store", "--name", "early"]).ok();
    assert!(ends(&client, "early", "Failed").contains("raftsman cron backfill gather --from"));
    client.kubectl(&["create", "job", "one", "--from=cronjob/gather"]).ok();
    client.wait_until_gone("job", "one", seconds(90));
    assert_eq!(names(&client, "jobs"), ["early"]);
    client.raftsman(&["cron", "run", "store", "--name", "two"]).ok();
    ends(&client, "two", "Complete");
    let logs = client.kubectl(&["logs", "job/two"]).ok();
    assert!(logs.starts_with("batch7 20") && logs.ends_with("+09:00\n") && logs.len() == 33, "{logs}");
}

#[test]
fn kubectl_cannot_start_a_run_without_the_fields_that_it_needs() {
    let client = Cluster::shared("copied-template");
    let raftsman = |line: &str| client.raftsman(&Vec::from_iter(line.split_whitespace())).ok();
    let copy = |name: &str, flags: &str| {
        raftsman(&format!(
            "cron create {name} --schedule @yearly --image busybox {flags} -n {} -- true",
            client.namespace
        ));
        client.kubectl(&["create", "job", name, &format!("--from=cronjob/{name}")])
    };
    assert_has(&copy("results", "--cache --collect out").fails(1), &["].files", "raftsman cron run results"]);
    for (name, flags, field) in [
        ("cache", "--cache", "nodeCache"),
        ("after", "--after results", "spec.dependsOn"),
        ("limit", "--task-timeout 1h", "runDeadlineSeconds"),
    ] {
        assert_has(&copy(name, flags).stderr, &["Warning", field, &format!("raftsman cron run {name}")]);
        ends(&client, name, "Complete");
    }
    assert_eq!(copy("plain", "").stderr, "");
    ends(&client, "plain", "Complete");
    raftsman("cron run limit");
    raftsman("cron create plain --replace --schedule @yearly --image busybox --collect out");
    raftsman("job retry plain --rerun");
}

#[test]
fn a_rerun_over_rest_gives_a_dependent_the_output_of_the_new_code() {
    let client = Cluster::shared("rerun-range");
    let spec = || json!({"schedule": YEARLY, "suspend": true});
    let gather = |output: &str| cron_job("gather", spec(), &format!("printf {output} > /dev/termination-log"), "");
    client.create(&gather("old"));
    client.create(&cron_job("store", spec(), "echo $OUTPUT_GATHER", r#""dependsOn": [{"cronJob": "gather"}]"#));
    client.raftsman(&["cron", "backfill", "gather", "store", "--from", "2025-01-01", "--to", "2025-01-02"]).ok();
    ends(&client, "store-28928280", "Complete");
    client.patch("cronjob", "gather", &gather("new"));
    let path = format!("/apis/batch/v1/namespaces/{}/cronjobs/gather/backfill", client.namespace);
    let body = json!({"from": "2025-01-01", "to": "2025-01-02", "rerun": true}).to_string();
    let response = client.kubectl_with(&["create", "--raw", &path, "-f", "-"], &body).ok();
    assert_eq!(response.matches("Retried").count(), 2, "{response}");
    ends(&client, "store-28928280-r1", "Complete");
    assert_eq!(client.kubectl(&["logs", "job/store-28928280-r1"]).ok(), "new\n");
}

#[test]
fn a_cron_job_is_checked_for_what_would_go_wrong_later() {
    let client = Cluster::shared("checked");
    let create = |name: &str, schedule: &str, job: &str| {
        let cron_job = cron_job(name, json!({"schedule": schedule}), "true", job).to_string();
        client.kubectl_with(&["create", "--dry-run=server", "-f", "-"], &cron_job)
    };
    let indexed = r#""completionMode": "Indexed", "completions": 2"#;
    assert!(create(&"x".repeat(52), "@every 3s", indexed).fails(1).contains("choose another name"));
    assert!(create("a.b", "@daily", indexed).fails(1).contains("must not contain dots"));
    create(&"x".repeat(52), "0 9,17, * * *", indexed).ok();
    assert!(create("sweep", "0 3 */14 * 0", "").stderr.contains("Kubernetes runs it on days that match either"));

    let next =
        |schedule: &str| client.raftsman(&["cron", "next", "--schedule", schedule, "--time-zone", "America/Vancouver"]);
    assert!(next("CRON_TZ=Asia/Tokyo 0 9 * * *").fails(2).contains("--time-zone"));
    let winter = next("0 9 15 1 *").ok();
    assert!(winter.contains("-01-15T09:00:00-07:00"), "British Columbia has no winter time since 2026: {winter}");
}
