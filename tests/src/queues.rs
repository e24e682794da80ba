//! Queues, and Jobs in them.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use serde_json::{Value, json};

use crate::cluster::Client;
use crate::fields::condition;
use crate::jobs::wait_until;
use crate::simulated;

pub const QUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";

pub fn kueue(kind: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({"apiVersion": "kueue.x-k8s.io/v1beta2", "kind": kind, "metadata": {"name": name}});
    object["spec"] = spec;
    object
}

pub fn cluster_queue(name: &str, flavor: &str, cpu: &str) -> Value {
    let flavor = json!({"name": flavor, "resources": [{"name": "cpu", "nominalQuota": cpu}]});
    let groups = json!([{"coveredResources": ["cpu"], "flavors": [flavor]}]);
    kueue("ClusterQueue", name, json!({"namespaceSelector": {}, "resourceGroups": groups}))
}

pub fn local_queue(name: &str, cluster_queue: &str) -> Value {
    kueue("LocalQueue", name, json!({"clusterQueue": cluster_queue}))
}

/// A queued Job whose Pod outlasts the test.
pub fn cpu_job(name: &str, queue: &str, cpu: &str, spec: Value) -> Value {
    let mut job = simulated::job(name, "run=100000s", spec);
    job["metadata"]["labels"] = json!({QUEUE_LABEL: queue});
    job["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": cpu}});
    job
}

/// Creates a queue with the name of the client's namespace.
pub fn create_queue(client: &Client, flags: &[&str]) {
    client.raftsman(&[&["queue", "create", &client.namespace], flags].concat()).ok();
}

/// Puts a Job into that queue.
pub fn queued(client: &Client, mut job: Value) -> Value {
    job["metadata"]["labels"][QUEUE_LABEL] = json!(client.namespace);
    job
}

pub fn resources(job: &mut Value) -> &mut Value {
    &mut job["spec"]["template"]["spec"]["containers"][0]["resources"]
}

/// Waits until the Job holds no quota for this reason, and returns the message.
#[track_caller]
pub fn wait_held(client: &Client, name: &str, reason: &str) -> String {
    let job = wait_until(client, name, |status| condition(status, "QuotaReserved")["reason"] == reason);
    assert_eq!(job["status"]["queue"]["admission"], Value::Null);
    condition(&job["status"], "QuotaReserved")["message"].as_str().unwrap().to_owned()
}
