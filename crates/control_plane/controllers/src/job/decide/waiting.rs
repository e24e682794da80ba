//! Keeps `status.waiting`: the most common cause for which Pods of the Job do not run.
//!
//! Three rules keep it from adding writes. A wait is reported only after its grace period. A change of the numbers in a
//! message is written only together with something else. And the driver paces the writes that change nothing but this field.

use std::collections::{BTreeMap, BTreeSet};

use api::cause::{CauseType, Diagnosis};
use api::job_demand;
use api::job_state::JobState;
use api::proto::batch_v1::JobWaiting;
use api::time::{Instant, to_time};
use api::why::node::TroubledNodes;
use api::why::pod::{OBSTACLE_GRACE, Pending};
use api::why::reason;
use chrono::TimeDelta;

use super::relocation::NODES_POLL;
use super::turn::Turn;
use crate::cache::pod_view::PodView;

/// What is wrong with the nodes of a Job's Pods.
#[derive(Clone, Debug, Default)]
pub struct NodeProblems {
    /// The reason, NodeNotFound or NodeUnreachable, by the name of the node.
    pub reasons: BTreeMap<String, &'static str>,
    /// By the name of the node, if it has a Lease. Only for a gang or a Job with a deadline.
    pub heartbeats: BTreeMap<String, super::Heartbeat>,
    /// Those of them that have a health check.
    pub checked: BTreeSet<String>,
    /// Of all nodes in the cluster.
    pub troubled: TroubledNodes,
    /// Only while a Pod is stuck on its node: some other nodes, and how many of the Job's Pods each could hold.
    pub alternatives: BTreeMap<String, i64>,
    /// Set for an admitted array without Pods if no node could take one.
    pub lack: Option<Diagnosis>,
}

/// One Pod's wait.
#[derive(Clone, Copy)]
struct Seen<'a> {
    reason: &'a str,
    /// `None`: the Pod's node is at fault.
    why: Option<&'a Diagnosis>,
    node: &'a str,
    since: Instant,
    grace: TimeDelta,
}

impl<'a> Seen<'a> {
    fn of(pod: &'a PodView, nodes: &NodeProblems, now: Instant) -> Option<Seen<'a>> {
        let since = pod.waits_since.or(pod.created).unwrap_or(now);
        if let Some(reason) = nodes.reasons.get(&pod.node).copied() {
            return Some(Seen { reason, why: None, node: &pod.node, since, grace: OBSTACLE_GRACE });
        }
        let wait = pod.wait.as_deref()?;
        Some(Seen { reason: &wait.reason, why: Some(&wait.why), node: &pod.node, since, grace: wait.grace })
    }

    /// Of the Pods with one reason, the first in this order stands for all.
    fn order(&self) -> (Instant, &'a str) {
        (self.since, self.why.map_or(self.node, |why| &why.message))
    }
}

/// For a running Job. `unmade`: why its missing Pods were not created.
pub(super) fn update(turn: &mut Turn<'_>, active: &[&PodView], unmade: Option<JobWaiting>) {
    let mut waiting = of_pods(turn, active, TimeDelta::zero()).or(unmade).or_else(|| of_idle_array(turn, active));
    if let Some(new) = &mut waiting {
        let old = turn.status.waiting.as_ref().filter(|old| old.reason == new.reason);
        new.since = old.and_then(|old| old.since).or(new.since).or(Some(to_time(turn.snapshot.now)));
        // The driver reports Pods that the API rejects, but these were never sent.
        if old.is_none() && new.reason == reason::FAILED_CREATE && turn.needs.quota.is_some() {
            turn.warning(reason::FAILED_CREATE, &format!("Error creating: {}", new.message));
        }
    }
    turn.status.waiting = waiting;
}

/// An array creates a Pod only when a node has room for it, so no Pod shows that all nodes are out of service.
fn of_idle_array(turn: &mut Turn<'_>, active: &[&PodView]) -> Option<JobWaiting> {
    turn.array.filter(|budget| budget.due > 0 && active.is_empty() && turn.active_change <= 0)?;
    turn.look_again(NODES_POLL);
    let nodes = &turn.snapshot.nodes;
    Some(of(Pending::obstacle(reason::UNSCHEDULABLE, nodes.troubled.explain(nodes.lack.clone()?))))
}

/// The Job is not running, so its Pods wait for nothing. But what they waited for may explain a missed deadline.
pub(super) fn stop(turn: &mut Turn<'_>, active: &[&PodView], is_new_state: bool) {
    let failing = JobState::Failing.condition(&turn.status);
    if failing.is_none() && job_demand::parked_with(&turn.status).is_some() {
        return;
    }
    if failing.is_none_or(|failing| failing.reason != reason::DEADLINE_EXCEEDED) {
        turn.status.waiting = None;
    } else if is_new_state {
        freeze(turn, active);
    } else if api::why::files::late_wait(&turn.status).is_some() {
        turn.status.waiting = None;
    }
}

/// In any state, names the node that keeps a deleted Pod from ending, unless the Job goes on without that Pod.
pub(super) fn note_lost_pod(turn: &mut Turn<'_>, pods: &super::Pods<'_>) {
    let lost =
        pods.leaving.iter().filter_map(|pod| Some((&pod.node, *turn.snapshot.nodes.reasons.get(&pod.node)?))).min();
    let is_blocked = pods.active.is_empty() && turn.active_change <= 0 && turn.status.waiting.is_none();
    if let Some((node, reason)) = lost.filter(|_| is_blocked) {
        let since = turn.snapshot.job.status.as_ref().and_then(|status| status.waiting.as_ref()?.since);
        let waiting = of(Pending::obstacle(reason, Diagnosis::new(node, CauseType::Node.named(node))));
        turn.status.waiting = Some(JobWaiting { since: since.or(Some(to_time(turn.snapshot.now))), ..waiting });
    }
}

/// The deadline has just passed and the Pods are about to be deleted. What they waited for stays in the status.
fn freeze(turn: &mut Turn<'_>, active: &[&PodView]) {
    let unmade = turn.status.waiting.take().filter(|waiting| waiting.pods == 0);
    turn.status.waiting = of_pods(turn, active, OBSTACLE_GRACE).or(unmade);
}

/// The Job's Pods are rejected. `error` is unset until that has lasted, also after a change of leader.
pub(super) fn rejected(turn: &Turn<'_>) -> Option<JobWaiting> {
    let Some(error) = turn.snapshot.rejected.create_error() else {
        return turn.status.waiting.clone().filter(|waiting| waiting.reason == reason::FAILED_CREATE);
    };
    Some(failed_create(&cause(error)))
}

/// The API's error without its prefix, which names a Pod that never existed, and another one in each attempt.
pub(super) fn cause(error: &Diagnosis) -> Diagnosis {
    error.clone().reworded(|error| {
        let parts = error.split_once(" is forbidden: ").or_else(|| error.split_once(" is invalid: "));
        parts.map_or(error, |(_, cause)| cause).to_owned()
    })
}

pub(super) fn failed_create(why: &Diagnosis) -> JobWaiting {
    of(Pending::obstacle(reason::FAILED_CREATE, why.clone()))
}

pub(super) fn of(Pending { reason, why, .. }: Pending) -> JobWaiting {
    JobWaiting { reason, causes: why.stored(), message: why.message, ..JobWaiting::default() }
}

/// An index is retried at `until`. Its failed Pod is not counted before then, so the message describes that failure.
pub(super) fn index_back_off(turn: &Turn<'_>, failed: &PodView, until: Instant) -> JobWaiting {
    let failure = api::why::describe(&super::failures::cause(&turn.status, failed));
    let waiting = of(Pending::obstacle(reason::BACK_OFF, Diagnosis::new(failure, CauseType::IndexBackOff)));
    JobWaiting { since: failed.finished.map(to_time), until: Some(to_time(until)), ..waiting }
}

/// `head_start` shortens the grace periods.
fn of_pods(turn: &mut Turn<'_>, active: &[&PodView], head_start: TimeDelta) -> Option<JobWaiting> {
    let (now, nodes) = (turn.snapshot.now, &turn.snapshot.nodes);
    // For each reason: the number of Pods, and the one that has waited longest.
    let mut reasons: BTreeMap<&str, (i32, Seen<'_>)> = BTreeMap::new();
    let (mut all, mut next_due) = (0, None::<TimeDelta>);
    for seen in active.iter().filter_map(|pod| Seen::of(pod, nodes, now)) {
        all += 1;
        let left = seen.grace - head_start - (now - seen.since);
        if left > TimeDelta::zero() {
            next_due = Some(next_due.map_or(left, |due| due.min(left)));
            continue;
        }
        let (pods, longest) = reasons.entry(seen.reason).or_insert((0, seen));
        *pods += 1;
        if seen.order() < longest.order() {
            *longest = seen;
        }
    }
    if let Some(left) = next_due.and_then(|left| left.to_std().ok()) {
        turn.look_again(left);
    }
    // What holds up one rank says more than the ranks that wait for it, however many they are.
    let held_ranks = if reasons.len() > 1 { reasons.remove(reason::WAITING_FOR_RANK_0) } else { None };
    // A task that finds no room for its files needs a person, and other waits must not hide that.
    let lacks_room = |seen: &Seen<'_>| seen.why.is_some_and(|why| why.has(CauseType::FilesFull));
    let (_, seen) = reasons.into_values().max_by_key(|(pods, seen)| (lacks_room(seen), *pods))?;
    let why = seen.why.cloned().unwrap_or_else(|| Diagnosis::new(seen.node, CauseType::Node.named(seen.node)));
    let mut why = nodes.troubled.explain(why);
    if let Some((ranks, _)) = held_ranks {
        why = why.with(CauseType::Rank0Awaited.counted(i64::from(ranks)));
    }
    let since = if seen.reason == reason::NODE_UNREACHABLE { now } else { seen.since };
    let waiting = of(Pending { reason: seen.reason.to_owned(), why, grace: seen.grace });
    Some(JobWaiting { pods: all, since: Some(to_time(since)), ..waiting })
}
