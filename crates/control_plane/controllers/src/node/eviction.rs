//! Which Pods must leave a node, when, and how; pure.

use std::time::Duration;

use api::condition;
use api::kind::Kind;
use api::maintenance;
use api::meta::{Object, object_reference};
use api::proto::coordination_v1::Lease;
use api::proto::core_v1::{Node, Pod, PodCondition, PodStatus, Taint};
use api::proto::meta_v1::{DeleteOptions, ObjectMeta, Preconditions};
use api::silence::{self, NODE_LOST, Stay, UNREACHABLE, stay};
use api::taint::NO_EXECUTE;
use api::time;
use chrono::{DateTime, TimeDelta, Utc};
use client::commit::Disruption;

use super::NODE_LEASES;
use super::decide::Snapshot;
use crate::cache::pod_view::PodView;
use crate::runtime::plan::{EventDraft, Plan, Precondition, Write};

/// An annotation of simulated nodes, for tests: a positive integer that divides the toleration and the safety margin.
const TIME_SCALE: &str = "raftsman.io/simulate-time-scale";
/// Pods that are dealt with in one group.
const EVICTIONS_MAX: usize = 60;
/// How often a lost node is checked for the start or end of a pause, which depends on other nodes.
pub const FROZEN_LOOK: Duration = Duration::from_secs(5);

/// Whether any Pod may have to leave this node.
pub fn evicts(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.taints.iter().any(|taint| taint.effect == NO_EXECUTE))
}

pub fn of_node(node: &Node, snapshot: &Snapshot) -> Plan {
    let taints = node.spec.as_ref().map(|spec| spec.taints.as_slice()).unwrap_or_default();
    let taints: Vec<&Taint> = taints.iter().filter(|taint| taint.effect == NO_EXECUTE).collect();
    if taints.is_empty() {
        return Plan::nothing("the node is healthy");
    }
    if !taints.iter().any(|taint| taint.key == UNREACHABLE) {
        return delete_untolerant(snapshot, &taints);
    }
    if !snapshot.is_silent() {
        // Its Pods run on, and its agent is about to report that it is well. Until then nothing is done about other taints.
        return Plan::nothing("the node is reachable again");
    }
    if snapshot.frozen {
        let requeue_after = (!snapshot.pods.is_empty()).then_some(FROZEN_LOOK);
        return Plan { requeue_after, ..Plan::nothing("most nodes are unreachable; eviction is paused") };
    }
    let why = format!("Node {} is unreachable", node.name());
    let lost_for = snapshot.silent_for.min(snapshot.trusted_for);
    let disruption = Disruption { reason: "DeletionByTaintManager".into(), message: why };
    let (grace, scale) = (snapshot.grace, time_scale(node));
    let mut plan = give_up(snapshot, &disruption, lost_for, |pod| {
        silence::lost_after(&pod.tolerations, grace).map(|after| grace + (after - grace) / scale)
    });
    // Its Pods are given up first, so that expiry never shortens their fencing.
    if !snapshot.has_pods && expiry(node).is_some_and(|after| lost_for >= after / scale) {
        plan = expire(node);
    }
    if !plan.writes.is_empty() {
        plan.preconditions.push(unrenewed(snapshot));
    }
    plan
}

/// After how long without a renewal the Node is deleted. A cordoned one stays, or its agent could register again without the cordon.
pub fn expiry(node: &Node) -> Option<Duration> {
    maintenance::expires_after(node).filter(|_| maintenance::describe_cordon(node).is_none() && !node.is_deleting())
}

fn expire(node: &Node) -> Plan {
    let seen =
        Preconditions { uid: Some(node.uid().into()), resource_version: Some(node.meta().resource_version.clone()) };
    let options = DeleteOptions { preconditions: Some(seen), ..Default::default() };
    let message = format!("Deleted the temporary node {}, which was unreachable", node.name());
    Plan {
        writes: vec![Write::delete(Node::INFO, "", node.name(), options)],
        events: vec![EventDraft::normal(object_reference(node), "NodeExpired", message)],
        ..Plan::nothing("the temporary node has expired")
    }
}

/// By how much the wait after the node's grace period is shortened. That wait lets a node kill its containers first, so only a
/// simulated node, which has none, may shorten it.
pub fn time_scale(node: &Node) -> u32 {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    let is_simulated = info.is_some_and(|info| info.container_runtime_version.starts_with("simulated://"));
    let scale = node.annotation(TIME_SCALE).filter(|_| is_simulated).and_then(|text| text.parse().ok());
    scale.filter(|scale| *scale > 0).unwrap_or(1)
}

/// That the node's Lease is still the one from which the silence was counted. If the node has renewed it since, the store knows
/// that, even if this process doesn't.
fn unrenewed(snapshot: &Snapshot) -> Precondition {
    match &snapshot.lease {
        Some(lease) => Precondition::seen(Lease::INFO, lease),
        None => Precondition::absent(Lease::INFO, NODE_LEASES, &snapshot.name),
    }
}

/// The Pods of a node that is no longer registered. If its agent still runs, it can't renew its Lease. So its Pods are lost as
/// those of a silent node are; the time is counted from when we noticed that the node is gone, or from a later Pod's creation.
pub fn of_absent_node(snapshot: &Snapshot) -> Plan {
    let disruption = Disruption { reason: "DeletionByPodGC".into(), message: "PodGC: node no longer exists".into() };
    let mut plan = give_up(snapshot, &disruption, snapshot.silent_for, |pod| {
        let age = pod.created.map_or(Duration::MAX, |created| (snapshot.now - created).to_std().unwrap_or_default());
        let absent_before = snapshot.silent_for.saturating_sub(age);
        silence::lost_after(&pod.tolerations, Duration::ZERO).map(|after| after.saturating_add(absent_before))
    });
    // Those that have ended are deleted too; their Job counts them first.
    let ended = snapshot.pods.iter().filter(|pod| pod.is_terminal() && pod.deletion.is_none());
    let room = EVICTIONS_MAX.saturating_sub(plan.writes.len());
    plan.writes.extend(ended.take(room).map(|pod| pod.delete(DeleteOptions::default())));
    if plan.writes.len() == EVICTIONS_MAX {
        plan.look_again(Duration::ZERO);
    }
    if !plan.writes.is_empty() {
        plan.preconditions.push(Precondition::absent(Node::INFO, "", &snapshot.name));
    }
    plan
}

/// Removes deleted Pods that have ended. Their agent does that in a second request, but it may die before it sends that one.
/// A reachable node gets until the end of the grace period.
pub fn finish_deletions(mut plan: Plan, snapshot: &Snapshot) -> Plan {
    let is_away = snapshot.node.is_none() || snapshot.is_silent();
    for pod in snapshot.pods.iter().filter(|pod| pod.awaits_removal()) {
        let left = pod.deletion.and_then(|end| (end - snapshot.now).to_std().ok());
        if let Some(left) = left.filter(|left| !is_away && !left.is_zero()) {
            plan.look_again(left);
        } else if plan.writes.len() >= EVICTIONS_MAX {
            plan.look_again(Duration::ZERO);
        } else {
            plan.writes.push(pod.delete(DeleteOptions { grace_period_seconds: Some(0), ..Default::default() }));
            "completing the deletion of its Pods".clone_into(&mut plan.why);
        }
    }
    plan
}

/// Fails the Pods that have certainly ended when their node has been lost for `lost_for`. Those that were being deleted go with
/// that, once their Jobs have counted them.
fn give_up(
    snapshot: &Snapshot,
    why: &Disruption,
    lost_for: Duration,
    lost_after: impl Fn(&PodView) -> Option<Duration>,
) -> Plan {
    let mut plan = Plan::nothing("no Pod is due for eviction");
    for pod in snapshot.pods.iter().filter(|pod| !pod.is_terminal()) {
        let Some(after) = lost_after(pod) else { continue };
        if after > lost_for {
            plan.look_again(after - lost_for);
        } else if plan.writes.len() == EVICTIONS_MAX {
            plan.look_again(Duration::ZERO);
        } else {
            plan.writes.push(fail(pod, why, snapshot.now));
            plan.events.push(EventDraft::warning(pod.reference(), NODE_LOST, &why.message));
            "its Pods are lost".clone_into(&mut plan.why);
        }
    }
    plan
}

/// A reachable node is asked to end what does not tolerate its taints.
fn delete_untolerant(snapshot: &Snapshot, taints: &[&Taint]) -> Plan {
    let mut plan = Plan::nothing("no Pod is due for eviction");
    for pod in snapshot.pods.iter().filter(|pod| !pod.is_terminal() && pod.deletion.is_none()) {
        let Some(due) = taints.iter().filter_map(|taint| leaves_at(pod, taint, snapshot.now)).min() else { continue };
        if due > snapshot.now {
            plan.look_again((due - snapshot.now).to_std().unwrap_or_default());
        } else if plan.writes.len() == EVICTIONS_MAX {
            plan.look_again(Duration::ZERO);
        } else {
            let delete = pod.delete(DeleteOptions::default());
            let why = "Taint manager: deleting due to NoExecute taint";
            plan.writes.push(delete.because("DeletionByTaintManager", why));
            let message = format!("Marking for deletion Pod {}/{}", pod.namespace, pod.name);
            plan.events.push(EventDraft::normal(pod.reference(), "TaintManagerEviction", message));
            "evicting Pods from the node".clone_into(&mut plan.why);
        }
    }
    plan
}

/// When the Pod must leave for this taint; `None`: it tolerates it for ever.
pub(super) fn leaves_at(pod: &PodView, taint: &Taint, now: DateTime<Utc>) -> Option<DateTime<Utc>> {
    let since = time::opt(&taint.time_added).unwrap_or(now);
    match stay(&pod.tolerations, &taint.key, &taint.value) {
        Stay::ForEver => None,
        Stay::For(stay) => {
            let stay = TimeDelta::from_std(stay).unwrap_or(TimeDelta::MAX);
            Some(since.checked_add_signed(stay).unwrap_or(DateTime::<Utc>::MAX_UTC))
        }
    }
}

/// The Pod ends as Failed, and its Job counts and replaces it. The API server keeps what the node has reported of the Pod's
/// containers, and takes no later report.
fn fail(pod: &PodView, why: &Disruption, now: DateTime<Utc>) -> Write {
    let Disruption { reason, message } = why;
    let mut status =
        PodStatus { phase: "Failed".into(), reason: NODE_LOST.into(), message: message.clone(), ..Default::default() };
    let conditions = [
        ("DisruptionTarget", "True", reason.as_str(), message.as_str()),
        ("Ready", "False", "PodFailed", ""),
        ("ContainersReady", "False", "PodFailed", ""),
    ];
    for (name, holds, reason, message) in conditions {
        let condition = PodCondition {
            r#type: name.into(),
            status: holds.into(),
            reason: reason.into(),
            message: message.into(),
            ..Default::default()
        };
        condition::set(&mut status.conditions, condition, now);
    }
    // By uid alone: it doesn't matter what else happened to the Pod meanwhile. Its metadata and spec stay as they are.
    let metadata = ObjectMeta { resource_version: String::new(), ..pod.seen() };
    Write::update_status(Pod { metadata: Some(metadata), spec: None, status: Some(status) })
}
