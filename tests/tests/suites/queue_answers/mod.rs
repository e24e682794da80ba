//! What the API server computes about queues on request: positions, expected starts, Workloads and the visibility API.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod causes;
mod positions;
mod workloads;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};

/// The cases share a cluster. Each has its own namespaces and queues.
#[test]
fn queues_explain_themselves() {
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let admin = cluster.client();
    admin.create(&kueue("ResourceFlavor", "any", json!({})));
    positions::tenants_see_positions_and_only_their_own_names(&admin);
    positions::earlier_runs_give_an_estimate(&admin);
    causes::bad_input_is_explained(&admin);
    workloads::queued_jobs_have_workloads(&admin);
}

fn namespace(admin: &Client, name: &str) -> Client {
    let client = Client::at(admin.data(), name);
    client.create_namespace();
    client
}

fn kueue(kind: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({"apiVersion": "kueue.x-k8s.io/v1beta2", "kind": kind, "metadata": {"name": name}});
    object["spec"] = spec;
    object
}

fn cluster_queue(name: &str, flavor: &str, cpu: &str) -> Value {
    let flavor = json!({"name": flavor, "resources": [{"name": "cpu", "nominalQuota": cpu}]});
    let groups = json!([{"coveredResources": ["cpu"], "flavors": [flavor]}]);
    kueue("ClusterQueue", name, json!({"namespaceSelector": {}, "resourceGroups": groups}))
}

fn local_queue(name: &str, cluster_queue: &str) -> Value {
    kueue("LocalQueue", name, json!({"clusterQueue": cluster_queue}))
}

/// A queued Job whose Pod outlasts the test.
fn job(name: &str, queue: &str, cpu: &str, spec: Value) -> Value {
    let mut job = tests::simulated::job(name, "run=100000s", spec);
    job["metadata"]["labels"] = json!({"kueue.x-k8s.io/queue-name": queue});
    job["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": cpu}});
    job
}

/// Creates the objects in this order.
fn create(client: &Client, items: &[Value]) {
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": items}));
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Waits until `job why -o json` satisfies `is_expected`, and returns it.
#[track_caller]
fn why(client: &Client, name: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    eventually(seconds(120), || {
        let why = parse(&client.raftsman(&["job", "why", name, "-o", "json"]).ok());
        if is_expected(&why) {
            return Ok(why);
        }
        std::thread::sleep(seconds(1) / 4);
        Err(format!("{why:#}"))
    })
}

#[track_caller]
fn has(text: &str, words: &str) {
    assert!(text.contains(words), "{words:?} is not in:\n{text}");
}

/// One field of each item of a JSON array.
fn each(items: &Value, pointer: &str) -> Value {
    items.as_array().unwrap().iter().map(|item| item.pointer(pointer).cloned().unwrap_or_default()).collect()
}
