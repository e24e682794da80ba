//! Preemption: makes room for a Pod or gang by deleting Pods of lower priority.
//!
//! ```text
//!  does not fit --> plan: remove victims and place the Pods in a trial, then roll it back
//!                     --> delete the victims, nominate the nodes --> wait until the victims have ended --> placed as usual
//! ```
//!
//! It cannot loop: a victim has a strictly lower priority, and the nomination keeps its replacement out of the freed room.

mod loss;
mod plan;
mod victims;

use std::sync::Arc;

use chrono::TimeDelta;
use queueing::Phase;

pub use self::loss::Losses;
use self::plan::Plan;
pub use self::victims::Allowed;
use self::victims::Search;
use crate::gang::quorum::Quorum;
use crate::gang::stop;
use crate::pass::preempt_plan::{Cause, Preemption, Victim};
use crate::pass::round::Round;
use crate::state::cluster::Placed;
use crate::state::pending::QueueId;

/// This many equivalent Pods share one search.
const BATCH: usize = 32;
/// Each unit of a search's work (about a microsecond) delays later searches by this many microseconds.
const DELAY_PER_WORK: i64 = 5;
/// Searches may use this much delay without waiting.
const BURST: TimeDelta = TimeDelta::milliseconds(250);
/// A Pod or gang searches again after a pause that grows with the work, within these limits.
const PAUSE_MIN: TimeDelta = TimeDelta::seconds(1);
const PAUSE_MAX: TimeDelta = TimeDelta::seconds(30);
const PAUSE_PER_WORK: i64 = 200;

/// Preempts for the queue's gang or its first Pods, which do not fit.
pub fn attempt(round: &mut Round, queue: QueueId) {
    let Some(quorum) = preemptors(round, queue) else { return };
    let (key, now) = (&quorum.key, round.now);
    if quorum.nominated(&round.trial).count() >= quorum.count
        && let Some(overdue_at) = quorum.awaits_victims(&round.trial, round.state, now)
    {
        round.state.timers.set(key, overdue_at);
        return;
    }
    if let Some(until) = round.state.search_pauses.until(key, now) {
        round.state.timers.set(key, until);
        return;
    }
    // The clock may have been set back.
    round.state.searches_paid_until = round.state.searches_paid_until.clamp(now, now + PAUSE_MAX);
    if round.state.searches_paid_until > now + BURST {
        // Staggered, so that a deep backlog does not wake up all at once.
        let behind = TimeDelta::milliseconds(i64::try_from(round.state.timers.count()).unwrap_or_default());
        let at = round.state.searches_paid_until + behind;
        round.state.timers.set(key, at);
        return;
    }
    let mut search = Search::new(round, &quorum, None);
    let plan = plan::cheapest(&mut search, &quorum, if quorum.count == 1 { BATCH } else { quorum.count });
    let work = i64::try_from(search.work).unwrap_or(i64::from(i32::MAX));
    round.state.searches_paid_until += TimeDelta::microseconds(work * DELAY_PER_WORK);
    let pause = TimeDelta::microseconds(if plan.is_some() { 0 } else { work * PAUSE_PER_WORK });
    round.state.search_pauses.begin(key, pause.clamp(PAUSE_MIN, PAUSE_MAX), now);
    if !quorum.is_starting {
        for pod in &quorum.pods {
            if matches!(round.trial.nomination(&pod.uid), Some((_, Phase::Promised))) {
                round.clear_nomination(&pod.uid);
            }
        }
    }
    let Some(plan) = plan.filter(Plan::needs_room) else { return };
    apply(round, plan);
    if let Some(overdue_at) = quorum.awaits_victims(&round.trial, round.state, now) {
        round.state.timers.set(key, overdue_at);
    }
}

/// The cheapest of the allowed victims, by index, that make room for a queued workload.
pub fn choose<'a>(round: &'a mut Round, quorum: &Quorum, allowed: Allowed<'a>) -> Option<Vec<usize>> {
    let mut search = Search::new(round, quorum, Some(allowed));
    let (plan, allowed) = (plan::cheapest(&mut search, quorum, quorum.count)?, search.allowed?);
    Some(plan.steps.iter().flat_map(|step| &step.victims).map(|unit| allowed.index(unit)).collect())
}

/// The deletions that preempt a Pod, with its gang if that goes together. A stand-in only loses its place.
pub fn evict(round: &mut Round, placed: &Placed, cause: &Cause) -> Vec<Victim> {
    let pod = &placed.pod;
    if pod.role().is_some() {
        round.trial.discard(&pod.uid);
        Vec::new()
    } else if round.state.is_leaving(pod) {
        Vec::new()
    } else if let Some(gang) = pod.gang.as_ref().filter(|gang| gang.preempt_together) {
        stop::begin(round, &gang.key, cause)
    } else {
        round.state.add_victim(&pod.uid);
        vec![Victim { pod: Arc::clone(pod), cause: cause.clone(), gang: None }]
    }
}

/// `None` unless all the Pods may preempt.
fn preemptors(round: &mut Round, queue: QueueId) -> Option<Quorum> {
    let head = round.pending.head(queue)?;
    let quorum = if head.gang.is_some() {
        round.state.this_pass.misfit.take().filter(|key| key == head.owner())?;
        Quorum::of(&round.trial, round.pending, queue).ok()?
    } else {
        Quorum::of_singles(head, round.pending.pods(queue).take(BATCH).cloned().collect())
    };
    quorum.pods.iter().all(|pod| pod.may_preempt).then_some(quorum)
}

/// The simulation's checkers read this event.
fn log_decision(round: &Round, plan: &Plan, preemptions: &[Preemption]) {
    let victims = preemptions.iter().flat_map(|preemption| &preemption.victims);
    tracing::debug!(
        preemptors = ?Vec::from_iter(plan.steps.iter().map(|step| &step.pod.uid)),
        nodes = ?Vec::from_iter(plan.steps.iter().map(|step| &round.trial.node(step.node).name)),
        victims = ?Vec::from_iter(victims.map(|victim| &victim.pod.uid)),
        "decided to preempt for Pods"
    );
}

fn apply(round: &mut Round, plan: Plan) {
    let earlier = round.pass.preemptions.len();
    for step in &plan.steps {
        let cause =
            Cause::Preemptor { uid: Arc::clone(&step.pod.uid), node: round.trial.node(step.node).name.as_str().into() };
        let pods = step.victims.iter().flat_map(|unit| &unit.pods);
        let victims: Vec<Victim> = pods.flat_map(|placed| evict(round, placed, &cause)).collect();
        round.nominate(&step.pod.uid, step.node);
        if !victims.is_empty() {
            round.pass.preemptions.push(Preemption { preemptor: Some(Arc::clone(&step.pod.seen)), victims });
        }
    }
    log_decision(round, &plan, &round.pass.preemptions[earlier..]);
}

#[cfg(test)]
mod tests;
