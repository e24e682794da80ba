//! `api::verdict` in the form that the page reads.

use api::job_state::{self, JobState};
use api::time::Instant;
use api::verdict::Verdict;
use chrono::{SubsecRound, TimeDelta};
use proto::batch_v1::{Job, JobVerdict};

use super::call::{millis, non_empty};
use super::contract::{Time, responses, words};

words!(
    /// A verdict of `api::verdict`. `suspended` is a Job that waits because it is suspended.
    pub(super) enum RunState {
        Succeeded,
        Failed,
        Blocked,
        Skipped,
        Replaced,
        Cancelled,
        Missed,
        Rejected,
        Waiting,
        Running,
        Suspended,
    }
);

responses!(
    /// How a run went. Without a `uid`, there is neither a Job nor a record of it.
    pub(super) struct RunVerdict {
        state: RunState,
        name: String,
        uid: Option<String>,
        cron: Option<String>,
        scheduled: Option<Time>,
        pub why: String,
    }
);

pub(super) fn state(verdict: Verdict) -> RunState {
    match verdict {
        Verdict::Succeeded => RunState::Succeeded,
        Verdict::Failed => RunState::Failed,
        Verdict::Blocked => RunState::Blocked,
        Verdict::Skipped => RunState::Skipped,
        Verdict::Replaced => RunState::Replaced,
        Verdict::Cancelled => RunState::Cancelled,
        Verdict::Missed => RunState::Missed,
        Verdict::Rejected => RunState::Rejected,
        Verdict::Waiting => RunState::Waiting,
        Verdict::Running => RunState::Running,
    }
}

/// Of the Jobs that wait, those that are suspended are listed apart.
pub(super) fn state_of(job: &Job, now: Instant) -> RunState {
    match Verdict::of(job, now) {
        Verdict::Waiting if JobState::of(job) == JobState::Suspended => RunState::Suspended,
        verdict => state(verdict),
    }
}

impl RunVerdict {
    pub fn of(verdict: &JobVerdict) -> RunVerdict {
        RunVerdict {
            state: state(Verdict::stored(verdict)),
            name: verdict.job.clone(),
            uid: non_empty(&verdict.uid),
            cron: non_empty(&verdict.cron_job),
            scheduled: millis(&verdict.scheduled_time),
            why: non_empty(&verdict.message).unwrap_or_else(|| verdict.reason.clone()),
        }
    }
}

/// A Job's run time in milliseconds, in a form that does not change every second. At most one field is set.
#[derive(Clone, Copy)]
pub(super) struct RunTime {
    pub ran: Option<i64>,
    pub running_since: Option<i64>,
}

impl RunTime {
    pub fn of(job: &Job, now: Instant) -> RunTime {
        let now = now.trunc_subsecs(0);
        let at = |time| job_state::run_time(job, time).map(|ran| ran.num_milliseconds());
        match at(now) {
            Some(ran) if at(now + TimeDelta::minutes(1)) > Some(ran) => {
                RunTime { ran: None, running_since: Some(now.timestamp_millis() - ran) }
            }
            ran => RunTime { ran, running_since: None },
        }
    }

    pub fn at(self, now: i64) -> Option<i64> {
        self.ran.or(self.running_since.map(|since| now - since))
    }
}
