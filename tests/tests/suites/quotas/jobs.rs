//! Jobs and CronJobs under quotas and limit ranges, on a simulated node.

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::seconds;
use tests::simulated;

use super::{create, has, namespace, object, quota, server, wait_for_usage};

#[test]
fn jobs_run_within_their_limits() {
    let members = server();
    let _node = simulated::add_node(&members, "n1");
    let [parallel, backlog, explained, cron] =
        ["parallel", "backlog", "explained", "cron"].map(|name| namespace(&members, name));
    std::thread::scope(|scope| {
        scope.spawn(|| a_job_runs_as_many_pods_as_fit(&parallel));
        scope.spawn(|| a_backlog_drains_through_a_small_quota(&backlog));
        scope.spawn(|| a_job_that_never_fits_is_explained_and_recovers(&explained));
        scope.spawn(|| a_full_job_quota_does_not_stop_pruning(&cron));
    });
}

#[track_caller]
fn wait_until_held(client: &Client, job: &str, words: &str) {
    client.wait_for("job", job, seconds(120), |job| {
        let waiting = &job["status"]["waiting"];
        waiting["reason"] == "FailedCreate" && waiting["message"].to_string().contains(words)
    });
}

fn a_job_runs_as_many_pods_as_fit(client: &Client) {
    let job = simulated::job("wide", "run=100h", json!({"parallelism": 10, "completions": 10}));
    create(client, &[quota("q", json!({"pods": "4"})), job]).ok();
    wait_for_usage(client, "q", &json!({"pods": "4"}));
    wait_until_held(client, "wide", "exceeded quota: q, requested: pods=1, used: pods=4, limited: pods=4");
    client.patch("quota", "q", &json!({"spec": {"hard": {"pods": "7"}}}));
    wait_for_usage(client, "q", &json!({"pods": "7"}));
    assert_eq!(client.list("pods", "").len(), 7);
    let gang = client.raftsman(&["job", "run", "--image=i", "--array=8", "--gang", "--dry-run=server"]);
    has(&gang.stderr, &["will be rejected: exceeded quota: q, requested by the whole gang: pods=8, limited: pods=7"]);
}

fn a_backlog_drains_through_a_small_quota(client: &Client) {
    let jobs = (0..12)
        .map(|number| simulated::job(&format!("j{number}"), "run=1s", json!({"parallelism": 2, "completions": 2})));
    create(client, &[quota("q", json!({"pods": "3"}))].into_iter().chain(jobs).collect::<Vec<_>>()).ok();
    client.wait_for_all("jobs", "", seconds(300), |jobs| {
        let complete = jobs.iter().filter(|job| job["status"]["succeeded"] == 2).count();
        if complete == 12 { Ok(()) } else { Err(format!("{complete} Jobs are complete")) }
    });
    wait_for_usage(client, "q", &json!({"pods": "0"}));
}

fn a_job_that_never_fits_is_explained_and_recovers(client: &Client) {
    let created =
        create(client, &[quota("q", json!({"requests.cpu": "1"})), simulated::job("vague", "run=1s", json!({}))]);
    has(&created.stderr, &["Warning: its Pods will be rejected: failed quota: q: must specify requests.cpu for: main"]);
    wait_until_held(client, "vague", "must specify requests.cpu");
    has(&client.raftsman(&["job", "why", "vague"]).ok(), &["must specify requests.cpu"]);
    client.create(&object(
        "LimitRange",
        "range",
        json!({"limits": [{"type": "Container", "defaultRequest": {"cpu": "100m"}}]}),
    ));
    client.wait_for_job("vague", "Complete", seconds(120));
}

fn a_full_job_quota_does_not_stop_pruning(client: &Client) {
    let template = json!({"spec": {"template": simulated::template("run=1s")}});
    let spec = json!({"schedule": "@every 2s", "successfulJobsHistoryLimit": 5, "jobTemplate": template});
    let cron_job = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec});
    create(client, &[quota("q", json!({"count/jobs.batch": "2"})), cron_job]).ok();
    client.wait_for_events("reason=FailedCreate", seconds(120), "exceeded quota: q");
    let started = |cron_job: &Value| cron_job["status"]["counts"]["started"].as_i64();
    assert_eq!(started(&client.get("cronjob", "tick")), Some(2));
    client.patch("cronjob", "tick", &json!({"spec": {"successfulJobsHistoryLimit": 1}}));
    client.wait_for("cronjob", "tick", seconds(180), |cron_job| started(cron_job) >= Some(3));
}
