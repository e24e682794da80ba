//! Records in `status.avoidance.nodes` where the Job's Pods fail and where they work.
//!
//! A failed Pod stays uncounted until its index is retried, which is too late. So every reconcile records all Pods that it sees,
//! and recording one again changes nothing.
//!
//! | The failed attempts have in common | Blamed |
//! |---|---|
//! | an index | No node, though its retries still go elsewhere |
//! | a device | That device |
//! | only a node | That node |

use std::cmp::Reverse;

use api::avoidance::{self, ATTEMPTS_MAX, LIST_MAX, STREAK, broken_devices, is_suspect, overlap, proof_seconds};
use api::proto::batch_v1::{JobFailedAttempt, JobNode};
use api::time::{self, Instant, to_time};
use api::why::reason;
use api::{job_gang, requeue};
use chrono::SubsecRound;

use super::fate::Pods;
use super::gang_blame;
use super::turn::{Turn, count};
use crate::cache::pod_view::{Phase, PodView};

/// A rank that fails this soon after another has probably lost its peer.
const PEER_SECONDS: i64 = 60;

pub(super) fn record(turn: &mut Turn<'_>, pods: &Pods<'_>) {
    // All ranks of a gang stall together, which says nothing about any of their nodes.
    let is_gang = job_gang::min_count(turn.spec).is_some();
    let is_telling = |pod: &PodView| {
        let is_stalled = pod.failure.as_ref().is_some_and(|failure| failure.cause.reason == reason::STALLED);
        may_be_nodes_fault(pod) && !(is_gang && (is_stalled || pod.is_stopped_as_stalled))
    };
    for ended in pods.ended.iter().filter(|ended| ended.failure().is_some() && is_telling(ended.pod)) {
        if let Some(at) = ended.at().filter(|at| !follows_peer(turn, ended.pod, *at)) {
            record_failure(turn, ended.pod, at);
        }
    }
    let Some(mut memory) = turn.status.avoidance.take() else { return };
    let succeeded = pods.ended.iter().filter(|ended| ended.is_success()).map(|ended| ended.pod);
    for pod in pods.active.iter().copied().filter(|pod| is_sound(pod)).chain(succeeded) {
        for node in memory.nodes.iter_mut().filter(|node| !node.attempts.is_empty() && !node.worked_elsewhere) {
            node.worked_elsewhere = is_proven(turn, pod, contrasts_at(node, pod));
        }
        if let Some(node) = memory.nodes.iter_mut().find(|node| node.name == pod.node) {
            if is_proven(turn, pod, proves_at(node, pod).filter(|_| !pods.is_broken)) {
                clear(node, pod);
            }
        } else if memory.nodes.iter().filter(|node| !is_suspect(node)).count() < LIST_MAX {
            memory.nodes.push(JobNode { name: pod.node.clone(), ..JobNode::default() });
        }
    }
    trim(&mut memory.nodes);
    turn.status.avoidance = Some(memory);
}

/// Whether a Pod has succeeded or run until `at`. Otherwise the Job is reconciled again then.
fn is_proven(turn: &mut Turn<'_>, pod: &PodView, at: Option<Instant>) -> bool {
    let Some(at) = at else { return false };
    let is_proven = at <= turn.snapshot.now || pod.phase == Phase::Succeeded;
    if !is_proven {
        turn.look_at(at);
    }
    is_proven
}

fn record_failure(turn: &mut Turn<'_>, pod: &PodView, at: Instant) {
    if job_gang::min_count(turn.spec).is_some() {
        record_gang(turn, pod, at);
    } else {
        record_task(turn, pod, at);
    }
}

/// `first` is the rank that exited first.
fn record_gang(turn: &mut Turn<'_>, first: &PodView, at: Instant) {
    let ranks = turn.snapshot.pods.iter().filter(|pod| pod.is_tracked() && !pod.node.is_empty());
    let ranks = Vec::from_iter(ranks.map(|pod| &**pod));
    let verdict = gang_blame::judge(turn.status.avoidance.as_ref(), &ranks, first, at);
    let Some(verdict) = add_failure(turn, first, at, 1).and(verdict) else { return };
    for name in verdict.blamed.iter().filter(|name| **name != first.node) {
        if let Some(rank) = ranks.iter().find(|rank| rank.node == *name) {
            add_failure(turn, rank, at, 1);
        }
    }
    let memory = turn.status.avoidance.get_or_insert_default();
    for node in &mut memory.nodes {
        node.common = verdict.blamed.contains(&node.name);
        if !node.common && !verdict.blamed.is_empty() && node.avoided_until.is_none() {
            node.failures = node.failures.min(1);
        }
    }
    memory.gang_nodes = verdict.common;
}

fn record_task(turn: &mut Turn<'_>, pod: &PodView, at: Instant) {
    let has_index = |attempt: &JobFailedAttempt| pod.index.is_some() && attempt.index == pod.index;
    let mut nodes = turn.status.avoidance.iter().flat_map(|memory| &memory.nodes);
    let is_repeated = pod.index_failures.all() > 0 || nodes.any(|node| node.attempts.iter().any(has_index));
    let Some(node) = add_failure(turn, pod, at, i32::from(!is_repeated)) else { return };
    if !is_repeated {
        return add_attempt(node, pod);
    }
    let has_same_devices =
        |attempt: &JobFailedAttempt| pod.devices.is_empty() || overlap(&attempt.devices, &pod.devices);
    // It has failed in the same place again, or in one that fails other tasks too. Neither clears the first.
    if node.attempts.iter().any(has_same_devices) {
        return;
    }
    let nodes = turn.status.avoidance.iter_mut().flat_map(|memory| &mut memory.nodes);
    for node in nodes.filter(|node| node.attempts.iter().any(has_index)) {
        node.attempts.retain(|attempt| !has_index(attempt));
        node.failures = node.failures.min(count(node.attempts.len()).max(1));
        if node.attempts.is_empty() {
            forget_periods(node);
        }
    }
}

fn add_attempt(node: &mut JobNode, pod: &PodView) {
    node.confirmed |= std::mem::take(&mut node.worked_elsewhere) && node.expirations > 0;
    let devices = pod.devices.iter().take(LIST_MAX).cloned().collect();
    node.attempts.push(JobFailedAttempt { index: pod.index, devices });
    node.attempts.drain(..node.attempts.len().saturating_sub(ATTEMPTS_MAX));
    if overlap(&broken_devices(node), &pod.devices) {
        // Successes on other devices do not interrupt the streak of this one.
        node.failures = STREAK;
    } else if !avoidance::has_periods(node) {
        node.failures = node.failures.min(count(node.attempts.len()));
    }
}

/// Pods that are given up unstarted have cost minutes, so one is enough.
pub(super) fn record_unstarted(turn: &mut Turn<'_>, overdue: &[&PodView]) {
    for pod in overdue.iter().filter(|pod| pod.stall().is_some_and(|wait| reason::of(&wait.reason).can_be_nodes_fault))
    {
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
        !reason::of(&failure.cause.reason).can_be_nodes_fault || requeue::is_independent_of_node(&failure.cause)
    });
    // The health check keeps Pods off its node for exactly as long as is needed.
    pod.phase == Phase::Failed && !was_stopped && !is_own && !pod.has_unhealthy_node()
}

fn follows_peer(turn: &Turn<'_>, pod: &PodView, at: Instant) -> bool {
    let nodes = turn.status.avoidance.iter().flat_map(|memory| &memory.nodes);
    let mut failures = nodes.filter_map(|node| time::opt(&node.last_failure_time));
    job_gang::min_count(turn.spec).is_some()
        && failures.any(|first| pod.created <= Some(first) && at <= time::later(first, PEER_SECONDS))
}

/// Makes the node suspect, and adds `weight` to its streak. Returns the node if the failure is new.
fn add_failure<'t>(turn: &'t mut Turn<'_>, pod: &PodView, at: Instant, weight: i32) -> Option<&'t mut JobNode> {
    if pod.node.is_empty() {
        return None;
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
        return None;
    }
    let started = pod.started.filter(|started| Some(*started) >= pod.created).map_or(at, |started| started.min(at));
    node.last_pods.push(name);
    node.failures = node.failures.saturating_add(weight).clamp(1, STREAK);
    node.run_seconds = node.run_seconds.max((at - started).num_seconds());
    (node.last_start_time, node.last_failure_time) = (Some(to_time(started)), Some(to_time(at)));
    node.devices.retain(|device| !pod.devices.contains(device));
    node.devices.extend_from_slice(&pod.devices);
    node.devices.drain(..node.devices.len().saturating_sub(LIST_MAX));
    trim(nodes);
    nodes.iter_mut().find(|node| node.name == pod.node)
}

/// When a Pod that keeps running shows that its node works. One that started before the node broke shows nothing, and neither
/// does one beside a device that keeps failing.
fn proves_at(node: &JobNode, pod: &PodView) -> Option<Instant> {
    let has_device = pod.devices.iter().any(|device| node.devices.contains(device));
    let is_relevant = has_device || (node.failures > 0 && (node.devices.is_empty() || node.failures < STREAK));
    let started = pod.started?.max(pod.created?);
    (is_relevant && Some(started) >= time::opt(&node.last_start_time))
        .then(|| time::later(started, proof_seconds(node.run_seconds)))
}

/// When a Pod on another node or device shows that the tasks after those which a broken node has failed can work.
fn contrasts_at(node: &JobNode, pod: &PodView) -> Option<Instant> {
    let started = pod.started.filter(|_| node.avoided_until.is_some())?;
    let is_elsewhere = pod.node != node.name || (!node.devices.is_empty() && !overlap(&pod.devices, &node.devices));
    (is_elsewhere && Some(started.trunc_subsecs(0)) > time::opt(&node.last_failure_time))
        .then(|| time::later(started, proof_seconds(node.run_seconds)))
}

fn clear(node: &mut JobNode, pod: &PodView) {
    node.devices.retain(|device| !pod.devices.contains(device));
    node.attempts.retain(|attempt| !attempt.devices.is_empty() && !overlap(&attempt.devices, &pod.devices));
    if !broken_devices(node).is_empty() {
        return;
    }
    node.failures = 0;
    node.avoided_until = None;
    node.common = false;
    if node.devices.is_empty() {
        node.run_seconds = 0;
        forget_periods(node);
    }
}

fn forget_periods(node: &mut JobNode) {
    node.expirations = 0;
    node.worked_elsewhere = false;
    node.confirmed = false;
}

/// Keeps the nodes with the most and the latest failures. They are stored by name, so that equal lists give one scheduler class.
fn trim(nodes: &mut Vec<JobNode>) {
    nodes.sort_by_key(|node| Reverse((node.failures, time::opt(&node.last_failure_time))));
    let (suspect, good): (Vec<_>, Vec<_>) = nodes.drain(..).partition(is_suspect);
    nodes.extend(suspect.into_iter().take(LIST_MAX).chain(good.into_iter().take(LIST_MAX)));
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
}
