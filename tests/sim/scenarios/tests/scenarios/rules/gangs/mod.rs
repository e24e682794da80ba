//! Gang scheduling and preemption by the scheduler.

mod faults;
mod scheduling;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::connection::Request;
use tests::simulated;

use crate::rules::SOON;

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

/// Deletes all Jobs and Pods of the namespace, and waits until they are gone.
fn clear(client: &Client) {
    client.list("jobs", "").iter().for_each(|job| client.delete("job", job["metadata"]["name"].as_str().unwrap()));
    let path = format!("/api/v1/namespaces/{}/pods", client.namespace);
    Request::write("DELETE", &path, &json!({})).call(client.kubeconfig().as_ref()).unwrap();
    client.wait_for_all("pods", "", SOON, |pods| pods.first().map_or(Ok(()), |pod| Err(pod.to_string())));
}
