//! The control plane of storage, with kubectl: classes, binding, scheduling, protection, reclaiming and permissions.
//! `persistent_volumes` tests what the nodes do with the data.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod cluster;
mod dev;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::{eventually, seconds};
use tests::process::Ran;

/// Adds the fields of `more` to the object's spec.
fn with_spec(mut object: Value, more: &Value) -> Value {
    object["spec"].as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

fn claim(name: &str, more: &Value) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    with_spec(
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}),
        more,
    )
}

fn volume(name: &str, more: &Value) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}});
    with_spec(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}), more)
}

/// A Pod that runs a script once, with the claim at `/srv`.
fn pod(name: &str, claim: &str, script: &str, more: &Value) -> Value {
    let spec = json!({
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
        "containers": [{
            "name": "main", "image": "busybox", "command": ["/bin/sh", "-ec", script],
            "volumeMounts": [{"name": "data", "mountPath": "/srv"}],
        }],
    });
    with_spec(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}), more)
}

fn try_create(client: &Client, object: &Value) -> Ran {
    client.kubectl_with(&["create", "-f", "-"], &object.to_string())
}

/// Creates the object, and returns the warnings.
#[track_caller]
fn create(client: &Client, object: &Value) -> String {
    try_create(client, object).fails(0)
}

#[track_caller]
fn assert_has(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is not in:\n{text}");
}

/// Waits until what `kubectl ARGS` prints contains `expected`, whatever the amount of white space.
#[track_caller]
fn wait_for(client: &Client, args: &str, expected: &str) {
    eventually(seconds(90), || {
        let ran = client.kubectl(&args.split(' ').collect::<Vec<_>>());
        let words: Vec<&str> = ran.stdout.split_whitespace().chain(ran.stderr.split_whitespace()).collect();
        if words.join(" ").contains(expected) { Ok(()) } else { Err(format!("{expected:?} is not in {ran}")) }
    });
}

/// Waits until the claim is bound, and returns the name of its volume.
#[track_caller]
fn bound_volume(client: &Client, claim: &str) -> String {
    let claim = client.wait_for("pvc", claim, seconds(90), |claim| claim["status"]["phase"] == "Bound");
    claim["spec"]["volumeName"].as_str().unwrap().to_owned()
}
