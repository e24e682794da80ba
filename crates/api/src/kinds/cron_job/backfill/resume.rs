//! Plans a request as a new backfill or rerun, or as the continuation of the last one for the same CronJobs and range.
//!
//! A backfill is continued until all its runs have succeeded. After that, the same request starts a new one.

use std::collections::{BTreeMap, HashMap, HashSet};

use proto::batch_v1::{CronJob, Job, JobDependencyStatus, JobStatus};
use proto::raftsman_v1::BackfillRequest;

use super::progress::{self, Attempt, Attempts, Chosen};
use super::rerun::{self, Plan};
use super::{Action, Error, Run, Step};
use crate::job_state::JobState;
use crate::meta::Object;
use crate::repair::code::{self, Source};
use crate::repair::{self, Draft};
use crate::retry::{self, Names};
use crate::time::Instant;
use crate::verdict::Verdict;
use crate::{cron_run, dependency, upstream};

/// What a namespace has now.
pub struct Namespace<'a> {
    /// All its CronJobs, or without `rerun` at least the requested ones.
    pub cron_jobs: &'a BTreeMap<String, CronJob>,
    pub jobs: &'a [Job],
    pub attempts: &'a Attempts,
    /// The runs of backfills whose success is outdated.
    pub outdated: &'a HashSet<String>,
}

/// `total_max` limits the times of all steps together.
///
/// # Errors
/// If the range is invalid or too long.
pub fn plan(
    namespace: &Namespace<'_>,
    request: &BackfillRequest,
    now: Instant,
    total_max: usize,
) -> Result<Plan, Error> {
    let first_name = progress::first_name(request, namespace.cron_jobs.values());
    let Chosen { mut name, is_resumed } = progress::choose(request, first_name, namespace.attempts.backfills());
    let planner = Planner::new(namespace, &name);
    let cron_jobs = namespace.cron_jobs.values();
    let mut plan = if request.rerun {
        rerun::plan_with(&planner, cron_jobs.cloned().collect(), request, now, total_max)?
    } else {
        let named = cron_jobs.filter(|cron_job| request.cron_jobs.iter().any(|name| name == cron_job.name()));
        Plan {
            steps: super::plan_with(&planner, named.cloned().collect(), request, now, total_max)?,
            ..Plan::default()
        }
    };
    let mut new = in_order(&mut plan.steps, request);
    for standby in new.iter_mut().filter_map(|run| run.standby.as_mut()) {
        progress::add_to(standby, &name);
        crate::rerun::mark(standby, &name);
    }
    new.retain(|run| run.action == Action::Create);
    new.iter_mut().for_each(|run| planner.label(&mut run.job, request.rerun));
    progress::mark_last(new.iter_mut().map(|run| &mut run.job), &name);
    // Jobs that replace waiting ones stay in the backfill of those, if there is one.
    let mut names = new.iter().map(|run| progress::name_of(&run.job));
    if !is_resumed && !new.is_empty() && names.clone().all(|own| own != Some(&name)) {
        name = names.find_map(|own| own).unwrap_or_default().to_owned();
    }
    Ok(Plan { name, is_resumed, ..plan })
}

/// The runs in the order in which to carry them out. An interruption of a rerun leaves whole nights.
pub fn in_order<'a>(steps: &'a mut [Step], request: &BackfillRequest) -> Vec<&'a mut Run> {
    let mut runs = Vec::from_iter(steps.iter_mut().flat_map(|step| &mut step.runs));
    if request.rerun {
        // Equal times stay upstream first.
        runs.sort_by_cached_key(|run| cron_run::scheduled_time(&run.job));
    }
    runs
}

/// The new Jobs of a plan, for [`repair::review`].
pub fn drafts<'a>(plan: &'a Plan, namespace: &Namespace<'a>) -> Vec<Draft<'a>> {
    let existing = retry::by_name(namespace.jobs);
    let new = plan.steps.iter().flat_map(|step| &step.runs).filter(|run| run.action == Action::Create);
    let draft = |run: &'a Run| {
        let name = retry::known_as(&run.job);
        let standing = namespace.attempts.standing(name);
        let has_succeeded = namespace.attempts.of(name).iter().any(|attempt| attempt.verdict == Verdict::Succeeded);
        Draft {
            job: &run.job,
            source: Source::Template,
            previous: existing.get(name).copied(),
            previous_changes: standing.map_or(&[], |attempt| &attempt.changes),
            replaces_success: has_succeeded && standing.is_some_and(|attempt| !attempt.verdict.is_failure()),
        }
    };
    new.map(draft).collect()
}

/// The runs that get a new result: by name, the UID of the attempt that computes it, or `None` for a new one.
pub(super) type Renewed = HashMap<String, Option<String>>;

/// Decides single runs for the backfill of one name.
pub(super) struct Planner<'a> {
    pub namespace: &'a Namespace<'a>,
    name: &'a str,
    pub existing: BTreeMap<&'a str, &'a Job>,
    names: Names<'a>,
}

impl<'a> Planner<'a> {
    pub fn new(namespace: &'a Namespace<'a>, name: &'a str) -> Planner<'a> {
        Planner { namespace, name, existing: retry::by_name(namespace.jobs), names: Names::new(namespace.jobs) }
    }

    fn label(&self, new: &mut Job, is_rerun: bool) {
        let previous = self.existing.get(retry::known_as(new));
        if let Some(replaced) = previous.filter(|old| !crate::rerun::takes_over(old)) {
            progress::name_of(replaced).into_iter().for_each(|backfill| progress::add_to(new, backfill));
            return;
        }
        progress::add_to(new, self.name);
        if is_rerun {
            crate::rerun::mark(new, self.name);
            previous.into_iter().for_each(|previous| crate::rerun::inherit_wait(new, previous));
        }
    }

    /// The backfill's latest attempt of a run.
    pub fn own_attempt(&self, run: &str) -> Option<&'a Attempt> {
        self.namespace.attempts.latest_in(run, self.name)
    }

    /// Whether the backfill has already done the work of `new`, and that result still stands.
    pub fn has_done(&self, new: &Job) -> bool {
        let run = new.name();
        let standing = self.namespace.attempts.standing(run);
        self.own_attempt(run).is_some_and(|own| {
            own.verdict.is_success()
                && own.code == code::version(new)
                && standing.is_some_and(|standing| std::ptr::eq(standing, own))
                && !self.namespace.outdated.contains(run)
        })
    }

    /// Whether `old` has not finished, and will give the result of `new` anyway.
    pub fn will_do(&self, old: &Job, new: &Job, renewed: &Renewed) -> bool {
        let is_ending = !matches!(JobState::of(old), JobState::Waiting | JobState::Running | JobState::Suspended);
        // It would be cancelled with that rerun, and not with this one.
        let is_of_other_rerun = crate::rerun::is_attempt(old) && progress::name_of(old) != Some(self.name);
        if is_ending || is_of_other_rerun || code::version(old) != code::version(new) {
            return false;
        }
        let awaited = dependency::awaited(old);
        let mut has_new_inputs = false;
        for on in dependency::of(old) {
            let Some(attempt) = renewed.get(&on.name) else { continue };
            let read = upstream::decided_by(upstream::recorded(old, &on.name));
            let will_read = is_waiting(old) && awaited.contains(&on.name);
            if !will_read && (read.is_none() || read != attempt.as_deref()) {
                return false;
            }
            has_new_inputs = true;
        }
        progress::name_of(old) == Some(self.name) || (has_new_inputs && is_waiting(old))
    }

    /// Makes `new` the next attempt of its run, if an earlier one exists.
    pub fn attempt(&self, mut new: Job) -> Run {
        if let Some(old) = self.existing.get(new.name()) {
            new.status = Some(JobStatus { retry_of: new.name().to_owned(), ..JobStatus::default() });
            new.metadata.get_or_insert_default().name = self.names.next(old);
        }
        Run::new(new, Action::Create)
    }

    /// What a backfill without `rerun` does about one of its own runs. `None` if that is the same as for any other run: a
    /// failure needs a retry, which keeps its progress.
    pub fn continue_backfill(&self, new: &Job, renewed: &Renewed, skips_successes: bool) -> Option<Run> {
        let own = self.own_attempt(new.name())?;
        let standing = self.namespace.attempts.standing(new.name())?;
        let inputs = repair::dependencies(new, self.namespace.cron_jobs);
        let has_new_inputs = inputs.iter().any(|on| renewed.contains_key(&on.name));
        let is_done = standing.verdict.is_success()
            && (own.verdict.is_success() || skips_successes || standing.created > own.created);
        match self.existing.get(new.name()) {
            Some(old) if is_waiting(old) => {
                let is_stale = progress::name_of(old) == Some(self.name) && !self.will_do(old, new, renewed);
                is_stale.then(|| self.attempt(new.clone()))
            }
            _ if has_new_inputs => Some(self.attempt(new.clone())),
            _ if is_done => Some(Run::succeeded(new.clone(), new.name())),
            _ if own.verdict == Verdict::Cancelled && standing.verdict.is_final() => Some(self.attempt(new.clone())),
            _ => None,
        }
    }
}

/// Whether the Job is still to start.
pub fn is_waiting(job: &Job) -> bool {
    matches!(JobState::of(job), JobState::Waiting | JobState::Running | JobState::Suspended)
        && (!job.status.as_ref().is_some_and(crate::job_state::has_started) || crate::rerun::is_rejected(job))
}

/// Whether a Job that a rerun has kept no longer waits, and has read another attempt than the one that the rerun created.
/// `created` has the UIDs of the new attempts, by the names of their runs.
pub fn has_read_old_input(kept: &Job, created: &HashMap<String, String>) -> bool {
    let mut known = kept.status.iter().flat_map(|status| &status.dependencies);
    let is_old = |known: &JobDependencyStatus| {
        known.state != dependency::STATE_WAITING && created.get(&known.name).is_some_and(|uid| *uid != known.uid)
    };
    !is_waiting(kept) && !progress::is_cancelled(kept) && known.any(is_old)
}
