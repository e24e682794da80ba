//! `api::verdict` in the form that the page reads.

use api::job_state::{self, JobState};
use api::time::Instant;
use api::verdict::{self, Verdict};
use api::{cron_gaps, cron_records};
use chrono::{SubsecRound, TimeDelta};
use proto::batch_v1::{Job, JobVerdict};
use proto::raftsman_v1::PipelineRun;

use super::call::{millis, non_empty};
use super::contract::{Time, responses, words};

words!(
    /// A verdict of `api::verdict`, or a special case of one:
    ///
    /// - `suspended`: it waits because it is suspended.
    /// - `paused`: it was missed during a pause of its CronJob, or is blocked by such a time.
    /// - `unknown`: no record says whether it ran.
    /// - `repaired`: it failed, and a later attempt has succeeded. Only in the list of live Jobs.
    /// - `outdated`: it succeeded, and its input has been replaced since. Not in lists of Jobs.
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
        Paused,
        Unknown,
        Repaired,
        Outdated,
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

fn state(verdict: Verdict) -> RunState {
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

fn is_paused(run: &JobVerdict) -> bool {
    Verdict::stored(run) == Verdict::Missed && run.reason == cron_gaps::SUSPENDED
}

pub(super) fn stored_state(run: &JobVerdict, root_cause: Option<&JobVerdict>) -> RunState {
    match Verdict::stored(run) {
        Verdict::Missed | Verdict::Blocked if is_paused(root_cause.unwrap_or(run)) => RunState::Paused,
        Verdict::Missed if run.reason == cron_records::NOT_FOUND => RunState::Unknown,
        verdict => state(verdict),
    }
}

pub(super) fn cell_state(run: &PipelineRun) -> Option<RunState> {
    let state = stored_state(run.verdict.as_ref()?, run.root_cause.as_ref());
    Some(if run.outdated.is_some() { RunState::Outdated } else { state })
}

/// Of the Jobs that wait, those that are suspended are listed apart.
pub(super) fn state_of(job: &Job, now: Instant) -> RunState {
    match Verdict::of(job, now) {
        Verdict::Waiting if JobState::of(job) == JobState::Suspended => RunState::Suspended,
        Verdict::Blocked if verdict::root_cause(job).is_some_and(is_paused) => RunState::Paused,
        verdict => state(verdict),
    }
}

impl RunVerdict {
    pub fn with_state(self, state: RunState) -> RunVerdict {
        RunVerdict { state, ..self }
    }

    pub fn of(verdict: &JobVerdict) -> RunVerdict {
        RunVerdict {
            state: stored_state(verdict, None),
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
