//! The verdict of a run: one word for how it went, with its cause. Alerts, metrics, the CLI and the console all use it.
//!
//! A Job's conditions only say Complete or Failed. The verdict also tells whether somebody has to act, and on which Job.

use std::fmt;

use proto::batch_v1::{Job, JobCondition, JobDependency, JobVerdict};

use super::reason;
use crate::cause::{self, Cause, CauseType, Diagnosed};
use crate::job_state::{self, JobState};
use crate::meta::Object;
use crate::time::{self, Instant};
use crate::{cron_gaps, cron_records, cron_run, job_record, retry, text};

/// Bytes of a message that is stored in a status.
pub const MESSAGE_MAX: usize = 400;
/// Encoded bytes of the causes of a stored verdict, or of a group of failures.
pub const CAUSES_MAX: usize = 320;
/// How the message of a `Failed` dependency ends when the other Job has succeeded.
pub const NOT_NEEDED: &str = "completed, but the dependency requires it to fail";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    Succeeded,
    /// It failed by itself.
    Failed,
    /// It failed because a run that it depends on did not succeed.
    Blocked,
    /// It was not needed: it handles a failure that did not happen, or follows a Job that does.
    Skipped,
    /// The next run of its CronJob stopped it.
    Replaced,
    /// A user cancelled or deleted it.
    Cancelled,
    /// The scheduled time got no Job.
    Missed,
    /// The Job of the scheduled time could not be created.
    Rejected,
    #[default]
    Waiting,
    Running,
}

impl Verdict {
    pub const ALL: [Verdict; 10] = [
        Verdict::Succeeded,
        Verdict::Failed,
        Verdict::Blocked,
        Verdict::Skipped,
        Verdict::Replaced,
        Verdict::Cancelled,
        Verdict::Missed,
        Verdict::Rejected,
        Verdict::Waiting,
        Verdict::Running,
    ];

    /// The verdict of a Job, or of the Job in a record.
    pub fn of(job: &Job, now: Instant) -> Verdict {
        let is_running = || !matches!(super::state(job, now), JobState::Waiting | JobState::Suspended);
        Verdict::ended(job).unwrap_or_else(|| if is_running() { Verdict::Running } else { Verdict::Waiting })
    }

    /// The verdict of a Job that has finished or is being deleted.
    pub fn ended(job: &Job) -> Option<Verdict> {
        match JobState::of(job) {
            JobState::Complete => Some(Verdict::Succeeded),
            JobState::Terminating if job_state::replacement(job).is_some() => Some(Verdict::Replaced),
            JobState::Terminating => Some(Verdict::Cancelled),
            JobState::Failed => {
                let status = job.status.as_ref()?;
                Some(of_failure(JobState::Failed.condition(status)?, status.root_cause.as_ref()))
            }
            _ => None,
        }
    }

    /// Ignores case. Tables call a success Complete.
    pub fn parse(word: &str) -> Option<Verdict> {
        let word = if word.eq_ignore_ascii_case(job_record::COMPLETE) { Verdict::Succeeded.word() } else { word };
        Verdict::ALL.into_iter().find(|verdict| verdict.word().eq_ignore_ascii_case(word))
    }

    /// The word of a stored verdict. One that a later release has added counts as a failure.
    pub fn stored(verdict: &JobVerdict) -> Verdict {
        Verdict::parse(&verdict.verdict).unwrap_or(Verdict::Failed)
    }

    pub fn word(self) -> &'static str {
        match self {
            Verdict::Succeeded => "Succeeded",
            Verdict::Failed => "Failed",
            Verdict::Blocked => "Blocked",
            Verdict::Skipped => "Skipped",
            Verdict::Replaced => "Replaced",
            Verdict::Cancelled => "Cancelled",
            Verdict::Missed => "Missed",
            Verdict::Rejected => "Rejected",
            Verdict::Waiting => "Waiting",
            Verdict::Running => "Running",
        }
    }

    pub fn is_final(self) -> bool {
        !matches!(self, Verdict::Waiting | Verdict::Running)
    }

    /// The work was attempted and not done, and nobody asked for that.
    pub fn is_failure(self) -> bool {
        matches!(self, Verdict::Failed | Verdict::Blocked | Verdict::Replaced | Verdict::Rejected)
    }

    /// Nothing is left to do.
    pub fn is_success(self) -> bool {
        matches!(self, Verdict::Succeeded | Verdict::Skipped)
    }

    /// Whether this verdict of a later attempt takes the place of `earlier`. Cancelling one neither repairs a failure
    /// nor undoes a success.
    pub fn supersedes(self, earlier: Verdict) -> bool {
        self != Verdict::Cancelled || !(earlier.is_failure() || earlier.is_success())
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.word())
    }
}

fn of_failure(failed: &JobCondition, root_cause: Option<&JobVerdict>) -> Verdict {
    match (failed.reason.as_str(), root_cause.map(Verdict::stored)) {
        (job_record::CANCELLED, _) => Verdict::Cancelled,
        (job_state::REPLACED, _) => Verdict::Replaced,
        (_, Some(Verdict::Succeeded | Verdict::Skipped)) => Verdict::Skipped,
        (_, Some(_)) => Verdict::Blocked,
        // Jobs that ended below cluster version 3 have no root cause.
        (reason::DEPENDENCY_FAILED, None) if failed.diagnosis().has(CauseType::DependencySucceeded) => Verdict::Skipped,
        (reason::DEPENDENCY_FAILED, None) if failed.diagnosis().has(CauseType::DependencyFailed) => Verdict::Blocked,
        _ => Verdict::Failed,
    }
}

/// The verdict of a Job with its cause.
pub fn of(job: &Job, now: Instant) -> JobVerdict {
    let verdict = Verdict::of(job, now);
    let (why, causes) = with_causes(job, now);
    let cron_job = job_record::cron_job(job);
    JobVerdict {
        verdict: verdict.word().to_owned(),
        job: job.name().to_owned(),
        uid: job.uid().to_owned(),
        cron_job: cron_job.unwrap_or_default().to_owned(),
        scheduled_time: scheduled_time(job).map(time::to_time),
        reason: why.reason,
        message: why.line,
        causes,
    }
}

/// Like [`super::of`], but a Job that is being deleted is explained as its record will be.
pub fn explain(job: &Job, now: Instant) -> super::Why {
    with_causes(job, now).0
}

/// Like [`explain`], with the typed causes.
pub fn with_causes(job: &Job, now: Instant) -> (super::Why, Vec<Cause>) {
    if JobState::of(job) != JobState::Terminating {
        return super::with_causes(job, now);
    }
    let mut ended = job.clone();
    ended.status.get_or_insert_default().conditions.insert(0, job_state::end_by_deletion(job, now));
    super::with_causes(&ended, now)
}

/// The scheduled time of a CronJob's run. A record may have lost the annotation.
pub fn scheduled_time(job: &Job) -> Option<Instant> {
    job_record::cron_job(job)?;
    cron_run::scheduled_time(job).or_else(|| cron_run::time_in(retry::known_as(job)))
}

/// The run that decided the verdict of a Job that is blocked or skipped.
pub fn root_cause(job: &Job) -> Option<&JobVerdict> {
    job.status.as_ref()?.root_cause.as_ref()
}

/// Whether this is the verdict of a CronJob's run that a suspension has dropped, or of which nothing is known.
pub fn is_paused_or_unknown(run: &JobVerdict) -> bool {
    Verdict::stored(run) == Verdict::Missed
        && !run.cron_job.is_empty()
        && [cron_gaps::SUSPENDED, cron_records::NOT_FOUND].contains(&run.reason.as_str())
}

/// Whether the Job's failure handlers run. They do not if it was skipped or withdrawn, or if its root cause is paused or unknown.
pub fn has_failed(job: &Job) -> bool {
    JobState::of(job) == JobState::Failed
        && Verdict::ended(job) != Some(Verdict::Skipped)
        && !root_cause(job).is_some_and(is_paused_or_unknown)
        && !crate::rerun::is_withdrawn(job)
}

/// The root cause of a Job whose dependency `on` is not met by `parent`, which is `None` if nothing is known of it.
pub fn passed_on(on: &JobDependency, parent: Option<&Job>, now: Instant) -> JobVerdict {
    if let Some(inherited) = parent.and_then(root_cause) {
        return inherited.clone();
    }
    let mut root = parent.map_or_else(
        || JobVerdict {
            verdict: Verdict::Missed.word().to_owned(),
            job: on.name.clone(),
            reason: cron_records::NOT_FOUND.to_owned(),
            message: "it does not exist".to_owned(),
            ..JobVerdict::default()
        },
        |parent| shortened(of(parent, now)),
    );
    if root.cron_job.is_empty() && !on.cron_job.is_empty() {
        (root.cron_job, root.scheduled_time) = (on.cron_job.clone(), cron_run::time_in(&on.name).map(time::to_time));
    }
    root
}

/// Bounds a verdict that is to be stored in a status.
pub fn shortened(verdict: JobVerdict) -> JobVerdict {
    let (message, causes) = (text::line(&verdict.message, MESSAGE_MAX), cause::bounded(&verdict.causes, CAUSES_MAX));
    JobVerdict { message, causes, ..verdict }
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::JobStatus;
    use proto::meta_v1::ObjectMeta;

    use super::*;
    use crate::condition;

    fn failed(reason: &str, message: &str, root: Option<Verdict>) -> Job {
        let conditions = vec![condition::job("Failed", true, reason, message, Instant::default())];
        let root_cause = root.map(|root| JobVerdict { verdict: root.to_string(), ..JobVerdict::default() });
        Job { status: Some(JobStatus { conditions, root_cause, ..JobStatus::default() }), ..Job::default() }
    }

    #[test]
    fn a_failed_condition_has_five_meanings() {
        let old = |how: &str| format!("The Job a that this one depends on {how}");
        for (job, expected) in [
            (failed("BackoffLimitExceeded", "", None), Verdict::Failed),
            (failed("Cancelled", "", None), Verdict::Cancelled),
            (failed("Replaced", "", None), Verdict::Replaced),
            (failed("DependencyFailed", "", Some(Verdict::Cancelled)), Verdict::Blocked),
            (failed("FailedIndexes", "", Some(Verdict::Failed)), Verdict::Blocked),
            (failed("DependencyFailed", "", Some(Verdict::Succeeded)), Verdict::Skipped),
            (failed("DependencyFailed", &old(NOT_NEEDED), None), Verdict::Skipped),
            (failed("DependencyFailed", &old("failed: Error"), None), Verdict::Blocked),
            (failed("DependencyFailed", &old("met its successPolicy without 3"), None), Verdict::Failed),
        ] {
            assert_eq!(Verdict::ended(&job), Some(expected), "{job:?}");
        }
    }

    #[test]
    fn a_replaced_job_has_the_same_verdict_before_and_after_its_removal() {
        let now = Instant::default();
        let metadata = ObjectMeta { deletion_timestamp: Some(time::to_time(now)), ..ObjectMeta::default() };
        let mut job = Job { metadata: Some(metadata), ..Job::default() };
        assert_eq!(Verdict::ended(&job), Some(Verdict::Cancelled));
        job_state::mark_replaced(&mut job, "The run b replaced it", now);
        let record = job_record::split(&job, now, 0).0;
        assert_eq!(record.result, job_record::CANCELLED);
        assert_eq!(of(&job, now), of(&record.job.unwrap(), now));
        assert_eq!(of(&job, now).verdict, "Replaced");
    }
}
