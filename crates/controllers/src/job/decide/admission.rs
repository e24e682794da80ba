//! A queued Job's quota: it is taken with the first Pods, and returned after the last one has ended.
//!
//! ```text
//!            Grant                      Evict, or its Pods cannot run             no Pod is left
//!  waiting --------> admitted ----------------------------------------> stopping ----------------> waiting
//!    |  ^               |                                                    |
//!    |  |               +-- suspended or idle, and no Pod is left --> waiting |
//!    v  |                                                                    |
//!   parked <-----------------------------------------------------------------+  (FailedCreate, Unschedulable)
//! ```
//!
//! A parked Job asks for no quota, so it blocks nobody. It keeps its sequence, and asks again when its cause may be gone.

use std::time::Duration;

use api::condition::{ADMITTED, EVICTED, QUOTA_RESERVED};
use api::job_demand::{self, Work};
use api::job_state::JobState;
use api::meta::Object;
use api::proto::batch_v1::{JobAdmission, JobEviction, JobQueueStatus, JobWaiting};
use api::quantity::Quantity;
use api::quota::{REQUESTED_BY_GANG, Shortage};
use api::time::{self, Instant, to_time};
use api::why::pod::WAIT_MESSAGE_MAX;
use api::why::reason::{FAILED_CREATE, INADMISSIBLE, PENDING_EVALUATION, PREEMPTED, UNSCHEDULABLE};
use api::{condition, job_gang, resources, text};
use chrono::TimeDelta;
use queueing::REQUEUED;

use super::fate::Pods;
use super::room::{self, Obstacle};
use super::turn::{Turn, exactly};
use super::{failures, gang, waiting};
use crate::directives::Directive;

const REQUESTS_CHANGED: &str = "RequestsChanged";

/// The usage of a ResourceQuota falls a moment after a Pod has ended. A Job keeps its turn for this long meanwhile.
const SHORTAGE_GRACE: TimeDelta = TimeDelta::seconds(3);
/// Each retry of a parked Job takes a turn in its queue, so retries are rare.
const REJECTED_RETRY_MIN: TimeDelta = TimeDelta::seconds(5);
const REJECTED_RETRY_MAX: TimeDelta = TimeDelta::minutes(5);
const UNSCHEDULABLE_RETRY: TimeDelta = TimeDelta::minutes(30);

fn queue<'t>(turn: &'t mut Turn<'_>) -> &'t mut JobQueueStatus {
    turn.status.queue.as_mut().expect("only queued Jobs are reconciled here")
}

/// The admission under which the Job may create Pods.
pub(super) fn current<'t>(turn: &'t Turn<'_>) -> Option<&'t JobAdmission> {
    turn.status.queue.as_ref().filter(|queue| queue.eviction.is_none())?.admission.as_ref()
}

fn holds_quota(turn: &Turn<'_>) -> bool {
    turn.status.queue.as_ref().is_some_and(|queue| queue.admission.is_some())
}

/// Admits or evicts a queued Job whose end is not decided. `state` is what it would be without a queue; the result is what
/// it is. `work` is cut to what its quota allows.
pub(super) fn advance(turn: &mut Turn<'_>, state: JobState, pods: &Pods<'_>, work: &mut Work) -> JobState {
    if !holds_quota(turn) {
        ask(turn, state, *work);
    } else if current(turn).is_some() {
        keep(turn, state, pods, work);
    }
    let Some(admission) = current(turn) else {
        return if state == JobState::Running { JobState::Waiting } else { state };
    };
    work.runnable = work.runnable.min(admission.count);
    state
}

/// A Job without quota.
fn ask(turn: &mut Turn<'_>, state: JobState, work: Work) {
    let snapshot = turn.snapshot;
    if state != JobState::Running {
        end_retry(turn);
        if condition::find(&turn.status.conditions, QUOTA_RESERVED).is_some() {
            let cause = if state == JobState::Suspended { "is suspended" } else { "waits for other Jobs" };
            turn.set_condition(QUOTA_RESERVED, false, INADMISSIBLE, &format!("The Job {cause}"));
        }
    } else if !work.can_start() {
        let cause = if work.together > 0 { "its indexes wait for a dependency" } else { "it has no Pods to run" };
        turn.set_condition(QUOTA_RESERVED, false, INADMISSIBLE, &format!("The Job needs no quota now: {cause}"));
    } else if job_demand::parked(&snapshot.job).is_some() {
        if !stays_parked(turn, work) {
            unpark(turn);
        }
    } else {
        match &snapshot.directive {
            Some(Directive::Grant(grant)) => accept(turn, grant, work),
            Some(Directive::Wait(notice)) => {
                let is_all = turn.is_unchanged();
                turn.only_informs = turn.set_condition(QUOTA_RESERVED, false, notice.reason, &notice.message) && is_all;
            }
            Some(Directive::Evict(_)) | None => {}
        }
    }
}

/// After a mere back-off the Job will probably fail again. If it preempted each time, its victims might never finish.
fn unpark(turn: &mut Turn<'_>) {
    if turn.status.waiting.as_ref().is_some_and(|waiting| waiting.until.is_some() && !has_other_nodes(turn, waiting)) {
        turn.set_condition(REQUEUED, true, "BackoffFinished", "The Job is tried again, without preempting others");
    }
    await_evaluation(turn);
}

fn end_retry(turn: &mut Turn<'_>) {
    turn.status.conditions.retain(|condition| condition.r#type != REQUEUED);
}

fn has_other_nodes(turn: &Turn<'_>, waiting: &JobWaiting) -> bool {
    waiting.reason == UNSCHEDULABLE && turn.snapshot.nodes_changed > time::opt(&waiting.since)
}

fn await_evaluation(turn: &mut Turn<'_>) {
    turn.set_condition(QUOTA_RESERVED, false, PENDING_EVALUATION, "The Job is back in its queue");
}

fn accept(turn: &mut Turn<'_>, grant: &JobAdmission, work: Work) {
    let now = turn.snapshot.now;
    if grant.count < work.together || has_outgrown(turn, grant) {
        // The queue controller takes a grant back only when it sees a newer version of the Job.
        await_evaluation(turn);
        let reserved = turn.status.conditions.iter_mut().filter(|condition| condition.r#type == QUOTA_RESERVED);
        reserved.for_each(|condition| condition.last_probe_time = Some(exactly(now)));
        return;
    }
    let grace_end = time::opt(&grant.time).map(|granted| granted + SHORTAGE_GRACE).filter(|end| *end > now);
    match (room::obstacle(turn, pods_together(work)), grace_end) {
        (None, _) => admit(turn, JobAdmission { count: grant.count.min(work.runnable), ..grant.clone() }),
        (Some(Obstacle::Quota(_)), Some(end)) if room::never_fit(turn, pods_together(work)).is_none() => {
            look_at(turn, end)
        }
        (Some(obstacle), _) => {
            if let Some(message) = obstacle.message() {
                if matches!(obstacle, Obstacle::Quota(_)) {
                    turn.warning(FAILED_CREATE, &format!("Error creating: {message}"));
                }
                park(turn, FAILED_CREATE, message, now, work);
            }
        }
    }
}

fn admit(turn: &mut Turn<'_>, admission: JobAdmission) {
    let (now, name) = (turn.snapshot.now, admission.cluster_queue.clone());
    let evicted = queue(turn).eviction.take();
    queue(turn).admission = Some(JobAdmission { time: Some(exactly(now)), ..admission });
    turn.is_newly_admitted = true;
    end_retry(turn);
    let reserved = format!("Quota reserved in ClusterQueue {name}");
    turn.set_condition(QUOTA_RESERVED, true, QUOTA_RESERVED, &reserved);
    turn.set_condition(ADMITTED, true, ADMITTED, "The Job is admitted");
    if let Some(eviction) = &evicted {
        turn.set_condition(EVICTED, false, QUOTA_RESERVED, &format!("Previously: {}", eviction.message));
    }
    let since = evicted.and_then(|eviction| time::opt(&eviction.time)).or(turn.snapshot.job.created_at());
    let waited = since.map_or(0, |since| (now - since).num_seconds().max(0));
    turn.normal(QUOTA_RESERVED, &format!("{reserved}, wait time since queued was {waited}s"));
    turn.normal(ADMITTED, &format!("Admitted by ClusterQueue {name}"));
}

/// An admitted Job that is not being evicted.
fn keep(turn: &mut Turn<'_>, state: JobState, pods: &Pods<'_>, work: &mut Work) {
    let snapshot = turn.snapshot;
    if let Some(Directive::Evict(notice)) = &snapshot.directive {
        return evict(turn, notice.reason, &notice.message);
    }
    if state != JobState::Running {
        return;
    }
    let is_placed = gang::is_placed(pods);
    if let Some(pod) = pods.active.iter().find(|pod| pod.never_fits).filter(|_| !is_placed) {
        return evict(turn, UNSCHEDULABLE, pod.wait.as_ref().map_or("", |wait| &wait.message));
    }
    if let Some(message) = lasting_obstacle(turn, pods, *work) {
        return evict(turn, FAILED_CREATE, &message);
    }
    let Some(admission) = current(turn) else { return };
    let count = match &snapshot.directive {
        Some(Directive::Grant(grant)) => grant.count.max(admission.count),
        _ => admission.count,
    };
    let needs_pods = usize::try_from(work.runnable.min(count)).is_ok_and(|wanted| wanted > pods.active.len());
    if !needs_pods || !has_outgrown(turn, admission) {
        queue(turn).admission.iter_mut().for_each(|admission| admission.count = count);
    } else if job_gang::min_count(turn.spec).is_some() {
        evict(turn, REQUESTS_CHANGED, "New Pods would request more than the Job was admitted with");
    } else {
        // Its Pods finish, and then it asks again for the new amount.
        work.runnable = 0;
    }
}

/// Why an admitted Job has had no Pods for longer than the grace period.
fn lasting_obstacle(turn: &mut Turn<'_>, pods: &Pods<'_>, work: Work) -> Option<String> {
    let waiting = turn.status.waiting.as_ref().filter(|it| it.reason == FAILED_CREATE && pods.active.is_empty())?;
    let end = time::opt(&waiting.since)? + SHORTAGE_GRACE;
    if end > turn.snapshot.now {
        look_at(turn, end);
        return None;
    }
    room::obstacle(turn, pods_together(work))?.message().map(str::to_owned)
}

/// Whether a new Pod would request more of something than each Pod is charged, because a LimitRange or the template changed.
fn has_outgrown(turn: &Turn<'_>, admission: &JobAdmission) -> bool {
    let requests = room::pod_spec(turn).map(resources::pod_requests).unwrap_or_default();
    requests.iter().any(|(name, amount)| {
        let charged = admission.requests.get(name).and_then(|charged| Quantity::try_from(charged).ok());
        amount.minus(charged.unwrap_or(Quantity::ZERO)).signum() > 0
    })
}

/// From now on its Pods are stopped without being counted. Like a suspension, this resets `activeDeadlineSeconds`.
fn evict(turn: &mut Turn<'_>, reason: &str, message: &str) {
    let (message, time) = (text::line(message, WAIT_MESSAGE_MAX), Some(to_time(turn.snapshot.now)));
    turn.set_condition(EVICTED, true, reason, &message);
    turn.normal(&if reason == PREEMPTED { reason.to_owned() } else { format!("EvictedDueTo{reason}") }, &message);
    if reason == PREEMPTED {
        failures::add_preemption(turn, &format!("by its queue: {message}"));
    }
    turn.status.start_time = None;
    let queue = queue(turn);
    queue.evictions = queue.evictions.saturating_add(1);
    queue.eviction = Some(JobEviction { reason: reason.to_owned(), message, time });
}

/// Returns the quota that the Job no longer needs. `work` is what it may run now.
pub(super) fn give_back(turn: &mut Turn<'_>, pods: &Pods<'_>, work: Work) {
    // Pods that this turn has created count already, and those that it has released count until they have ended.
    let alive = i32::try_from(pods.alive()).unwrap_or(i32::MAX).saturating_add(turn.active_change.max(0));
    if !holds_quota(turn) {
        return;
    }
    if alive == 0 && (current(turn).is_none() || !work.can_start()) {
        return release(turn, work);
    }
    let needed = alive.max(work.runnable).max(work.together);
    // During an eviction the count stays, because a preempting Job waits for all of it anyway.
    if let JobQueueStatus { admission: Some(admission), eviction: None, .. } = queue(turn) {
        admission.count = admission.count.min(needed);
    }
}

fn release(turn: &mut Turn<'_>, work: Work) {
    let now = turn.snapshot.now;
    let queue = queue(turn);
    let admitted = queue.admission.take().and_then(|admission| time::opt(&admission.time)).unwrap_or(now);
    let seconds = ((now - admitted).num_milliseconds().max(0) + 500) / 1000;
    queue.past_execution_seconds = queue.past_execution_seconds.saturating_add(seconds);
    let parks = |eviction: &JobEviction| [FAILED_CREATE, UNSCHEDULABLE].contains(&eviction.reason.as_str());
    match queue.eviction.clone().filter(parks) {
        Some(eviction) => park(turn, &eviction.reason, &eviction.message, admitted, work),
        None => await_evaluation(turn),
    }
    turn.set_condition(ADMITTED, false, "NoReservation", "The Job holds no quota");
}

/// `since`: a change of the nodes after this time may not have been considered.
fn park(turn: &mut Turn<'_>, reason: &str, message: &str, since: Instant, work: Work) {
    let now = turn.snapshot.now;
    let age = turn.snapshot.job.created_at().map_or(TimeDelta::zero(), |created| now - created);
    let retry = match reason {
        UNSCHEDULABLE => Some(UNSCHEDULABLE_RETRY),
        _ if room::shortage(turn, pods_together(work)).is_some() => None,
        _ => Some((age / 2).clamp(REJECTED_RETRY_MIN, REJECTED_RETRY_MAX)),
    };
    let waiting = JobWaiting {
        reason: reason.to_owned(),
        since: Some(exactly(since)),
        until: retry.map(|retry| to_time(now + retry)),
        ..waiting::failed_create(message)
    };
    end_retry(turn);
    turn.set_condition(QUOTA_RESERVED, false, reason, &waiting.message);
    turn.status.waiting = Some(waiting);
}

fn stays_parked(turn: &mut Turn<'_>, work: Work) -> bool {
    let Some(waiting) = turn.status.waiting.clone() else { return false };
    let needs_nodes = waiting.reason == UNSCHEDULABLE;
    if has_other_nodes(turn, &waiting) {
        return false;
    }
    if let Some(until) = time::opt(&waiting.until).filter(|until| *until > turn.snapshot.now) {
        turn.needs.other_nodes = needs_nodes;
        look_at(turn, until);
        return true;
    }
    let obstacle = if needs_nodes { None } else { room::obstacle(turn, pods_together(work)) };
    let Some(Obstacle::Quota(Shortage { message, .. })) = obstacle else { return false };
    // The usage in other messages changes too often to be written. This one changes only with the quota or the Job.
    if message != waiting.message && [&message, &waiting.message].iter().any(|it| it.contains(REQUESTED_BY_GANG)) {
        park(turn, FAILED_CREATE, &message, time::opt(&waiting.since).unwrap_or(turn.snapshot.now), work);
    }
    true
}

fn pods_together(work: Work) -> usize {
    usize::try_from(work.together).unwrap_or_default().max(1)
}

fn look_at(turn: &mut Turn<'_>, at: Instant) {
    turn.look_again((at - turn.snapshot.now).to_std().unwrap_or(Duration::ZERO));
}
