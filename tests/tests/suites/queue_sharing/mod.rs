//! How queues divide quota: cohorts, weights, preemption, bare Pods and bad input.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod bad_input;
mod cohorts;
mod pods;
mod preemption;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::seconds;

type Case = fn(&Client);

/// The cases share a cluster with one simulated node. Each has its own namespace and queues.
#[test]
fn queues_divide_their_quota() {
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let cases: [(&str, Case); 7] = [
        ("weights", cohorts::weights_divide_the_cluster),
        ("lending", cohorts::idle_quota_is_lent_and_comes_back),
        ("priority", preemption::only_a_class_preempts),
        ("draining", preemption::draining_evicts_jobs_and_orphaned_pods),
        ("pods", pods::bare_pods_wait_for_quota),
        ("oversized", bad_input::impossible_jobs_block_nobody),
        ("changes", bad_input::missing_and_shrunk_queues_lose_nothing),
    ];
    let admin = cluster.client();
    admin.create(&kueue("ResourceFlavor", "any", json!({})));
    for (namespace, case) in cases {
        println!("case: {namespace}");
        let client = Client::at(admin.data(), namespace);
        client.create_namespace();
        case(&client);
    }
}

fn kueue(kind: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({"apiVersion": "kueue.x-k8s.io/v1beta2", "kind": kind, "metadata": {"name": name}});
    object["spec"] = spec;
    object
}

/// A ClusterQueue with this many CPUs in one flavor. `spec` has its other fields.
fn cluster_queue(name: &str, flavor: &str, cpu: &str, mut spec: Value) -> Value {
    let flavor = json!({"name": flavor, "resources": [{"name": "cpu", "nominalQuota": cpu}]});
    spec["resourceGroups"] = json!([{"coveredResources": ["cpu"], "flavors": [flavor]}]);
    spec["namespaceSelector"] = json!({});
    kueue("ClusterQueue", name, spec)
}

/// Creates that, and a LocalQueue of the same name.
fn create_queue(client: &Client, name: &str, flavor: &str, cpu: &str, spec: Value) {
    create(client, [cluster_queue(name, flavor, cpu, spec), kueue("LocalQueue", name, json!({"clusterQueue": name}))]);
    client.wait_for("localqueue", name, seconds(120), |queue| {
        let reason = &queue["status"]["conditions"][0]["reason"];
        reason.is_string() && reason != "ClusterQueueDoesNotExist"
    });
}

/// A queued Job whose Pod outlasts the test.
fn job(name: &str, queue: &str, cpu: &str) -> Value {
    let mut job = tests::simulated::job(name, "run=100000s", json!({"backoffLimit": 0}));
    job["metadata"]["labels"] = json!({"kueue.x-k8s.io/queue-name": queue});
    job["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": cpu}});
    job
}

/// Creates the objects in this order.
fn create(client: &Client, items: impl IntoIterator<Item = Value>) {
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(items)}));
}

fn patch(client: &Client, kind: &str, name: &str, spec: Value) {
    client.patch(kind, name, &json!({"spec": spec}));
}

/// The Jobs that hold quota and have a ready Pod, by name.
fn running(jobs: &[Value]) -> Vec<String> {
    let is_running = |job: &&Value| job["status"]["queue"]["admission"].is_object() && job["status"]["ready"] == 1;
    jobs.iter().filter(is_running).map(|job| job["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

#[track_caller]
fn wait_running(client: &Client, expected: &[&str]) {
    client.wait_for_all("jobs", "kueue.x-k8s.io/queue-name", seconds(120), |jobs| {
        let running = running(jobs);
        if running == expected { Ok(()) } else { Err(format!("{running:?} run instead of {expected:?}")) }
    });
}

/// Waits until a value of an object is as expected, and returns the object.
#[track_caller]
fn wait_for(client: &Client, kind: &str, name: &str, pointer: &str, expected: impl Into<Value>) -> Value {
    let expected = expected.into();
    client.wait_for(kind, name, seconds(120), |object| object.pointer(pointer) == Some(&expected))
}

/// Waits until a Job's condition has this reason, and returns its message.
#[track_caller]
fn wait_reason(client: &Client, job: &str, condition: &str, reason: &str) -> String {
    let message = |job: &Value| {
        let mut conditions = job["status"]["conditions"].as_array()?.iter();
        let found = conditions.find(|it| it["type"] == condition && it["reason"] == reason)?;
        Some(found["message"].as_str().unwrap().to_owned())
    };
    message(&client.wait_for("job", job, seconds(120), |job| message(job).is_some())).unwrap()
}

#[track_caller]
fn has(text: &str, words: &str) {
    assert!(text.contains(words), "{words:?} is not in:\n{text}");
}
