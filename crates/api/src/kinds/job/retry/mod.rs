//! Running again what has failed.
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

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Deref;

use proto::batch_v1::{Job, JobDependencyStatus, JobStatus};
use proto::meta_v1::ObjectMeta;

use super::generated;
use super::state::{JobState, ended_at, has_started, other_manager};
use crate::cron_slot;
use crate::dependency::{self, FAILED, FINISHED, INDEX_COMPLETE, STATE_MET};
use crate::indexes::{Indexes, is_indexed};
use crate::meta::{self, Object};
use crate::names::LABEL_MAX;
use crate::time::Instant;

/// What kubectl has applied to the Job before, which says nothing of its retry.
pub(super) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The reasons of Jobs that failed for want of others.
const WANTING: [&str; 3] = ["DependencyFailed", "FailedIndexes", "MaxFailedIndexesExceeded"];

/// The name by which others know a Job: that of the one that it runs again, or its own.
pub fn known_as(job: &Job) -> &str {
    match job.status.as_ref().map_or("", |status| &status.retry_of) {
        "" => job.name(),
        first => first,
    }
}

/// The Job that a name means: the latest retry of `first`, which has that name, or `first` itself. `asked`: when the Job was made that
/// depends on it.
pub fn latest<J: Deref<Target = Job>>(first: Option<J>, retries: Vec<J>, asked: Option<Instant>) -> Option<J> {
    let made = first.as_deref().map(|first| first.created_at());
    let counts = |retry: &J| match made {
        // The name may have been reused since.
        Some(made) => retry.created_at() >= made,
        // What had ended by then belongs to an earlier run. The Job that is meant is still to come.
        None => ended_at(retry).is_none_or(|ended| Some(ended) >= asked),
    };
    let newest = retries.into_iter().filter(counts).max_by_key(|retry| order(retry));
    newest.or(first)
}

/// Sorts the retries of one Job, the earliest first.
pub fn order(retry: &Job) -> (Option<Instant>, u64) {
    (retry.created_at(), number(retry))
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

/// The Jobs to be made so that `failed` is run again, with those of `jobs` that failed or ran because of it. `jobs` are all of
/// its namespace.
///
/// # Errors
/// Why it can't be run again.
pub fn again(failed: &Job, jobs: &[Job]) -> Result<Vec<Job>, String> {
    let meant = by_name(jobs);
    let start = meant.get(known_as(failed)).copied().unwrap_or(failed);
    require_failed(start).map_err(|why| match start.name() == failed.name() {
        true => format!("it {why}"),
        false => format!("its retry {} {why}", start.name()),
    })?;
    let cause_of = |job: &Job| {
        let causes: BTreeSet<&str> = brought_down_by(job).collect();
        meant.values().copied().find(|job| causes.contains(job.uid()) && JobState::of(job) == JobState::Failed)
    };
    // The first failure of the chain, because a retry of any later one would be rejected too.
    if let Some(cause) = std::iter::successors(cause_of(start), |job| cause_of(job)).take(meant.len()).last() {
        let name = known_as(cause);
        return Err(format!(
            "it failed because its dependency {name} failed; retry {name}, which also retries this Job"
        ));
    }
    let (chosen, start_over) = affected(start, meant.values().copied());
    let names: BTreeSet<&str> = jobs.iter().map(|job| job.name()).collect();
    let free = |job: &Job| {
        let mut names_of_it = (number(job) + 1..).map(|number| name(job, number));
        names_of_it.find(|name| !names.contains(name.as_str())).expect("there are fewer Jobs than numbers")
    };
    let repeated: BTreeSet<&str> = chosen.iter().map(|job| job.uid()).collect();
    Ok(chosen.into_iter().map(|job| retry(job, free(job), &repeated, start_over.contains(job.uid()))).collect())
}

/// Adds a Job from the history to the `jobs` of its namespace, so that [`again`] can retry it.
///
/// # Errors
/// If its name now means another Job, whose dependents would take the retry for that Job's.
pub fn add_deleted(deleted: &Job, jobs: &mut Vec<Job>) -> Result<(), String> {
    if jobs.iter().any(|job| job.uid() == deleted.uid()) {
        return Ok(());
    }
    let is_successor = |job: &&Job| {
        job.name() == deleted.name() || (job.name() == known_as(deleted) && job.created_at() > deleted.created_at())
    };
    if let Some(successor) = jobs.iter().find(is_successor) {
        let name = successor.name();
        return Err(format!("it was deleted, and a newer Job is named {name}; retry or delete that one"));
    }
    jobs.push(deleted.clone());
    Ok(())
}

/// Whether all Pods of the Job form one gang. Those that failed cannot run again without their peers.
fn runs_as_one(job: &Job) -> bool {
    job.spec.as_ref().is_some_and(|spec| {
        crate::job_gang::min_count(spec).is_some_and(|count| spec.completions.is_some_and(|all| all <= count))
    })
}

/// The Jobs to run again with `start`, which comes first, and the uids of those whose results so far are outdated.
///
/// A Job that failed because of one of them resumes. A handler, which ran because one of them had Failed or Finished, starts
/// over, and so does whatever ran after a Job that starts over.
fn affected<'a>(start: &'a Job, jobs: impl Iterator<Item = &'a Job>) -> (Vec<&'a Job>, BTreeSet<&'a str>) {
    let mut followers: BTreeMap<&str, Vec<&Job>> = BTreeMap::new();
    // A Job that has not started follows the retry by itself.
    for job in jobs.filter(|job| !is_unstarted(job)) {
        let known = job.status.iter().flat_map(|status| &status.dependencies);
        known
            .filter(|known| !known.uid.is_empty())
            .for_each(|known| followers.entry(&known.uid).or_default().push(job));
    }
    let (mut chosen, mut seen) = (vec![start], BTreeSet::from([start.uid()]));
    let (mut start_over, mut next) = (BTreeSet::new(), VecDeque::from([start]));
    while let Some(cause) = next.pop_front() {
        for job in followers.get(cause.uid()).into_iter().flatten().copied() {
            let is_outdated =
                (start_over.contains(cause.uid()) || handles(job, cause)) && !is_backfill_chain(job, cause);
            if !is_outdated && !brought_down_by(job).any(|uid| uid == cause.uid()) {
                continue;
            }
            let is_new = seen.insert(job.uid());
            chosen.extend(is_new.then_some(job));
            if (is_outdated && start_over.insert(job.uid())) || is_new {
                next.push_back(job);
            }
        }
    }
    (chosen, start_over)
}

fn is_unstarted(job: &Job) -> bool {
    !job.status.as_ref().is_some_and(has_started) && !JobState::of(job).is_finished()
}

/// The handlers among `jobs` that get none of these `retries` only because they have not started yet.
pub fn unstarted_handlers<'a>(retries: &'a [Job], jobs: &'a [Job]) -> impl Iterator<Item = &'a Job> {
    jobs.iter().filter(|job| is_unstarted(job) && retries.iter().any(|retry| handles(job, retry)))
}

/// Whether `job` waited for `cause` to fail or to finish.
fn handles(job: &Job, cause: &Job) -> bool {
    dependency::of(job).iter().any(|on| on.name == known_as(cause) && [FAILED, FINISHED].contains(&&*on.condition))
}

/// Below cluster version 2 each run of a backfill waits for an earlier one, only to limit how many run at once.
fn is_backfill_chain(job: &Job, cause: &Job) -> bool {
    let cron_job = |job: &Job| job.controller().filter(|owner| owner.kind == "CronJob").map(|owner| owner.uid.clone());
    cron_job(job).is_some() && cron_job(job) == cron_job(cause)
}

fn require_failed(job: &Job) -> Result<(), String> {
    let state = JobState::of(job);
    if state != JobState::Failed {
        return Err(format!("is {}, and only a failed Job can be retried", state.word()));
    }
    if job.is_deleting() {
        return Err("is being deleted".to_string());
    }
    match job.spec.as_ref().and_then(other_manager) {
        Some(manager) => Err(format!("is managed by {manager}")),
        None => Ok(()),
    }
}

/// The uids of the Jobs because of which this one has failed.
fn brought_down_by(job: &Job) -> impl Iterator<Item = &str> {
    let failed = job.status.as_ref().and_then(|status| JobState::Failed.condition(status));
    let wanting = failed.is_some_and(|failed| WANTING.contains(&failed.reason.as_str()));
    let unmet = if wanting { dependencies(job).1 } else { Vec::new() };
    unmet.into_iter().map(|known| known.uid.as_str()).filter(|uid| !uid.is_empty())
}

/// What is known of the Job's dependencies: of those that are met, for all indexes, and of the others.
fn dependencies(job: &Job) -> (Vec<&JobDependencyStatus>, Vec<&JobDependencyStatus>) {
    let by_index = dependency::of(job).into_iter().filter(|on| on.condition == INDEX_COMPLETE);
    let by_index: BTreeSet<String> = by_index.map(|on| on.name).collect();
    let completions = job.spec.as_ref().and_then(|spec| spec.completions).unwrap_or_default();
    let all_open = |indexes: &str| Indexes::known(indexes, completions).len() >= i64::from(completions);
    let known = job.status.iter().flat_map(|status| &status.dependencies);
    known.partition(|known| known.state == STATE_MET && (!by_index.contains(&known.name) || all_open(&known.indexes)))
}

/// The Job that goes on where `job` has ended: with its successes, and with what it need not wait for any more. `repeated`:
/// the uids of all Jobs that run again now. `start_over`: its successes do not count.
fn retry(job: &Job, name: String, repeated: &BTreeSet<&str>, start_over: bool) -> Job {
    let meta = job.meta();
    let mut annotations = meta.annotations.clone();
    annotations.remove(LAST_APPLIED);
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
        outputs: before.outputs,
        outputs_left_out: if counts { before.outputs_left_out } else { 0 },
        dependencies: dependencies(job)
            .0
            .into_iter()
            .filter(|known| !repeated.contains(&*known.uid))
            .cloned()
            .collect(),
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
    cron_slot::require(&mut retry);
    retry
}

/// Which retry it is; 0 for a Job that is none.
fn number(job: &Job) -> u64 {
    let end = job.name().rsplit_once("-r").filter(|_| known_as(job) != job.name());
    end.and_then(|(_, number)| number.parse::<u32>().ok()).unwrap_or_default().into()
}

/// `extract-r1`. A name that gets too long is cut, and a hash of the whole one follows.
fn name(job: &Job, number: u64) -> String {
    let (first, end) = (known_as(job), format!("-r{number}"));
    // The names of an Indexed Job's Pods end with the index, and have the same limit.
    let completions = job.spec.as_ref().filter(|spec| is_indexed(spec)).and_then(|spec| spec.completions);
    let index = completions.map_or(0, |completions| format!("-{}", completions.saturating_sub(1)).len());
    let room = LABEL_MAX - index - end.len();
    if first.len() <= room {
        return format!("{first}{end}");
    }
    let mut hasher = DefaultHasher::new();
    first.hash(&mut hasher);
    let cut = meta::cut(first, room - 6).trim_end_matches(['-', '.']);
    format!("{}{end}", meta::generate_name(&format!("{cut}-"), hasher.finish()))
}

#[cfg(test)]
mod tests;
