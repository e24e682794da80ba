//! Persistent volumes on real nodes: what Pods see in them, and what survives faults. Mounting the test disks needs root.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod crashes;
mod disks;
mod ephemeral;
mod faults;
mod overfilled;
mod placement;
mod pods;
mod postgres;
mod read_only;
mod restore;

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::seconds;

/// Waits for a file in the claim, and gives up after three minutes so that a failed test leaves no container behind.
const UNTIL_RELEASED: &str = "timeout 180 sh -c 'until [ -e /srv/go ]; do sleep 0.2; done'";

/// `class` is `None` for the default class.
fn claim(name: &str, class: Option<&str>, access_mode: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {"storageClassName": class, "accessModes": [access_mode], "resources": {"requests": {"storage": "1Mi"}}},
    })
}

/// `kind` is `local` or `shared`.
fn class(name: &str, kind: &str, path: &Path) -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name},
        "provisioner": format!("raftsman.io/{kind}"), "parameters": {"path": path},
        "volumeBindingMode": "WaitForFirstConsumer",
    })
}

/// A Pod that runs a script once, with the claim at `/srv`.
fn pod(name: &str, claim: &str, script: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
            "containers": [{
                "name": "main", "image": "busybox", "command": ["/bin/sh", "-ec", script],
                "volumeMounts": [{"name": "data", "mountPath": "/srv"}],
            }],
        },
    })
}

/// The same, bypassing the scheduler.
fn pod_on(node: &str, name: &str, claim: &str, script: &str) -> Value {
    let mut pod = pod(name, claim, script);
    pod["spec"]["nodeName"] = node.into();
    pod
}

/// A Job with the name and spec of this Pod.
fn job(pod: &Value, completions: u32) -> Value {
    let spec = json!({"completions": completions, "parallelism": 1, "template": {"spec": pod["spec"]}});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": pod["metadata"], "spec": spec})
}

#[track_caller]
fn wait_for_why(client: &Client, job: &str, expected: &str) {
    client.wait_for("job", job, seconds(90), |job| {
        job["status"]["waiting"]["message"].as_str().is_some_and(|message| message.contains(expected))
    });
    let why = client.raftsman(&["job", "why", job]).ok();
    assert!(why.contains(expected), "{why}");
}

/// Creates the Pod, and returns its log once it has succeeded.
#[track_caller]
fn run(client: &Client, pod: &Value) -> String {
    client.create(pod);
    output(client, pod["metadata"]["name"].as_str().unwrap())
}

/// Like [`Client::output`], with more time for agents that restart.
#[track_caller]
fn output(client: &Client, pod: &str) -> String {
    client.wait_for("pod", pod, seconds(120), |pod| pod["status"]["phase"] == "Succeeded");
    client.logs(pod, None).unwrap()
}

#[track_caller]
fn create_all(client: &Client, objects: impl IntoIterator<Item = Value>) {
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": objects.into_iter().collect::<Vec<_>>()}));
}

/// The name of a claim's PersistentVolume and the directory with its data.
#[track_caller]
fn volume_of(client: &Client, claim: &str) -> (String, PathBuf) {
    let name = client.get("pvc", claim)["spec"]["volumeName"].as_str().unwrap().to_owned();
    let path = client.get("pv", &name)["status"]["directory"]["path"].as_str().unwrap().into();
    (name, path)
}

/// Waits until the PersistentVolume contains `expected`.
#[track_caller]
fn wait_for_text(client: &Client, volume: &str, expected: &str) {
    client.wait_for("pv", volume, seconds(90), |volume| volume.to_string().contains(expected));
}

#[track_caller]
fn wait_until_deleted(client: &Client, volume: &str, data: &Path) {
    client.wait_until_gone("pv", volume, seconds(90));
    assert!(!data.parent().unwrap().exists(), "{} is left", data.display());
}
