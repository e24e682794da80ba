//! What each Pod means for its Job. A Pod is judged here once; all else works with the judgement.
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
use api::proto::batch_v1::JobSpec;
use api::time::Instant;
use api::{checkpoint, clock, job_gang};

use super::policy;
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
    is_queued: bool,
}

/// A Pod that is to be counted.
pub(super) struct Ended<'a> {
    pub pod: &'a PodView,
    pub outcome: Outcome,
    /// `None` if it is unknown, or comes from a wrong clock.
    pub finished: Option<Instant>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Succeeded,
    Failed(Failure),
    /// The Job has no such index (any more), the Pod's result was lost in a restore, or it was stopped and runs again for free.
    Void,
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
    pub(super) fn of(pods: &'a [Arc<PodView>], spec: &JobSpec, is_queued: bool, now: Instant) -> Pods<'a> {
        let mut sorted = Pods { is_queued, ..Pods::default() };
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
                (true, true) => sorted.ended.push(Ended::of(pod, spec, is_queued)),
                // The time limits start again when it is counted, so it must have ended by then.
                (true, false) if pod.is_requeued && pod.in_grace => sorted.leaving.push(pod),
                (true, false) if pod.is_requeued || (leaves && !only_replace_failed(spec)) => {
                    sorted.deleted.push(pod);
                    sorted.ended.push(Ended::of(pod, spec, is_queued));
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
        sorted.ended.sort_by_key(|ended| (ended.at(), ended.outcome == Outcome::Succeeded));
        sorted
    }

    /// After a restore, a Pod whose result is unknown may have succeeded. It must not fail its Job, or the Job's dependents.
    pub(super) fn void_unknown_results(&mut self) {
        for ended in self.ended.iter_mut().filter(|ended| ended.pod.result_unknown && ended.failure().is_some()) {
            ended.outcome = Outcome::Void;
        }
    }

    /// Treats these Pods as active, so that they are neither counted nor replaced yet.
    pub(super) fn defer(&mut self, is_meant: impl Fn(&Ended<'a>) -> bool) {
        self.active.extend(self.ended.extract_if(.., |ended| is_meant(ended)).map(|ended| ended.pod));
        self.deleted = self.ended.iter().map(|ended| ended.pod).filter(|pod| !pod.is_terminal()).collect();
    }

    /// Leaves drained and preempted Pods uncounted until they have ended, as `podReplacementPolicy: Failed` does.
    pub(super) fn defer_disrupted(&mut self) {
        let is_stopping = |it: &mut Ended<'a>| it.outcome == Outcome::Void && is_being_disrupted(it.pod);
        self.leaving.extend(self.ended.extract_if(.., is_stopping).map(|ended| ended.pod));
        self.deleted = self.ended.iter().map(|ended| ended.pod).filter(|pod| !pod.is_terminal()).collect();
    }

    /// The Job fails, and with it whatever has not ended. Their indexes are not to blame.
    pub(super) fn fail_all(&mut self, spec: &JobSpec) {
        let (held, released): (Vec<_>, Vec<_>) = self.leaving.drain(..).partition(|pod| pod.is_tracked());
        self.deleted.extend(&held);
        self.leaving = released;
        for pod in self.active.drain(..).chain(held) {
            let mut ended = Ended::of(pod, spec, self.is_queued);
            if self.is_broken {
                ended.outcome = Outcome::Void;
            } else if let Outcome::Failed(failure) = &mut ended.outcome {
                failure.loses_index = false;
            }
            self.ended.push(ended);
        }
    }

    /// The stopping Pods that are replaced only when they have ended.
    pub(super) fn keeping_slots(&self, spec: &JobSpec) -> Vec<&'a PodView> {
        if !self.is_queued && !only_replace_failed(spec) && !outlives_disruptions(spec) {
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
    fn of(pod: &'a PodView, spec: &JobSpec, is_queued: bool) -> Ended<'a> {
        let exists = |index: i32| spec.completions.is_none_or(|completions| index < completions);
        let is_continued = pod.failure.as_ref().is_some_and(|it| it.cause.reason == checkpoint::CONTINUED);
        let is_excused = is_continued
            || is_turned_away(pod)
            || (is_displaced(pod, spec, is_queued) && failure(pod, spec).fails_job.is_none());
        // A Pod that always restarts ends only because it was stopped, so its exit code means nothing.
        let exit_code_decides = || {
            let template = spec.template.as_ref().and_then(|template| template.spec.as_ref());
            let is_kubernetes = !is_queued && !outlives_disruptions(spec) && !policy::covers_disruption(spec, pod);
            // A program may answer that signal by saving its state and exiting with 0.
            let is_signaled =
                spec.deadline_signal.is_some() || template.is_some_and(|pod| pod.deadline_signal.is_some());
            is_kubernetes
                && !is_signaled
                && only_replace_failed(spec)
                && template.is_none_or(|pod| pod.restart_policy != "Always")
        };
        let outcome = if is_excused || (is_indexed(spec) && !pod.index.is_some_and(exists)) {
            Outcome::Void
        } else if pod.phase == Phase::Succeeded && !pod.preempted && (!pod.interrupted || exit_code_decides()) {
            // Otherwise a deleted Pod counts as failed at once, and it must not matter whether its exit is seen first.
            Outcome::Succeeded
        } else {
            Outcome::Failed(failure(pod, spec))
        };
        Ended { pod, outcome, finished: pod.finished }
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

/// Whether the Pod was stopped in a way that costs no retry.
pub(super) fn is_displaced(pod: &PodView, spec: &JobSpec, is_queued: bool) -> bool {
    // A Pod that its node rejects would be replaced in a loop, without a back-off.
    let resumes = outlives_disruptions(spec) && (pod.started.is_some() || pod.deletion.is_some());
    pod.is_requeued
        || pod.is_outgrown
        || is_turned_away(pod)
        || (pod.disruption.is_some() && (is_queued || resumes))
        || (pod.preempted && (resumes || job_gang::min_count(spec).is_some()))
}

/// Whether its node gave the Pod up before it started. That node is tainted or avoided, so the next Pod goes elsewhere.
pub(super) fn is_turned_away(pod: &PodView) -> bool {
    pod.failure.as_ref().is_some_and(|failure| failure.cause.reason == api::node_health::OUT_OF_SERVICE)
}

/// Whether a disruption uses no retry even outside a queue.
fn outlives_disruptions(spec: &JobSpec) -> bool {
    spec.requeue_limit.is_some() || has_checkpoint(spec)
}

/// A node reports the end of such a Pod only after it has stored the checkpoint, which the replacement needs.
fn has_checkpoint(spec: &JobSpec) -> bool {
    checkpoint::of_job(spec).is_some()
}

fn failure(pod: &PodView, spec: &JobSpec) -> Failure {
    let failure = policy::failure(spec, pod);
    let is_last = spec.backoff_limit_per_index.is_some_and(|limit| pod.index_failures.counted >= limit);
    Failure { loses_index: failure.loses_index || (is_last && !failure.ignored), ..failure }
}

/// A Pod that is being deleted is counted and replaced only when it has ended. A gang that restarts whole stops at once.
fn only_replace_failed(spec: &JobSpec) -> bool {
    let is_requested = spec.pod_failure_policy.is_some() || spec.pod_replacement_policy.as_deref() == Some("Failed");
    (is_requested || has_checkpoint(spec)) && !job_gang::restarts_whole(spec)
}
