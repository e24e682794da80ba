//! Why a Job's Pod has ended without a success, and what that costs its task.
//!
//! The Job controller, a drain and the views all use this table. A `podFailurePolicy` applies on top of it.

use proto::batch_v1::Job;

use crate::{checkpoint, job_gang};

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
    /// The scheduler bound it to a node that had no room for it.
    NoRoom,
    /// A restore has lost its outcome.
    ResultUnknown,
    /// Its Job no longer has its index.
    IndexRemoved,
    /// Its Job has ended, runs fewer Pods, or has replaced it before it started.
    NotNeeded,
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
        EndReason::LostBeforeStart | EndReason::NoRoom => free_if(job.is_queued),
        EndReason::NodeFailure => Cost::Requeue,
        EndReason::Continued => Cost::Continuation,
        EndReason::SignaledEarly
        | EndReason::Suspended
        | EndReason::ReturnedToQueue
        | EndReason::PeerStopped
        | EndReason::Outgrown
        | EndReason::TurnedAway
        | EndReason::ResultUnknown
        | EndReason::IndexRemoved
        | EndReason::NotNeeded => Cost::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
