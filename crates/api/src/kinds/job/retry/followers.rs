//! Which Jobs run again together with the one that is retried.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use proto::batch_v1::{Job, JobDependency, JobDependencyStatus};

use super::{Scope, are_related, by_name, first_attempt_uid, known_as};
use crate::dependency::{self, FINISHED, INDEX_COMPLETE, STATE_FAILED, STATE_MET, STATE_WAITING};
use crate::indexes::Indexes;
use crate::job_state::{JobState, has_started};
use crate::meta::Object;
use crate::{cron_run, rerun, upstream};

/// The reasons with which a Job can fail because of a dependency.
const BLOCKED: [&str; 3] = ["DependencyFailed", "FailedIndexes", "MaxFailedIndexesExceeded"];

/// One dependency of a Job, with what the Job has recorded of it.
pub(super) struct Link<'a> {
    pub job: &'a Job,
    pub on: JobDependency,
    /// A record in the history may lack it.
    pub known: Option<&'a JobDependencyStatus>,
    /// It holds, for all indexes.
    pub is_met: bool,
    /// The other Job's result has had an effect on this one.
    is_decided: bool,
}

impl Link<'_> {
    /// Whether the result of `other` stands behind this link. The UID is not recorded if the other Job was deleted or never
    /// existed, and all Jobs for one scheduled time are the same run.
    pub fn is_on(&self, other: &Job) -> bool {
        let is_same = self.is_scheduled() || upstream::can_refer_to(self.job, self.known, other);
        self.is_decided && is_same && self.on.name == known_as(other)
    }

    fn is_scheduled(&self) -> bool {
        !self.on.cron_job.is_empty() && cron_run::time_in(&self.on.name).is_some()
    }

    /// Whether `attempt` is part of a rerun that has not reached this Job, which still has what an earlier attempt gave it.
    /// `all` are the live Jobs by UID.
    fn is_behind(&self, attempt: &Job, all: &HashMap<&str, &Job>) -> bool {
        let Some(known) = self.known.filter(|_| self.is_decided) else { return false };
        // A result that was recalled from a record has only a version.
        let read = if known.uid.is_empty() { known.version.as_str() } else { known.uid.as_str() };
        let is_same_run = self.is_scheduled()
            || first_attempt_uid(attempt) == Some(read)
            || all.get(read).is_some_and(|earlier| are_related(earlier, attempt));
        rerun::is_attempt(attempt) && read != attempt.uid() && is_same_run && !self.has_blocked()
    }

    /// Whether the Job has failed because of this dependency.
    pub fn has_blocked(&self) -> bool {
        self.is_decided && !self.is_met && ends_blocked(self.job, JobState::Failed)
    }

    /// Whether the Job has not finished, but has lost work for good because of this dependency.
    pub fn dooms(&self) -> bool {
        let failed = self.job.status.as_ref().and_then(|status| status.failed_indexes.as_deref());
        let has_lost = failed.is_some_and(|indexes| !indexes.is_empty()) || ends_blocked(self.job, JobState::Failing);
        !self.is_met && has_lost && !JobState::of(self.job).is_finished()
    }

    /// Whether the Job waits for the other to fail or to finish.
    pub fn is_handler(&self) -> bool {
        dependency::is_handler(&self.on)
    }
}

fn ends_blocked(job: &Job, state: JobState) -> bool {
    let end = job.status.as_ref().and_then(|status| state.condition(status));
    end.is_some_and(|end| BLOCKED.contains(&end.reason.as_str()) || rerun::is_withdrawn(job))
}

pub(super) fn links(job: &Job) -> Vec<Link<'_>> {
    let recorded = job.status.as_ref().map_or(&[][..], |status| &status.dependencies);
    let mut all = dependency::of(job);
    if all.is_empty() {
        // A record without its template lacks a long `dependsOn`. Finished is the condition that matches most.
        let any = |known: &JobDependencyStatus| JobDependency {
            name: known.name.clone(),
            condition: FINISHED.to_owned(),
            ..JobDependency::default()
        };
        all.extend(recorded.iter().map(any));
    }
    let by_name: BTreeMap<&str, _> = recorded.iter().map(|known| (known.name.as_str(), known)).collect();
    let completions = job.spec.as_ref().and_then(|spec| spec.completions).unwrap_or_default();
    let skipped = Indexes::known(job.status.as_ref().map_or("", |status| &status.skipped_indexes), completions);
    let link = |on: JobDependency| {
        let known = by_name.get(on.name.as_str()).copied();
        let all_open = |indexes: &str| Indexes::known(indexes, completions).union(&skipped).len() >= completions.into();
        let is_met =
            known.is_some_and(|it| it.state == STATE_MET && (on.condition != INDEX_COMPLETE || all_open(&it.indexes)));
        let is_decided = known.is_none_or(|known| known.state != STATE_WAITING || !known.uid.is_empty());
        Link { job, on, known, is_met, is_decided }
    };
    let mut links: Vec<Link<'_>> = all.into_iter().map(link).collect();
    // Release 0.2 recorded nothing if the first index to end had failed.
    let has_cause = links.iter().any(Link::has_blocked) || recorded.iter().any(|known| known.state == STATE_FAILED);
    if !has_cause && ends_blocked(job, JobState::Failed) {
        links.iter_mut().for_each(|link| link.is_decided |= link.on.condition == INDEX_COMPLETE);
    }
    links
}

/// The names of the Jobs whose retry can affect this Job, or the Job of this record.
pub fn upstream_names(job: &Job) -> Vec<String> {
    links(job).into_iter().map(|link| link.on.name).collect()
}

/// The names of the dependencies because of which the Job has failed.
pub fn blockers(job: &Job) -> Vec<String> {
    links(job).into_iter().filter(Link::has_blocked).map(|link| link.on.name).collect()
}

/// The Jobs to run again with one that is retried.
pub(super) struct Affected<'a> {
    /// That Job comes first.
    pub jobs: Vec<&'a Job>,
    /// The UIDs of those whose results so far are outdated.
    pub start_over: BTreeSet<&'a str>,
    /// The UIDs of those that repeat [`Scope::indexes`], unless they start over.
    pub repeat_indexes: BTreeSet<&'a str>,
}

/// A Job that failed because of one that runs again resumes. A handler, which ran because one of them had Failed or Finished,
/// starts over, and so does whatever was decided by a Job that starts over. Repeated indexes pass along `IndexComplete`.
pub(super) fn affected<'a>(start: &'a Job, live: &'a [Job], deleted: &'a [Job], scope: &'a Scope) -> Affected<'a> {
    let by_uid: HashMap<&str, &Job> = live.iter().map(|job| (job.uid(), job)).collect();
    let jobs = by_name(live).into_values().chain(deleted);
    let mut followers: BTreeMap<String, Vec<Link<'a>>> = BTreeMap::new();
    // A Job that has not started follows the retry by itself.
    let (unstarted, started): (Vec<&Job>, Vec<&Job>) = jobs.partition(|job| is_unstarted(job));
    for link in started.into_iter().flat_map(links) {
        followers.entry(link.on.name.clone()).or_default().push(link);
    }
    let mut chosen = vec![start];
    let mut seen = BTreeSet::from([start.uid()]);
    chosen.extend(scope.others.iter().filter(|job| seen.insert(job.uid())));
    let mut start_over = BTreeSet::from_iter(scope.rerun.then(|| start.uid()));
    let mut repeat_indexes = BTreeSet::from_iter((!scope.indexes.is_empty()).then(|| start.uid()));
    let mut next = VecDeque::from(chosen.clone());
    while let Some(cause) = next.pop_front() {
        start_over.extend(scope.reshapes(cause).then(|| cause.uid()));
        for link in followers.get(known_as(cause)).into_iter().flatten() {
            let is_behind = link.is_behind(cause, &by_uid);
            if !is_behind && !link.is_on(cause) {
                continue;
            }
            let job = link.job;
            let has_new_indexes = repeat_indexes.contains(cause.uid());
            let is_replaced = start_over.contains(cause.uid())
                || is_behind
                || replaces_results(cause)
                || (has_new_indexes && !follows_by_index(link, cause));
            let is_outdated = (is_replaced || link.is_handler()) && !is_backfill_chain(job, cause);
            if !is_outdated && !has_new_indexes && !link.has_blocked() {
                continue;
            }
            let is_new = seen.insert(job.uid());
            chosen.extend(is_new.then_some(job));
            let repeats_now = has_new_indexes && repeat_indexes.insert(job.uid());
            if (is_outdated && start_over.insert(job.uid())) || repeats_now || is_new {
                next.push_back(job);
            }
        }
    }
    if !scope.renewed.is_empty() || !scope.fix.is_empty() {
        for job in waiting_for(&chosen, unstarted).into_iter().filter(|job| scope.changes_code(job)) {
            chosen.push(job);
            start_over.extend(scope.reshapes(job).then(|| job.uid()));
        }
    }
    repeat_indexes.retain(|uid| !start_over.contains(uid));
    Affected { jobs: chosen, start_over, repeat_indexes }
}

/// Whether the dependent has finished, and each of its tasks has read only the same index of `cause`.
fn follows_by_index(link: &Link<'_>, cause: &Job) -> bool {
    let completions = |job: &Job| job.spec.as_ref().and_then(|spec| spec.completions);
    link.on.condition == INDEX_COMPLETE
        && JobState::of(link.job).is_finished()
        && !runs_as_one(link.job)
        && completions(link.job) <= completions(cause)
}

/// Those of the `unstarted` Jobs that wait for one of `chosen`, however indirectly.
fn waiting_for<'a>(chosen: &[&'a Job], unstarted: Vec<&'a Job>) -> Vec<&'a Job> {
    let mut dependents: BTreeMap<String, Vec<&Job>> = BTreeMap::new();
    for link in unstarted.into_iter().filter(|job| !job.is_deleting()).flat_map(links) {
        dependents.entry(link.on.name).or_default().push(link.job);
    }
    let (mut found, mut next) = (BTreeMap::new(), chosen.to_vec());
    while let Some(cause) = next.pop() {
        let waiting = dependents.remove(known_as(cause)).into_iter().flatten();
        next.extend(waiting.filter(|job| !is_backfill_chain(job, cause) && found.insert(job.name(), *job).is_none()));
    }
    found.into_values().collect()
}

/// Whether all Pods of the Job form one gang. Those that failed cannot run again without their peers.
pub(crate) fn runs_as_one(job: &Job) -> bool {
    job.spec.as_ref().is_some_and(crate::job_gang::spans_all_completions)
}

/// Whether even a plain retry replaces the files that the Job has collected, so that what was computed from them is outdated.
fn replaces_results(job: &Job) -> bool {
    job.spec.as_ref().is_some_and(crate::files::collects)
        && (runs_as_one(job) || crate::files::results_id(job).is_none())
}

fn is_unstarted(job: &Job) -> bool {
    !job.status.as_ref().is_some_and(has_started) && !JobState::of(job).is_finished()
}

/// The Jobs that get none of these `retries` only because they have not started yet: handlers and, in a `rerun`, all dependents.
pub fn unstarted_followers<'a>(retries: &[Job], jobs: &'a [Job], rerun: bool) -> Vec<&'a Job> {
    let names: BTreeSet<&str> = retries.iter().map(known_as).collect();
    let follows = |link: &Link<'_>| (rerun || link.is_handler()) && names.contains(link.on.name.as_str());
    jobs.iter()
        .filter(|job| is_unstarted(job) && !names.contains(known_as(job)) && links(job).iter().any(follows))
        .collect()
}

/// In a backfill that release 0.1 stored, each run waits for an earlier one, only to limit how many run at once.
fn is_backfill_chain(job: &Job, cause: &Job) -> bool {
    let cron_job = |job: &Job| job.controller().filter(|owner| owner.kind == "CronJob").map(|owner| owner.uid.clone());
    cron_job(job).is_some() && cron_job(job) == cron_job(cause)
}
