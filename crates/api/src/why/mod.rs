//! Why a Job waits or why it failed, in one line, and what to do next.
//!
//! ```text
//!  Pods --pod--> Job controller --> status.waiting, status.failures --of--> kubectl, job list, job watch, webhooks
//!                                                  |
//!                          last log lines --> explanation --> job why, console
//! ```
//!
//! [`of`] needs only the Job, so it also works after the Pods are gone, and on a record without a Pod template.

mod avoidance;
#[cfg(test)]
mod cause_tests;
pub mod checkpoint_copies;
pub mod commands;
pub mod explanation;
mod explanation_json;
pub mod failure;
pub mod files;
mod log_tail;
pub(crate) mod lost_pod;
mod memory;
pub mod node;
pub mod obstacle;
pub mod pod;
mod queue;
pub mod queue_text;
pub mod reason;
mod remedy;
mod result;
pub mod rootless;
#[cfg(test)]
mod tests;
pub mod unsent_data;
mod upstream;
pub mod usage;
pub mod verdict;
mod waiting;

use proto::batch_v1::{Job, JobStatus};
use proto::core_v1::PodSpec;

pub use failure::{describe, signal_name};
pub use queue::refusal;
pub use upstream::set_root_causes;

use crate::cause::{self, Cause, CauseType, Diagnosed, Diagnosis};
use crate::job_state::JobState;
use crate::text;
use crate::time::Instant;
use waiting::Obstacle;

/// Bytes of a line.
const TEXT_MAX: usize = 700;
/// Bytes of a next step. It has room for three commands with the longest names, because a command that is cut does not work.
const STEP_MAX: usize = 1500;
/// Bytes of a reason.
pub const REASON_MAX: usize = 64;
/// A Job's Pod template is immutable.
const RESUBMIT: &str = "and submit the Job again";

/// The state of a Job and its cause. The texts contain no control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Why {
    /// Like [`JobState::of`], but Waiting wherever no Pod runs for a known cause.
    pub state: JobState,
    /// The cause in one word. Empty if nothing is wrong.
    pub reason: String,
    /// The cause in one line. Empty if nothing is wrong.
    pub line: String,
    /// What to do about it, with commands in backticks. Empty if nothing needs to be done.
    pub next_step: String,
    /// The active Pods, without those that are known to wait.
    pub running: i32,
}

/// What explains a Job, or one group of its failures.
#[derive(Clone, Debug, Default)]
struct Finding {
    reason: String,
    line: String,
    next_step: String,
    causes: Vec<Cause>,
}

impl Finding {
    fn new(reason: &str, line: impl Into<String>, next_step: impl Into<String>) -> Finding {
        Finding { reason: reason.to_owned(), line: line.into(), next_step: next_step.into(), causes: Vec::new() }
    }

    fn because(mut self, why: &Diagnosis) -> Finding {
        self.causes.extend(why.causes.iter().filter(|cause| cause.r#type != CauseType::Other.word()).cloned());
        self
    }
}

/// Explains a Job.
pub fn of(job: &Job, now: Instant) -> Why {
    with_causes(job, now).0
}

/// Like [`of`], with the typed causes of its line.
pub fn with_causes(job: &Job, now: Instant) -> (Why, Vec<Cause>) {
    let total = failure::total(job);
    let lead =
        failure::causes(job).map(|group| failure::finding(job, group, failure::summary(job, group, total))).next();
    with_lead(job, now, lead)
}

/// `lead`: the most relevant failure of the Job's Pods.
fn with_lead(job: &Job, now: Instant, lead: Option<Finding>) -> (Why, Vec<Cause>) {
    let found = match JobState::of(job) {
        state @ (JobState::Complete | JobState::Succeeding) => result::succeeded(job, state),
        state @ (JobState::Failed | JobState::Failing) => result::failed(job, state, lead),
        JobState::Terminating => result::terminating(job),
        JobState::Suspended => waiting::suspended(job),
        JobState::Waiting => waiting::not_started(job),
        JobState::Running => match Obstacle::of(job, now) {
            Some(obstacle) => obstacle.finding(job, lead),
            None => {
                lead.map(|lead| Finding { line: format!("failed earlier: {}", lead.line), ..lead }).unwrap_or_default()
            }
        },
    };
    let found = files::add_storing(job, lost_pod::add(job, found));
    let found = match unsent_data::of_job(job) {
        None => found,
        Some(loss) if found.reason.is_empty() => {
            Finding::new(&loss.reason, &loss.message, unsent_data::LOST_STEP).because(&loss.diagnosis())
        }
        Some(loss) => Finding { line: format!("{}; {}", text::line(&found.line, TEXT_MAX / 2), loss.message), ..found },
    };
    let why = Why {
        state: state(job, now),
        reason: text::line(&found.reason, REASON_MAX),
        line: text::line(&found.line, TEXT_MAX),
        next_step: text::line(&found.next_step, STEP_MAX),
        running: running(job),
    };
    (why, cause::bounded(&found.causes, cause::BYTES_MAX))
}

/// The state that [`of`] returns, without the cost of its texts.
pub fn state(job: &Job, now: Instant) -> JobState {
    match JobState::of(job) {
        JobState::Running if running(job) == 0 && Obstacle::of(job, now).is_some() => JobState::Waiting,
        state => state,
    }
}

fn running(job: &Job) -> i32 {
    let waiting = |status: &JobStatus| status.waiting.as_ref().map_or(0, |waiting| waiting.pods.max(0));
    job.status.as_ref().map_or(0, |status| status.active.saturating_sub(waiting(status)).max(0))
}

/// A record has no template.
fn pod_spec(job: &Job) -> Option<&PodSpec> {
    job.spec.as_ref()?.template.as_ref()?.spec.as_ref()
}
