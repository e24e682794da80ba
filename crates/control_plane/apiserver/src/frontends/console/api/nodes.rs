//! `GET /ui/rows/nodes`: nodes with the Pods that the caller may list.

use std::collections::{HashMap, HashSet};

use api::condition;
use api::meta::Object;
use api::quantity::Quantity;
use api::status::StatusError;
use api::time::Instant;
use apiserver_core::storage::cache::CachedObject;
use proto::core_v1::{Node, Pod};
use serde_json::{Value, json};

use super::call::{Call, millis};
use super::pods::{PodSummary, Resources};
use super::summaries::{Entry, Summary, Table};
use super::window::Window;

const STATES: [&str; 3] = ["ready", "cordoned", "down"];
const PODS_MAX: usize = 50;

pub(super) struct NodeSummary {
    uid: String,
    state: &'static str,
    is_cordoned: bool,
    problems: Vec<String>,
    version: String,
    created: i64,
    since: Option<i64>,
    allocatable: Resources,
}

impl Summary for NodeSummary {
    type Kind = Node;

    fn of(mut node: Node, _: Instant) -> NodeSummary {
        let status = node.status.take().unwrap_or_default();
        let is_cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable);
        let problems = status.conditions.iter().filter(|one| {
            one.status == "True" && (one.r#type.ends_with("Pressure") || one.r#type.starts_with("Network"))
        });
        let amounts = status.allocatable.iter();
        let amounts = amounts.filter_map(|(name, amount)| Some((name.clone(), Quantity::parse(&amount.string).ok()?)));
        NodeSummary {
            uid: node.uid().to_owned(),
            state: match (condition::is_true(&status.conditions, "Ready"), is_cordoned) {
                (false, _) => "down",
                (true, true) => "cordoned",
                (true, false) => "ready",
            },
            is_cordoned,
            problems: problems.map(|one| one.r#type.clone()).collect(),
            version: status.node_info.as_ref().map(|info| info.kubelet_version.clone()).unwrap_or_default(),
            created: millis(&node.meta().creation_timestamp).unwrap_or_default(),
            since: condition::find(&status.conditions, "Ready").and_then(|ready| millis(&ready.last_transition_time)),
            allocatable: Resources::of(&amounts.collect()),
        }
    }
}

/// The node whose resources a Pod holds. Empty for a Pod that is not scheduled or has finished.
pub(super) fn occupied_by(pod: &CachedObject) -> &str {
    if matches!(pod.field("status.phase"), "Succeeded" | "Failed") { "" } else { pod.field("spec.nodeName") }
}

pub(super) fn window(
    call: &Call,
    node_table: &Table<NodeSummary>,
    pod_table: &Table<PodSummary>,
) -> Result<Value, StatusError> {
    call.params.require_states(&STATES)?;
    let nodes = node_table.snapshot(call);
    let mut matching = nodes.within(&call.scope::<Node>("")?);
    matching.retain(|entry| call.params.matches(entry.object.key()));
    let ready = || matching.iter().filter(|entry| entry.summary(call).state == "ready");
    let allocatable = ready().map(|entry| entry.summary(call).allocatable).fold(Resources::default(), Resources::plus);
    let ready: HashSet<&str> = ready().map(|entry| entry.object.name()).collect();
    let state = |entry: &&Entry<NodeSummary>| entry.summary(call).state;
    let rank = |entry: &Entry<NodeSummary>| {
        let node = entry.summary(call);
        (node.state != "down", !node.is_cordoned && node.problems.is_empty())
    };
    let window =
        Window::of(matching, &call.params, state, |a, b| (rank(a), a.object.key()).cmp(&(rank(b), b.object.key())));

    let pods = pod_table.snapshot(call);
    let mut by_node: HashMap<&str, Vec<&Entry<PodSummary>>> =
        window.rows.iter().map(|entry| (entry.object.name(), Vec::new())).collect();
    let mut requested = Resources::default();
    for pod in pods.within(&call.scope::<Pod>("").unwrap_or_default()) {
        let node = occupied_by(&pod.object);
        if ready.contains(node) {
            requested = requested.plus(pod.summary(call).requests);
        }
        if let Some(on_node) = by_node.get_mut(node) {
            on_node.push(pod);
        }
    }
    let sees_all_pods = call.may_list::<Pod>("");
    let may_evict = sees_all_pods && call.may::<Pod>("create", "eviction", "", "");
    let row = |entry: &&Entry<NodeSummary>| {
        let (name, node) = (entry.object.name(), entry.summary(call));
        let pods = &by_node[name];
        let requested =
            || pods.iter().map(|pod| pod.summary(call).requests).fold(Resources::default(), Resources::plus);
        let pod = |pod: &&Entry<PodSummary>| {
            let job = pod.summary(call).job.as_ref().map(|(name, _)| &**name);
            json!({"ns": pod.object.namespace(), "name": pod.object.name(), "job": job})
        };
        let (toggle, may_patch) =
            (if node.is_cordoned { "uncordon" } else { "cordon" }, call.may::<Node>("patch", "", "", name));
        json!({
            "name": name,
            "uid": node.uid,
            "state": node.state,
            "problems": node.problems,
            "version": node.version,
            "created": node.created,
            "since": node.since,
            "allocatable": node.allocatable,
            "requested": sees_all_pods.then(requested),
            "podCount": pods.len(),
            "pods": pods.iter().take(PODS_MAX).map(pod).collect::<Value>(),
            "actions": {toggle: may_patch, "drain": may_patch && may_evict},
        })
    };
    let mut page = window.to_json(window.rows.iter().map(row).collect());
    page["totals"] = json!({"allocatable": allocatable, "requested": sees_all_pods.then_some(requested)});
    Ok(page)
}
