//! Gang scheduling and preemption by the scheduler.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod containers;
mod faults;
mod scheduling;
mod upgrade;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::seconds;
use tests::simulated;

/// A Job whose Pods each request these CPUs. A simulated node has 64.
fn gang(name: &str, size: usize, cpus: usize, simulate: &str) -> Value {
    let scheduling = json!({"schedulingPolicy": {"gang": {}}});
    let spec = json!({"parallelism": size, "completions": size, "backoffLimit": 0, "scheduling": scheduling});
    let mut job = simulated::job(name, simulate, spec);
    job["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": cpus}});
    job
}

/// A Pod that takes a whole simulated node until it is deleted.
fn whole_node_pod(name: &str, class: &str) -> Value {
    let mut pod = simulated::template("run=1h");
    (pod["apiVersion"], pod["kind"], pod["metadata"]["name"]) = (json!("v1"), json!("Pod"), json!(name));
    pod["spec"]["priorityClassName"] = json!(class);
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": 60}});
    pod
}

fn create_class(client: &Client, name: &str, value: i32) {
    let metadata = json!({"name": name});
    client.create(
        &json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": metadata, "value": value}),
    );
}

fn condition<'a>(pod: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

fn pods(client: &Client, job: &str) -> Vec<Value> {
    client.list("pods", &format!("job-name={job}"))
}

/// Waits until the object satisfies `holds`, and returns it.
#[track_caller]
fn wait_until(client: &Client, kind: &str, name: &str, holds: impl Fn(&Value) -> bool) -> Value {
    client.wait_for(kind, name, seconds(180), holds)
}

#[track_caller]
fn wait_ready(client: &Client, job: &str, pods: usize) -> Value {
    wait_until(client, "job", job, |job| job["status"]["ready"] == pods)
}

/// Deletes all Jobs and Pods of the namespace, and waits until they are gone.
fn clear(client: &Client) {
    client.list("jobs", "").iter().for_each(|job| client.delete("job", job["metadata"]["name"].as_str().unwrap()));
    let path = format!("/api/v1/namespaces/{}/pods", client.namespace);
    client.kubectl(&["delete", "--raw", &path]).ok();
    client.wait_for_all("pods", "", seconds(180), |pods| pods.first().map_or(Ok(()), |pod| Err(pod.to_string())));
}
