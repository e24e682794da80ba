//! Why a Job has failed or is being deleted.

use proto::batch_v1::{Job, JobFailure, JobStatus};

use super::commands::{self, logs, retry};
use super::{Finding, failure, memory, pod_spec, reason, upstream, usage, waiting};
use crate::advice::Command;
use crate::cause::{CauseType, Diagnosed};
use crate::cron_backfill::progress;
use crate::job_state::{self, JobState};
use crate::meta::Object;
use crate::quantity::Quantity;
use crate::{job_demand, queue, text};

/// Bytes of a list of indexes in a line.
const INDEXES_MAX: usize = 60;
/// Further causes that a line names.
const ALSO_MAX: usize = 2;

/// Empty unless a person has waived some of the work. `state`: Succeeding or Complete.
pub(super) fn succeeded(job: &Job, state: JobState) -> Finding {
    let Some(status) = &job.status else { return Finding::default() };
    if let Some(accepted) = state.condition(status).filter(|end| end.reason == reason::ACCEPTED) {
        return Finding::new(reason::ACCEPTED, &accepted.message, "");
    }
    if status.skipped_indexes.is_empty() {
        return Finding::default();
    }
    let line = format!("completed without the skipped indexes {}", text::line(&status.skipped_indexes, INDEXES_MAX));
    Finding::new(reason::INDEXES_SKIPPED, line, "")
}

/// `state`: Failing or Failed. `lead`: the most relevant failure of its Pods.
pub(super) fn failed(job: &Job, state: JobState, lead: Option<Finding>) -> Finding {
    let Some((status, condition)) = job.status.as_ref().and_then(|status| Some((status, state.condition(status)?)))
    else {
        return Finding::default();
    };
    let (why, message) = (condition.reason.as_str(), condition.message.as_str());
    let (indexes, typed) = (failed_indexes(status), condition.diagnosis());
    let also = further_causes(job, status, lead.is_some());
    let mut cause = match (why, lead) {
        ("Cancelled", _) if typed.has(CauseType::Withdrawn) => {
            let step = "The earlier result stands. To run it after all, repeat the command that created it.";
            return Finding::new(reason::CANCELLED_BEFORE_START, message, step).because(&typed);
        }
        ("Cancelled", _) if job.annotation(crate::rerun::ANNOTATION).is_some() && progress::name_of(job).is_some() => {
            let step = format!(
                "To resume the whole rerun, repeat its command. To run only this Job and the steps after it, use {}.",
                retry(job)
            );
            return Finding::new(why, message, step).because(&typed);
        }
        ("Cancelled", _) => {
            return Finding::new(why, message, format!("Run it again with {}.", retry(job))).because(&typed);
        }
        (job_state::REPLACED, lead) => replaced(job, status, message, lead),
        _ if why == reason::DEPENDENCY_FAILED || status.root_cause.is_some() => {
            return upstream::cause(job, status, why, message).because(&typed);
        }
        (reason::DEADLINE_EXCEEDED, _) if typed.has(CauseType::QueueRunLimit) => {
            past_queue_limit(job, message).because(&typed)
        }
        (reason::DEADLINE_EXCEEDED, lead) => past_deadline(job, status, lead),
        (_, Some(mut lead)) => {
            if !indexes.is_empty() && lead.line.ends_with('.') && !lead.line.ends_with("..") {
                lead.line.pop();
            }
            lead.line += &indexes;
            if let Some(rule) = typed.count(CauseType::PolicyRule) {
                lead.line += &format!("; podFailurePolicy rule {rule} failed the Job");
                lead = lead.because(&typed);
            }
            lead.next_step += &repair(job, &lead.reason, &also);
            lead.next_step += &correct_rows(job, &lead.reason);
            lead
        }
        // With IndexComplete, indexes fail without a Pod.
        (_, None) if status.failed == 0 && !status.dependencies.is_empty() => {
            return upstream::cause(job, status, why, &format!("indexes failed in a dependency{indexes}"));
        }
        (_, None) => {
            let step = format!("Read the logs with {}, then run {}.", logs(job), retry(job));
            Finding::new(why, format!("{message}{indexes}"), step)
        }
    };
    for other in also.iter().take(ALSO_MAX) {
        cause.line += &format!("; also {}", failure::note(job, other));
    }
    cause
}

/// Such as `; failed indexes: 1-3`.
pub(super) fn failed_indexes(status: &JobStatus) -> String {
    let indexes = status.failed_indexes.as_deref().filter(|indexes| !indexes.is_empty());
    indexes.map(|indexes| format!("; failed indexes: {}", text::line(indexes, INDEXES_MAX))).unwrap_or_default()
}

/// What contributed to the failure apart from its leading cause. Failures of indexes that succeeded later did not.
fn further_causes<'a>(job: &'a Job, status: &'a JobStatus, has_lead: bool) -> Vec<&'a JobFailure> {
    let is_per_index = job.spec.as_ref().is_some_and(|spec| spec.backoff_limit_per_index.is_some());
    let is_notable = |group: &JobFailure| {
        [reason::OOM_KILLED, reason::UNHEALTHY].contains(&&*group.reason) || failure::is_preemption(group)
    };
    let others = failure::causes(job).skip(has_lead.into());
    let others = others.filter(|it| it.decisive_pods > 0 || (!is_per_index && !it.ignored && is_notable(it)));
    let mut all: Vec<&JobFailure> = others.chain(status.incidents.iter().filter(|it| it.decisive_pods > 0)).collect();
    all.sort_by_key(|group| !is_notable(group));
    all
}

/// A sentence, with a leading space, for a sweep whose task may have failed because of its row.
fn correct_rows(job: &Job, lead: &str) -> String {
    let is_invalid = failure::causes(job).take(1).any(|group| group.diagnosis().has(CauseType::InvalidParameters));
    if crate::repair::rows::table(job).is_none() || !(is_invalid || lead == reason::ERROR) {
        return String::new();
    }
    " If a row is wrong, give the retry the corrected table with the sweep's --each flags, or give up its task with \
     --skip-index."
        .to_owned()
}

/// The sentence that follows the remedy for the leading cause.
fn repair(job: &Job, lead: &str, also: &[&JobFailure]) -> String {
    if let Some(step) = failure::causes(job).take(1).find_map(|group| memory::repair(job, group)) {
        return step;
    }
    let more_memory = |group: &JobFailure| {
        let memory = Quantity::bytes(usage::more_memory(job, group)?);
        Some(retry(job).flag("--memory", memory).option("--container", commands::container(job, group)))
    };
    let oom_kill = failure::causes(job).take(1).chain(also.iter().copied()).find_map(more_memory);
    let fix = commands::fix_flags(job);
    // Wrappers such as that of `--python` exit with 125 if they cannot start the command.
    let is_setup = lead == reason::ERROR && failure::causes(job).take(1).any(|it| it.exit_code == Some(125));
    match (lead, oom_kill) {
        (reason::OOM_KILLED, Some(retry)) => format!(
            " With --max-memory, tasks get more by themselves. To repeat the failed work with more memory, run {retry}."
        ),
        (reason::STALLED, _) => {
            let seconds = failure::causes(job).next().and_then(|lead| lead.diagnosis().count(CauseType::StallDeadline));
            let longer = seconds.map_or("DURATION".to_owned(), commands::doubled);
            format!(" If it is only quiet for longer, run {}.", retry(job).flag("--stall-timeout", longer))
        }
        (reason::RUN_DEADLINE_EXCEEDED, _) => {
            let seconds = pod_spec(job).and_then(|pod| pod.run_deadline_seconds);
            let longer = seconds.map_or("DURATION".to_owned(), commands::doubled);
            format!(" If it only needs longer, run {}.", retry(job).flag("--task-timeout", longer))
        }
        (reason::DEADLINE_EXCEEDED, _)
            if failure::causes(job).take(1).any(|it| failure::is_at_queue_limit(job, it)) =>
        {
            format!(" Then run {}, which also takes --task-timeout.", retry(job))
        }
        // The remedy names its own retry.
        _ if failure::causes(job).take(1).any(|it| it.diagnosis().has(CauseType::CheckpointMissing)) => String::new(),
        (_, None) if commands::takes_template(job) => {
            format!(" Then run {}, which uses the CronJob's current template.", retry(job).words(&fix))
        }
        // `correct_rows` has the advice.
        _ if failure::causes(job).take(1).any(|it| it.diagnosis().has(CauseType::InvalidParameters)) => String::new(),
        // A retry cannot change the command or the Pod's own deadline.
        _ if (lead == reason::START_ERROR || is_setup) && !fix.is_empty() => {
            format!(
                " If an uploaded file is wrong, fix it and run {}. Otherwise submit the Job again.",
                retry(job).words(&fix)
            )
        }
        (reason::START_ERROR, _) => {
            format!(" Then submit the Job again. If the image is wrong, add --image to {}.", retry(job))
        }
        (reason::OOM_KILLED | reason::DEADLINE_EXCEEDED, _) => " Then submit the Job again.".to_owned(),
        _ if lead.starts_with("OutOf") && pod_spec(job).is_some_and(|pod| !pod.node_name.is_empty()) => {
            " Then submit the Job again.".to_owned()
        }
        (_, Some(retry)) => format!(" If the OOM kill caused it, retry with more memory: {retry}."),
        // The functions of a script are not among its uploaded files.
        (reason::ERROR, None) if job.label(failure::EXECUTOR_LABEL).is_some() => {
            " Then run the Python code again. With name= and resume=True, only the calls without a result run."
                .to_owned()
        }
        (reason::ERROR | crate::files::COLLECT_FAILED | crate::files::UNAVAILABLE, None) if !fix.is_empty() => {
            format!(
                " Then run {} in the project's directory. Without --upload, it runs the old files.",
                retry(job).words(&fix)
            )
        }
        (_, None) => format!(" Then run {}, or submit a corrected Job.", retry(job)),
    }
}

fn past_queue_limit(job: &Job, message: &str) -> Finding {
    let mut incidents = job.status.iter().flat_map(|status| &status.incidents);
    if let Some(refusal) = incidents.find(|it| it.reason == crate::checkpoint::NOT_CONTINUED) {
        let rule = "It continues only if it saves in its checkpoint directory, for example on SIGTERM or --signal";
        let step = format!("{rule}, and up to --max-continuations. {} resumes it.", retry(job));
        return Finding::new(reason::DEADLINE_EXCEEDED, failure::describe(refusal), step);
    }
    let queue = queue::of_job(job).map_or("QUEUE", |place| &place.name);
    let step = format!(
        "See how far it got: {}. If it only needs longer, add --timeout to {}, up to the max-run-time in {}. Only \
         an administrator can raise that. A Job with --checkpoint continues past it.",
        logs(job),
        retry(job),
        Command::on("raftsman queue show", queue, job.namespace())
    );
    Finding::new(reason::DEADLINE_EXCEEDED, message.trim_start_matches("Job "), step)
}

fn past_deadline(job: &Job, status: &JobStatus, lead: Option<Finding>) -> Finding {
    let active = job.spec.as_ref().and_then(|spec| spec.active_deadline_seconds);
    let execution = status.queue.as_ref().and_then(|_| queue::max_exec_seconds(job.meta()));
    let is_execution = execution.is_some() && (active.is_none() || job_demand::max_run_seconds(job) < active);
    let (seconds, setting) =
        if is_execution { (execution, queue::MAX_EXEC_TIME_LABEL) } else { (active, "activeDeadlineSeconds") };
    let raise = match seconds.filter(|_| !is_execution) {
        Some(seconds) => format!("raise {setting}: {}", retry(job).flag("--timeout", commands::doubled(seconds))),
        None => format!("raise {setting} and submit the Job again"),
    };
    let mut causes = Vec::from_iter(seconds.filter(|_| !is_execution).map(|it| CauseType::JobDeadline.counted(it)));
    let seconds = seconds.map(|seconds| format!(" of {seconds}s")).unwrap_or_default();
    let line = format!("exceeded its deadline{seconds} ({setting})");
    let is_array = job.spec.as_ref().and_then(|spec| spec.completions) > Some(1);
    let (line, step) = match (status.waiting.as_ref().filter(|_| super::files::late_wait(status).is_none()), lead) {
        (Some(waiting), lead) => {
            let cause = waiting::reported(job, waiting, lead);
            causes.extend(cause.causes);
            let image = if waiting.reason.contains("Image") { ", with --image if the image is wrong" } else { "" };
            let fix = if commands::takes_template(job) { commands::fix_flags(job) } else { String::new() };
            let step = format!(
                "{} Then run {}{image}. If it only needs longer, {raise}.",
                cause.next_step,
                retry(job).words(&fix)
            );
            (format!("{line}; at that time: {}", cause.line), step)
        }
        (None, Some(lead)) => (
            format!("{line}; before that: {}", lead.line),
            format!("{} If it only needs longer, {raise}.", lead.next_step),
        ),
        (None, None) if is_array => (line, format!("To finish the remaining tasks, {raise}.")),
        (None, None) => (line, format!("See where it hung: {}. If it only needs longer, {raise}.", logs(job))),
    };
    let scope = " The deadline covers all tasks together; to limit each one, use --task-timeout (runDeadlineSeconds).";
    Finding { causes, ..Finding::new(reason::DEADLINE_EXCEEDED, line, if is_array { step + scope } else { step }) }
}

fn replaced(job: &Job, status: &JobStatus, message: &str, lead: Option<Finding>) -> Finding {
    let (line, step) = match (&status.waiting, lead) {
        (Some(waiting), lead) => {
            let cause = waiting::reported(job, waiting, lead);
            (format!("{message}; at that time: {}", cause.line), cause.next_step)
        }
        (None, Some(lead)) => (format!("{message}; before that: {}", lead.line), lead.next_step),
        (None, None) => {
            let longer =
                "If it only needs longer, schedule it less often, or change concurrencyPolicy from Replace to Forbid.";
            (message.to_owned(), format!("See where it hung: {}. {longer}", logs(job)))
        }
    };
    Finding::new(job_state::REPLACED, line, step)
}

pub(super) fn terminating(job: &Job) -> Finding {
    let finalizers = job.meta().finalizers.join(", ");
    let step = format!("It is removed when its Pods have stopped and its finalizers are gone: {finalizers}.");
    Finding::new("Terminating", "is being deleted", if finalizers.is_empty() { String::new() } else { step })
}
