//! Nodes: NAME STATUS ROLES AGE VERSION.

use proto::core_v1::{Node, NodeStatus};
use serde_json::{Value, json};

use crate::columns::{self, AGE, Column, NAME, column, wide};
use crate::meta::Object;
use crate::time::Instant;

pub const COLUMNS: &[Column] = &[
    NAME,
    column("Status", "string", "Whether the node is ready to run Pods."),
    column("Roles", "string", "The node's roles, from its labels."),
    AGE,
    column("Version", "string", "The version of the node's agent."),
    wide("Internal-IP", "Internal IP address of the node."),
    wide("External-IP", "External IP address of the node."),
    wide("OS-Image", "Operating system of the node."),
    wide("Kernel-Version", "Kernel version of the node."),
    wide("Container-Runtime", "Container runtime name and version."),
];

const ROLE: &str = "node-role.kubernetes.io/";
const UNKNOWN: &str = "<unknown>";

pub fn cells(node: &Node, now: Instant) -> Vec<Value> {
    let status = node.status.clone().unwrap_or_default();
    let info = status.node_info.clone().unwrap_or_default();
    let known = |text: &str| if text.is_empty() { json!(UNKNOWN) } else { json!(text) };
    vec![
        columns::name(node.meta()),
        json!(readiness(node)),
        json!(roles(node)),
        columns::age(node.meta(), now),
        json!(info.kubelet_version),
        json!(address(&status, "InternalIP")),
        json!(address(&status, "ExternalIP")),
        known(&info.os_image),
        known(&info.kernel_version),
        known(&info.container_runtime_version),
    ]
}

/// Ready, NotReady or Unknown, and whether the node takes new Pods: as kubectl words it.
pub fn readiness(node: &Node) -> String {
    let mut conditions = node.status.iter().flat_map(|status| &status.conditions);
    let ready = conditions.find(|condition| condition.r#type == "Ready");
    let word = match ready.map(|condition| condition.status.as_str()) {
        Some("True") => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    };
    let cordon = if crate::maintenance::is_cordoned(node) { ",SchedulingDisabled" } else { "" };
    format!("{word}{cordon}{}", crate::node_health::problem(node).map_or("", |_| ",Unhealthy"))
}

fn roles(node: &Node) -> String {
    let mut roles: Vec<&str> = node
        .meta()
        .labels
        .iter()
        .filter_map(|(key, value)| match key.strip_prefix(ROLE) {
            Some(role) if !role.is_empty() => Some(role),
            _ if key == "kubernetes.io/role" && !value.is_empty() => Some(value.as_str()),
            _ => None,
        })
        .collect();
    roles.sort();
    roles.dedup();
    columns::or_none(&roles.join(",")).to_string()
}

fn address(status: &NodeStatus, kind: &str) -> String {
    let found = status.addresses.iter().find(|address| address.r#type == kind);
    found.map_or_else(|| columns::NONE.to_string(), |address| address.address.clone())
}
