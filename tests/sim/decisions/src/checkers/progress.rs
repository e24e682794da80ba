//! A Job that could start does, a grant leads to Pods, and quota is returned.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Finding;
use super::room::{Room, is_room_kept, is_stuck, waiting_in};
use crate::history::{History, LAG};
use crate::plan::{Action, Plan, Queue};
use crate::state::{Job, State};

/// Longer than the time for which a grant without Pods is expected to be used.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(8);

/// The Job whose turn it is. A full ResourceQuota holds up only the Jobs that it covers, unless preempting could make room in it.
fn candidates<'a>(plan: &Plan, state: &'a State, room: &Room, queue: &Queue) -> Vec<(&'a Job, i64)> {
    let mut candidates: Vec<(&Job, i64)> = Vec::new();
    for (job, pods) in waiting_in(plan, state, &queue.name) {
        let is_behind = candidates.iter().any(|(earlier, _)| earlier.namespace == job.namespace);
        if is_behind && room.resource_quota(job).is_some() {
            continue;
        }
        candidates.push((job, pods));
        if room.fits_resource_quota(job, pods) {
            break;
        }
    }
    candidates
}

/// Whether the Job would fit without the Jobs that `is_victim` selects.
fn fits_without(room: &Room, state: &State, (job, pods): (&Job, i64), is_victim: impl Fn(&Job) -> bool) -> bool {
    let mut room = room.clone();
    let victims = state.all_jobs().filter(|other| other.uid != job.uid && other.admitted.is_some() && is_victim(other));
    victims.for_each(|victim| room.remove_job(victim));
    room.fits(job, pods) && room.fits_nominal_quota(job, pods)
}

/// How the Job could start now, if it could.
fn way_to_start(
    plan: &Plan,
    state: &State,
    room: &Room,
    queue: &Queue,
    candidate: (&Job, i64),
) -> Option<&'static str> {
    let (job, pods) = candidate;
    // Another queue may have reserved quota against borrowers, and an earlier Job of its own may have reserved its ResourceQuota.
    let is_rival = |other: &Job| other.wants.is_some() && other.queue != job.queue;
    let has_rivals = state.all_jobs().any(is_rival);
    let is_contested = state.all_jobs().any(|other| is_rival(other) && other.namespace == job.namespace);
    if job.avoids_nodes || is_room_kept(state, job) || (is_contested && room.resource_quota(job).is_some()) {
        return None;
    }
    if room.fits(job, pods) {
        // A preemptor waits for its victims even if other room becomes free.
        return (!job.has_hold && (room.fits_nominal_quota(job, pods) || !has_rivals)).then_some("fits");
    }
    let is_anything_stopping =
        state.all_jobs().any(|other| other.is_stopping) || state.live_pods().any(|pod| pod.deadline.is_some());
    if is_anything_stopping || job.evictions > 0 || job.is_requeued {
        return None;
    }
    // It evicts nobody while it could borrow, and only another queue's reservation may be in the way.
    if has_rivals && !room.fits_nominal_quota(job, pods) && pods * job.cpus <= room.available_to(&queue.name) {
        return None;
    }
    let is_lower = |other: &Job| other.queue == job.queue && other.priority < job.priority;
    let only_borrows = |other: &Job| other.queue.as_ref().is_some_and(|name| plan.queue(name).nominal == 0);
    if queue.preempts_lower_priority && fits_without(room, state, candidate, is_lower) {
        return Some("may preempt Jobs of lower priority");
    }
    let may_reclaim = queue.reclaims && queue.is_in_cohort;
    (may_reclaim && fits_without(room, state, candidate, only_borrows)).then_some("may reclaim its quota")
}

/// The Job whose turn it is does not wait while it fits, or while it may preempt enough to fit.
pub fn idle(history: &History) -> Finding {
    let plan = &history.plan;
    let ends = history.states.iter().skip(1).map(|state| state.at).chain([history.end]);
    // By Job and the Pods that it has been granted.
    let mut able_since = BTreeMap::<(&str, i64), Duration>::new();
    for (state, until) in history.states.iter().zip(ends) {
        let room = Room::of(plan, state);
        let before = std::mem::take(&mut able_since);
        for queue in &plan.queues {
            for candidate in candidates(plan, state, &room, queue) {
                let Some(way) = way_to_start(plan, state, &room, queue, candidate) else { continue };
                let job = candidate.0;
                let key = (&*job.uid, job.granted);
                let since = before.get(&key).copied().unwrap_or(state.at);
                if until - since > IDLE_MAX && history.is_calm(until - IDLE_MAX..until) {
                    return Some((since, format!("{} {way}, but has waited for {:.0?}", job.name, until - since)));
                }
                able_since.insert(key, since);
            }
        }
    }
    None
}

/// The Pods of a queued Job are not rejected, unless its ResourceQuota could never take them, was changed, or was taken by
/// unqueued Pods that the engine had not seen.
pub fn accepted(history: &History) -> Finding {
    history.changes().find_map(|(before, state)| {
        let was_rejected = |job: &Job| before.jobs.get(&*job.uid).is_some_and(|job| job.is_rejected);
        let job = state.all_jobs().find(|job| job.queue.is_some() && job.is_rejected && !was_rejected(job))?;
        let period = history.start..state.at;
        let is_changed = history.steps_in(period, LAG).any(
            |step| matches!(&step.action, Action::SetResourceQuota { namespace, .. } if *namespace == job.namespace),
        );
        let has_unqueued = state.all_jobs().any(|other| other.queue.is_none() && other.namespace == job.namespace);
        let is_possible = Room::empty(&history.plan, state).fits_resource_quota(job, job.wants.unwrap_or(1));
        (is_possible && !is_changed && !has_unqueued)
            .then(|| (state.at, format!("{} was admitted, and then its Pods were rejected", job.name)))
    })
}

/// A stopping Job is charged for Pods that have ended only while it can expect the others to end soon.
pub fn returned(history: &History) -> Finding {
    let holds_needlessly = |state: &State, job: &Job| {
        let live = Vec::from_iter(state.live_pods_of(job));
        let awaits_stuck_pod = live.iter().any(|pod| is_stuck(state, pod, state.at)) && !job.is_interrupted_gang();
        job.is_stopping && job.admitted > Some(live.len() as i64) && (live.is_empty() || awaits_stuck_pod)
    };
    history.states.iter().find_map(|state| {
        let period = state.at..state.at + IDLE_MAX;
        let persists = |job: &&Job| {
            history.during(period.clone()).iter().all(|later| holds_needlessly(later, &later.jobs[&*job.uid]))
        };
        let job = state.all_jobs().filter(|job| holds_needlessly(state, job)).find(persists)?;
        history.is_steady(period).then(|| (state.at, format!("{} is stopping, and keeps quota for no Pod", job.name)))
    })
}
