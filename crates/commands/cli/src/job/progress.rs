//! How far a Job is: read from its object alone.

use api::job_state::{self, JobState};
use api::text::printable;
use api::verdict::{self, Verdict};
use api::why::{self, Why};
use api::{condition, dependency};
use chrono::Utc;
use proto::batch_v1::{Job, JobStatus};

/// Counts of a Job's Pods and what they add up to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    pub state: JobState,
    /// Set if the state is Failed although nothing has failed: Skipped, or Blocked by a run that is paused or unknown.
    pub not_run: Option<Verdict>,
    /// The active Pods, without those that are known to wait.
    pub running: i32,
    pub succeeded: i32,
    pub failed: i32,
    /// Successes that end the Job; a work queue ends with its first.
    pub wanted: i32,
    /// As kubectl's COMPLETIONS column has it: `3/8`, or `0/1 of 4` for a work queue.
    pub completions: String,
    /// Why the Job failed, waits or is suspended; empty when all is well.
    pub message: String,
    /// Its Pods run without outputs of its dependencies, or have lost data that they sent.
    pub warning: Option<String>,
}

impl Progress {
    pub fn of(job: &Job) -> Progress {
        let none = JobStatus::default();
        let status = job.status.as_ref().unwrap_or(&none);
        let Why { state, line, running, .. } = why::of(job, Utc::now());
        // Whoever waits for a withdrawn attempt has not got its result.
        let is_harmless = !verdict::has_failed(job) && !api::rerun::is_withdrawn(job);
        let not_run = Verdict::ended(job).filter(|_| state == JobState::Failed && is_harmless);
        // Scripts look for the condition's reason, such as BackoffLimitExceeded.
        let message = match state.condition(status).filter(|_| !line.is_empty() && not_run.is_none()) {
            Some(condition) => format!("{}: {line}", printable(&condition.reason)),
            None => line,
        };
        let warning = why::unsent_data::of_job(job)
            .or_else(|| condition::find(&status.conditions, dependency::OUTPUTS_CONDITION));
        Progress {
            state,
            not_run,
            running,
            succeeded: status.succeeded,
            failed: status.failed,
            wanted: job.spec.as_ref().and_then(|spec| spec.completions).unwrap_or(1),
            completions: job_state::completions(job),
            message,
            warning: warning.map(|warning| printable(&warning.message).into_owned()),
        }
    }

    /// For the STATUS column.
    pub fn word(&self) -> &'static str {
        self.not_run.map_or(self.state.word(), Verdict::word)
    }

    /// One line: what `job watch` prints where there is no terminal.
    pub fn line(&self, name: &str) -> String {
        let Progress { running, succeeded, failed, .. } = self;
        let mut line = format!(
            "{name}   {}   {}   running {running}, succeeded {succeeded}, failed {failed}",
            self.word(),
            self.completions
        );
        if !self.message.is_empty() {
            line.push_str(&format!("   {}", self.message));
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::batch_v1::{JobCondition, JobDependencyStatus, JobSpec};

    fn job(spec: JobSpec, status: JobStatus) -> Job {
        Job { metadata: None, spec: Some(spec), status: Some(status) }
    }

    fn condition(kind: &str) -> JobCondition {
        JobCondition {
            r#type: kind.into(),
            status: "True".into(),
            reason: "BackoffLimitExceeded".into(),
            message: "Job has reached the specified backoff limit".into(),
            ..Default::default()
        }
    }

    #[test]
    fn completions_read_as_in_kubectl() {
        let of = |completions, parallelism| {
            let spec = JobSpec { completions, parallelism, ..Default::default() };
            Progress::of(&job(spec, JobStatus::default())).completions
        };
        assert_eq!(of(Some(8), Some(2)), "0/8");
        assert_eq!(of(None, Some(4)), "0/1 of 4");
        assert_eq!(of(None, None), "0/1");
    }

    #[test]
    fn a_failed_job_says_why() {
        let status = JobStatus { conditions: vec![condition("Failed")], failed: 3, ..Default::default() };
        let progress = Progress::of(&job(JobSpec::default(), status));
        assert!(progress.state.is_finished());
        assert!(
            progress
                .line("x")
                .ends_with("failed 3   BackoffLimitExceeded: Job has reached the specified backoff limit")
        );
    }

    #[test]
    fn a_waiting_job_names_what_it_waits_for() {
        let waiting = JobDependencyStatus { name: "extract".into(), state: "Waiting".into(), ..Default::default() };
        let status = JobStatus { dependencies: vec![waiting], ..Default::default() };
        let progress = Progress::of(&job(JobSpec::default(), status));
        assert_eq!(progress.state, JobState::Waiting);
        assert_eq!(progress.message, "waits for extract");
    }
}
