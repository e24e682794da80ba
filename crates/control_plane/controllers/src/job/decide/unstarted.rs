//! Pods of an admitted Job that do not start return their quota.
//!
//! | Job | When a Pod is overdue |
//! |---|---|
//! | none of whose Pods runs or makes progress; a gang with too few that do | It is evicted |
//! | any other array | It gives up the overdue Pods, and creates none during the back-off |
//! | any other Job | It keeps them, because they may be its next wave |
//!
//! The condition `Requeued` has the time of the first timeout in a row, and as `lastProbeTime` that of the latest.

use std::time::Duration;

use api::cause::{CauseType, Diagnosis};
use api::job_demand::{self, Work};
use api::proto::batch_v1::{JobCondition, JobWaiting};
use api::time::{self, Instant, to_time};
use api::why::reason::{NOT_STARTED, PODS_READY_TIMEOUT, UNSCHEDULABLE};
use api::{condition, job_gang};
use queueing::REQUEUED;

use super::fate::Pods;
use super::turn::{Turn, count};
use super::{blame, interruptions, requeue, room};
use crate::cache::pod_view::{Phase, PodView};

/// A Pod that the scheduler has refused for this long has lost the place for which it was admitted.
const PLACEMENT_SECONDS: i64 = 10;
/// How long a node may take to report that a Pod has missed its `startDeadlineSeconds`.
const REPORT_SECONDS: i64 = 30;
const BACKOFF: pacing::Backoff = pacing::Backoff::new(Duration::from_secs(10), Duration::from_secs(3600));

/// Returns the reason and message with which to evict the Job, or notes the Pods that it gives up.
pub(super) fn judge<'a>(turn: &mut Turn<'_>, pods: &mut Pods<'a>, work: Work) -> Option<(&'static str, Diagnosis)> {
    let stalled: Vec<&'a PodView> = pods.active.iter().copied().filter(|pod| pod.stall().is_some()).collect();
    let (now, is_gang) = (turn.snapshot.now, job_gang::min_count(turn.spec).is_some());
    let is_whole = count(pods.active.len() - stalled.len()) < work.together.max(1);
    if stalled.is_empty() || !(is_whole || turn.array.is_some()) {
        return None;
    }
    let is_placed = turn.snapshot.pods.iter().any(|pod| !pod.node.is_empty() && !pod.is_terminal());
    let mut overdue = Vec::new();
    for pod in stalled {
        let is_next_wave = is_placed && pod.node.is_empty() && !is_gang && turn.array.is_none();
        match deadline(turn, pod, is_placed).filter(|_| !is_next_wave) {
            Some(at) if at <= now => overdue.push(pod),
            Some(at) => turn.look_at(at),
            None => {}
        }
    }
    let (first, is_repeated) = (*overdue.first()?, requeues(turn) > 0);
    let wait = first.stall()?;
    blame::record_unstarted(turn, &overdue);
    let is_new = back_off(turn).is_none();
    if is_new {
        turn.status.queue.iter_mut().for_each(|queue| queue.requeues = queue.requeues.saturating_add(1));
    }
    if is_whole && !is_placed && !is_repeated && has_lost_place(turn, first) {
        return Some((UNSCHEDULABLE, wait.why.clone()));
    }
    let why = Diagnosis::new("", CauseType::Unstarted.named(&wait.reason));
    let why = why.and(wait.why.clone()).reworded(|_| format!("{}: {}", wait.reason, wait.why));
    if is_new {
        turn.diagnose(REQUEUED, true, PODS_READY_TIMEOUT, &why);
        turn.probe(REQUEUED);
    }
    excuse_silent_nodes(turn, &overdue, is_whole);
    if is_whole {
        return Some((PODS_READY_TIMEOUT, why));
    }
    turn.warning(PODS_READY_TIMEOUT, &format!("Returning the quota of Pods that have not started: {why}"));
    turn.occasion = Some(interruptions::occasion(PODS_READY_TIMEOUT, &why.message, Some(to_time(now))));
    pods.overdue = overdue;
    None
}

/// A node that has not acknowledged its Pod has failed, even if its Lease has yet to expire. That costs no time limit.
fn excuse_silent_nodes(turn: &mut Turn<'_>, overdue: &[&PodView], is_whole: bool) {
    let is_silent = |pod: &&PodView| pod.stall().is_some_and(|wait| wait.reason == NOT_STARTED);
    if !overdue.iter().any(is_silent) || requeue::limit(turn.snapshot).is_none_or(|limit| requeues(turn) > limit) {
        return;
    }
    if is_whole {
        turn.status.start_time = None;
    } else {
        requeue::restart_limits(turn);
    }
}

/// When a stalled Pod is overdue.
fn deadline(turn: &Turn<'_>, pod: &PodView, is_placed: bool) -> Option<Instant> {
    let (now, limit) = (turn.snapshot.now, job_demand::requeue_after(turn.admission()?));
    let mut since = pod.stalled_since(turn.snapshot.stalls.get(&pod.uid).copied(), now);
    if pod.node.is_empty() {
        if turn.array.is_none() {
            // The next wave gets its chance when the previous one has ended.
            since = since.max(turn.probed(condition::ADMITTED).unwrap_or(since));
        }
        let is_lost = has_lost_place(turn, pod) && (!is_placed || turn.array.is_some());
        return Some(time::later(since, if is_lost { PLACEMENT_SECONDS } else { limit? }));
    }
    // Requeueing restarts startDeadlineSeconds. Once the attempts add up to it, the node gets the time to fail the Pod.
    let due = time::later(since, limit?);
    let first = condition::find(&turn.status.conditions, REQUEUED).and_then(|it| time::opt(&it.last_transition_time));
    let spent = limit?.saturating_add(first.map_or(0, |first| (due - first).num_seconds()));
    let own = turn.spec.start_deadline_seconds.or_else(|| room::pod_spec(turn)?.start_deadline_seconds);
    Some(own.filter(|own| *own <= spent).map_or(due, |own| due.max(time::later(since, own + REPORT_SECONDS))))
}

fn has_lost_place(turn: &Turn<'_>, pod: &PodView) -> bool {
    let had_place = room::pod_spec(turn)
        .is_some_and(|spec| spec.scheduling_gates.is_empty() && job_gang::has_default_scheduler(spec));
    let Some(wait) = pod.stall().filter(|wait| wait.reason == UNSCHEDULABLE) else { return false };
    let is_ephemeral = pod.claims.iter().any(|claim| claim.template.is_some());
    let awaits_claim = is_ephemeral
        && wait.why.has_any(&[
            CauseType::ClaimMissing,
            CauseType::ClaimAwaited,
            CauseType::ClaimUnusable,
            CauseType::ClaimInUse,
        ]);
    had_place && !pod.is_nominated && !pod.has_claim_error && !awaits_claim
}

fn requeues(turn: &Turn<'_>) -> i32 {
    turn.status.queue.as_ref().map_or(0, |queue| queue.requeues)
}

/// The back-off after the latest timeout.
pub(super) fn delay(turn: &Turn<'_>) -> Duration {
    BACKOFF.delay(u32::try_from(requeues(turn) - 1).unwrap_or_default())
}

/// The wait of an array that has given up Pods, while it lasts.
pub(super) fn back_off(turn: &mut Turn<'_>) -> Option<JobWaiting> {
    let requeued = condition::find(&turn.status.conditions, REQUEUED).filter(|it| it.reason == PODS_READY_TIMEOUT)?;
    let (JobCondition { reason, message, causes, .. }, now) = (requeued.clone(), turn.snapshot.now);
    let since = turn.probed(REQUEUED).filter(|since| !api::clock::is_future(*since, now))?;
    let until = Some(since + delay(turn)).filter(|until| *until > now)?;
    turn.look_at(until);
    Some(JobWaiting { reason, message, causes, until: Some(to_time(until)), ..JobWaiting::default() })
}

/// Ends a series of timeouts when enough Pods have started that were created after the latest.
pub(super) fn note_start(turn: &mut Turn<'_>, work: Work) {
    let since = turn.probed(REQUEUED).map(|at| at.timestamp());
    if (since.is_none() && requeues(turn) == 0) || turn.admission().is_none() || back_off(turn).is_some() {
        return;
    }
    let new = turn.snapshot.pods.iter().filter(|pod| pod.created.map(|at| at.timestamp()) >= since);
    if count(new.filter(|pod| pod.phase != Phase::Pending && pod.started.is_some()).count()) >= work.together.max(1) {
        reset(turn);
    }
}

pub(super) fn reset(turn: &mut Turn<'_>) {
    turn.status.conditions.retain(|condition| condition.r#type != REQUEUED);
    turn.status.queue.iter_mut().for_each(|queue| queue.requeues = 0);
}
