//! Why a Job's Pod has ended without a success, and what that costs its task.
//!
//! The Job controller, a drain and the views all use this table. A `podFailurePolicy` applies on top of it.

use proto::batch_v1::{Job, JobSpec};
use proto::core_v1::Pod;

use crate::job_state::INTERRUPTED;
use crate::meta::Object;
use crate::{checkpoint, condition, failure_policy, job_gang, pod_phase, requeue};

/// The annotation with which a Job releases a Pod that costs no retry. Its value is an [`EndReason`].
pub const ANNOTATION: &str = "raftsman.io/end-reason";

macro_rules! end_reasons {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Why a Pod has ended without a success.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum EndReason {
            $($(#[$doc])* $name,)*
        }

        impl EndReason {
            /// Every reason.
            pub const ALL: &[EndReason] = &[$(EndReason::$name,)*];

            /// Its name where it is stored.
            pub fn word(self) -> &'static str {
                match self {
                    $(EndReason::$name => stringify!($name),)*
                }
            }
        }
    };
}

end_reasons! {
    /// It failed, stalled, timed out, was evicted for pressure, or was deleted.
    Failed,
    /// A drain or another call of the Eviction API stopped it.
    Drained,
    /// A taint or a shutdown of its agent stopped it.
    Disrupted,
    /// The scheduler or its queue stopped it to make room.
    Preempted,
    /// The scheduler chose it as a victim when it had already failed.
    PreemptedAfterFailure,
    /// Its node crashed, rebooted, was lost or was unhealthy.
    NodeFailure,
    /// Its node was lost, and its Job does not requeue.
    NodeLost,
    /// The same before its node had reported a start. It may have run nevertheless.
    LostBeforeStart,
    /// It saved a checkpoint, and asked to be continued or reached its queue's run time limit.
    Continued,
    /// It failed right after resuming, and its task has an older checkpoint left to try. Its node bounds how often.
    BadCheckpoint,
    /// It got the signal for a time limit that a node failure has extended since.
    SignaledEarly,
    /// Its Job was suspended.
    Suspended,
    /// Its Job went back to its queue, other than by a preemption.
    ReturnedToQueue,
    /// Its gang was stopped because of another rank.
    PeerStopped,
    /// It was OOM-killed, and its task runs again with more memory.
    Outgrown,
    /// Its node gave it up before it started, and takes no such Pod for now.
    TurnedAway,
    /// The scheduler bound it to a node that had no room for it. Its Job backs off, because that could happen again.
    NoRoom,
    /// A restore has lost its outcome.
    ResultUnknown,
    /// Its Job no longer has its index.
    IndexRemoved,
    /// Its Job has ended, runs fewer Pods, or has replaced it before it started.
    NotNeeded,
}

impl EndReason {
    /// `None` for a reason of a later release.
    pub fn parse(word: &str) -> Option<EndReason> {
        EndReason::ALL.iter().copied().find(|reason| reason.word() == word)
    }

    /// The reason that the Pod's Job has recorded.
    pub fn recorded(pod: &Pod) -> Option<EndReason> {
        EndReason::parse(pod.annotation(ANNOTATION)?)
    }

    /// Why the Pod has ended or is ending, unless it does so by itself. A deleted Pod goes when its Job releases it, so until
    /// then this relies on its status.
    pub fn of_pod(pod: &Pod) -> Option<EndReason> {
        if let Some(reason) = EndReason::recorded(pod) {
            return Some(reason);
        }
        let was_interrupted = pod.is_deleting() && pod.annotation(INTERRUPTED).is_some();
        if !was_interrupted && !pod_phase::has_ended(pod) {
            return None;
        }
        let status = pod.status.as_ref()?;
        let disruption = condition::find(&status.conditions, "DisruptionTarget").filter(|_| was_interrupted);
        match disruption.map(|disruption| disruption.reason.as_str()) {
            Some(crate::drain::EVICTION) => Some(EndReason::Drained),
            Some(job_gang::PREEMPTED) => Some(EndReason::Preempted),
            _ if checkpoint::is_continued(pod.meta(), status) => Some(EndReason::Continued),
            _ if status.phase == "Succeeded" => None,
            _ => requeue::outage(pod.spec.as_ref()?, status).map(|_| EndReason::NodeFailure),
        }
    }

    /// In a few words, for the cause of an attempt.
    pub fn describe(self) -> &'static str {
        match self {
            EndReason::Failed => "failed",
            EndReason::Drained => "evicted by a drain",
            EndReason::Disrupted => "evicted from its node",
            EndReason::Preempted | EndReason::PreemptedAfterFailure => "preempted",
            EndReason::NodeFailure | EndReason::NodeLost | EndReason::LostBeforeStart => "node failure",
            EndReason::Continued => "continued from its checkpoint",
            EndReason::SignaledEarly => "signaled before its time limit, which a node failure had extended",
            EndReason::BadCheckpoint => "exited with an error right after resuming, so its checkpoint may be bad",
            EndReason::Suspended => "suspended",
            EndReason::ReturnedToQueue => "returned to its queue",
            EndReason::PeerStopped => "stopped with its gang",
            EndReason::Outgrown => "out of memory (OOMKilled), so it gets more",
            EndReason::TurnedAway => "turned away by its node",
            EndReason::NoRoom => "its node had no room",
            EndReason::ResultUnknown => "its outcome was lost in a restore",
            EndReason::IndexRemoved => "its index was removed",
            EndReason::NotNeeded => "no longer needed",
        }
    }
}

/// What the end of a Pod uses up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cost {
    Nothing,
    /// One of `backoffLimit` or `backoffLimitPerIndex`.
    Retry,
    /// One of `requeueLimit`.
    Requeue,
    /// One of the checkpoint's `maxContinuations`.
    Continuation,
}

/// What [`cost`] needs to know about a Job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    pub is_queued: bool,
    /// It has a `requeueLimit` or a checkpoint.
    pub resumes: bool,
    pub is_gang: bool,
}

impl Terms {
    pub fn of(job: &Job) -> Terms {
        let spec = job.spec.as_ref();
        Terms {
            is_queued: job.status.as_ref().is_some_and(|status| status.queue.is_some()),
            resumes: spec.is_some_and(|spec| spec.requeue_limit.is_some() || checkpoint::of_job(spec).is_some()),
            is_gang: spec.and_then(job_gang::min_count).is_some(),
        }
    }
}

/// What an end for this reason costs. A task without a requeue or a continuation left has ended for the reason `Failed`.
pub fn cost(reason: EndReason, job: Terms) -> Cost {
    let free_if = |is_free: bool| if is_free { Cost::Nothing } else { Cost::Retry };
    match reason {
        EndReason::Failed => Cost::Retry,
        EndReason::Drained | EndReason::Disrupted | EndReason::NodeLost => free_if(job.is_queued || job.resumes),
        EndReason::Preempted => free_if(job.is_queued || job.resumes || job.is_gang),
        EndReason::PreemptedAfterFailure => free_if(job.resumes || job.is_gang),
        EndReason::LostBeforeStart => free_if(job.is_queued),
        EndReason::NodeFailure => Cost::Requeue,
        EndReason::Continued => Cost::Continuation,
        EndReason::BadCheckpoint
        | EndReason::SignaledEarly
        | EndReason::Suspended
        | EndReason::ReturnedToQueue
        | EndReason::PeerStopped
        | EndReason::Outgrown
        | EndReason::TurnedAway
        | EndReason::NoRoom
        | EndReason::ResultUnknown
        | EndReason::IndexRemoved
        | EndReason::NotNeeded => Cost::Nothing,
    }
}

/// Whether a Pod with these conditions that was told to stop succeeds by exiting with 0, as on Kubernetes.
pub fn exit_code_decides(spec: &JobSpec, terms: Terms, conditions: &[(String, String)]) -> bool {
    let template = spec.template.as_ref().and_then(|template| template.spec.as_ref());
    let is_kubernetes = !terms.is_queued && !terms.resumes && !failure_policy::covers_disruption(spec, conditions);
    // A program may answer that signal by saving its state and exiting with 0.
    let is_signaled = spec.deadline_signal.is_some() || template.is_some_and(|pod| pod.deadline_signal.is_some());
    // A Pod that always restarts ends only because it was stopped, so its exit code means nothing.
    let ends_by_itself = template.is_none_or(|pod| pod.restart_policy != "Always");
    is_kubernetes && !is_signaled && only_replace_failed(spec) && ends_by_itself
}

/// Whether a Pod that is being deleted is counted and replaced only when it has ended. A gang that restarts whole stops at once.
pub fn only_replace_failed(spec: &JobSpec) -> bool {
    let is_requested = spec.pod_failure_policy.is_some() || spec.pod_replacement_policy.as_deref() == Some("Failed");
    // A node reports the end of a Pod only after it has stored the checkpoint, which the replacement needs.
    (is_requested || checkpoint::of_job(spec).is_some()) && !job_gang::restarts_whole(spec)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_tells_why_it_was_stopped_before_its_job_has_recorded_that() {
        let of = |metadata: serde_json::Value, status: &serde_json::Value| {
            let pod = json!({"metadata": metadata, "spec": {}, "status": status});
            EndReason::of_pod(&proto::json::decode(pod.to_string().as_bytes()).unwrap().value)
        };
        let deleted = "2030-01-01T00:00:00Z";
        let evicted = json!({"type": "DisruptionTarget", "status": "True", "reason": crate::drain::EVICTION});
        let running = json!({"phase": "Running", "conditions": [evicted]});
        let interrupted = json!({"deletionTimestamp": deleted, "annotations": {INTERRUPTED: "true"}});
        assert_eq!(of(interrupted, &running), Some(EndReason::Drained));
        let failed = json!({"phase": "Failed", "conditions": [evicted]});
        assert_eq!(of(json!({"deletionTimestamp": deleted}), &failed), None, "it had failed before its eviction");
        assert_eq!(of(json!({"annotations": {ANNOTATION: "Suspended"}}), &running), Some(EndReason::Suspended));
        assert_eq!(of(json!({"annotations": {ANNOTATION: "OfALaterRelease"}}), &failed), None);
        let lost = json!({"phase": "Failed", "reason": "NodeLost"});
        assert_eq!(of(json!({}), &lost), Some(EndReason::NodeFailure));
    }

    #[test]
    fn an_interruption_costs_a_retry_only_in_a_job_that_does_not_expect_it() {
        let plain = Terms::default();
        let jobs = [
            plain,
            Terms { is_queued: true, ..plain },
            Terms { resumes: true, ..plain },
            Terms { is_gang: true, ..plain },
        ];
        let uses_retry = |reason| jobs.map(|job| cost(reason, job) == Cost::Retry);
        assert_eq!(uses_retry(EndReason::Failed), [true; 4]);
        assert_eq!(uses_retry(EndReason::Drained), [true, false, false, true]);
        assert_eq!(uses_retry(EndReason::Preempted), [true, false, false, false]);
        assert_eq!(uses_retry(EndReason::LostBeforeStart), [true, false, true, true]);
        assert_eq!(uses_retry(EndReason::TurnedAway), [false; 4]);
    }
}
