//! Who may start before whom.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Finding;
use super::room::{Room, waiting_in};
use crate::history::{History, LAG};
use crate::plan::{Action, GRACE_SECONDS, Plan};
use crate::state::{Job, State};

/// A reservation may yield to later Jobs if it waits for longer Pods than these.
const SHORT_RUN_MS: u64 = 30_000;
/// The first Job of a queue reserves after 60 seconds. The rest is for the Pods in its way.
const STARVED_AFTER: Duration = Duration::from_secs(180);

/// A Job that has been granted more Pods.
struct Admission<'a> {
    at: Duration,
    job: &'a Job,
    queue: &'a str,
    pods: i64,
}

fn admissions(history: &History) -> impl Iterator<Item = Admission<'_>> {
    history.changes().flat_map(|(before, after)| {
        after.all_jobs().filter_map(move |job| {
            let earlier = before.jobs.get(&*job.uid)?;
            // An admitted Job may store several grants of one Pod in one write.
            let pods = (job.granted - earlier.granted).min(if earlier.admitted.is_some() { 1 } else { i64::MAX });
            (pods > 0).then_some(Admission { at: after.at, job, queue: job.queue.as_deref()?, pods })
        })
    })
}

/// A preemptor keeps the turn that it had when it preempted.
fn redeems_promise(history: &History, admission: &Admission) -> bool {
    let recently = admission.at.saturating_sub(Duration::from_secs(GRACE_SECONDS) + 2 * LAG)..admission.at;
    let mut recent = history.preemptions.iter().filter(|preemption| recently.contains(&preemption.at));
    recent.any(|preemption| preemption.preemptor.workload == admission.job.uid)
}

/// Whether the Job's ResourceQuota lacks room for it, beside the Jobs that are ahead of it, have preempted, or may just
/// have been granted in another queue.
fn is_held_back<'a>(state: &'a State, room: &Room<'a>, job: &Job, pods: i64) -> bool {
    let may_have_grant =
        |other: &Job| other.queue != job.queue && other.wants.is_some_and(|pods| room.fits(other, pods));
    let has_claim =
        |other: &&Job| other.is_ahead_of(job) || (other.has_hold && other.uid != job.uid) || may_have_grant(other);
    let mut claimed = room.clone();
    for other in state.all_jobs().filter(|other| other.namespace == job.namespace).filter(has_claim) {
        claimed.charge(other, other.wants.unwrap_or(0));
    }
    !claimed.fits_resource_quota(job, pods)
}

/// Whether `earlier`, which waits for so many Pods, has to start before the admitted Job.
fn has_precedence(plan: &Plan, state: &State, earlier: &Job, pods: i64, admission: &Admission) -> bool {
    let later = admission.job;
    let queue = plan.queue(admission.queue);
    let room = Room::of(plan, state);
    // A full ResourceQuota holds up only the Jobs that it covers.
    let shares_resource_quota = earlier.namespace == later.namespace && room.resource_quota(later).is_some();
    if !earlier.is_ahead_of(later) || (!shares_resource_quota && is_held_back(state, &room, earlier, pods)) {
        return false;
    }
    // A time limit lets a Job pass a reservation, and an interrupted gang keeps its nodes.
    let has_privilege = later.has_time_limit || queue.limits_run_time || (later.is_gang && later.evictions > 0);
    let fits_in_its_place = earlier.cpus <= later.cpus && pods <= admission.pods && !earlier.avoids_nodes;
    // It may be waiting for victims, who leave other room to the later Job.
    queue.is_strict || (fits_in_its_place && !has_privilege && !earlier.has_hold)
}

/// Whether the Job had its turn at about this time, but a preemptor or an unqueued Pod took the room before it had Pods.
fn has_lost_grant(history: &History, job: &Job, at: Duration) -> bool {
    let period = at.saturating_sub(LAG)..at + LAG;
    let recent = history.preemptions.iter().filter(|preemption| period.contains(&preemption.at));
    let is_revoked =
        recent.flat_map(|preemption| &preemption.victims).any(|victim| victim.workload.as_ref() == Some(&job.uid));
    let is_overtaken = |state: &State| {
        let is_rival = |other: &Job| other.queue.is_none() && other.namespace == job.namespace;
        state.jobs[&*job.uid].is_rejected && state.live_pods().any(|pod| is_rival(&state.jobs[&*pod.job]))
    };
    is_revoked || history.during(period).iter().any(is_overtaken)
}

/// In a strict queue no Job passes another. In any queue, no Job passes one that would have fitted in its place.
pub fn order(history: &History) -> Finding {
    admissions(history).find_map(|admission| {
        let period = admission.at.saturating_sub(LAG)..admission.at + LAG;
        if !history.is_calm(period.clone()) || redeems_promise(history, &admission) {
            return None;
        }
        let states = history.during(period);
        let is_passed_in = |state: &State, passed: &Job| {
            let mut waiting = waiting_in(&history.plan, state, admission.queue).into_iter();
            waiting.any(|(job, pods)| {
                (&job.uid, job.granted) == (&passed.uid, passed.granted)
                    && has_precedence(&history.plan, state, job, pods, &admission)
            })
        };
        let mut passed = states[0].all_jobs().filter(|job| states.iter().all(|state| is_passed_in(state, job)));
        let passed = passed.find(|job| !has_lost_grant(history, job, admission.at))?;
        Some((admission.at, format!("{} has passed {} in queue {}", admission.job.name, passed.name, admission.queue)))
    })
}

/// Later Jobs do not keep the first Job of a queue from its nominal quota, its ResourceQuota or the nodes for ever.
/// Unqueued Pods that fill its ResourceQuota are outside that order, and an earlier Job of another queue goes on filling it.
pub fn starvation(history: &History) -> Finding {
    let plan = &history.plan;
    if plan.steps.iter().any(|step| matches!(&step.action, Action::Submit(job) if job.run_ms >= SHORT_RUN_MS)) {
        return None;
    }
    let mut admissions = admissions(history).peekable();
    // By queue: its first Job, how many Pods that has been granted, and since when both have been so.
    let mut heads = BTreeMap::<&str, (&Job, Duration)>::new();
    for state in &history.states {
        for queue in &plan.queues {
            let first = waiting_in(plan, state, &queue.name).into_iter().next();
            let is_entitled = |(job, pods): &(&Job, i64)| {
                let mut room = Room::empty(plan, state);
                let is_served_first = |other: &Job| {
                    other.queue != job.queue
                        && other.namespace == job.namespace
                        && other.wants.is_some()
                        && other.is_ahead_of(job)
                };
                let others = state.all_jobs().filter(|other| other.queue.is_none() || is_served_first(other));
                others.for_each(|other| room.charge(other, state.charged(other)));
                room.fits_nominal_quota(job, *pods) && room.fits_resource_quota(job, *pods)
            };
            let known = heads.remove(&*queue.name);
            if let Some((job, _)) = first.filter(is_entitled) {
                let same = known.filter(|(known, _)| (&known.uid, known.granted) == (&job.uid, job.granted));
                heads.insert(&queue.name, same.unwrap_or((job, state.at)));
            }
        }
        while let Some(admission) = admissions.next_if(|admission| admission.at <= state.at) {
            let Some((head, since)) = heads.get(admission.queue) else { continue };
            let waited = state.at - *since;
            if waited > STARVED_AFTER && history.is_calm(state.at - STARVED_AFTER..state.at) {
                let message =
                    format!("{} has been first for {waited:.0?}, and {} passes it", head.name, admission.job.name);
                return Some((state.at, message));
            }
        }
    }
    None
}
