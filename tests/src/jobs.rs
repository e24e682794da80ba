//! Creates Jobs, and waits for them and their Pods.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::Client;
use crate::fields::condition;
use crate::patience::seconds;

/// Real processes share a busy machine. In simulated time, the limit allows for one back-off of ten seconds.
fn limit() -> Duration {
    seconds(if crate::sim::is_active() { 15 } else { 120 })
}

/// Creates the objects in this order.
pub fn create_all(client: &Client, items: impl IntoIterator<Item = Value>) {
    items.into_iter().for_each(|item| client.create(&item));
}

pub fn create_class(client: &Client, name: &str, value: i32) {
    let metadata = json!({"name": name});
    client.create(
        &json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": metadata, "value": value}),
    );
}

pub fn names(client: &Client, kind: &str) -> Vec<String> {
    client.list(kind, "").iter().map(|object| object["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

pub fn pods(client: &Client, job: &str) -> Vec<Value> {
    client.list("pods", &format!("job-name={job}"))
}

pub fn is_running(pod: &Value) -> bool {
    pod["status"]["phase"] == "Running" && pod["metadata"].get("deletionTimestamp").is_none()
}

#[track_caller]
pub fn until_running(client: &Client, job: &str, count: usize) {
    client.wait_for_pods(job, limit(), |pods| pods.iter().filter(|pod| is_running(pod)).count() == count);
}

/// Waits until the Job's status satisfies `holds`, and returns the Job.
#[track_caller]
pub fn wait_until(client: &Client, name: &str, holds: impl Fn(&Value) -> bool) -> Value {
    client.wait_for("job", name, limit(), |job| holds(&job["status"]))
}

#[track_caller]
pub fn wait_ready(client: &Client, name: &str, pods: usize) -> Value {
    wait_until(client, name, |status| status["ready"] == pods)
}

#[track_caller]
pub fn wait_complete(client: &Client, name: &str) -> Value {
    wait_until(client, name, |status| condition(status, "Complete")["status"] == "True")
}

/// Waits until the Job has this condition, and returns the condition's message.
#[track_caller]
pub fn ends(client: &Client, name: &str, kind: &str) -> String {
    let job = client.wait_for_job(name, kind, limit());
    condition(&job["status"], kind)["message"].as_str().unwrap_or_default().to_owned()
}
