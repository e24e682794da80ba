//! Pods for the scheduler, and its decisions about them.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use serde_json::{Value, json};

use crate::cluster::Client;
use crate::patience::seconds;

/// A Pod that runs until it is deleted; `spec` is merged into its spec.
pub fn pod(name: &str, spec: Value) -> Value {
    let mut object = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "annotations": {"raftsman.io/simulate": "run=3600s,exit=0"}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "main", "image": "any"}]},
    });
    for (field, value) in spec.as_object().unwrap() {
        object["spec"][field] = value.clone();
    }
    object
}

/// The node of a Pod, once it has one.
#[track_caller]
pub fn node_of(client: &Client, name: &str) -> String {
    let pod = client.wait_for("pod", name, seconds(60), |pod| pod["spec"]["nodeName"].is_string());
    pod["spec"]["nodeName"].as_str().unwrap().to_owned()
}

/// Waits until the Pod is told why it fits nowhere.
#[track_caller]
pub fn refused(client: &Client, name: &str, expected: &str) {
    client.wait_for("pod", name, seconds(60), |pod| {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let told = conditions.find(|condition| condition["type"] == "PodScheduled").unwrap_or(&Value::Null);
        // After a minute, the scheduler may add a sentence.
        let is_expected = told["message"].as_str().is_some_and(|message| message.starts_with(expected));
        is_expected && told["status"] == "False" && told["reason"] == "Unschedulable"
    });
}
