//! The Job controller's part of gangs. These cases share the cluster of `holding`.
//!
//! `RAFTSMAN_GANG_SIZE=n` sets the size of the large gangs, and also runs them in a queue.

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::dice::rounds;
use tests::fields::condition;
use tests::jobs::{pods, wait_complete, wait_ready, wait_until};
use tests::patience::seconds;
use tests::queues::{create_queue, queued};
use tests::simulated;

use super::pod_quota;

fn gang(name: &str, simulate: &str, parallelism: usize, completions: usize) -> Value {
    let spec = json!({
        "completionMode": "Indexed",
        "parallelism": parallelism,
        "completions": completions,
        "scheduling": {"schedulingPolicy": {"gang": {}}},
    });
    simulated::job(name, simulate, spec)
}

pub fn the_last_pods_start(client: &Client) {
    create_queue(client, &["--pods", "4"]);
    client.create(&queued(client, gang("waves", "run=100ms", 4, 10)));
    client.create(&gang("four", "run=1h", 4, 4));
    wait_ready(client, "four", 4);
    for (pod, phase) in pods(client, "four").iter().zip(["Succeeded", "Failed"]) {
        let (name, patch) = (pod["metadata"]["name"].as_str().unwrap(), json!({"status": {"phase": phase}}));
        assert_eq!(pod["spec"]["gang"]["minCount"], 4);
        client.patch("pod", &format!("{name}/status"), &patch);
    }
    wait_until(client, "four", |status| status["succeeded"] == 1 && status["failed"] == 1 && status["ready"] == 3);
    assert_eq!(wait_complete(client, "waves")["status"]["failed"], Value::Null);
}

pub fn one_of_two_gangs_gets_the_resource_quota(client: &Client) {
    compete(client, 4, false);
}

pub fn one_of_two_queued_gangs_gets_the_resource_quota(client: &Client) {
    compete(client, 4, true);
}

/// A Commit creates 399 Pods at most.
pub fn large_gangs_do_not_split_a_resource_quota(client: &Client) {
    let size = rounds("RAFTSMAN_GANG_SIZE", 0);
    if size == 0 {
        let winner = start_both(client, 410, false);
        assert_eq!(pods(client, winner).len(), 410);
    } else {
        compete(client, size, true);
    }
}

/// The second gang starts when the first is gone.
fn compete(client: &Client, size: usize, is_queued: bool) {
    let winner = start_both(client, size, is_queued);
    client.delete("job", winner);
    let second = wait_until(client, other(winner), |status| status["active"] == size);
    assert_eq!(second["status"]["failed"], Value::Null);
}

fn other(name: &str) -> &'static str {
    if name == "a" { "b" } else { "a" }
}

/// Starts two gangs where the ResourceQuota has room for one and a half, and returns the one that gets its Pods.
fn start_both(client: &Client, size: usize, is_queued: bool) -> &'static str {
    pod_quota(client, size * 3 / 2);
    if is_queued {
        create_queue(client, &["--jobs", "2"]);
    }
    // Both start in the same moment, when this dependency is met.
    for name in ["a", "b"] {
        let mut job = gang(name, "run=1h", size, size);
        job["spec"]["dependsOn"] = json!([{"name": "signal"}]);
        job["spec"]["template"]["spec"]["schedulingGates"] = json!([{"name": "example.com/never"}]);
        client.create(&if is_queued { queued(client, job) } else { job });
    }
    client.create(&simulated::job("signal", "", json!({})));
    let is_refused = |status: &Value| {
        let is_held = condition(status, "QuotaReserved")["message"] == "waiting for pods in ResourceQuota pods";
        status["active"].is_null() && if is_queued { is_held } else { status["waiting"]["reason"] == "FailedCreate" }
    };
    let winner = client.wait_for_all("jobs", "", seconds(15), |jobs| {
        let job = |name: &str| jobs.iter().find(|job| job["metadata"]["name"] == name).unwrap_or(&Value::Null);
        let statuses = ["a", "b"].map(|name| &job(name)["status"]);
        let winner = (0..2).find(|at| statuses[*at]["active"] == size && is_refused(statuses[1 - at]));
        winner.map(|at| ["a", "b"][at]).ok_or(format!("{statuses:?}"))
    });
    assert_eq!(pods(client, other(winner)), Vec::<Value>::new());
    winner
}
