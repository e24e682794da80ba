//! Why a Job has failed or is being deleted.

use proto::batch_v1::{Job, JobStatus};

use super::{Cause, command, reason, waiting};
use crate::dependency::{self, STATE_FAILED};
use crate::job_state::{self, JobState};
use crate::meta::Object;
use crate::{job_demand, queue, text};

/// Bytes of a list of indexes in a line.
const INDEXES_MAX: usize = 60;

/// `state`: Failing or Failed. `lead`: the most relevant failure of its Pods.
pub(super) fn failed(job: &Job, state: JobState, lead: Option<Cause>) -> Cause {
    let Some((status, condition)) = job.status.as_ref().and_then(|status| Some((status, state.condition(status)?)))
    else {
        return Cause::default();
    };
    let (why, message) = (condition.reason.as_str(), condition.message.as_str());
    let retry = command(job, "retry");
    let indexes = status.failed_indexes.as_deref().filter(|indexes| !indexes.is_empty());
    let indexes = indexes.map(|indexes| format!("; failed indexes: {}", text::line(indexes, INDEXES_MAX)));
    let indexes = indexes.unwrap_or_default();
    match (why, lead) {
        ("Cancelled", _) => Cause::new(why, message, format!("Run it again with {retry}.")),
        (job_state::REPLACED, lead) => replaced(job, status, message, lead),
        ("DependencyFailed", _) => Cause::new(why, message, dependency_step(job, status)),
        (reason::DEADLINE_EXCEEDED, lead) => past_deadline(job, status, lead),
        (_, Some(mut lead)) => {
            lead.line += &indexes;
            if let Some((_, rule)) = message.rsplit_once(" rule at index ").filter(|_| why == "PodFailurePolicy") {
                lead.line += &format!("; podFailurePolicy rule {rule} failed the Job");
            }
            lead.next_step += &if needs_new_spec(&lead.reason) {
                " Then submit the Job again.".to_owned()
            } else {
                format!(" Then run {retry}, or submit a corrected Job.")
            };
            lead
        }
        // With IndexComplete, indexes fail without a Pod.
        (_, None) if status.failed == 0 && !status.dependencies.is_empty() => {
            Cause::new(why, format!("indexes failed in a dependency{indexes}"), dependency_step(job, status))
        }
        (_, None) => {
            let step = format!("Read the logs with {}, then run {retry}.", command(job, "logs"));
            Cause::new(why, format!("{message}{indexes}"), step)
        }
    }
}

/// A retry has the same spec, so it would fail in the same way.
fn needs_new_spec(reason: &str) -> bool {
    [reason::OOM_KILLED, reason::START_ERROR, reason::DEADLINE_EXCEEDED].contains(&reason)
}

fn past_deadline(job: &Job, status: &JobStatus, lead: Option<Cause>) -> Cause {
    let active = job.spec.as_ref().and_then(|spec| spec.active_deadline_seconds);
    let execution = status.queue.as_ref().and_then(|_| queue::max_exec_seconds(job.meta()));
    let is_execution = execution.is_some() && (active.is_none() || job_demand::max_run_seconds(job) < active);
    let (seconds, setting, raise) = if is_execution {
        (execution, queue::MAX_EXEC_TIME_LABEL, "that label and submit the Job again")
    } else {
        (active, "activeDeadlineSeconds", "activeDeadlineSeconds (`--timeout` for `job run`) and submit the Job again")
    };
    let seconds = seconds.map(|seconds| format!(" of {seconds}s")).unwrap_or_default();
    let line = format!("exceeded its deadline{seconds} ({setting})");
    let (line, step) = match (&status.waiting, lead) {
        (Some(waiting), lead) => {
            let cause = waiting::reported(job, waiting, lead);
            let step = format!("{} Then run {}, or raise {raise}.", cause.next_step, command(job, "retry"));
            (format!("{line}; at that time: {}", cause.line), step)
        }
        (None, Some(lead)) => {
            (format!("{line}; before that: {}", lead.line), format!("{} Or raise {raise}.", lead.next_step))
        }
        (None, None) => (line, format!("Raise {raise}, or see where it hung: {}.", command(job, "logs"))),
    };
    Cause::new(reason::DEADLINE_EXCEEDED, line, step)
}

fn replaced(job: &Job, status: &JobStatus, message: &str, lead: Option<Cause>) -> Cause {
    let (line, step) = match (&status.waiting, lead) {
        (Some(waiting), lead) => {
            let cause = waiting::reported(job, waiting, lead);
            (format!("{message}; at that time: {}", cause.line), cause.next_step)
        }
        (None, Some(lead)) => (format!("{message}; before that: {}", lead.line), lead.next_step),
        (None, None) => {
            let logs = command(job, "logs");
            (message.to_owned(), format!("See where it hung: {logs}. If it only needs longer, schedule it less often."))
        }
    };
    Cause::new(job_state::REPLACED, line, step)
}

fn dependency_step(job: &Job, status: &JobStatus) -> String {
    let failed = status.dependencies.iter().find(|known| known.state == STATE_FAILED).or(status.dependencies.first());
    let name = failed.map(|known| known.name.clone()).or_else(|| Some(dependency::of(job).first()?.name.clone()));
    let (name, namespace) = (name.unwrap_or_else(|| "DEPENDENCY".to_owned()), job.namespace());
    format!(
        "See `raftsman job why {name} -n {namespace}`. If it failed, `raftsman job retry {name} -n {namespace}` also \
         retries this Job."
    )
}

pub(super) fn terminating(job: &Job) -> Cause {
    let finalizers = job.meta().finalizers.join(", ");
    let step = format!("It is removed when its Pods have stopped and its finalizers are gone: {finalizers}.");
    Cause::new("Terminating", "is being deleted", if finalizers.is_empty() { String::new() } else { step })
}
