//! Jobs and CronJobs under quotas and limit ranges, on a simulated node.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, run_cases};
use tests::jobs::create_all;
use tests::patience::seconds;
use tests::process::assert_has;
use tests::quotas::{object, quota, wait_for_usage};
use tests::sim::scenario;
use tests::simulated;

#[test]
fn jobs_run_within_their_limits() {
    scenario(|| {
        run_cases(
            &Cluster::start(&["--runtime", "simulated"]),
            &[
                ("parallel", a_job_runs_as_many_pods_as_fit),
                ("backlog", a_backlog_drains_through_a_small_quota),
                ("explained", a_job_that_never_fits_is_explained_and_recovers),
                ("cron", a_full_job_quota_does_not_stop_pruning),
            ],
        );
    });
}

#[track_caller]
fn wait_until_held(client: &Client, job: &str, words: &str) {
    client.wait_for("job", job, seconds(15), |job| {
        let waiting = &job["status"]["waiting"];
        waiting["reason"] == "FailedCreate" && waiting["message"].to_string().contains(words)
    });
}

fn a_job_runs_as_many_pods_as_fit(client: &Client) {
    let job = simulated::job("wide", "run=100h", json!({"parallelism": 10, "completions": 10}));
    create_all(client, [quota("q", json!({"pods": "4"})), job]);
    wait_for_usage(client, "q", &json!({"pods": "4"}));
    wait_until_held(client, "wide", "exceeded quota: q, requested: pods=1, used: pods=4, limited: pods=4");
    client.patch("quota", "q", &json!({"spec": {"hard": {"pods": "7"}}}));
    wait_for_usage(client, "q", &json!({"pods": "7"}));
    assert_eq!(client.list("pods", "").len(), 7);
    let gang = client.raftsman(&["job", "run", "--image=i", "--array=8", "--gang", "--dry-run=server"]);
    assert_has(
        &gang.stderr,
        &["will be rejected: exceeded quota: q, requested by the whole gang: pods=8, limited: pods=7"],
    );
}

fn a_backlog_drains_through_a_small_quota(client: &Client) {
    let jobs = (0..12)
        .map(|number| simulated::job(&format!("j{number}"), "run=1s", json!({"parallelism": 2, "completions": 2})));
    create_all(client, [quota("q", json!({"pods": "3"}))].into_iter().chain(jobs));
    client.wait_for_all("jobs", "", seconds(15), |jobs| {
        let complete = jobs.iter().filter(|job| job["status"]["succeeded"] == 2).count();
        if complete == 12 { Ok(()) } else { Err(format!("{complete} Jobs are complete")) }
    });
    wait_for_usage(client, "q", &json!({"pods": "0"}));
}

fn a_job_that_never_fits_is_explained_and_recovers(client: &Client) {
    client.create(&quota("q", json!({"requests.cpu": "1"})));
    let created = client.raftsman(&["job", "run", "--detach", "--name=vague", "--image=none"]);
    assert_has(
        &created.stderr,
        &["Warning: its Pods will be rejected: failed quota: q: must specify requests.cpu for: main"],
    );
    wait_until_held(client, "vague", "must specify requests.cpu");
    assert_has(&client.raftsman(&["job", "why", "vague"]).ok(), &["must specify requests.cpu"]);
    client.create(&object(
        "LimitRange",
        "range",
        json!({"limits": [{"type": "Container", "defaultRequest": {"cpu": "100m"}}]}),
    ));
    client.wait_for_job("vague", "Complete", seconds(15));
}

fn a_full_job_quota_does_not_stop_pruning(client: &Client) {
    let template = json!({"spec": {"template": simulated::template("run=1s")}});
    let spec = json!({"schedule": "@every 2s", "successfulJobsHistoryLimit": 5, "jobTemplate": template});
    let cron_job = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec});
    create_all(client, [quota("q", json!({"count/jobs.batch": "2"})), cron_job]);
    client.wait_for_events("reason=FailedCreate", seconds(15), "exceeded quota: q");
    let started = |cron_job: &Value| cron_job["status"]["counts"]["started"].as_i64();
    assert_eq!(started(&client.get("cronjob", "tick")), Some(2));
    client.patch("cronjob", "tick", &json!({"spec": {"successfulJobsHistoryLimit": 1}}));
    client.wait_for("cronjob", "tick", seconds(15), |cron_job| started(cron_job) >= Some(3));
}
