//! A Pod that only stores its files holds no quota. It keeps its slot, because its successor needs those files.
//!
//! A Job that is not an array keeps the quota for that successor, as during a back-off, while the transfer makes progress.

use api::cause::CauseType;
use api::job_demand::Work;
use api::job_gang;
use api::job_state::JobState;
use api::proto::batch_v1::JobWaiting;
use api::time::{self, to_time};

use super::fate::Pods;
use super::slots::Slots;
use super::turn::{Turn, count};
use super::{continuation, gang_restart, waiting};
use crate::cache::pod_view::{Phase, PodView};

fn all<'a>(turn: &Turn<'a>) -> impl Iterator<Item = &'a PodView> + use<'a> {
    turn.snapshot.pods.iter().map(|pod| &**pod).filter(|pod| pod.only_stores())
}

/// Whether the Pod succeeds once its files are stored. A sidecar's exit code does not matter.
pub(super) fn is_finishing(pod: &PodView) -> bool {
    let has_failed = match &pod.failure {
        Some(failure) => !failure.is_past,
        None => !pod.exits.is_empty(),
    };
    pod.only_stores() && !pod.interrupted && !has_failed
}

/// Whether the Job has uncounted Pods, and each has succeeded or does so once its files are stored.
pub(super) fn have_all_succeeded(turn: &Turn<'_>) -> bool {
    let mut tracked = turn.snapshot.pods.iter().filter(|pod| pod.is_tracked()).peekable();
    tracked.peek().is_some()
        && tracked.all(|pod| is_finishing(pod) || (pod.phase == Phase::Succeeded && !pod.interrupted))
}

/// Whether the Job has run to its end, and completes once its files are stored. Its queue's run time limit no longer applies.
pub(super) fn is_job_finishing(turn: &Turn<'_>) -> bool {
    let tracked = || turn.snapshot.pods.iter().filter(|pod| pod.is_tracked());
    tracked().any(|pod| is_finishing(pod))
        && have_all_succeeded(turn)
        && turn.counted.succeeded().saturating_add(count(tracked().count())) >= turn.spec.completions.unwrap_or(1)
}

/// Removes the Pods that only store files from those that a suspension or an eviction would stop, unless they run again with their
/// gang. Stopping them would free nothing, and lose their results.
pub(super) fn spare(turn: &Turn<'_>, surplus: &mut Vec<&PodView>, is_spared: impl Fn(&PodView) -> bool) {
    if !gang_restart::applies(turn) || is_job_finishing(turn) {
        surplus.retain(|pod| !is_spared(pod));
    }
}

fn has_cause(pod: &PodView, cause: CauseType) -> bool {
    pod.wait.as_ref().is_some_and(|wait| wait.why.has(cause))
}

/// The Pods that have not ended, and are not charged.
pub(super) fn uncharged(turn: &Turn<'_>) -> usize {
    all(turn).count()
}

/// Takes the slots that need no quota out of the `work` of an admitted Job that is not an array, and returns their number.
pub(super) fn idle_slots(turn: &Turn<'_>, work: &mut Work) -> i32 {
    let is_last = continuation::is_near_limit(turn);
    let is_idle = |pod: &&PodView| is_last || is_finishing(pod) || has_cause(pod, CauseType::TransferRetrying);
    let mut idle = count(all(turn).filter(is_idle).count());
    if idle > 0 && job_gang::is_preempted_whole(turn.spec) {
        if !turn.snapshot.pods.iter().any(|pod| pod.holds_resources()) {
            idle = work.runnable;
        } else if job_gang::restarts_whole(turn.spec) {
            // The rank may have to run again.
            idle = 0;
        }
    }
    idle = idle.min(work.runnable);
    work.runnable -= idle;
    work.together = (work.together - idle).max(0);
    idle
}

/// Starts no Pods that would have to wait for files that are being stored.
pub(super) fn hold_back(turn: &Turn<'_>, slots: &mut Slots<'_>) {
    // A new rank reads what its peers have stored. And while the results of one task find no room, those of further tasks would
    // only fill the disks of their nodes.
    let is_gang = job_gang::is_preempted_whole(turn.spec);
    let is_storing = all(turn).any(|pod| is_gang || (is_finishing(pod) && has_cause(pod, CauseType::FilesFull)));
    if is_storing || continuation::awaits_successes(turn) || continuation::awaits_failures(turn) {
        slots.missing.clear();
    }
}

/// In any state, says that files are being stored, unless the Job has another wait or goes on without them.
pub(super) fn note_wait(turn: &mut Turn<'_>, pods: &Pods<'_>) {
    let is_blocked = turn.active_change <= 0 && !pods.active.iter().any(|pod| pod.holds_resources());
    let is_stalled = |pod: &PodView| has_cause(pod, CauseType::TransferRetrying);
    let found = all(turn).filter(|pod| is_stalled(pod) || (is_blocked && pod.deletion.is_some()));
    let Some(pod) = found.max_by_key(|pod| is_stalled(pod)) else { return };
    if let Some(wait) = pod.wait.as_deref().filter(|_| turn.status.waiting.is_none()) {
        let failing_since =
            JobState::Failing.condition(&turn.status).and_then(|it| time::opt(&it.last_transition_time));
        let since = pod.waits_since.or(Some(turn.snapshot.now)).max(failing_since).map(to_time);
        let pods = count(pods.active.iter().filter(|pod| pod.only_stores()).count());
        turn.status.waiting = Some(JobWaiting { since, pods, ..waiting::of(wait.clone()) });
    }
}
