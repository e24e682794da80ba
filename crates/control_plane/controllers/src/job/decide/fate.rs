//! What each Pod means for its Job. A Pod's own end is classified here once. What stops the whole Job or gang can still
//! [excuse](Pods::excuse) it.
//!
//! ```text
//!                  held for its Job (not counted yet)                      released
//!  runs            active                                                  stray: to be deleted
//!  being deleted   ended as failed; leaving where only ended Pods count    leaving
//!  Succeeded       ended; as failed if it was told to stop first           (counted: of no more interest)
//!  Failed          ended                                                   (the same)
//! ```

use std::sync::Arc;

use api::cause::Diagnosis;
use api::indexes::is_indexed;
use api::pod_end::{Cost, EndReason, Terms, cost, exit_code_decides, only_replace_failed};
use api::proto::batch_v1::JobSpec;
use api::time::Instant;
use api::{checkpoint, clock, job_gang};

use super::{end_reason, policy};
use crate::cache::pod_view::{Phase, PodView};

/// The Pods of a Job, each in exactly one of the lists.
#[derive(Default)]
pub(super) struct Pods<'a> {
    pub active: Vec<&'a PodView>,
    /// To be counted, in the order in which they ended.
    pub ended: Vec<Ended<'a>>,
    /// Being deleted, and not ended. Those that are still held count when they have ended: the Job waits for them.
    pub leaving: Vec<&'a PodView>,
    /// Released while they ran: to be deleted.
    pub strays: Vec<&'a PodView>,
    /// Being deleted, and not ended, but counted as failed already. They are in `ended`, too.
    deleted: Vec<&'a PodView>,
    /// The active Pods that an array gives up because they do not start.
    pub overdue: Vec<&'a PodView>,
    /// They belong to a failed attempt of a gang that restarts whole.
    pub is_broken: bool,
    terms: Terms,
}

/// A Pod that is to be counted.
pub(super) struct Ended<'a> {
    pub pod: &'a PodView,
    outcome: Outcome,
    /// `None` if it is unknown, or comes from a wrong clock.
    pub finished: Option<Instant>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Succeeded,
    Failed(Failure),
    /// It costs no retry.
    Excused(EndReason),
}

/// What follows from the failure of a Pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Failure {
    /// The podFailurePolicy ignores it.
    pub ignored: bool,
    /// Its index is not tried again.
    pub loses_index: bool,
    /// It fails the Job; the diagnosis says why.
    pub fails_job: Option<Diagnosis>,
}

impl<'a> Pods<'a> {
    /// `is_paused`: a restore has paused the Job.
    pub(super) fn of(
        pods: &'a [Arc<PodView>],
        spec: &JobSpec,
        terms: Terms,
        is_paused: bool,
        now: Instant,
    ) -> Pods<'a> {
        let mut sorted = Pods { terms, ..Pods::default() };
        // A rank that has saved its state before a time limit must not get the others stopped while they save theirs.
        let has_peers = job_gang::min_count(spec).is_some()
            && pods.iter().any(|pod| pod.is_tracked() && pod.phase == Phase::Running && pod.deletion.is_none());
        let awaits_peers = |pod: &PodView| {
            has_peers && pod.failure.as_ref().is_some_and(|it| it.cause.reason == api::deadline_signal::SIGNALED)
        };
        for pod in pods {
            let leaves = pod.deletion.is_some() && !pod.is_terminal();
            match (pod.is_tracked(), pod.is_terminal()) {
                (true, true) if awaits_peers(pod) => sorted.active.push(pod),
                (true, true) => sorted.ended.push(Ended::of(pod, spec, terms, is_paused)),
                // The time limits start again when it is counted, so it must have ended by then.
                (true, false) if pod.is_requeued() && pod.in_grace => sorted.leaving.push(pod),
                (true, false) if pod.is_requeued() || (leaves && !only_replace_failed(spec)) => {
                    sorted.deleted.push(pod);
                    sorted.ended.push(Ended::of(pod, spec, terms, is_paused));
                }
                (true, false) if !leaves => sorted.active.push(pod),
                (false, true) => {}
                (false, false) if !leaves => sorted.strays.push(pod),
                _ => sorted.leaving.push(pod),
            }
        }
        for ended in &mut sorted.ended {
            // The node's clock dates the end. One that is a day ahead must not delay the retry by a day.
            let created = ended.pod.created;
            ended.finished.take_if(|at| {
                clock::is_future(*at, now) || created.is_some_and(|created| clock::is_future(created, *at))
            });
        }
        // At the same moment the failure came first: a success ends the back-off.
        sorted.ended.sort_by_key(|ended| (ended.at(), ended.is_success()));
        sorted
    }

    /// Keeps these ended Pods from counting, because of what has happened to their Job or gang. One that is excused already keeps
    /// its reason.
    pub(super) fn excuse(&mut self, reason: EndReason, is_meant: impl Fn(&Ended<'a>) -> bool) {
        debug_assert_ne!(cost(reason, self.terms), Cost::Retry);
        for ended in self.ended.iter_mut().filter(|ended| ended.excuse().is_none() && is_meant(ended)) {
            ended.outcome = Outcome::Excused(reason);
        }
    }

    /// Treats these Pods as active, so that they are neither counted nor replaced yet.
    pub(super) fn defer(&mut self, is_meant: impl Fn(&Ended<'a>) -> bool) {
        self.active.extend(self.ended.extract_if(.., |ended| is_meant(ended)).map(|ended| ended.pod));
        self.deleted = self.ended.iter().map(|ended| ended.pod).filter(|pod| !pod.is_terminal()).collect();
    }

    /// Leaves drained and preempted Pods uncounted until they have ended, as `podReplacementPolicy: Failed` does.
    pub(super) fn defer_disrupted(&mut self) {
        let is_stopping = |it: &mut Ended<'a>| it.excuse().is_some() && is_being_disrupted(it.pod);
        self.leaving.extend(self.ended.extract_if(.., is_stopping).map(|ended| ended.pod));
        self.deleted = self.ended.iter().map(|ended| ended.pod).filter(|pod| !pod.is_terminal()).collect();
    }

    /// The Job fails, and with it whatever has not ended. Their indexes are not to blame.
    pub(super) fn fail_all(&mut self, spec: &JobSpec) {
        let (held, released): (Vec<_>, Vec<_>) = self.leaving.drain(..).partition(|pod| pod.is_tracked());
        self.deleted.extend(&held);
        self.leaving = released;
        for pod in self.active.drain(..).chain(held) {
            let outcome = match classify(pod, spec, self.terms, false) {
                _ if self.is_broken => Outcome::Excused(EndReason::PeerStopped),
                Outcome::Failed(failure) => Outcome::Failed(Failure { loses_index: false, ..failure }),
                outcome => outcome,
            };
            self.ended.push(Ended { pod, outcome, finished: pod.finished });
        }
    }

    /// The stopping Pods that are replaced only when they have ended.
    pub(super) fn keeping_slots(&self, spec: &JobSpec) -> Vec<&'a PodView> {
        if !self.terms.is_queued && !only_replace_failed(spec) && !self.terms.resumes {
            return Vec::new();
        }
        self.leaving.iter().chain(&self.strays).chain(&self.deleted).copied().collect()
    }

    /// How many are being deleted and have not ended.
    pub(super) fn terminating(&self) -> usize {
        self.leaving.len() + self.deleted.len()
    }

    /// Pods that have not ended, active ones aside.
    pub(super) fn lingering(&self) -> usize {
        self.terminating() + self.strays.len()
    }

    /// All Pods that have not ended.
    pub(super) fn alive(&self) -> usize {
        self.active.len() + self.lingering()
    }
}

/// Whether an uncounted Pod has been drained or preempted, and its node has yet to report its end.
pub(super) fn is_being_disrupted(pod: &PodView) -> bool {
    pod.is_tracked() && pod.disruption.is_some() && pod.in_grace && !pod.is_terminal()
}

impl<'a> Ended<'a> {
    fn of(pod: &'a PodView, spec: &JobSpec, terms: Terms, is_paused: bool) -> Ended<'a> {
        Ended { pod, outcome: classify(pod, spec, terms, is_paused), finished: pod.finished }
    }

    pub(super) fn outcome(&self) -> &Outcome {
        &self.outcome
    }

    pub(super) fn is_success(&self) -> bool {
        self.outcome == Outcome::Succeeded
    }

    /// Why it counts as neither a success nor a failure.
    pub(super) fn excuse(&self) -> Option<EndReason> {
        match self.outcome {
            Outcome::Excused(reason) => Some(reason),
            _ => None,
        }
    }

    /// When it ended, as far as that is known.
    pub(super) fn at(&self) -> Option<Instant> {
        self.finished.or(self.pod.created)
    }

    pub(super) fn failure(&self) -> Option<&Failure> {
        match &self.outcome {
            Outcome::Failed(failure) => Some(failure),
            _ => None,
        }
    }
}

/// What the Pod's own end means. `is_paused`: a restore has paused the Job.
fn classify(pod: &PodView, spec: &JobSpec, terms: Terms, is_paused: bool) -> Outcome {
    let displacement = end_reason::displacement(pod, terms);
    let is_overruled = |reason: &EndReason| *reason != EndReason::TurnedAway && failure(pod, spec).fails_job.is_some();
    if let Some(reason) = displacement.filter(|reason| !is_overruled(reason)) {
        return Outcome::Excused(reason);
    }
    if end_reason::is_continued(pod) {
        return Outcome::Excused(EndReason::Continued);
    }
    if pod.checkpoint == Some(checkpoint::Outcome::Bad) && !policy::covers(spec, pod) {
        return Outcome::Excused(EndReason::BadCheckpoint);
    }
    let exists = |index: i32| spec.completions.is_none_or(|completions| index < completions);
    if is_indexed(spec) && !pod.index.is_some_and(exists) {
        return Outcome::Excused(EndReason::IndexRemoved);
    }
    // Otherwise a deleted Pod counts as failed at once, and it must not matter whether its exit is seen first.
    if pod.phase == Phase::Succeeded
        && !pod.preempted
        && (!pod.interrupted || exit_code_decides(spec, terms, &pod.conditions))
    {
        return Outcome::Succeeded;
    }
    // It may have succeeded, so it must not fail its Job, or the Job's dependents.
    if (is_paused && pod.result_unknown) || pod.is_lost_in_restore {
        return Outcome::Excused(EndReason::ResultUnknown);
    }
    Outcome::Failed(failure(pod, spec))
}

fn failure(pod: &PodView, spec: &JobSpec) -> Failure {
    let failure = policy::failure(spec, pod);
    let is_last = spec.backoff_limit_per_index.is_some_and(|limit| pod.index_failures.counted >= limit);
    Failure { loses_index: failure.loses_index || (is_last && !failure.ignored), ..failure }
}
