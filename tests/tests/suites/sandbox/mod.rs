//! The Pod sandbox on a node with the Pod network: what follows a Pod's network namespace, and what survives the agent.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod drain;
mod kills;
mod namespaces;
mod restarts;

use serde_json::{Value, json};
use tests::patience::{eventually, seconds};
use tests::pod_network::PodCluster;

fn container(name: &str, script: &str) -> Value {
    json!({"name": name, "image": "busybox", "command": ["/bin/sh", "-c", script]})
}

fn condition<'a>(pod: &'a Value, name: &str) -> &'a Value {
    let conditions = pod["status"]["conditions"].as_array().unwrap();
    &conditions.iter().find(|condition| condition["type"] == name).unwrap()["status"]
}

/// Waits until the node holds no link, route, namespace, address or mount for any Pod.
#[track_caller]
fn wait_until_clean(cluster: &PodCluster, node: &str) {
    eventually(seconds(120), || {
        let mounts = tests::netns::mounts_below(&cluster.team.data_dir(node));
        let mut left = cluster.leftovers(node);
        left.extend(mounts.iter().map(|mount| mount.display().to_string()));
        if left.is_empty() { Ok(()) } else { Err(left.join("\n")) }
    });
}
