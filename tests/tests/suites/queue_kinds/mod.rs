//! Kueue's kinds, and queue admission in the API server.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod admission;
mod guards;
mod kinds;
mod limits;
mod servers;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::process::Ran;
use tests::simulated;

const V1BETA2: &str = "kueue.x-k8s.io/v1beta2";
const QUEUE: &str = "kueue.x-k8s.io/queue-name";

#[track_caller]
fn has(text: &str, words: &str) {
    assert!(text.contains(words), "{words:?} is not in:\n{text}");
}

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": V1BETA2, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn list(items: impl IntoIterator<Item = Value>) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(items)})
}

/// A ClusterQueue that admits this many Jobs at once.
fn cluster_queue(name: &str, jobs: u32) -> Value {
    let flavor = json!({"name": "any", "resources": [{"name": "raftsman.io/jobs", "nominalQuota": jobs}]});
    let groups = json!([{"coveredResources": ["raftsman.io/jobs"], "flavors": [flavor]}]);
    object("ClusterQueue", name, json!({"namespaceSelector": {}, "resourceGroups": groups}))
}

fn local_queue(name: &str, cluster_queue: &str) -> Value {
    object("LocalQueue", name, json!({"clusterQueue": cluster_queue}))
}

fn flavor() -> Value {
    object("ResourceFlavor", "any", json!({}))
}

/// A Job that runs for an hour. An empty `queue` is none.
fn job(name: &str, queue: &str) -> Value {
    labelled(simulated::job(name, "run=1h", json!({})), queue)
}

fn pod(name: &str, queue: &str) -> Value {
    let mut pod = simulated::template("run=1h");
    (pod["apiVersion"], pod["kind"], pod["metadata"]["name"]) = (json!("v1"), json!("Pod"), json!(name));
    labelled(pod, queue)
}

fn labelled(object: Value, queue: &str) -> Value {
    if queue.is_empty() { object } else { with(object, json!({"metadata": {"labels": {QUEUE: queue}}})) }
}

/// Merges `more` into an object.
fn with(mut object: Value, more: Value) -> Value {
    let Value::Object(fields) = more else { return more };
    for (key, value) in fields {
        object[&key] = with(object[&key].take(), value);
    }
    if object.is_null() { json!({}) } else { object }
}

/// Runs kubectl with the words of `line`.
fn kubectl(client: &Client, line: &str) -> Ran {
    client.kubectl(&line.split(' ').collect::<Vec<_>>())
}

/// The same with a manifest.
fn send(client: &Client, line: &str, manifest: &Value) -> Ran {
    client.kubectl_with(&line.split(' ').chain(["-f", "-"]).collect::<Vec<_>>(), &manifest.to_string())
}

/// The warnings of a command that must succeed.
#[track_caller]
fn warnings(ran: Ran) -> String {
    assert_eq!(ran.code, Some(0), "{ran}");
    ran.stderr
}

fn place(client: &Client, job: &str) -> Value {
    client.get("job", job)["status"]["queue"].clone()
}
