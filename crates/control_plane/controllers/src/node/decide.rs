//! What follows from a node's silence, its conditions and its taints; pure.
//!
//! A Plan can write an object only once. So the conditions come first, the taints that they call for with the next Plan, and
//! then the Pods.

use std::sync::Arc;
use std::time::Duration;

use api::meta::{Object, object_reference};
use api::proto::core_v1::{Node, NodeCondition, Taint};
use api::proto::meta_v1::ObjectMeta;
use api::silence::UNREACHABLE;
use api::taint::{NO_EXECUTE, NO_SCHEDULE, UNSCHEDULABLE};
use api::time;
use api::{condition, maintenance};
use chrono::{DateTime, Utc};

use super::{eviction, mass_loss};
use crate::cache::pod_view::PodView;
use crate::runtime::plan::{EventDraft, Plan, Write};

pub const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// The conditions that only the agent can know: they are Unknown while it is silent.
const VOUCHED: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

/// What a node says that it lacks, and the taint that keeps further Pods away.
const PRESSURES: [(&str, &str); 5] = [
    (api::node_health::UNHEALTHY, api::node_health::TAINT),
    (api::network::UNAVAILABLE, api::network::UNAVAILABLE_TAINT),
    ("MemoryPressure", api::taint::MEMORY_PRESSURE),
    ("DiskPressure", api::taint::DISK_PRESSURE),
    ("PIDPressure", api::taint::PID_PRESSURE),
];

/// All durations are measured by a clock that nobody sets (see [`super::clocks`]).
pub struct Snapshot {
    pub name: String,
    /// `None`: Pods name it, but it isn't registered.
    pub node: Option<Arc<Node>>,
    /// The Pods on it; where none has to go and no cordon starts, only those whose deletion is unfinished.
    pub pods: Vec<Arc<PodView>>,
    /// Whether any is unfinished, including those that `pods` omits because a write to them was rejected.
    pub has_pods: bool,
    /// Its Lease (namespace, name, uid, resourceVersion) as it was when `silent_for` was last set back.
    pub lease: Option<ObjectMeta>,
    /// For how long this process has seen no sign of life, and could have seen one. Of a node that isn't registered: for how long
    /// that is known.
    pub silent_for: Duration,
    /// After so long it counts as unreachable.
    pub grace: Duration,
    /// Eviction from it is paused.
    pub frozen: bool,
    /// For how long that has not been so.
    pub trusted_for: Duration,
    /// The wall clock, for the times that are written into conditions and taints.
    pub now: DateTime<Utc>,
}

impl Snapshot {
    pub fn is_silent(&self) -> bool {
        self.silent_for >= self.grace
    }
}

pub fn decide(snapshot: &Snapshot) -> Plan {
    let Some(node) = &snapshot.node else {
        return eviction::finish_deletions(eviction::of_absent_node(snapshot), snapshot);
    };
    if snapshot.is_silent()
        && let Some(plan) = doubt(node, snapshot.now)
    {
        return plan;
    }
    if let Some(plan) = taint(node, snapshot).or_else(|| mass_loss::report(node, snapshot)) {
        return plan;
    }
    let mut plan = eviction::finish_deletions(eviction::of_node(node, snapshot), snapshot);
    if !snapshot.is_silent() {
        plan.look_again(snapshot.grace - snapshot.silent_for);
    }
    if let Some(start) = maintenance::cordon_start(node) {
        // The wall clock may jump meanwhile.
        plan.look_again((start - snapshot.now).to_std().unwrap_or_default().min(snapshot.grace));
    }
    plan
}

/// Whether so many of the nodes are silent that it is hardly their fault: all, or more than two and most.
pub fn most_are_silent(silent: usize, all: usize) -> bool {
    silent > 0 && (silent == all || (silent > 2 && silent * 100 >= all * 55))
}

/// Sets the conditions of a silent node to Unknown; `None`: they are already.
fn doubt(node: &Node, now: DateTime<Utc>) -> Option<Plan> {
    let mut doubted = node.clone();
    let conditions = &mut doubted.status.get_or_insert_default().conditions;
    let mut changed = false;
    for kind in VOUCHED {
        let known = condition::find(conditions, kind);
        if known.is_some_and(|known| known.status == "Unknown") {
            continue;
        }
        let (reason, message) = match known {
            Some(_) => ("NodeStatusUnknown", "Kubelet stopped posting node status."),
            None => ("NodeStatusNeverUpdated", "Kubelet never posted node status."),
        };
        let unknown = NodeCondition {
            r#type: kind.to_owned(),
            status: "Unknown".to_owned(),
            last_heartbeat_time: known.and_then(|known| known.last_heartbeat_time),
            reason: reason.to_owned(),
            message: message.to_owned(),
            ..Default::default()
        };
        condition::set(conditions, unknown, now);
        changed = true;
    }
    if !changed {
        return None;
    }
    let event = EventDraft::normal(
        object_reference(node),
        "NodeNotReady",
        format!("Node {} status is now: NodeNotReady", node.name()),
    );
    Some(Plan {
        writes: vec![Write::update_status(doubted)],
        events: vec![event],
        requeue_after: Some(Duration::ZERO),
        ..Plan::nothing("the node lease has expired")
    })
}

pub fn is_cordon_due(node: &Node, now: DateTime<Utc>) -> bool {
    maintenance::cordon_start(node).is_some_and(|start| start <= now)
}

fn warn_of_late_pods(node: &Node, pods: &[Arc<PodView>]) -> Option<EventDraft> {
    let (late, name) = (pods.iter().filter(|pod| !pod.is_terminal()).count(), node.name());
    let message = format!(
        "The planned cordon has started with {late} of the node's Pods unfinished. `raftsman node drain {name}` evicts them"
    );
    (late > 0).then(|| EventDraft::warning(object_reference(node), "CordonedWithPods", message))
}

/// Starts a planned cordon, and sets the taints for the node's conditions and cordon. `None` if nothing changes.
fn taint(node: &Node, snapshot: &Snapshot) -> Option<Plan> {
    let conditions = node.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    let trouble = match condition::find(conditions, "Ready").map(|ready| ready.status.as_str()) {
        Some("Unknown") => Some(UNREACHABLE),
        Some("False") => Some(NOT_READY),
        // A node that has just been registered says nothing yet, and offers nothing.
        _ => None,
    };
    let cordon_starts = is_cordon_due(node, snapshot.now);
    let cordoned = cordon_starts || maintenance::is_cordoned(node);
    let short = PRESSURES.iter().filter(|(kind, _)| condition::is_true(conditions, kind));
    let wanted = trouble
        .into_iter()
        .flat_map(|key| [(key, NO_SCHEDULE), (key, NO_EXECUTE)])
        .chain(cordoned.then_some((UNSCHEDULABLE, NO_SCHEDULE)))
        .chain(short.map(|(_, key)| (*key, NO_SCHEDULE)));
    let wanted: Vec<(&str, &str)> = wanted.collect();
    let managed = |taint: &Taint| {
        let key = taint.key.as_str();
        [UNREACHABLE, NOT_READY, UNSCHEDULABLE].contains(&key) || PRESSURES.iter().any(|(_, own)| *own == key)
    };
    let is = |taint: &Taint, (key, effect): (&str, &str)| taint.key == key && taint.effect == effect;
    let mut tainted = node.clone();
    let mut changed = cordon_starts && maintenance::cordon(&mut tainted, None, None);
    let taints = &mut tainted.spec.get_or_insert_default().taints;
    let before = taints.len();
    taints.retain(|taint| !managed(taint) || wanted.iter().any(|wanted| is(taint, *wanted)));
    changed |= taints.len() != before;
    for (key, effect) in wanted {
        if !taints.iter().any(|taint| is(taint, (key, effect))) {
            taints.push(Taint {
                key: key.to_owned(),
                effect: effect.to_owned(),
                time_added: Some(time::to_time(snapshot.now)),
                ..Default::default()
            });
            changed = true;
        }
    }
    changed.then(|| Plan {
        writes: vec![Write::update(tainted)],
        events: Vec::from_iter(warn_of_late_pods(node, &snapshot.pods).filter(|_| cordon_starts)),
        requeue_after: Some(Duration::ZERO),
        ..Plan::nothing("updating taints to match node conditions")
    })
}
