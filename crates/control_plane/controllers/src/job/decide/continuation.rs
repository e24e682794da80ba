//! A queued Job with a checkpoint continues past its queue's run time limit, from the back of the queue.
//!
//! ```text
//!  deadlineSignal ----------------> limit ----------------> all Pods have ended --+-- new checkpoint: evicted
//!  Pods that end are not counted    the others are deleted                        +-- none: fails
//! ```
//!
//! A Pod that had failed before the signal counts as failed, even if storing its checkpoint lasts past the limit.
//!
//! In an array the limit is that of each Pod, which its node enforces, and each task continues by itself.

use api::checkpoint::{self, CONTINUATIONS_DEFAULT, NOT_CONTINUED};
use api::pod_end::EndReason;
use api::proto::meta_v1::DeleteOptions;
use api::requeue::RUN_TIME_LIMIT;
use api::time::{self, Instant, to_time};
use api::why::reason::DEADLINE_EXCEEDED;
use api::{deadline_signal, job_demand};

use super::fate::{Ended, Pods};
use super::turn::Turn;
use super::verdict::REPORTS_WITHIN;
use super::{admission, gang, gang_restart, interruptions, requeue, scale, storing};
use crate::cache::pod_view::{Phase, PodView};

/// Allows for rounded times, and for a node whose clock is slightly ahead.
pub(super) const SLACK_SECONDS: i64 = 2;
const CONTINUES: &str = "it reached the run time limit, and continues from its checkpoint at the back of the queue";

/// The queue's limit, for a Job that may continue past it.
struct Slice {
    seconds: i64,
    /// `None` for an array.
    end: Option<Instant>,
    /// How many seconds earlier a Pod may end because of it.
    lead: i64,
    max_continuations: i32,
}

impl Slice {
    fn of(turn: &Turn<'_>) -> Option<Slice> {
        let seconds = turn.status.queue.as_ref()?.admission.as_ref()?.run_seconds?;
        let max_continuations = checkpoint::of_job(turn.spec)?.max_continuations.unwrap_or(CONTINUATIONS_DEFAULT);
        let (pod, end) = (turn.spec.template.as_ref()?.spec.as_ref()?, job_demand::run_deadline(&turn.status));
        let own = match end {
            Some(_) => job_demand::max_run_seconds(&turn.snapshot.job),
            None => pod.active_deadline_seconds.into_iter().chain(pod.run_deadline_seconds).min(),
        };
        let signal = turn.spec.deadline_signal.as_ref().or(pod.deadline_signal.as_ref());
        let lead = signal.map_or(0, |signal| signal.seconds_before.min(seconds) + SLACK_SECONDS);
        own.is_none_or(|own| own > seconds).then_some(Slice { seconds, end, lead, max_continuations })
    }

    /// Whether the limit explains the end of this Pod.
    fn has_stopped(&self, pod: &PodView, now: Instant) -> bool {
        let is_near = |end: Instant, at: Instant| time::later(at, self.lead) >= end;
        let Some(end) = self.end else {
            let reason = pod.failure.as_ref().map_or("", |it| &it.cause.reason);
            let times = pod.created.zip(pod.finished);
            return [DEADLINE_EXCEEDED, deadline_signal::SIGNALED].contains(&reason)
                || times.is_some_and(|(created, at)| is_near(time::later(created, self.seconds), at));
        };
        is_near(end, now) && !self.has_failed_earlier(pod)
    }

    /// Whether the Pod's containers failed before the Job's limit or its signal was due. The Pod may still be storing its checkpoint.
    fn has_failed_earlier(&self, pod: &PodView) -> bool {
        let has_exited = pod.started.is_some() && !pod.holds_resources();
        let has_failed = pod.failure.as_ref().is_some_and(|failure| !failure.is_past);
        let asks_to_continue = pod.checkpoint.is_some_and(checkpoint::Outcome::asks_to_continue);
        let was_stopped = pod.interrupted || pod.disruption.is_some();
        let is_early = pod.finished.zip(self.end).is_some_and(|(at, end)| time::later(at, self.lead) < end);
        has_exited && has_failed && is_early && !asks_to_continue && !was_stopped
    }

    fn is_below_limit(&self, turn: &Turn<'_>, pod: Option<&PodView>) -> bool {
        turn.status.restarts.as_ref().is_none_or(|it| match pod.filter(|_| self.end.is_none()) {
            Some(pod) => requeue::is_below(&it.task_continuations, self.max_continuations, turn.spec, pod),
            None => it.continuations < self.max_continuations,
        })
    }

    fn continues_task(&self, turn: &Turn<'_>, pod: &PodView) -> bool {
        let has_saved = pod.phase == Phase::Failed && pod.disruption.is_none() && has_saved(pod);
        self.end.is_none()
            && has_saved
            && self.has_stopped(pod, turn.snapshot.now)
            && self.is_below_limit(turn, Some(pod))
    }
}

/// Whether the Job as a whole may continue past its queue's limit.
pub(super) fn applies_to_job(turn: &Turn<'_>) -> bool {
    Slice::of(turn).is_some_and(|slice| slice.end.is_some())
}

/// Whether the Job's running Pods end because of that limit, and are followed by no others in this admission.
pub(super) fn is_near_limit(turn: &Turn<'_>) -> bool {
    Slice::of(turn).is_some_and(|slice| slice.end.is_some_and(|end| time::later(turn.snapshot.now, slice.lead) >= end))
}

/// Whether the Job is past that limit, but its Pods have all succeeded. They are counted before it continues, because stopping
/// them would free nothing and repeat their work.
pub(super) fn awaits_successes(turn: &Turn<'_>) -> bool {
    Slice::of(turn).is_some_and(|slice| slice.end.is_some_and(|end| turn.snapshot.now >= end))
        && storing::have_all_succeeded(turn)
}

/// Whether the Job is near that limit, and has yet to count a failure from before it. That comes before a continuation, which would
/// excuse the failure, and before any new Pod.
pub(super) fn awaits_failures(turn: &Turn<'_>) -> bool {
    let Some(slice) = Slice::of(turn).filter(|_| is_near_limit(turn)) else { return false };
    turn.snapshot.pods.iter().any(|pod| pod.is_tracked() && slice.has_failed_earlier(pod))
}

fn has_saved(pod: &PodView) -> bool {
    checkpoint::made_progress(pod.checkpoint, false)
}

/// Stops and evicts the Job at the limit, and excuses its Pods. If this writes Pods, the reconcile must end.
pub(super) fn advance(turn: &mut Turn<'_>, pods: &mut Pods<'_>) {
    let Some(slice) = Slice::of(turn).filter(|_| requeue::limit(turn.snapshot).is_some()) else { return };
    let is_running = turn.admission().is_some()
        && turn.spec.suspend != Some(true)
        && gang::displaced(turn).is_none()
        && !storing::is_job_finishing(turn)
        && !awaits_successes(turn);
    if let Some(end) = slice.end.filter(|end| is_running && time::later(turn.snapshot.now, slice.lead) >= *end) {
        // If the limit passed during an outage, Pods that seem to run may have finished in time.
        let (overdue, leading_for) = ((turn.snapshot.now - end).to_std().ok(), turn.snapshot.leading_for);
        let awaits_reports = overdue > Some(leading_for) && leading_for < REPORTS_WITHIN;
        if awaits_reports {
            turn.defers_limits = true;
            turn.look_again(REPORTS_WITHIN.saturating_sub(leading_for));
        }
        end_slice(turn, pods, &slice, overdue.is_some() && !awaits_reports);
    }
    let eviction = turn.status.queue.as_ref().and_then(|queue| queue.eviction.as_ref());
    let continues_job = slice.end.is_some() && eviction.is_some_and(|it| it.reason == RUN_TIME_LIMIT);
    pods.excuse(EndReason::Continued, |ended| {
        ended.failure().is_some() && (continues_job || slice.continues_task(turn, ended.pod))
    });
}

fn end_slice(turn: &mut Turn<'_>, pods: &mut Pods<'_>, slice: &Slice, is_over: bool) {
    let snapshot = turn.snapshot;
    let tracked = || snapshot.pods.iter().filter(|pod| pod.is_tracked());
    let unfinished = || tracked().filter(|pod| pod.phase != Phase::Succeeded || pod.interrupted);
    let is_between_pods = is_over && tracked().next().is_none();
    if !is_between_pods && unfinished().all(|pod| pod.disruption.is_some()) {
        return;
    }
    // A rank that has finished runs again with its gang, so its checkpoint counts too.
    let is_gang = gang_restart::applies(turn);
    let attempt = tracked().filter(|pod| is_gang || pod.phase != Phase::Succeeded || pod.interrupted);
    let has_progress = checkpoint::made_progress(attempt.filter_map(|pod| pod.checkpoint), is_gang)
        || unfinished().any(|pod| pod.is_requeued())
        || turn.status.restarts.as_ref().is_some_and(|it| it.new_checkpoint);
    // A Pod that was deleted by force will not report its end.
    let is_stopping = unfinished().any(|pod| !pod.is_terminal() && (pod.in_grace || !pod.is_requeued()));
    if !is_stopping && awaits_failures(turn) {
        // Counting may release the Pods that have saved.
        if has_progress {
            turn.status.restarts.get_or_insert_default().new_checkpoint = true;
        }
        turn.defers_limits |= is_over;
        return pods.defer(|ended| !ended.is_success() && !slice.has_failed_earlier(ended.pod));
    }
    if !is_stopping && has_progress && slice.is_below_limit(turn, None) {
        let restarts = turn.status.restarts.get_or_insert_default();
        (restarts.continuations, restarts.new_checkpoint) = (restarts.continuations.saturating_add(1), false);
        return admission::evict(turn, RUN_TIME_LIMIT, &CONTINUES.into());
    }
    // Also when it fails at the limit, so that the verdict names the limit and not the backoffLimit.
    if is_stopping || is_over {
        pods.defer(|ended| !ended.is_success());
    }
    if is_over {
        turn.defers_limits = is_stopping;
        for pod in unfinished().filter(|pod| !pod.is_terminal() && pod.deletion.is_none()) {
            if turn.room() > 0 && turn.may_write(pod) && !slice.has_failed_earlier(pod) {
                turn.write(
                    pod.delete(DeleteOptions::default()).because(RUN_TIME_LIMIT, job_demand::RUN_LIMIT_EXCEEDED),
                );
            }
        }
    }
}

/// Whether the Job, rather than the Pod's node, has decided that a Pod's end is a continuation.
pub(super) fn continues(turn: &Turn<'_>, ended: &Ended<'_>) -> bool {
    let eviction = turn.status.queue.as_ref().and_then(|queue| queue.eviction.as_ref());
    let is_at_limit = || {
        eviction.is_some_and(|it| it.reason == RUN_TIME_LIMIT)
            || Slice::of(turn).is_some_and(|slice| slice.continues_task(turn, ended.pod))
    };
    ended.excuse().is_some() && ended.pod.phase == Phase::Failed && (turn.continues_gang || is_at_limit())
}

/// Records what a Pod that is being released means for continuing.
pub(super) fn count(turn: &mut Turn<'_>, ended: &Ended<'_>) {
    let (Some(slice), pod, now) = (Slice::of(turn), ended.pod, turn.snapshot.now) else { return };
    if ended.failure().is_some() && slice.has_failed_earlier(pod) && is_near_limit(turn) {
        // No replacement takes over the count of its index.
        turn.index_failures.save_count(pod, scale::failures_after(ended));
    }
    if ended.excuse().is_some() && slice.continues_task(turn, pod) {
        let restarts = turn.status.restarts.get_or_insert_default();
        requeue::increment(&mut restarts.task_continuations, pod, &turn.counted.settled());
        restarts.continuations = restarts.continuations.saturating_add(1);
        turn.occasion = Some(interruptions::occasion(RUN_TIME_LIMIT, CONTINUES, Some(to_time(now))));
    } else if ended.failure().is_some() && pod.is_terminal() && slice.has_stopped(pod, now) {
        let why = match slice.is_below_limit(turn, Some(pod)) {
            true => "it had stored no new checkpoint".to_owned(),
            false => format!("it had no continuation left (--max-continuations {})", slice.max_continuations),
        };
        requeue::report(turn, pod, NOT_CONTINUED, &format!("at its queue's run time limit, {why}"));
    } else if slice.end.is_some() && (has_saved(pod) || awaits_successes(turn)) && turn.admission().is_some() {
        turn.status.restarts.get_or_insert_default().new_checkpoint = true;
    }
}
