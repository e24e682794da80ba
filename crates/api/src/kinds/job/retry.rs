//! Running again what has failed.
//!
//! ```text
//!  extract     Failed, 3 of 5           extract-r1     begins with 3 of 5
//!  transform   failed because of it     transform-r1   waits for extract, which now means extract-r1
//!  load        failed because of that   load-r1        waits for transform
//! ```
//!
//! How a Job ended is never taken back, so another Job goes on in its place. Its status names the first one in `retryOf`. The others
//! know it by that name.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Deref;

use proto::batch_v1::{Job, JobDependencyStatus, JobStatus};
use proto::meta_v1::ObjectMeta;

use super::generated;
use super::state::{JobState, ended_at, other_manager};
use crate::dependency::{self, INDEX_COMPLETE, STATE_MET};
use crate::indexes::{Indexes, is_indexed};
use crate::meta::{self, Object};
use crate::names::LABEL_MAX;
use crate::time::Instant;

/// What kubectl has applied to the Job before, which says nothing of its retry.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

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
        // The name may have been given anew since.
        Some(made) => retry.created_at() >= made,
        // What had ended by then belongs to an earlier run. The Job that is meant is still to come.
        None => ended_at(retry).is_none_or(|ended| Some(ended) >= asked),
    };
    let newest = retries.into_iter().filter(counts).max_by_key(|retry| (retry.created_at(), number(retry)));
    newest.or(first)
}

/// The Jobs of a namespace by the names by which others know them: of each the latest retry.
pub fn by_name(jobs: &[Job]) -> BTreeMap<&str, &Job> {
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

/// The Jobs to be made so that `failed` is run again, and those of `jobs` that failed because of it. `jobs` are all of its namespace.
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
    let mut followers: BTreeMap<&str, Vec<&Job>> = BTreeMap::new();
    for job in meant.values().copied() {
        brought_down_by(job).for_each(|uid| followers.entry(uid).or_default().push(job));
    }
    let causes: BTreeSet<&str> = brought_down_by(start).collect();
    let is_cause = |job: &&&Job| causes.contains(job.uid()) && JobState::of(job) == JobState::Failed;
    if let Some(cause) = meant.values().find(is_cause) {
        let name = known_as(cause);
        return Err(format!(
            "it failed because the Job {name} did; run {name} again, and this one is run again with it"
        ));
    }
    let (mut chosen, mut seen, mut at) = (vec![start], BTreeSet::from([start.uid()]), 0);
    while let Some(job) = chosen.get(at).copied() {
        let with_it = followers.get(job.uid()).into_iter().flatten();
        chosen.extend(with_it.copied().filter(|job| seen.insert(job.uid())));
        at += 1;
    }
    let names: BTreeSet<&str> = jobs.iter().map(|job| job.name()).collect();
    let free = |job: &Job| {
        let mut names_of_it = (number(job) + 1..).map(|number| name(job, number));
        names_of_it.find(|name| !names.contains(name.as_str())).expect("there are fewer Jobs than numbers")
    };
    Ok(chosen.into_iter().map(|job| retry(job, free(job))).collect())
}

fn require_failed(job: &Job) -> Result<(), String> {
    let state = JobState::of(job);
    if state != JobState::Failed {
        return Err(format!("is {}, and only a Job that has failed can be run again", state.word()));
    }
    if job.is_deleting() {
        return Err("is being deleted".to_string());
    }
    match job.spec.as_ref().and_then(other_manager) {
        Some(manager) => Err(format!("is left to {manager}")),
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

/// The Job that goes on where `job` has ended: with its successes, and with what it need not wait for any more.
fn retry(job: &Job, name: String) -> Job {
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
    let before = job.status.clone().unwrap_or_default();
    // Of a work queue one success tells that the queue is empty. This one failed, so it is not.
    let counts = job.spec.as_ref().is_some_and(|spec| spec.completions.is_some());
    let status = JobStatus {
        retry_of: known_as(job).to_string(),
        succeeded: if counts { before.succeeded } else { 0 },
        completed_indexes: before.completed_indexes,
        outputs: before.outputs,
        dependencies: dependencies(job).0.into_iter().cloned().collect(),
        ..Default::default()
    };
    let mut retry = Job { metadata: Some(metadata), spec: job.spec.clone(), status: Some(status) };
    if let Some(spec) = retry.spec.as_mut().filter(|spec| crate::restore::is_paused(meta, spec.suspend)) {
        // The user asks for this run, so the pause of a restore does not apply to it.
        spec.suspend = Some(false);
    }
    generated::clear(&mut retry);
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
mod tests {
    use proto::batch_v1::{JobDependency, JobSpec};

    use super::*;
    use crate::condition;
    use crate::time::to_time;

    fn at(seconds: i64) -> Instant {
        chrono::DateTime::from_timestamp(seconds, 0).expect("in range")
    }

    /// A Job that was made at this second; `ended`: its condition and the reason.
    fn job(name: &str, made: i64, ended: Option<(&str, &str)>) -> Job {
        let metadata = ObjectMeta {
            name: name.into(),
            uid: format!("uid-{name}"),
            creation_timestamp: Some(to_time(at(made))),
            ..Default::default()
        };
        let conditions =
            ended.map(|(kind, reason)| condition::job(kind, true, reason, "", at(made + 5))).into_iter().collect();
        let spec = JobSpec { completions: Some(5), ..Default::default() };
        let status = JobStatus { conditions, ..Default::default() };
        Job { metadata: Some(metadata), spec: Some(spec), status: Some(status) }
    }

    /// It depends on `on`, and this is known of it: state, and uid of the Job that was seen.
    fn after(mut job: Job, on: &str, state: &str, uid: &str) -> Job {
        let dependency = JobDependency { name: on.into(), ..Default::default() };
        job.spec.get_or_insert_default().depends_on.push(dependency);
        let known = JobDependencyStatus { name: on.into(), state: state.into(), uid: uid.into(), ..Default::default() };
        job.status.get_or_insert_default().dependencies.push(known);
        job
    }

    fn retry_of(mut job: Job, first: &str) -> Job {
        job.status.get_or_insert_default().retry_of = first.into();
        job
    }

    const FAILED: Option<(&str, &str)> = Some(("Failed", "BackoffLimitExceeded"));
    const FELL: Option<(&str, &str)> = Some(("Failed", "DependencyFailed"));

    /// extract has failed after three successes, and with it transform and load. alarm has run because of that.
    fn night() -> Vec<Job> {
        let mut extract = after(job("extract", 0, FAILED), "prepare", "Met", "uid-gone");
        extract.status.get_or_insert_default().succeeded = 3;
        vec![
            extract,
            after(job("transform", 0, FELL), "extract", "Failed", "uid-extract"),
            after(job("load", 0, FELL), "transform", "Failed", "uid-transform"),
            after(job("alarm", 0, Some(("Complete", ""))), "extract", "Met", "uid-extract"),
            after(job("other", 0, FELL), "elsewhere", "Failed", "uid-elsewhere"),
        ]
    }

    fn names(jobs: &Result<Vec<Job>, String>) -> Vec<&str> {
        jobs.as_ref().expect("it can be run again").iter().map(|job| job.name()).collect()
    }

    #[test]
    fn what_failed_runs_again_with_all_that_hung_on_it() {
        let jobs = night();
        let again = again(&jobs[0], &jobs);
        assert_eq!(names(&again), ["extract-r1", "transform-r1", "load-r1"]);
        let again = again.expect("seen");
        let status = again[0].status.as_ref().expect("it has begun");
        assert_eq!((status.retry_of.as_str(), status.succeeded, status.failed), ("extract", 3, 0));
        assert_eq!(status.dependencies[0].uid, "uid-gone", "what was met stays so, though that Job is gone");
        assert!(again[1].status.as_ref().expect("it has begun").dependencies.is_empty(), "it waits anew");
    }

    #[test]
    fn a_retry_that_failed_is_what_runs_again() {
        let mut jobs = night();
        jobs.push(retry_of(job("extract-r1", 10, None), "extract"));
        let refused = again(&jobs[0], &jobs).expect_err("it runs");
        assert_eq!(refused, "its retry extract-r1 is Running, and only a Job that has failed can be run again");
        jobs[5] = retry_of(job("extract-r1", 10, FAILED), "extract");
        jobs.push(retry_of(after(job("transform-r1", 10, FELL), "extract", "Failed", "uid-extract-r1"), "transform"));
        for asked in [&jobs[0], &jobs[5]] {
            assert_eq!(names(&again(asked, &jobs)), ["extract-r2", "transform-r2"], "{}", asked.name());
        }
    }

    #[test]
    fn what_cannot_run_again_says_why() {
        let jobs = night();
        let refused = |job: &Job| again(job, &jobs).expect_err("refused");
        assert_eq!(refused(&jobs[3]), "it is Complete, and only a Job that has failed can be run again");
        assert_eq!(
            refused(&jobs[1]),
            "it failed because the Job extract did; run extract again, and this one is run again with it"
        );
        assert_eq!(names(&again(&jobs[4], &jobs)), ["other-r1"], "the Job that it waited for is gone");
    }

    #[test]
    fn a_name_means_the_latest_retry_of_this_run() {
        let (first, retry) = (job("a", 10, FAILED), |made, ended| retry_of(job("a-r1", made, ended), "a"));
        let meant = |first: Option<&Job>, retries: Vec<&Job>, asked| {
            latest(first, retries, Some(at(asked))).map(|job| job.name().to_string())
        };
        assert_eq!(meant(Some(&first), vec![&retry(20, None)], 0).as_deref(), Some("a-r1"));
        assert_eq!(meant(Some(&first), vec![&retry(5, None)], 0).as_deref(), Some("a"), "made anew since");
        assert_eq!(meant(None, vec![&retry(20, None)], 99).as_deref(), Some("a-r1"));
        assert_eq!(meant(None, vec![&retry(20, FAILED)], 99), None, "it had ended long before");
        let (ninth, tenth) = (retry_of(job("a-r9", 20, FAILED), "a"), retry_of(job("a-r10", 20, FAILED), "a"));
        assert_eq!(meant(Some(&first), vec![&tenth, &ninth], 0).as_deref(), Some("a-r10"));
    }

    #[test]
    fn long_names_are_cut_and_stay_apart() {
        let long = |end: &str| job(&format!("{}{end}", "x".repeat(61)), 0, FAILED);
        let (a, b) = (name(&long("a"), 12), name(&long("b"), 12));
        assert_eq!((a.len(), a.ends_with("-r12"), a == b), (63, true, false));
        let mut indexed = long("");
        let spec = indexed.spec.get_or_insert_default();
        (spec.completion_mode, spec.completions) = (Some("Indexed".into()), Some(1000));
        assert_eq!(name(&indexed, 1).len(), 59);
    }
}
