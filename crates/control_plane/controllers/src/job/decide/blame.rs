//! Records in `status.avoidance.nodes` where the Job's Pods fail and where they work.
//!
//! A failed Pod stays uncounted until its index is retried, which is too late. So every reconcile records all Pods that it sees,
//! and recording one again changes nothing.

use std::cmp::Reverse;

use api::avoidance::{self, LIST_MAX, is_suspect};
use api::cause::{CauseType, Diagnosed};
use api::proto::batch_v1::JobNode;
use api::time::{self, Instant, to_time};
use api::why::reason;
use api::{checkpoint, deadline_signal, job_gang};
use chrono::SubsecRound;

use super::fate::{Outcome, Pods};
use super::turn::Turn;
use crate::cache::pod_view::{Phase, PodView};

/// After this many failures in a row, a node counts as broken.
pub(super) const STREAK: i32 = 3;
/// A Pod works once it has run twice as long as the failed ones, plus this time for the report of its own failure.
const REPORT_SECONDS: i64 = 10;
/// A rank that fails this soon after another has probably lost its peer.
const PEER_SECONDS: i64 = 60;
/// These failures and waits say nothing about the node.
const OWN_REASONS: [&str; 7] = [
    reason::DEADLINE_EXCEEDED,
    reason::RUN_DEADLINE_EXCEEDED,
    deadline_signal::SIGNALED,
    checkpoint::NOT_CONTINUED,
    "CreateContainerConfigError",
    "InvalidImageName",
    "WaitingForResources",
];
const OWN_CAUSES: [CauseType; 3] = [CauseType::MemoryLimit, CauseType::StorageLimit, CauseType::InvalidParameters];

pub(super) fn record(turn: &mut Turn<'_>, pods: &Pods<'_>) {
    for ended in pods.ended.iter().filter(|ended| ended.failure().is_some() && may_be_nodes_fault(ended.pod)) {
        if let Some(at) = ended.at().filter(|at| !follows_peer(turn, ended.pod, *at)) {
            add_failure(turn, ended.pod, at, 1);
        }
    }
    let Some(mut memory) = turn.status.avoidance.take() else { return };
    let succeeded = pods.ended.iter().filter(|ended| ended.outcome == Outcome::Succeeded).map(|ended| ended.pod);
    for pod in pods.active.iter().copied().filter(|pod| is_sound(pod)).chain(succeeded) {
        if let Some(node) = memory.nodes.iter_mut().find(|node| node.name == pod.node) {
            match proves_at(node, pod).filter(|_| !pods.is_broken) {
                Some(at) if at <= turn.snapshot.now || pod.phase == Phase::Succeeded => clear(node, pod),
                Some(at) => turn.look_at(at),
                None => {}
            }
        } else if memory.nodes.iter().filter(|node| !is_suspect(node)).count() < LIST_MAX {
            memory.nodes.push(JobNode { name: pod.node.clone(), ..JobNode::default() });
        }
    }
    trim(&mut memory.nodes);
    turn.status.avoidance = Some(memory);
}

/// Pods that are given up unstarted have cost minutes, so one is enough.
pub(super) fn record_unstarted(turn: &mut Turn<'_>, overdue: &[&PodView]) {
    for pod in overdue.iter().filter(|pod| pod.stall().is_some_and(|wait| !OWN_REASONS.contains(&&*wait.reason))) {
        add_failure(turn, pod, turn.snapshot.now, STREAK);
    }
}

/// Whether an active Pod has a node, and no trouble there so far.
pub(super) fn is_sound(pod: &PodView) -> bool {
    let is_stuck = pod.stall().is_some_and(|wait| wait.reason != reason::NOT_STARTED);
    !pod.node.is_empty() && !pod.is_terminal() && !is_stuck && pod.failure.is_none()
}

fn may_be_nodes_fault(pod: &PodView) -> bool {
    let was_stopped = pod.interrupted || pod.preempted || pod.disruption.is_some() || pod.result_unknown;
    let is_own = pod.failure.as_ref().is_some_and(|failure| {
        OWN_REASONS.contains(&&*failure.cause.reason) || failure.cause.diagnosis().has_any(&OWN_CAUSES)
    });
    pod.phase == Phase::Failed && !was_stopped && !is_own
}

fn follows_peer(turn: &Turn<'_>, pod: &PodView, at: Instant) -> bool {
    let nodes = turn.status.avoidance.iter().flat_map(|memory| &memory.nodes);
    let mut failures = nodes.filter_map(|node| time::opt(&node.last_failure_time));
    job_gang::min_count(turn.spec).is_some()
        && failures.any(|first| pod.created <= Some(first) && at <= time::later(first, PEER_SECONDS))
}

fn add_failure(turn: &mut Turn<'_>, pod: &PodView, at: Instant, weight: i32) {
    if pod.node.is_empty() || turn.snapshot.cluster_version < avoidance::SINCE {
        return;
    }
    let (nodes, at) = (&mut turn.status.avoidance.get_or_insert_default().nodes, at.trunc_subsecs(0));
    let position = nodes.iter().position(|node| node.name == pod.node).unwrap_or_else(|| {
        nodes.push(JobNode { name: pod.node.clone(), ..JobNode::default() });
        nodes.len() - 1
    });
    let (node, name) = (&mut nodes[position], pod.name.to_string());
    let last = time::opt(&node.last_failure_time);
    if Some(at) > last {
        node.last_pods.clear();
    } else if Some(at) < last || node.last_pods.contains(&name) || node.last_pods.len() >= LIST_MAX {
        return;
    }
    let started = pod.started.filter(|started| Some(*started) >= pod.created).map_or(at, |started| started.min(at));
    node.last_pods.push(name);
    node.failures = node.failures.saturating_add(weight).min(STREAK);
    node.run_seconds = node.run_seconds.max((at - started).num_seconds());
    (node.last_start_time, node.last_failure_time) = (Some(to_time(started)), Some(to_time(at)));
    node.devices.retain(|device| !pod.devices.contains(device));
    node.devices.extend_from_slice(&pod.devices);
    node.devices.drain(..node.devices.len().saturating_sub(LIST_MAX));
    trim(nodes);
}

/// When a Pod that keeps running shows that its node works. One that started before the node broke shows nothing, and neither
/// does one beside a device that keeps failing.
fn proves_at(node: &JobNode, pod: &PodView) -> Option<Instant> {
    let has_device = pod.devices.iter().any(|device| node.devices.contains(device));
    let is_relevant = has_device || (node.failures > 0 && (node.devices.is_empty() || node.failures < STREAK));
    let started = pod.started?.max(pod.created?);
    (is_relevant && Some(started) >= time::opt(&node.last_start_time))
        .then(|| time::later(started, node.run_seconds.saturating_mul(2).saturating_add(REPORT_SECONDS)))
}

fn clear(node: &mut JobNode, pod: &PodView) {
    node.devices.retain(|device| !pod.devices.contains(device));
    (node.failures, node.avoided_until) = (0, None);
    if node.devices.is_empty() {
        (node.expirations, node.run_seconds) = (0, 0);
    }
}

/// Keeps the nodes with the most and the latest failures. They are stored by name, so that equal lists give one scheduler class.
fn trim(nodes: &mut Vec<JobNode>) {
    nodes.sort_by_key(|node| Reverse((node.failures, time::opt(&node.last_failure_time))));
    let (suspect, good): (Vec<_>, Vec<_>) = nodes.drain(..).partition(is_suspect);
    nodes.extend(suspect.into_iter().take(LIST_MAX).chain(good.into_iter().take(LIST_MAX)));
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
}
