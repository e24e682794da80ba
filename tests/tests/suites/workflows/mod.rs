//! Dependencies, outputs, retries and CronJob runs in combination.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod cron_runs;
mod jobs;
mod outdated;
mod recovery;
mod repairs;
mod run_names;
mod user;

use serde_json::{Value, json};
use tests::cluster::job;

/// A CronJob whose Pods run `script`. `job_spec` has further fields of its Jobs.
fn cron_job(name: &str, mut spec: Value, script: &str, job_spec: &str) -> Value {
    let job: Value = serde_json::from_str(&job(name, script, job_spec)).unwrap();
    spec["jobTemplate"] = json!({"spec": job["spec"]});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec})
}
