//! Stops a gang as a whole: because it is preempted, or because some of its Pods are bound and the rest cannot be.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::cause::CauseType;
use chrono::TimeDelta;

use super::fit;
use super::quorum::Quorum;
use crate::model::pod::{SeenPod, Uid};
use crate::pass::gang_state::{Incomplete, Owner};
use crate::pass::preempt_plan::{Cause, Preemption, Victim};
use crate::pass::round::Round;
use crate::state::pending::QueueId;

/// How long a gang whose binding was interrupted may take to place the rest of its Pods.
pub const START_TIMEOUT: TimeDelta = TimeDelta::minutes(1);
/// How long a running gang waits for replacements that have no prospect of fitting, for example until a node has rebooted.
pub const RECOVERY_TIMEOUT: TimeDelta = TimeDelta::minutes(10);

/// Marks the gang as being stopped, and returns its Pods that must still be deleted.
pub fn begin(round: &mut Round, key: &Owner, cause: &Cause) -> Vec<Victim> {
    let is_preemption = matches!(cause, Cause::Preemptor { .. });
    round.state.stopping.insert(Arc::clone(key), if is_preemption { Cause::Gang } else { cause.clone() });
    round.state.incomplete.remove(key);
    let mut pods = members(round, key);
    pods.retain(|pod| !round.state.is_leaving(pod));
    pods.iter().for_each(|pod| round.state.add_victim(&pod.uid));
    pods.into_iter().map(|pod| Victim { pod, cause: cause.clone(), gang: Some(Arc::clone(key)) }).collect()
}

/// The placed Pods of the gang, and the waiting ones if they belong to the same start. The Pods that mark that start are last.
fn members(round: &Round, key: &str) -> Vec<Arc<SeenPod>> {
    let queue = round.pending.gang_queue(key).filter(|queue| is_marked(round, *queue));
    let waiting = queue.into_iter().flat_map(|queue| round.pending.pods(queue)).map(|pod| &pod.seen);
    let mut pods: Vec<_> = round.trial.gang_members(key).map(|member| &member.pod).chain(waiting).cloned().collect();
    pods.sort_by_key(|pod| pod.is_starting);
    pods
}

fn is_marked(round: &Round, queue: QueueId) -> bool {
    round.pending.pods(queue).any(|pod| pod.is_starting || pod.is_preempted)
}

/// Deletes what is left of the gangs that are being stopped, including those that an earlier leader began with.
pub fn resume(round: &mut Round) {
    if !std::mem::replace(&mut round.state.is_recovered, true) {
        let placed = round.trial.offers().flat_map(|(_, node, _)| &node.pods);
        let keys: BTreeSet<Owner> = placed.filter_map(|placed| preempted_gang(&placed.pod)).cloned().collect();
        round.state.stopping.extend(keys.into_iter().map(|key| (key, Cause::Gang)));
    }
    for (key, cause) in round.state.stopping.clone() {
        if members(round, &key).iter().all(|pod| pod.marks.leaving) {
            round.state.stopping.remove(&key);
            round.pending.activate_owner(&key);
        } else {
            stop(round, &key, &cause);
        }
    }
    let now = round.now;
    round.state.incomplete.retain(|_, incomplete| now < incomplete.deadline + RECOVERY_TIMEOUT);
}

fn stop(round: &mut Round, key: &Owner, cause: &Cause) {
    let victims = begin(round, key, cause);
    if !victims.is_empty() {
        round.pass.preemptions.push(Preemption { preemptor: None, victims });
    }
}

fn preempted_gang(pod: &SeenPod) -> Option<&Owner> {
    pod.gang.as_ref().filter(|gang| gang.preempt_together && pod.is_preempted).map(|gang| &gang.key)
}

/// Whether the gang is being stopped. Its new Pods wait until the old ones have ended, so that the two are never confused.
pub fn is_in_progress(round: &mut Round, key: &Owner, queue: QueueId) -> bool {
    if round.pending.pods(queue).any(|pod| pod.is_preempted) && !round.state.stopping.contains_key(key) {
        stop(round, key, &Cause::Gang);
    }
    round.state.stopping.contains_key(key) || round.trial.gang_members(key).any(|it| preempted_gang(&it.pod).is_some())
}

/// Stops the gang if it has been below its minimum for too long. Returns whether it did.
pub fn if_incomplete_for_too_long(round: &mut Round, quorum: &Quorum) -> bool {
    let (key, now) = (&quorum.key, round.now);
    // The record is from an earlier occasion unless one of the Pods has been waiting ever since.
    let known = round.state.incomplete.remove(key).filter(|it| quorum.pods.iter().any(|pod| pod.created <= it.since));
    let is_starting = quorum.is_starting || known.is_some_and(|known| known.is_starting);
    let is_together = quorum.pods.iter().any(|pod| pod.gang.as_ref().is_some_and(|gang| gang.preempt_together));
    let is_short = quorum.bound > 0 && quorum.bound < quorum.min_count;
    if !(quorum.is_starting || (is_short && (is_starting || is_together))) {
        return false;
    }
    let timeout = if is_starting { START_TIMEOUT } else { RECOVERY_TIMEOUT };
    let mut incomplete = known.unwrap_or(Incomplete { since: now, deadline: now + timeout, is_starting });
    if now >= incomplete.deadline {
        let has_hope = quorum.awaits_victims(&round.trial, round.state, now).is_some()
            || (!is_starting && fits_eventually(round, quorum));
        if !has_hope {
            tracing::warn!(gang = &**key, bound = quorum.bound, "stopping a gang whose other Pods cannot be placed");
            stop(round, key, &Cause::IncompleteGang);
            return true;
        }
        incomplete.deadline = now + START_TIMEOUT;
    }
    round.state.incomplete.insert(Arc::clone(key), incomplete);
    round.state.timers.set(key, incomplete.deadline);
    false
}

/// Whether the waiting Pods fit once all other Pods have ended. Those of incomplete gangs may be waiting for it in turn.
fn fits_eventually(round: &mut Round, quorum: &Quorum) -> bool {
    let is_waiting = |key: &Owner| round.state.incomplete.contains_key(key) && round.pending.gang_queue(key).is_some();
    let placed = round.trial.offers().flat_map(|(_, node, _)| &node.pods).map(|placed| &placed.pod);
    let ending = placed.filter(|pod| pod.marks.leaving || (*pod.owner() != quorum.key && !is_waiting(pod.owner())));
    let ending: Vec<Uid> = ending.map(|pod| Arc::clone(&pod.uid)).collect();
    let start = round.trial.savepoint();
    for uid in &ending {
        round.trial.remove(uid);
    }
    let result = fit::place(&mut round.trial, quorum);
    round.trial.rollback(start);
    result.err().is_none_or(|misfit| misfit.why.is_none_or(|why| why.has(CauseType::ReservedForOthers)))
}
