//! Running a Job again.
//!
//! ```text
//!  extract     Failed, 3 of 5           extract-r1     begins with 3 of 5
//!  transform   failed because of it     transform-r1   waits for extract, which now means extract-r1
//!  load        failed because of that   load-r1        waits for transform
//!  cleanup     ran when load Finished   cleanup-r1     starts over, and waits for load
//! ```
//!
//! How a Job ended is never taken back, so another Job goes on in its place. Its status names the first one in `retryOf`. The others
//! know it by that name.

mod followers;
mod inputs;
mod names;
pub mod roots;
mod scope;
pub mod services;
pub mod template;

use std::collections::BTreeMap;
use std::ops::Deref;

use proto::batch_v1::{Job, JobDependencyStatus, JobFailure, JobStatus};
use proto::meta_v1::ObjectMeta;

pub(crate) use followers::runs_as_one;
use followers::{Affected, affected, links};
pub use followers::{blockers, unstarted_followers, upstream_names};
use inputs::Upstream;
pub(crate) use names::Names;
use names::number;
pub use names::{earlier_names, is_earlier_name, number_in};
pub use scope::{Current, Scope};

use super::generated;
use super::state::{JobState, ended_at, other_manager};
use crate::advice::Command;
use crate::cron_backfill::progress;
use crate::meta::Object;
use crate::repair::tasks;
use crate::time::Instant;
use crate::{checkpoint, cron_slot, dependency, lineage, rerun};

/// What kubectl has applied to the Job before, which says nothing of its retry.
pub(crate) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// On a retry, its own UID: a newer Job has taken the name of its first attempt. Any other value is ignored.
pub const NAME_REUSED: &str = "raftsman.io/name-reused";

/// On a retry, the UID of its first attempt. Servers before 0.5.0 did not set it.
pub(crate) const FIRST_ATTEMPT: &str = "raftsman.io/first-attempt-uid";

/// The reason of the condition [`cron_slot::CONDITION`] while an earlier attempt of the Job still runs.
pub const WAITING_FOR_ATTEMPT: &str = crate::why::reason::WAITING_FOR_ATTEMPT;

/// Why a Job cannot run again.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The attempt that is meant, and its state.
    #[error("{0} is {1}, and only a failed Job can be retried; wait until it has finished, or cancel it")]
    Unfinished(String, &'static str),
    /// The attempt that is meant.
    #[error("{0} is Complete, and only a failed Job can be retried; use --rerun to repeat it")]
    Complete(String),
    /// The attempt that is meant.
    #[error("{0} is being deleted")]
    Deleting(String),
    /// The attempt that is meant, and its controller.
    #[error("{0} is managed by {1}")]
    Managed(String, String),
    /// The first failure of its chain.
    #[error("it failed because its dependency {0} failed; retry {0}, which also retries this Job")]
    Blocked(String),
    /// The name that now means another Job, whose dependents would take the retry for that Job's.
    #[error("a newer Job is named {0}; retry or delete that one")]
    NameReused(String),
}

/// What a retry creates.
#[derive(Debug)]
pub struct Plan {
    /// The new Jobs, starting with that of the named one.
    pub retries: Vec<Job>,
    /// The failures that decided the result of the named Job's latest attempt.
    pub failures: Vec<JobFailure>,
    /// What the new Jobs do not repair.
    pub warnings: Vec<String>,
}

/// The name by which others know a Job: that of the one that it runs again, or its own.
pub fn known_as(job: &Job) -> &str {
    match job.status.as_ref().map_or("", |status| &status.retry_of) {
        "" => job.name(),
        first => first,
    }
}

/// Whether the name of this retry's first attempt has been used for a newer Job. It never means this retry again.
pub fn is_name_reused(retry: &Job) -> bool {
    retry.annotation(NAME_REUSED) == Some(retry.uid())
}

/// Makes [`is_name_reused`] true.
pub fn mark_name_reused(retry: &mut Job) {
    let meta = retry.metadata.get_or_insert_default();
    meta.annotations.insert(NAME_REUSED.to_owned(), meta.uid.clone());
}

/// Whether two attempts that are known by one name continue different Jobs of that name. `false` if either does not record it.
pub fn are_unrelated(one: &Job, other: &Job) -> bool {
    first_attempt_uid(one).zip(first_attempt_uid(other)).is_some_and(|(one, other)| one != other)
}

/// Whether two attempts continue the same Job. `false` if either does not record it.
pub fn are_related(one: &Job, other: &Job) -> bool {
    first_attempt_uid(one).is_some_and(|uid| Some(uid) == first_attempt_uid(other))
}

/// The UID of the Job that `job` continues, or its own. `None` for a backfill's rerun, and for a retry that a server before
/// 0.5.0 created.
pub fn first_attempt_uid(job: &Job) -> Option<&str> {
    if known_as(job) == job.name() { Some(job.uid()) } else { job.annotation(FIRST_ATTEMPT) }
}

/// Marks a new retry if `holder`, which has the name of its first attempt, was created since the retry was planned.
pub fn mark_if_taken(retry: &mut Job, holder: &Job) {
    if are_unrelated(retry, holder) {
        mark_name_reused(retry);
    }
}

/// The warning for a retry of an earlier Job of this name.
pub fn name_taken_back(name: &str) -> String {
    format!("a newer Job {name} was deleted, and its name now means this retry of the earlier one")
}

/// The Job that a name means: the latest retry of `first`, which has that name, or `first` itself. `asked`: when the Job was made that
/// depends on it. A withdrawn attempt counts only if there is no other.
pub fn latest<J: Deref<Target = Job>>(first: Option<J>, retries: Vec<J>, asked: Option<Instant>) -> Option<J> {
    let made = first.as_deref().map(|first| first.created_at());
    let counts = |retry: &J| match made {
        _ if is_name_reused(retry) => false,
        // Servers before 0.5.0 left no mark when the name was reused.
        Some(made) => retry.created_at() >= made,
        // What had ended by then belongs to an earlier run. The Job that is meant is still to come.
        None => ended_at(retry).is_none_or(|ended| Some(ended) >= asked),
    };
    let newest = retries.into_iter().filter(counts).max_by_key(|retry| (!rerun::is_withdrawn(retry), order(retry)));
    let first_stands = first.as_deref().is_some_and(|first| !rerun::is_withdrawn(first));
    newest.filter(|newest| !first_stands || !rerun::is_withdrawn(newest)).or(first)
}

/// The Job that `dependent` means by a name: the [`latest`], or a later attempt that withdraws it.
pub fn meant_by<J: Deref<Target = Job> + Clone>(dependent: &Job, first: Option<J>, retries: Vec<J>) -> Option<J> {
    let newest = first.iter().chain(&retries).max_by_key(|attempt| order(attempt));
    let has_work = || first.iter().chain(&retries).any(|attempt| rerun::has_run_since(attempt, dependent));
    match newest.filter(|newest| rerun::withdraws(newest, dependent) && !has_work()) {
        Some(withdrawn) => Some(withdrawn.clone()),
        None => latest(first, retries, dependent.created_at()),
    }
}

/// Sorts the retries of one Job, the earliest first. Those of an earlier Job of the name come before all others.
pub fn order(retry: &Job) -> (Option<Instant>, u64) {
    (retry.created_at().filter(|_| !is_name_reused(retry)), number(retry))
}

/// The Jobs of a namespace by the names by which others know them: of each the latest retry.
pub fn by_name<'a>(jobs: impl IntoIterator<Item = &'a Job>) -> BTreeMap<&'a str, &'a Job> {
    let mut tries: BTreeMap<&str, (Option<&Job>, Vec<&Job>)> = BTreeMap::new();
    for job in jobs {
        let (first, retries) = tries.entry(known_as(job)).or_default();
        match known_as(job) == job.name() {
            true => *first = Some(job),
            false => retries.push(job),
        }
    }
    let meant = tries.into_iter().map(|(name, (first, retries))| Some((name, latest(first, retries, None)?)));
    meant.flatten().collect()
}

/// The attempt from which a retry of `named` continues. `jobs` include all that are related to it. `rerun`: it may have succeeded.
///
/// # Errors
/// Why it cannot run again.
pub fn start<'a>(named: &'a Job, jobs: &'a [Job], rerun: bool) -> Result<&'a Job, Error> {
    let meant = by_name(jobs);
    let attempts = jobs.iter().filter(|job| known_as(job) == known_as(named));
    let start = match meant.get(known_as(named)) {
        Some(newer) if is_name_reused(named) => return Err(Error::NameReused(newer.name().to_owned())),
        Some(latest) => *latest,
        None => attempts.max_by_key(|job| order(job)).unwrap_or(named),
    };
    let subject = if start.name() == named.name() { "it".to_owned() } else { format!("its retry {}", start.name()) };
    match (JobState::of(start), start.spec.as_ref().and_then(other_manager)) {
        (state, _) if !state.is_finished() => {
            let blocked =
                crate::why::lost_pod::describe(start).map(|(wait, step)| format!("{subject} {wait}. {step} The Job"));
            return Err(Error::Unfinished(blocked.unwrap_or(subject), state.word()));
        }
        (JobState::Complete, _) if !rerun => return Err(Error::Complete(subject)),
        _ if start.is_deleting() => return Err(Error::Deleting(subject)),
        (_, Some(manager)) => return Err(Error::Managed(subject, manager.to_owned())),
        _ => {}
    }
    let cause_of = |job: &Job| {
        links(job).iter().filter(|link| link.has_blocked()).find_map(|link| {
            let other = meant.get(link.on.name.as_str()).copied();
            other.filter(|other| link.is_on(other) && JobState::of(other) == JobState::Failed)
        })
    };
    // The first failure of the chain, because a retry of any later one would be rejected too.
    let root = std::iter::successors(cause_of(start), |job| cause_of(job)).take(meant.len()).last();
    root.map_or(Ok(start), |root| Err(Error::Blocked(known_as(root).to_owned())))
}

/// Those of the `deleted` Jobs that would run again with `start`, the nearest first. No Job in `jobs` has their names.
pub fn deleted_followers<'a>(start: &'a Job, jobs: &'a [Job], deleted: &'a [Job], rerun: bool) -> Vec<&'a Job> {
    let scope = Scope { rerun, ..Scope::default() };
    let by_uid: BTreeMap<&str, &Job> = deleted.iter().map(|job| (job.uid(), job)).collect();
    repeated(start, jobs, deleted, &scope).iter().filter_map(|job| by_uid.get(job.uid()).copied()).collect()
}

/// The attempts among `jobs` and `deleted` that run again with `start`, in the order of [`Plan::retries`].
pub fn repeated<'a>(start: &'a Job, jobs: &'a [Job], deleted: &'a [Job], scope: &'a Scope) -> Vec<&'a Job> {
    affected(start, jobs, deleted, scope).jobs
}

/// Whether the attempt has not finished and runs nothing. A retry cancels such an attempt, and waits for any other.
pub fn is_idle(job: &Job) -> bool {
    let has_start_time = job.status.as_ref().is_some_and(|status| status.start_time.is_some());
    !JobState::of(job).is_finished() && (!has_start_time || rerun::is_rejected(job))
}

/// Runs `start` again, with those of `jobs` that failed or ran because of it. In a rerun, all of them start over.
pub fn plan_in(start: &Job, jobs: &[Job], scope: &Scope) -> Plan {
    let meant = by_name(jobs);
    let Affected { jobs: chosen, start_over, repeat_indexes } = affected(start, jobs, &[], scope);
    let names = Names::new(jobs);
    let repeated: BTreeMap<&str, &Job> = chosen.iter().map(|job| (known_as(job), *job)).collect();
    let upstream = Upstream { current: &scope.upstream, meant: &meant, repeated: &repeated };
    let mut warnings: Vec<String> = meant.values().filter_map(|job| warning(job, &upstream)).collect();
    if is_name_reused(start) {
        warnings.push(name_taken_back(known_as(start)));
    }
    let mut retries = Vec::new();
    for &job in &chosen {
        let mut next = retry(job, names.next(job), upstream.inherited(job), start_over.contains(job.uid()));
        if let Some(cron_job) = scope.template_for(job) {
            template::renew(&mut next, cron_job);
            warnings.extend(template::lost_progress(job, &next, cron_job));
        }
        if repeat_indexes.contains(job.uid()) {
            tasks::repeat(&mut next, &scope.indexes);
        }
        // The retry of a rerun's attempt continues that work, so cancelling it discredits no earlier result either.
        if (scope.replaces_result() || rerun::is_attempt(start)) && rerun::takes_over(job) {
            if scope.replaces_result() || progress::name_of(job) != progress::name_of(start) {
                progress::remove_from(&mut next.metadata.get_or_insert_default().labels);
            }
            rerun::mark(&mut next, &format!("{}/{}", start.uid(), names.next(start)));
            rerun::inherit_wait(&mut next, job);
        }
        let keeps_checkpoint = scope.keeps_checkpoint && job.uid() == start.uid();
        warnings.extend(keep_work(job, &mut next, &upstream, keeps_checkpoint));
        if repeat_indexes.contains(job.uid()) {
            let renewed = |name: &str| repeated.get(name).copied().filter(|job| repeat_indexes.contains(job.uid()));
            lineage::forget_repeated(&mut next, renewed);
        }
        retries.push(next);
    }
    Plan { retries, failures: decisive_failures(start), warnings }
}

/// Records what the work that `next` inherits from `job` was made from, and warns if that has been replaced.
fn keep_work(job: &Job, next: &mut Job, upstream: &Upstream<'_>, keeps_checkpoint: bool) -> Vec<String> {
    let path = |job: &Job| Some(checkpoint::of_job(job.spec.as_ref()?)?.path.clone());
    let (name, replaced, is_moved) = (next.name().to_owned(), upstream.replaced(job), path(job) != path(next));
    let (status, mut warnings) = (next.status.get_or_insert_default(), Vec::new());
    let obstacle = match &replaced {
        _ if is_moved => Some("its path has changed".to_owned()),
        Some(input) if !keeps_checkpoint => Some(format!("the result of {input} has been replaced")),
        _ => None,
    };
    if let Some(why) = obstacle
        && status.checkpoints.take().is_some()
    {
        warnings.push(format!("{name} starts without the checkpoint of {}, because {why}", job.name()));
    }
    let success = job.status.as_ref().and_then(|status| JobState::Complete.condition(status));
    if status.succeeded > 0 && success.is_some_and(|success| success.reason == crate::why::reason::ACCEPTED) {
        warnings.push(format!("{name} counts the other tasks as succeeded, because {} was accepted", job.name()));
    }
    if status.succeeded > 0 || status.checkpoints.is_some() {
        status.lineage = lineage::kept(job);
        let rerun = Command::on("raftsman job retry", known_as(job), job.namespace()).words("--rerun");
        warnings.extend(replaced.map(|input| {
            format!("{name} keeps work that was computed from a replaced result of {input}; when it has finished, renew it with {rerun}")
        }));
    }
    warnings
}

/// The failures that choose the container to change. One that was overcome must not.
pub fn decisive_failures(job: &Job) -> Vec<JobFailure> {
    let status = job.status.iter().filter(|_| JobState::of(job) == JobState::Failed);
    let (decisive, others): (Vec<_>, _) =
        status.flat_map(|status| status.failures.iter().cloned()).partition(|failure| failure.decisive_pods > 0);
    if decisive.is_empty() { others } else { decisive }
}

/// What a retry of the `repeated` Jobs leaves undone for `job`.
fn warning(job: &Job, upstream: &Upstream<'_>) -> Option<String> {
    let Upstream { meant, repeated, current, .. } = upstream;
    let (name, links) = (job.name(), links(job));
    if !repeated.contains_key(known_as(job)) {
        let link = links.iter().find(|link| link.dooms() && is_repeated(link, repeated))?;
        let cause = &link.on.name;
        return Some(format!("{name} has not finished, but will fail because of {cause}; retry it when it has failed"));
    }
    if !JobState::of(job).is_finished() && !is_idle(job) {
        return Some(format!("{name} is still running with the previous result, and its retry waits for it"));
    }
    // A CronJob keeps the results of its deleted runs.
    let mut awaited = links.iter().filter(|link| !link.is_met && link.on.cron_job.is_empty());
    let has_result = |name: &str| current.get(name).is_some_and(|job| JobState::of(job) == JobState::Complete);
    let gone = &awaited.find(|link| !meant.contains_key(link.on.name.as_str()) && !has_result(&link.on.name))?.on.name;
    Some(format!("the retry of {name} waits for the Job {gone}, which does not exist; retry or create that one"))
}

fn is_repeated(link: &followers::Link<'_>, repeated: &BTreeMap<&str, &Job>) -> bool {
    repeated.get(link.on.name.as_str()).is_some_and(|other| link.is_on(other))
}

/// Adds a Job from the history to the `jobs` of its namespace, unless it is among them.
///
/// # Errors
/// If its name now means another Job, or if a retry continues its work and has lost the name.
pub fn add_deleted(deleted: &Job, jobs: &mut Vec<Job>) -> Result<(), Error> {
    if jobs.iter().any(|job| job.uid() == deleted.uid()) {
        return Ok(());
    }
    if let Some(successor) = jobs.iter().find(|job| is_successor(job, deleted)) {
        let name = successor.name();
        let state = JobState::of(successor);
        if are_related(successor, deleted) && !state.is_finished() {
            return Err(Error::Unfinished(format!("its retry {name}"), state.word()));
        }
        return Err(Error::NameReused(name.to_owned()));
    }
    jobs.push(deleted.clone());
    Ok(())
}

/// Whether `job` has the name of `deleted` now, or continues its work without that name.
fn is_successor(job: &Job, deleted: &Job) -> bool {
    let first = known_as(deleted);
    if job.name() == deleted.name() {
        return true;
    }
    if job.name() != first && known_as(job) != first {
        return false;
    }
    if are_unrelated(job, deleted) {
        return job.name() == first || !is_name_reused(job);
    }
    // Creation times have a resolution of one second.
    let is_later =
        job.created_at() > deleted.created_at() || (are_related(job, deleted) && number(job) > number(deleted));
    is_later && (job.name() == first || is_name_reused(job))
}

/// The Job that goes on where `job` has ended: with its successes, its checkpoints and the `dependencies` that are met.
/// `start_over`: its successes and checkpoints do not count.
fn retry(job: &Job, name: String, dependencies: Vec<JobDependencyStatus>, start_over: bool) -> Job {
    let meta = job.meta();
    let mut annotations = meta.annotations.clone();
    annotations.remove(LAST_APPLIED);
    annotations.remove(NAME_REUSED);
    annotations.remove(rerun::ANNOTATION);
    annotations.remove(rerun::WAITING_SINCE);
    if start_over {
        annotations.remove(tasks::SKIP_ANNOTATION);
    }
    annotations.extend(first_attempt_uid(job).map(|uid| (FIRST_ATTEMPT.to_owned(), uid.to_owned())));
    let metadata = ObjectMeta {
        name,
        namespace: meta.namespace.clone(),
        labels: meta.labels.clone(),
        annotations,
        owner_references: meta.owner_references.clone(),
        ..Default::default()
    };
    let before = job.status.clone().filter(|_| !start_over && !runs_as_one(job)).unwrap_or_default();
    // Of a work queue one success tells that the queue is empty. This one failed, so it is not.
    let counts = job.spec.as_ref().is_some_and(|spec| spec.completions.is_some());
    let status = JobStatus {
        retry_of: known_as(job).to_string(),
        succeeded: if counts { before.succeeded } else { 0 },
        completed_indexes: before.completed_indexes,
        results_id: before.results_id,
        outputs: before.outputs,
        outputs_left_out: if counts { before.outputs_left_out } else { 0 },
        dependencies,
        checkpoints: job.status.as_ref().filter(|_| !start_over).and_then(|status| status.checkpoints.clone()),
        memory_sizes: job.status.as_ref().filter(|_| !start_over).map(super::memory::inherited).unwrap_or_default(),
        changes: job.status.as_ref().map(|status| status.changes.clone()).unwrap_or_default(),
        conditions: before
            .conditions
            .into_iter()
            .filter(|known| known.r#type == dependency::OUTPUTS_CONDITION)
            .collect(),
        ..Default::default()
    };
    let mut retry = Job { metadata: Some(metadata), spec: job.spec.clone(), status: Some(status) };
    if let Some(spec) = retry.spec.as_mut().filter(|spec| crate::restore::is_paused(meta, spec.suspend)) {
        // The user asks for this run, so the pause of a restore does not apply to it.
        spec.suspend = Some(false);
    }
    generated::clear(&mut retry);
    if generated::is_marked(job) {
        generated::mark(&mut retry);
    }
    cron_slot::require(&mut retry);
    retry
}

#[cfg(test)]
mod tests;
