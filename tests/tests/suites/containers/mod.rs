//! Containers behave as under a kubelet: limits, processes, mounts and shutdown.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod confinement;
mod devices;
mod host_root;
mod image_config;
mod limits;
mod nvidia;
mod process;
mod recording;
mod settings;
mod short_tasks;
mod stopping;
mod training;
mod usage;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::{eventually, seconds};

/// `base` with the fields of `more`.
fn with(mut base: Value, more: &Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

/// A container that runs a shell script.
fn container(name: &str, script: &str, more: &Value) -> Value {
    with(json!({"name": name, "image": "any", "command": ["/bin/sh", "-c", script]}), more)
}

/// A Pod that is not restarted, unless `spec` says otherwise.
fn pod(name: &str, main: &Value, spec: &Value) -> Value {
    let spec = with(json!({"restartPolicy": "Never", "containers": [main]}), spec);
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

fn create_all(client: &Client, objects: &[Value]) {
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": objects}));
}

/// Waits until the Pod has a value at this JSON pointer, and returns it.
#[track_caller]
fn wait_for_field(client: &Client, pod: &str, pointer: &str) -> Value {
    client.wait_for("pod", pod, seconds(60), |pod| pod.pointer(pointer).is_some()).pointer(pointer).unwrap().clone()
}

/// Waits until the Pod's default container has printed this.
#[track_caller]
fn wait_for_log(client: &Client, pod: &str, text: &str) {
    eventually(seconds(60), || Some(client.logs(pod, None)?).filter(|log| !log.contains(text)).map_or(Ok(()), Err));
}

/// The reason and exit code of a container state such as `state` or `lastState`.
fn ending(state: &Value) -> (&str, i64) {
    let terminated = &state["terminated"];
    terminated["reason"].as_str().zip(terminated["exitCode"].as_i64()).unwrap_or_else(|| panic!("not ended: {state}"))
}
