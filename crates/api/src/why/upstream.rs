//! Why a Job failed without running: a Job that it depends on did not succeed, or it was not needed.

use proto::batch_v1::{Job, JobStatus, JobVerdict};
use proto::raftsman_v1::JobExplanation;

use super::verdict::Verdict;
use super::{Finding, STEP_MAX, TEXT_MAX, commands, failure, pod_spec, reason, result};
use crate::advice::Command;
use crate::cause::{CauseType, Diagnosed};
use crate::dependency::{self, STATE_FAILED};
use crate::job_changes::uploads;
use crate::job_state::JobState;
use crate::meta::Object;
use crate::quantity::Quantity;
use crate::text;
use crate::time::Instant;

/// The root causes in an explanation, and those that one line or command names.
const ROOTS_MAX: usize = 32;
const NAMED_MAX: usize = 8;

/// `line`: how the direct dependency ended.
pub(super) fn cause(job: &Job, status: &JobStatus, reason: &str, line: &str) -> Finding {
    let is_skipped = Verdict::ended(job) == Some(Verdict::Skipped);
    match &status.root_cause {
        Some(root) if Verdict::stored(root) == Verdict::Skipped => {
            Finding::new(reason, format!("was not needed, because {} has not failed: {}", root.job, root.message), "")
        }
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
        Verdict::Missed if super::verdict::is_paused_or_unknown(root) => "has no result",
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
            let fix = if root.cron_job.is_empty() { "" } else { "--latest" };
            let retry = with_remedy(command("retry"), &[root], fix);
            format!("See {}. Then run {retry}, which also retries this Job.", command("why"))
        }
    }
}

/// Adds the flags that raise the limit at which these runs have failed, or else `fix`.
fn with_remedy(retry: Command, roots: &[&JobVerdict], fix: &str) -> Command {
    let with_reason = |reason: &'static str| roots.iter().filter(move |root| root.reason == reason);
    let memory = with_reason(reason::OOM_KILLED).filter_map(|root| failure::memory_limit(*root)).max();
    let timeout =
        with_reason(reason::DEADLINE_EXCEEDED).filter_map(|root| root.diagnosis().count(CauseType::JobDeadline)).max();
    retry
        .option("--memory", memory.map(|limit| Quantity::bytes(limit.saturating_mul(2))))
        .option("--timeout", timeout.map(commands::doubled))
        .words(if memory.is_none() && timeout.is_none() { fix } else { "" })
}

/// Explains a blocked Job by `roots`, the attempts at which its repair has to start now. Without any, the stored cause stays.
pub fn set_root_causes(explained: &mut JobExplanation, job: &Job, roots: &[&Job], now: Instant) {
    let judged = roots.iter().take(ROOTS_MAX).map(|root| (*root, super::verdict::of(root, now)));
    let mut judged: Vec<(&Job, JobVerdict)> = judged.collect();
    // Only the named Jobs get changes, and a cancelled one is retried only if it is named.
    let limits = [reason::OOM_KILLED, reason::DEADLINE_EXCEEDED, reason::RUN_DEADLINE_EXCEEDED];
    judged.sort_by_key(|(_, it)| {
        (Verdict::stored(it) != Verdict::Cancelled, !limits.contains(&&*it.reason), Verdict::stored(it))
    });
    explained.root_causes = judged.iter().map(|(_, verdict)| verdict.clone()).collect();
    let Some((first, verdict)) = judged.first().filter(|(_, it)| Verdict::stored(it) != Verdict::Replaced) else {
        return;
    };
    let retry = repair(&judged);
    let why = commands::command("why", job.namespace(), (first.name(), first.uid()));
    let step = match roots.len() {
        _ if Verdict::stored(verdict) == Verdict::Blocked => {
            format!("What blocked {} has been run again since. Run {retry}.", first.name())
        }
        1 => format!("See {why}. Then run {retry}, which also retries this Job."),
        count => {
            let names = Vec::from_iter(judged.iter().take(NAMED_MAX).map(|(root, _)| root.name())).join(", ");
            let more = if count > NAMED_MAX { ", ..." } else { "" };
            explained.message = text::line(&format!("blocked by {count} Jobs: {names}{more}"), TEXT_MAX);
            explained
                .notes
                .extend(judged.iter().map(|(_, it)| text::line(&format!("{} {}", it.job, outcome(it)), TEXT_MAX)));
            format!("See {why}, and likewise the others. Then run {retry}, which retries all of them and this Job.")
        }
    };
    explained.next_step = text::line(&step, STEP_MAX);
    if explained.root_cause.as_ref().is_some_and(|stored| roots.iter().all(|root| root.uid() != stored.uid)) {
        explained.root_cause = Some(verdict.clone());
    }
}

/// One retry for all `roots`. It names the first, and those that need the same changes.
fn repair(roots: &[(&Job, JobVerdict)]) -> Command {
    let (first, verdict) = &roots[0];
    let is_alike = |(root, it): &&(&Job, JobVerdict)| it.reason == verdict.reason && uploads(root) == uploads(first);
    let alike: Vec<&JobVerdict> = roots.iter().filter(is_alike).take(NAMED_MAX).map(|(_, it)| it).collect();
    let retry = match alike[..] {
        [_] => commands::retry(first),
        _ => alike
            .iter()
            .fold(Command::new("raftsman job retry"), |retry, it| retry.arg(&it.job))
            .flag("-n", first.namespace()),
    };
    let limit = pod_spec(first).and_then(|pod| pod.run_deadline_seconds);
    let limit = limit.filter(|_| verdict.reason == reason::RUN_DEADLINE_EXCEEDED);
    let raised = with_remedy(retry.clone(), &alike, "").option("--task-timeout", limit.map(commands::doubled));
    if raised != retry {
        // The other causes may need a fix.
        return raised.words(if alike.len() < roots.len() && commands::takes_template(first) {
            "--latest"
        } else {
            ""
        });
    }
    let needs_fix = commands::takes_template(first) || Verdict::stored(verdict) == Verdict::Failed;
    if needs_fix { retry.words(&commands::fix_flags(first)) } else { retry }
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
    if JobState::Failed.condition(status).is_some_and(|failed| failed.diagnosis().has(CauseType::DifferentRows)) {
        let retry = commands::retry(job).words("--latest");
        return format!("Give both CronJobs the same rows in the same order. Then run {retry}.");
    }
    let Some(name) = direct(job, status) else { return String::new() };
    let command = |verb| commands::command(verb, job.namespace(), (&name, ""));
    // The dependency has succeeded, but without outputs or indexes that this Job needs. A plain retry would be rejected.
    if Verdict::ended(job) == Some(Verdict::Failed) && status.failed_indexes().is_empty() {
        let rerun = command("retry").words("--rerun");
        return format!("See {}. To repeat it, and this Job after it, run {rerun}.", command("why"));
    }
    format!("See {}. If it failed by itself, {} also retries this Job.", command("why"), command("retry"))
}
