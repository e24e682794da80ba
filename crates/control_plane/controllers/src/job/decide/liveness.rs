//! The consequences of a node's failure often show before the failure does: a rank loses its peer, or a deadline passes. They are
//! judged only when the nodes of the Job's other Pods have proved to be alive since.
//!
//! | Proof | Takes |
//! |---|---|
//! | The agent copies an annotation of the Pod into the Pod's status | A round trip |
//! | The node renews its Lease. This serves older agents and large Jobs | Up to 10 seconds |
//!
//! A node that has failed gives neither, and its Pod is eventually requeued.
//!
//! A rank may also have failed because its peer hangs on a broken device. So after a failure, the ping asks for a health check too.
//! And its peer may have been OOM-killed, which the answer shows. So a gang with `memoryRetry` pings even if it does not requeue.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use api::kind::Kind;
use api::proto::core_v1::Pod;
use api::proto::meta_v1::DeleteOptions;
use api::requeue::{CHECK_NODE, NODE_FAILURE, PING};
use api::time::Instant;
use api::why::reason::NODE_NOT_FOUND;
use api::{job_demand, job_gang};
use chrono::TimeDelta;

use super::fate::{Ended, Pods, is_being_disrupted};
use super::turn::Turn;
use super::{gang, requeue, verdict};
use crate::cache::pod_view::{Phase, PodView};
use crate::runtime::plan::Write;

/// Each ping costs two writes, so more Pods than this wait for Leases.
const PINGS_MAX: usize = 32;
/// For this long after a rank has failed, a Lease does not replace a health check. One that hangs fails only at its second timeout.
const CHECK_WAIT: TimeDelta = TimeDelta::minutes(2);
/// Renewals do not trigger a reconcile.
const LEASE_POLL: Duration = Duration::from_secs(1);

/// When a node was last known to run its Pods.
#[derive(Clone, Copy, Debug, Default)]
pub struct Heartbeat {
    /// Of its Lease. It orders the renewal and the end of a Pod without any node's clock.
    pub revision: u64,
    /// By this process's clock.
    pub seen: Instant,
}

/// What the nodes must have outlived.
#[derive(Default, Hash, PartialEq)]
struct Symptoms {
    /// The revision of the latest rank that has ended.
    ended: Option<u64>,
    /// The container restarts of a gang, if they would fail it.
    restarts: Option<i32>,
    deadline: Option<Instant>,
}

impl Symptoms {
    /// The value that an agent copies to prove that its node has outlived them.
    fn ping(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

pub(super) fn revision(resource_version: &str) -> u64 {
    resource_version.parse().unwrap_or_default()
}

/// Defers what a node's failure may have caused. If this writes Pods, the reconcile must end.
pub(super) fn await_nodes(turn: &mut Turn<'_>, pods: &mut Pods<'_>) {
    let (snapshot, spec) = (turn.snapshot, turn.spec);
    let is_gang = job_gang::is_preempted_whole(spec);
    let requeues = requeue::limit(snapshot).is_some();
    let grows = is_gang && spec.memory_retry.is_some() && super::decided_end(&snapshot.job).is_none();
    if !requeues && !grows {
        return;
    }
    let deadline = job_demand::deadline_with(&snapshot.job, &turn.status).filter(|at| requeues && *at <= snapshot.now);
    // A silent node may never be given up. A gang is stopped below, but other Pods must not run without a limit.
    if !is_gang
        && deadline.is_some_and(|at| snapshot.now - at >= requeue::LOSS_WITHIN)
        && requeue::runs_elsewhere(snapshot)
    {
        return;
    }
    if let Some(end) = deadline.map(|at| at + requeue::LOSS_WITHIN).filter(|end| *end > snapshot.now) {
        turn.look_at(end);
    }
    turn.defers_limits = snapshot.pods.iter().any(|pod| pod.is_requeued());
    let lacks_quota = turn.status.queue.is_some() && turn.admission().is_none();
    if lacks_quota || spec.suspend == Some(true) {
        return;
    }
    if gang::displaced(turn).is_some() {
        if deadline.is_some() {
            defer_deadline(turn, pods, &Symptoms { deadline, ..Symptoms::default() });
        }
        return;
    }
    if requeues {
        requeue::excuse_wait(turn, pods);
    }
    if !is_gang && job_demand::deadline_with(&snapshot.job, &turn.status).is_some() {
        // Their nodes may have failed already, which must restart the time limits.
        pods.defer_disrupted();
    }
    // A gang that restarts whole withholds its successes anyway.
    let is_suspect = |it: &Ended<'_>| {
        let counts = it.failure().is_some() || (it.is_success() && !job_gang::restarts_whole(spec));
        is_gang && counts && it.pod.is_terminal() && !it.pod.interrupted
    };
    let symptoms = Symptoms {
        ended: pods.ended.iter().filter(|it| is_suspect(it)).map(|it| revision(&it.pod.resource_version)).max(),
        restarts: verdict::excess_restarts(spec, pods).filter(|_| is_gang),
        deadline,
    };
    if symptoms == Symptoms::default() {
        return;
    }
    let ping = symptoms.ping();
    let failed_ranks = pods.ended.iter().filter(|ended| is_suspect(ended) && ended.failure().is_some());
    let first_failure = failed_ranks.filter_map(Ended::at).min();
    let awaits_checks = first_failure.is_some_and(|at| (snapshot.now - at).abs() < CHECK_WAIT);
    let unproven = unproven(turn, pods, &symptoms, awaits_checks);
    if unproven.is_empty() {
        return;
    }
    let has_failed = (is_gang && deadline.is_some())
        || symptoms.restarts.is_some()
        || pods.ended.iter().any(|it| is_suspect(it) && it.failure().is_some());
    pods.defer(is_suspect);
    turn.defers_limits |= requeues;
    turn.look_again(LEASE_POLL);
    for pod in &unproven {
        if turn.room() == 0 || !turn.may_write(pod) {
            continue;
        }
        if has_failed && snapshot.nodes.reasons.contains_key(&pod.node) {
            // The attempt is lost even if the node returns.
            let message = format!("node {} became unreachable, and the gang cannot go on", pod.node);
            turn.write(pod.delete(DeleteOptions::default()).because(NODE_FAILURE, &message));
        } else if pod.ping != ping {
            let write = Write::disown(Pod::INFO, &pod.seen(), Vec::new()).annotated(PING, &ping.to_string());
            if awaits_checks && snapshot.nodes.checked.contains(&pod.node) {
                turn.write(write.annotated(CHECK_NODE, &ping.to_string()));
            } else if unproven.len() <= PINGS_MAX {
                turn.write(write);
            }
        }
    }
}

/// A displaced gang stops anyway, but its deadline may have passed only because a node has failed.
fn defer_deadline(turn: &mut Turn<'_>, pods: &mut Pods<'_>, symptoms: &Symptoms) {
    pods.defer_disrupted();
    if !unproven(turn, pods, symptoms, false).is_empty() {
        turn.defers_limits = true;
        turn.look_again(LEASE_POLL);
    }
}

/// The Pods that may have ended with their nodes.
fn unproven<'a>(turn: &Turn<'_>, pods: &Pods<'a>, symptoms: &Symptoms, awaits_checks: bool) -> Vec<&'a PodView> {
    let nodes = &turn.snapshot.nodes;
    let ping = symptoms.ping();
    let restarted = pods.active.iter().filter(|pod| pod.restarts > 0 && symptoms.restarts.is_some());
    let since = restarted.map(|pod| revision(&pod.resource_version)).max().max(symptoms.ended);
    let is_stale = |it: &Heartbeat| Some(it.revision) < since || Some(it.seen) < symptoms.deadline;
    let is_unproven = |pod: &&PodView| match nodes.reasons.get(&pod.node) {
        _ if pod.is_terminal() || pod.observed_ping == ping => false,
        // The node that a template names may never have existed.
        Some(&NODE_NOT_FOUND) => pod.phase != Phase::Pending,
        Some(_) => true,
        None if awaits_checks && nodes.checked.contains(&pod.node) => true,
        None => nodes.heartbeats.get(&pod.node).is_some_and(is_stale),
    };
    // Beyond the limit a gang still waits, so that the node is blamed.
    let matters = |pod: &&PodView| {
        since.is_some() || (pod.created < symptoms.deadline && requeue::is_covered(turn.snapshot, turn.spec, pod))
    };
    let stopping = pods.leaving.iter().filter(|pod| is_being_disrupted(pod) && !pod.is_requeued());
    pods.active.iter().chain(stopping).copied().filter(is_unproven).filter(matters).collect()
}
