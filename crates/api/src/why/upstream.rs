//! Why a Job failed without running: a Job that it depends on did not succeed, or it was not needed.

use proto::batch_v1::{Job, JobStatus, JobVerdict};

use super::verdict::Verdict;
use super::{Finding, commands, failure, reason, result};
use crate::cause::{CauseType, Diagnosed};
use crate::dependency::{self, STATE_FAILED};
use crate::meta::Object;
use crate::quantity::Quantity;

/// `line`: how the direct dependency ended.
pub(super) fn cause(job: &Job, status: &JobStatus, reason: &str, line: &str) -> Finding {
    let is_skipped = Verdict::ended(job) == Some(Verdict::Skipped);
    match &status.root_cause {
        Some(root) if Verdict::stored(root) == Verdict::Succeeded => {
            Finding::new(reason, format!("was not needed, because {} succeeded", root.job), "")
        }
        Some(root) => {
            let line = if status.dependencies.iter().any(|known| known.name == root.job) {
                format!("The Job {} that this one depends on {}", root.job, outcome(root))
            } else {
                format!("blocked by {}, which {}", root.job, outcome(root))
            };
            let indexes =
                if reason == reason::DEPENDENCY_FAILED { String::new() } else { result::failed_indexes(status) };
            Finding::new(reason, line + &indexes, root_step(job, status, root))
        }
        None if is_skipped => Finding::new(reason, format!("was not needed: {line}"), ""),
        None => Finding::new(reason, line, direct_step(job, status)),
    }
}

fn outcome(root: &JobVerdict) -> String {
    let how = match Verdict::stored(root) {
        Verdict::Cancelled => return "was cancelled".to_owned(),
        Verdict::Replaced => "was replaced",
        Verdict::Missed => "was missed",
        Verdict::Rejected => "was rejected",
        _ => "failed",
    };
    if root.message.is_empty() { how.to_owned() } else { format!("{how}: {}", root.message) }
}

fn root_step(job: &Job, status: &JobStatus, root: &JobVerdict) -> String {
    let (namespace, verdict) = (job.namespace(), Verdict::stored(root));
    let command = |verb| commands::command(verb, namespace, (&root.job, &root.uid));
    let has_no_job = matches!(verdict, Verdict::Missed | Verdict::Rejected);
    match commands::backfill(namespace, root).filter(|_| has_no_job || verdict == Verdict::Replaced) {
        Some(backfill) => {
            let first = if verdict == Verdict::Rejected { "Remove the cause, and run" } else { "Run" };
            format!("{first} that time again: {backfill}. {}", after_backfill(job, status, root))
        }
        None if has_no_job => format!("Create the Job {}. {}", root.job, after_backfill(job, status, root)),
        None => {
            let memory = failure::memory_limit(root).filter(|_| root.reason == reason::OOM_KILLED);
            let timeout =
                root.diagnosis().count(CauseType::JobDeadline).filter(|_| root.reason == reason::DEADLINE_EXCEEDED);
            let retry = command("retry")
                .option("--memory", memory.map(|limit| Quantity::bytes(limit.saturating_mul(2))))
                .option("--timeout", timeout.map(commands::doubled));
            format!("See {}. Then run {retry}, which also retries this Job.", command("why"))
        }
    }
}

/// A retry has to start at the Job that depends on the root directly.
fn after_backfill(job: &Job, status: &JobStatus, root: &JobVerdict) -> String {
    match direct(job, status) {
        Some(name) if name != root.job => {
            format!("Then continue with the next step of {}.", commands::command("why", job.namespace(), (&name, "")))
        }
        _ => format!("Then run {}.", commands::retry(job)),
    }
}

/// The name of the dependency that failed. Its UID may be that of a retry, whose name the status does not have.
fn direct(job: &Job, status: &JobStatus) -> Option<String> {
    let failed = status.dependencies.iter().find(|known| known.state == STATE_FAILED).or(status.dependencies.first());
    failed.map(|known| known.name.clone()).or_else(|| Some(dependency::of(job).first()?.name.clone()))
}

/// Without a root cause.
fn direct_step(job: &Job, status: &JobStatus) -> String {
    let Some(name) = direct(job, status) else { return String::new() };
    let command = |verb| commands::command(verb, job.namespace(), (&name, ""));
    // The dependency has succeeded, but without outputs or indexes that this Job needs. A plain retry would be rejected.
    if Verdict::ended(job) == Some(Verdict::Failed) && status.failed_indexes().is_empty() {
        let rerun = command("retry").words("--rerun");
        return format!("See {}. To repeat it, and this Job after it, run {rerun}.", command("why"));
    }
    format!("See {}. If it failed by itself, {} also retries this Job.", command("why"), command("retry"))
}
