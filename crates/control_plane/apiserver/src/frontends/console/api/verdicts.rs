//! `api::verdict` in the form that the page reads.

use api::job_state::{self, JobState};
use api::time::Instant;
use api::verdict::Verdict;
use chrono::{SubsecRound, TimeDelta};
use proto::batch_v1::{Job, JobVerdict};
use serde_json::{Value, json};

use super::call::{millis, non_empty};

/// The word in lower case.
pub(super) fn state(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Succeeded => "succeeded",
        Verdict::Failed => "failed",
        Verdict::Blocked => "blocked",
        Verdict::Skipped => "skipped",
        Verdict::Replaced => "replaced",
        Verdict::Cancelled => "cancelled",
        Verdict::Missed => "missed",
        Verdict::Rejected => "rejected",
        Verdict::Waiting => "waiting",
        Verdict::Running => "running",
    }
}

/// Of the Jobs that wait, those that are suspended are listed apart.
pub(super) fn state_of(job: &Job, now: Instant) -> &'static str {
    match Verdict::of(job, now) {
        Verdict::Waiting if JobState::of(job) == JobState::Suspended => "suspended",
        verdict => state(verdict),
    }
}

/// A `Verdict` of the contract.
pub(super) fn to_json(verdict: &JobVerdict) -> Value {
    json!({
        "state": state(Verdict::stored(verdict)),
        "name": verdict.job,
        "uid": non_empty(&verdict.uid),
        "cron": non_empty(&verdict.cron_job),
        "scheduled": millis(&verdict.scheduled_time),
        "why": if verdict.message.is_empty() { &verdict.reason } else { &verdict.message },
    })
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
