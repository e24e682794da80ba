//! Dependencies, outputs, retries and CronJob runs in combination.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod cron_runs;
mod jobs;
mod model;
mod random;
mod stage;

use serde_json::{Value, json};
use tests::cluster::{Client, job};
use tests::patience::seconds;

/// Waits until the Job has this condition, and returns the condition's message.
#[track_caller]
fn ends(client: &Client, name: &str, condition: &str) -> String {
    let job = client.wait_for_job(name, condition, seconds(120));
    super::job_semantics::condition(&job, condition)["message"].as_str().unwrap_or_default().to_owned()
}

/// A CronJob whose Pods run `script`. `job_spec` has further fields of its Jobs.
fn cron_job(name: &str, mut spec: Value, script: &str, job_spec: &str) -> Value {
    let job: Value = serde_json::from_str(&job(name, script, job_spec)).unwrap();
    spec["jobTemplate"] = json!({"spec": job["spec"]});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec})
}

fn names(client: &Client, kind: &str) -> Vec<String> {
    client.list(kind, "").iter().map(|object| object["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}
