//! A queued Job's quota: it is taken with the first Pods, and returned after the last one has ended.
//!
//! ```text
//!            Grant                      Evict, or its Pods cannot run             no Pod is left
//!  waiting --------> admitted ----------------------------------------> stopping ----------------> waiting
//!    |  ^               |                                                    |
//!    |  |               +-- suspended or idle, and no Pod is left --> waiting |
//!    v  |                                                                    |
//!   parked <-----------------------------------------------------------------+  (FailedCreate, PodsReadyTimeout)
//! ```
//!
//! A parked Job asks for no quota, so it blocks nobody. It keeps its sequence, and asks again when its cause may be gone.
//!
//! `lastProbeTime` of the condition `Admitted` is when a Pod last ended, or when an array without Pods began to wait for quota.

use api::cause::{CauseType, Diagnosed, Diagnosis};
use api::condition::{ADMITTED, EVICTED, QUOTA_RESERVED};
use api::job_demand::{self, Work};
use api::job_state::JobState;
use api::meta::Object;
use api::proto::batch_v1::{JobAdmission, JobEviction, JobQueueStatus, JobWaiting};
use api::quantity::Quantity;
use api::time::{self, Instant, to_time};
use api::why::pod::WAIT_MESSAGE_MAX;
use api::why::reason::{
    FAILED_CREATE, INADMISSIBLE, PENDING_EVALUATION, PODS_READY_TIMEOUT, PREEMPTED, REQUESTS_CHANGED,
};
use api::{condition, job_gang, resources, text};
use chrono::TimeDelta;
use queueing::{REQUEUED, STUCK_AFTER_SECONDS, keeps_room_until, shrinks_from};

use super::fate::Pods;
use super::room::{self, Obstacle};
use super::turn::{Turn, count, exactly};
use super::{array, continuation, failures, interruptions, memory, shared, storing, unstarted, waiting};
use crate::directives::Directive;

/// Each retry of a parked Job takes a turn in its queue, so retries are rare.
const REJECTED_RETRY_MIN: TimeDelta = TimeDelta::seconds(5);
const REJECTED_RETRY_MAX: TimeDelta = TimeDelta::minutes(5);

fn queue<'t>(turn: &'t mut Turn<'_>) -> &'t mut JobQueueStatus {
    turn.status.queue.as_mut().expect("only queued Jobs are reconciled here")
}

fn holds_quota(turn: &Turn<'_>) -> bool {
    turn.status.queue.as_ref().is_some_and(|queue| queue.admission.is_some())
}

/// Admits or evicts a queued Job. `state` is what it would be without a queue; the result is what it is. Except for an array,
/// `work` is cut to what its quota allows.
pub(super) fn advance(turn: &mut Turn<'_>, state: JobState, pods: &mut Pods<'_>, work: &mut Work) -> JobState {
    unstarted::note_start(turn, *work);
    let snapshot = turn.snapshot;
    if let Some(admission) = &mut queue(turn).admission {
        admission.pending = 0;
        if let Some(Directive::Grant(grant)) = &snapshot.directive {
            admission.granted = grant.granted;
        }
    }
    if matches!(state, JobState::Succeeding | JobState::Failing) {
        update_hold(turn, false);
        return state;
    }
    if turn.admission().is_some_and(|admission| admission.min_count == 0) {
        let idle = storing::idle_slots(turn, work);
        queue(turn).admission.iter_mut().for_each(|admission| admission.storing = idle);
    }
    if !holds_quota(turn) {
        ask(turn, state, *work);
        turn.array = array::budget(turn, pods, *work);
        let may_wait = !holds_quota(turn) || turn.array.is_some();
        update_hold(turn, work.can_start() && may_wait && job_demand::parked_with(&turn.status).is_none());
    } else if turn.admission().is_some() {
        keep(turn, state, pods, work);
    }
    let Some(admission) = turn.admission() else {
        return if state == JobState::Running { JobState::Waiting } else { state };
    };
    if turn.array.is_none() {
        work.runnable = work.runnable.min(admission.count);
    }
    state
}

/// Stores what is kept for a Job that `waits` for quota. Without a directive it stays, so that a new leader finds it.
fn update_hold(turn: &mut Turn<'_>, waits: bool) {
    let hold = match &turn.snapshot.directive {
        _ if !waits => None,
        Some(Directive::Wait(notice)) => notice.hold.clone(),
        Some(Directive::Grant(_)) if holds_quota(turn) => array::rest_of_promise(turn),
        _ => return,
    };
    let may_defer = turn.only_informs || turn.is_unchanged();
    let old = std::mem::replace(&mut queue(turn).hold, hold.clone());
    if old != hold {
        turn.only_informs =
            may_defer && waits && !holds_quota(turn) && !old.iter().chain(&hold).any(|it| it.preempting);
    }
}

/// A Job without quota.
fn ask(turn: &mut Turn<'_>, state: JobState, work: Work) {
    let snapshot = turn.snapshot;
    if state != JobState::Running {
        unstarted::reset(turn);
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
            Some(Directive::Revoke) => refuse(turn),
            // It would block a StrictFIFO queue, or reserve nodes, only to refuse its grant.
            Some(Directive::Wait(_)) if room::is_hopeless(turn, pods_together(work)) => {
                if let Some(obstacle) = room::obstacle(turn, pods_together(work)) {
                    give_way(turn, &obstacle, work);
                }
            }
            Some(Directive::Wait(notice)) => {
                let is_all = turn.is_unchanged();
                turn.only_informs = turn.diagnose(QUOTA_RESERVED, false, notice.reason, &notice.why) && is_all;
            }
            Some(Directive::Evict(_)) | None => {}
        }
    }
}

/// After a mere back-off the Job will probably fail again. If it preempted each time, its victims might never finish.
fn unpark(turn: &mut Turn<'_>) {
    if turn.status.waiting.as_ref().is_some_and(|waiting| waiting.until.is_some()) {
        turn.set_condition(REQUEUED, true, "BackoffFinished", "The Job is tried again, without preempting others");
    }
    await_evaluation(turn);
}

fn await_evaluation(turn: &mut Turn<'_>) {
    turn.set_condition(QUOTA_RESERVED, false, PENDING_EVALUATION, "The Job is back in its queue");
}

/// The queue controller takes a grant back only when it sees a newer version of the Job.
fn refuse(turn: &mut Turn<'_>) {
    await_evaluation(turn);
    turn.probe(QUOTA_RESERVED);
}

fn accept(turn: &mut Turn<'_>, grant: &JobAdmission, work: Work) {
    if grant.count < work.together || has_outgrown(turn, grant) || shared::has_new_exclusion(turn) {
        return refuse(turn);
    }
    if let Some(obstacle) = room::obstacle(turn, pods_together(work)) {
        return give_way(turn, &obstacle, work);
    }
    if job_demand::array_minimum(&turn.snapshot.job).is_none()
        && let Some(why) = room::never_fit(turn, usize::try_from(work.runnable).unwrap_or_default())
        && let Some(quota) = why.name(CauseType::QuotaExceeded)
    {
        let message =
            format!("ResourceQuota {quota} is too small for all {} Pods at once, so they run in waves", work.runnable);
        turn.warning(FAILED_CREATE, &message);
    }
    let grant = job_demand::storable(grant);
    admit(turn, JobAdmission { count: grant.count.min(work.runnable), ..grant });
}

/// Parks a Job whose Pods would be rejected.
fn give_way(turn: &mut Turn<'_>, obstacle: &Obstacle, work: Work) {
    let Some(why) = obstacle.why() else { return };
    if matches!(obstacle, Obstacle::Quota(_)) {
        turn.warning(FAILED_CREATE, &format!("Error creating: {why}"));
    }
    park(turn, FAILED_CREATE, why, turn.snapshot.now, work);
}

fn admit(turn: &mut Turn<'_>, admission: JobAdmission) {
    let (now, name) = (turn.snapshot.now, admission.cluster_queue.clone());
    let evicted = queue(turn).eviction.take();
    queue(turn).admission = Some(JobAdmission { time: Some(exactly(now)), ..admission });
    turn.is_newly_admitted = true;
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
fn keep(turn: &mut Turn<'_>, state: JobState, pods: &mut Pods<'_>, work: &mut Work) {
    let snapshot = turn.snapshot;
    // Pods that store their results may yet complete the Job.
    let only_stores = !pods.active.is_empty() && pods.active.iter().all(|pod| storing::is_finishing(pod));
    if let Some(Directive::Evict(notice)) = snapshot.directive.as_ref().filter(|_| !only_stores) {
        return evict(turn, notice.reason, &notice.why);
    }
    // A Job that starts over needs its whole time limit again, as after a preemption by its queue.
    let has_limit = turn.spec.active_deadline_seconds.is_some() || job_demand::run_deadline(&turn.status).is_some();
    let starts_over = pods.active.is_empty() || job_gang::is_preempted_whole(turn.spec) || pods.is_broken;
    let disruption = snapshot.pods.iter().filter(|pod| pod.is_tracked()).find_map(|pod| pod.disruption.as_ref());
    if let Some(cause) = disruption.filter(|_| has_limit && starts_over && state == JobState::Running) {
        return evict(turn, &cause.reason, &cause.message.as_str().into());
    }
    if count(pods.alive()) < turn.stored_pods() {
        turn.probe(ADMITTED);
    }
    if state == JobState::Running {
        grow(turn, pods, work);
    }
    turn.array = array::budget(turn, pods, *work);
    if state != JobState::Running || turn.admission().is_none() {
        return;
    }
    if let Some((reason, why)) = unstarted::judge(turn, pods, *work) {
        evict(turn, reason, &why);
    } else if let Some(why) = lasting_obstacle(turn, pods, *work) {
        evict(turn, FAILED_CREATE, &why);
    }
}

/// Takes the further quota of a grant, if new Pods could use it.
fn grow(turn: &mut Turn<'_>, pods: &Pods<'_>, work: &mut Work) {
    let Some(admission) = turn.admission() else { return };
    let granted = match &turn.snapshot.directive {
        Some(Directive::Grant(grant)) => grant.count.max(admission.count),
        Some(Directive::Evict(_)) => {
            work.runnable = 0;
            return;
        }
        _ => admission.count,
    };
    let wanted = if admission.min_count > 0 { work.runnable } else { work.runnable.min(granted) };
    if wanted > 0 && memory::is_overcharged(turn, admission) {
        // Its larger Pods finish, and then it asks again for the smaller ones.
        work.runnable = 0;
    } else if wanted <= count(pods.active.len()) || !has_outgrown(turn, admission) {
        queue(turn).admission.iter_mut().for_each(|admission| admission.count = granted);
    } else if let Some(resized) = turn.resized.as_ref().filter(|_| admission.min_count == 0) {
        // Its Pods may wait for each other, so they restart together.
        let why = format!("A Pod ran out of memory, and the Job asks again with {} for each", resized.memory);
        evict(turn, REQUESTS_CHANGED, &why.into());
    } else if job_gang::min_count(turn.spec).is_some() {
        evict(turn, REQUESTS_CHANGED, &"New Pods would request more than the Job was admitted with".into());
    } else {
        // Its Pods finish, and then it asks again for the new amount.
        work.runnable = 0;
    }
}

/// Why an admitted Job without Pods still cannot create any.
fn lasting_obstacle(turn: &mut Turn<'_>, pods: &Pods<'_>, work: Work) -> Option<Diagnosis> {
    turn.status.waiting.as_ref().filter(|waiting| waiting.reason == FAILED_CREATE && pods.active.is_empty())?;
    room::obstacle(turn, pods_together(work))?.why().cloned()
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
pub(super) fn evict(turn: &mut Turn<'_>, reason: &str, why: &Diagnosis) {
    let (message, time) = (text::line(&why.message, WAIT_MESSAGE_MAX), Some(to_time(turn.snapshot.now)));
    turn.set_condition(EVICTED, true, reason, &message);
    turn.normal(&if reason == PREEMPTED { reason.to_owned() } else { format!("EvictedDueTo{reason}") }, &message);
    if reason == PREEMPTED {
        failures::add_preemption(turn, &format!("by its queue: {message}"));
    }
    // Otherwise a Job that never starts would never reach its deadline.
    if reason != PODS_READY_TIMEOUT
        || turn.snapshot.nodes.reasons.values().any(|it| *it == api::silence::NODE_UNREACHABLE)
    {
        turn.status.start_time = None;
    }
    interruptions::begin(turn, interruptions::occasion(reason, &message, time));
    let queue = queue(turn);
    queue.evictions = queue.evictions.saturating_add(1);
    queue.eviction = Some(JobEviction { reason: reason.to_owned(), message, time, causes: why.stored() });
}

/// Returns the quota that the Job no longer needs. `work` is what it may run now.
pub(super) fn give_back(turn: &mut Turn<'_>, pods: &Pods<'_>, work: Work) {
    // Pods that this turn has created count already, and those that it has released count until they have ended.
    let alive = i32::try_from(pods.alive()).unwrap_or(i32::MAX).saturating_add(turn.active_change.max(0));
    if !holds_quota(turn) {
        return;
    }
    let uncharged = storing::uncharged(turn);
    let charged = count(turn.snapshot.pods.iter().filter(|pod| pod.holds_resources()).count());
    let existing = if uncharged > 0 { charged.saturating_add(turn.active_change.max(0)) } else { alive };
    let (needed, array) = (existing.max(work.runnable).max(work.together), turn.array);
    if let JobQueueStatus { admission: Some(admission), eviction: None, .. } = queue(turn) {
        match array {
            Some(budget) => budget.settle(admission, pods.alive().saturating_sub(uncharged), uncharged),
            None => admission.count = admission.count.min(needed),
        }
    }
    let waits = turn.admission().is_some_and(|admission| admission.pending > 0);
    update_hold(turn, waits);
    let gives_up = |turn: &mut Turn<'_>| waits && (is_held_back(turn) || has_waited_too_long(turn));
    // The next reconcile needs the admission, to continue the Job or to fail it at its run time limit.
    if continuation::awaits_failures(turn) {
        return;
    }
    if alive == 0 && (turn.admission().is_none() || !work.can_start() || gives_up(turn)) {
        release(turn, work);
    }
}

/// A stuck Pod may take minutes or never end, and so may storing files. A Job that is evicted or ending is then charged only for
/// its remaining Pods.
pub(super) fn shrink_if_stuck(turn: &mut Turn<'_>, is_ending: bool) {
    if !holds_quota(turn) || (!is_ending && turn.admission().is_some()) {
        return;
    }
    let snapshot = turn.snapshot;
    let remaining = Vec::from_iter(snapshot.pods.iter().filter(|pod| pod.holds_resources()));
    if remaining.is_empty() && storing::uncharged(turn) > 0 {
        return queue(turn).admission.iter_mut().for_each(|admission| admission.count = 0);
    }
    let remaining = || remaining.iter();
    let overdue = remaining().filter_map(|pod| pod.deletion).min().map(|at| time::later(at, STUCK_AFTER_SECONDS));
    let awaits_node = remaining().any(|pod| snapshot.nodes.reasons.contains_key(&pod.node));
    let stuck_from = awaits_node.then_some(snapshot.now).or(overdue);
    let Some(from) = shrinks_from(stuck_from, keeps_room_until(turn.spec, &turn.status)) else { return };
    if from > snapshot.now {
        turn.look_at(from);
    } else if let Some(admission) = &mut queue(turn).admission {
        admission.count = admission.count.min(count(remaining().count()));
    }
}

/// Whether its queue says that a ResourceQuota has no room for its next Pod. It must not keep the Jobs of other namespaces waiting.
fn is_held_back(turn: &Turn<'_>) -> bool {
    matches!(&turn.snapshot.directive, Some(Directive::Wait(notice)) if notice.why.has(CauseType::QuotaExceeded))
}

/// An array without Pods waits for its flavor only for so long. Then it asks again, for any flavor.
fn has_waited_too_long(turn: &mut Turn<'_>) -> bool {
    if job_demand::held(&turn.snapshot.job).is_none_or(|stored| stored.pending == 0) {
        turn.probe(ADMITTED);
    }
    let limit = turn.admission().and_then(job_demand::requeue_after);
    // Its victims would otherwise stop for nothing.
    let promised = queue(turn).hold.as_ref().filter(|it| it.preempting).and_then(|it| time::opt(&it.expected_start));
    let Some(end) = turn.probed(ADMITTED).max(promised).zip(limit).map(|(since, limit)| time::later(since, limit))
    else {
        return false;
    };
    turn.look_at(end);
    end <= turn.snapshot.now
}

fn release(turn: &mut Turn<'_>, work: Work) {
    let now = turn.snapshot.now;
    let admitted = queue(turn).admission.take().and_then(|admission| time::opt(&admission.time)).unwrap_or(now);
    let counted_from = api::requeue::counted_from(&turn.status, admitted);
    let queue = queue(turn);
    let seconds = ((now - counted_from).num_milliseconds().max(0) + 500) / 1000;
    queue.past_execution_seconds = queue.past_execution_seconds.saturating_add(seconds);
    let parks = |eviction: &JobEviction| [FAILED_CREATE, PODS_READY_TIMEOUT].contains(&eviction.reason.as_str());
    match queue.eviction.clone().filter(parks) {
        Some(eviction) => park(turn, &eviction.reason, &eviction.diagnosis(), admitted, work),
        None => await_evaluation(turn),
    }
    turn.set_condition(ADMITTED, false, "NoReservation", "The Job holds no quota");
}

fn park(turn: &mut Turn<'_>, reason: &str, why: &Diagnosis, since: Instant, work: Work) {
    let now = turn.snapshot.now;
    let age = turn.snapshot.job.created_at().map_or(TimeDelta::zero(), |created| now - created);
    let back_off = (age / 2).clamp(REJECTED_RETRY_MIN, REJECTED_RETRY_MAX);
    let is_short = room::shortage_beside_queue(turn, pods_together(work)).is_some();
    let retry = match reason {
        PODS_READY_TIMEOUT => TimeDelta::from_std(unstarted::delay(turn)).ok(),
        // Without its grant, the Job would not see a shortage in the scope Terminating.
        _ if is_short && turn.snapshot.limits.has_queue_deadline => Some(back_off),
        // It learns when a shortage ends. And its queue counts the Pods that have taken its ResourceQuota.
        _ if is_short || why.has(CauseType::QuotaExceeded) => None,
        _ => Some(back_off),
    };
    let waiting = JobWaiting {
        reason: reason.to_owned(),
        since: Some(exactly(since)),
        until: retry.map(|retry| to_time(now + retry)),
        ..waiting::failed_create(why)
    };
    if reason == FAILED_CREATE && queue(turn).requeues == 0 {
        unstarted::reset(turn);
    }
    turn.diagnose(QUOTA_RESERVED, false, reason, &waiting.diagnosis());
    turn.status.waiting = Some(waiting);
}

fn stays_parked(turn: &mut Turn<'_>, work: Work) -> bool {
    let Some(waiting) = turn.status.waiting.clone() else { return false };
    if let Some(until) = time::opt(&waiting.until).filter(|until| *until > turn.snapshot.now) {
        turn.look_at(until);
        return true;
    }
    let obstacle = if waiting.reason == PODS_READY_TIMEOUT { None } else { room::obstacle(turn, pods_together(work)) };
    let why = match obstacle {
        Some(Obstacle::Quota(why)) => why,
        // It could not use a grant before its next try is due.
        Some(Obstacle::Rejected(_)) => return true,
        Some(Obstacle::OtherGang) | None => return false,
    };
    // The usage in other messages changes too often to be written. This one changes only with the quota or the Job.
    if why.message != waiting.message
        && [&why, &waiting.diagnosis()].iter().any(|it| it.has(CauseType::QuotaTooSmallForGang))
    {
        park(turn, FAILED_CREATE, &why, time::opt(&waiting.since).unwrap_or(turn.snapshot.now), work);
    }
    true
}

fn pods_together(work: Work) -> usize {
    usize::try_from(work.together).unwrap_or_default().max(1)
}
