//! Jobs in queues, from admission to their last Pod: order, eviction, limits and gangs.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

pub mod audit;
mod gangs;
mod holding;
mod order;
mod retries;
mod stopping;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::seconds;

const QUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";

type Case = fn(&Client);

/// Runs the cases at once, each in a new namespace with its name.
fn run_cases(cluster: &Cluster, cases: &[(&str, Case)]) {
    std::thread::scope(|scope| {
        for (name, case) in cases {
            let client = Client::at(&cluster.data(), name);
            let run = move || {
                client.create_namespace();
                case(&client);
            };
            std::thread::Builder::new().name((*name).to_owned()).spawn_scoped(scope, run).unwrap();
        }
    });
}

/// Creates a queue with the name of the client's namespace.
fn create_queue(client: &Client, flags: &[&str]) {
    client.raftsman(&[&["queue", "create", &client.namespace], flags].concat()).ok();
}

/// Puts a Job into that queue.
fn queued(client: &Client, mut job: Value) -> Value {
    job["metadata"]["labels"][QUEUE_LABEL] = json!(client.namespace);
    job
}

fn resources(job: &mut Value) -> &mut Value {
    &mut job["spec"]["template"]["spec"]["containers"][0]["resources"]
}

fn pod_quota(client: &Client, pods: usize) {
    client.kubectl(&["create", "quota", "pods", &format!("--hard=pods={pods}")]).ok();
}

fn pods(client: &Client, job: &str) -> Vec<Value> {
    client.list("pods", &format!("job-name={job}"))
}

/// Waits until the Job satisfies `holds`, and returns it.
#[track_caller]
fn wait_until(client: &Client, name: &str, holds: impl Fn(&Value) -> bool) -> Value {
    client.wait_for("job", name, seconds(120), |job| holds(&job["status"]))
}

#[track_caller]
fn wait_ready(client: &Client, name: &str, pods: usize) -> Value {
    wait_until(client, name, |status| status["ready"] == pods)
}

#[track_caller]
fn wait_complete(client: &Client, name: &str) -> Value {
    wait_until(client, name, |status| condition(status, "Complete")["status"] == "True")
}

fn condition<'a>(status: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// Waits until the Job holds no quota for this reason, and returns the message.
#[track_caller]
fn wait_held(client: &Client, name: &str, reason: &str) -> String {
    let job = wait_until(client, name, |status| condition(status, "QuotaReserved")["reason"] == reason);
    assert_eq!(job["status"]["queue"]["admission"], Value::Null);
    condition(&job["status"], "QuotaReserved")["message"].as_str().unwrap().to_owned()
}
