//! The Pod network below the firewall: addresses, routes between nodes, and what happens when they cannot be set up.

mod addresses;
mod bad_input;
mod coexistence;
mod conflicts;
mod lifecycle;
mod probes;
mod repairs;
mod subnets;
mod traffic;

use serde_json::Value;
use tests::objects::Selector;
use tests::patience::{eventually, seconds};
use tests::pod_network::PodCluster;
use tests::process::Ran;

/// Sends its host name to each client of port 8080.
const SERVE: &str = "exec busybox nc -ll -p 8080 -e /bin/hostname";

fn ask(address: &str) -> String {
    format!("busybox nc -w 2 {address} 8080 </dev/null")
}

#[track_caller]
fn wait_for_output(expected: &str, run: impl Fn() -> Ran) {
    eventually(seconds(60), || {
        let ran = run();
        if ran.stdout.trim() == expected { Ok(()) } else { Err(ran.to_string()) }
    });
}

#[track_caller]
fn wait_until_clean(cluster: &PodCluster, node: &str) {
    eventually(seconds(90), || match cluster.leftovers(node) {
        left if left.is_empty() => Ok(()),
        left => Err(format!("{left:#?}")),
    });
}

/// Everything of a machine's network that Raftsman could change, apart from sysctls.
fn network_of(cluster: &PodCluster, machine: &str) -> String {
    cluster.on(machine, "ip -brief link && ip -4 -brief address && ip route && nft list tables").ok()
}

/// The messages of a Node's events that have this reason.
fn node_events(cluster: &PodCluster, node: &str, reason: &str) -> String {
    let selector = format!("involvedObject.name={node},reason={reason}");
    cluster
        .admin()
        .list("events", Selector::Fields(&selector))
        .iter()
        .map(|event| event["message"].to_string())
        .collect()
}

fn condition<'a>(node: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}
