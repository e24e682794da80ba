//! The plan of a repair: for each new attempt its code, its inputs and what it keeps, known before anything starts.
//!
//! ```text
//!  job retry, --upload, --latest, renewals --retry::plan_in--+
//!                                                            +--> drafts --review--> plan and warnings, or a refusal
//!  cron backfill, --rerun ----------------cron_backfill------+
//! ```
//!
//! A retry finds its Jobs by what they have recorded, and a backfill by the schedules. [`code`] says what each runs.

pub mod accept;
pub mod code;
mod inputs;
#[cfg(test)]
mod model;
#[cfg(test)]
mod property_tests;
pub mod rows;
pub mod tasks;
#[cfg(test)]
mod tests;
pub mod text;

use std::collections::{BTreeMap, HashMap};

use proto::batch_v1::{CronJob, Job, JobDependency};
use proto::raftsman_v1::{PlannedInput, PlannedRun};

use self::code::Source;
use crate::advice::Command;
use crate::indexes::Indexes;
use crate::job_state::JobState;
use crate::meta::Object;
use crate::retry::{self, Current};
use crate::{cron_run, dependency, job_record, time, verdict};

/// Further warnings are only counted.
const WARNINGS_MAX: usize = 20;

/// A Job that a repair is about to create.
#[derive(Clone, Debug)]
pub struct Draft<'a> {
    pub job: &'a Job,
    pub source: Source,
    /// The attempt before it, if its spec is known.
    pub previous: Option<&'a Job>,
    /// The changes of the attempt before it.
    pub previous_changes: &'a [String],
    /// Its run has succeeded, so it must not be created only to be blocked.
    pub replaces_success: bool,
}

/// What the cluster has now.
pub struct Facts<'a> {
    /// Those of the namespace, by name.
    pub cron_jobs: &'a BTreeMap<String, CronJob>,
    /// Its Jobs, or at least those with dependencies.
    pub jobs: &'a [Job],
    /// What the names of dependencies mean.
    pub upstream: &'a Current,
    /// By UID: earlier attempts that the previous attempts of sweeps have read by index.
    pub read: &'a HashMap<String, Job>,
    /// The indexes that have stored files under an ID. A Job that is not Indexed has index 0.
    pub stored: &'a dyn Fn(&str) -> Indexes,
}

impl Facts<'_> {
    fn cron_job_of(&self, job: &Job) -> Option<&CronJob> {
        self.cron_jobs.get(job_record::cron_job(job)?)
    }
}

/// Why a repair creates nothing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("nothing was created, because {cause}; {advice}")]
pub struct Refusal {
    cause: String,
    advice: String,
}

impl Refusal {
    fn new(cause: impl Into<String>, advice: impl Into<String>) -> Refusal {
        Refusal { cause: cause.into(), advice: advice.into() }
    }
}

/// A repair that can be carried out.
#[derive(Debug, Default)]
pub struct Plan {
    /// In the order of the drafts.
    pub runs: Vec<PlannedRun>,
    /// The fixes that it drops, or that will not last.
    pub warnings: Vec<String>,
}

/// The dependencies of a new Job, with the names that the server will give those on CronJobs. A manual run's are left out.
pub fn dependencies(job: &Job, cron_jobs: &BTreeMap<String, CronJob>) -> Vec<JobDependency> {
    let mut all = dependency::of(job);
    let scheduled = cron_run::time_in(retry::known_as(job)).and(cron_run::scheduled_time(job));
    for on in all.iter_mut().filter(|on| on.name.is_empty()) {
        let name = scheduled.map(|at| cron_run::latest(&on.cron_job, cron_jobs.get(&on.cron_job), at));
        on.name = name.unwrap_or_default();
    }
    all.retain(|on| !on.name.is_empty());
    all
}

/// Checks the drafts of one repair together.
///
/// # Errors
/// If an input is gone, or sweeps would pair different rows.
pub fn review(drafts: &[Draft<'_>], facts: &Facts<'_>) -> Result<Plan, Refusal> {
    let planned: HashMap<&str, &Draft<'_>> = drafts.iter().map(|draft| (retry::known_as(draft.job), draft)).collect();
    let mut plan = Plan::default();
    let mut gone = Vec::new();
    let mut skipped_by_run: HashMap<&str, Indexes> = HashMap::new();
    for draft in drafts {
        if draft.source == Source::None {
            accept::check_upstream(draft.job, facts.upstream)?;
        }
        let mut run = describe(draft, facts);
        let mut skipped = tasks::given_up(draft.job);
        for on in dependencies(draft.job, facts.cron_jobs).into_iter().filter(|_| draft.source != Source::None) {
            let repeated = planned.get(on.name.as_str()).copied();
            let parent = repeated.map(|parent| parent.job).or_else(|| facts.upstream.get(&on.name));
            if let Some(parent) = parent {
                rows::check_pair(draft, &on, parent, repeated.and_then(|parent| parent.previous), facts)?;
            }
            if let Some(parent) = parent.filter(|_| on.condition == dependency::INDEX_COMPLETE) {
                let upstream = skipped_by_run.get(on.name.as_str()).cloned().unwrap_or_else(|| tasks::skipped(parent));
                let passed_on = tasks::passed_on(draft.job, &upstream);
                if !retry::runs_as_one(draft.job) {
                    skipped = skipped.union(&passed_on);
                } else if !passed_on.is_empty() {
                    let name = draft.job.name();
                    plan.warnings
                        .push(format!("{name} will fail, because a gang needs the indexes that {} skips", on.name));
                }
            }
            if repeated.is_none() {
                gone.extend(inputs::find_gone(draft, &on, parent, facts));
            }
            run.inputs.push(PlannedInput {
                job: parent.map_or(on.name.as_str(), Object::name).to_owned(),
                pending: repeated.is_some() || parent.is_some_and(|parent| !JobState::of(parent).is_finished()),
            });
        }
        run.skipped_indexes = skipped.to_string();
        skipped_by_run.insert(retry::known_as(draft.job), skipped);
        plan.runs.push(run);
        plan.warnings.extend(code::dropped_fix(draft));
        plan.warnings.extend(facts.cron_job_of(draft.job).and_then(|cron_job| code::passing_fix(draft, cron_job)));
    }
    check_waiting_sweeps(&planned, facts)?;
    match inputs::refusal(&gone) {
        Some(refusal) => Err(refusal),
        None => Ok(Plan { warnings: bounded(plan.warnings), ..plan }),
    }
}

/// Checks the rows of the sweeps that are not part of the repair, but will read its results index by index.
fn check_waiting_sweeps(planned: &HashMap<&str, &Draft<'_>>, facts: &Facts<'_>) -> Result<(), Refusal> {
    let sweeps =
        facts.jobs.iter().filter(|job| rows::table(job).is_some() && !planned.contains_key(retry::known_as(job)));
    for job in sweeps.filter(|job| !JobState::of(job).is_finished() && !job.is_deleting()) {
        let draft = Draft {
            job,
            source: Source::Previous,
            previous: Some(job),
            previous_changes: &[],
            replaces_success: false,
        };
        // Any other has already lost the indexes that failed.
        for on in dependency::of(job).iter().filter(|on| retry::is_idle(job) || on.when_failed == "Wait") {
            let Some(parent) = planned.get(on.name.as_str()) else { continue };
            rows::check_pair(&draft, on, parent.job, parent.previous, facts).map_err(|refusal| {
                let cancel = Command::on("raftsman job cancel", job.name(), job.namespace());
                Refusal::new(refusal.cause, format!("give both sweeps the same rows, or first run {cancel}"))
            })?;
        }
    }
    Ok(())
}

fn describe(draft: &Draft<'_>, facts: &Facts<'_>) -> PlannedRun {
    let job = draft.job;
    let status = job.status.as_ref();
    let runs_code = draft.source != Source::None;
    PlannedRun {
        job: job.name().to_owned(),
        cron_job: job_record::cron_job(job).unwrap_or_default().to_owned(),
        scheduled_time: verdict::scheduled_time(job).map(time::to_time),
        code_source: draft.source.word().to_owned(),
        code: code::version(job),
        current_code: facts.cron_job_of(job).map(code::current_version).unwrap_or_default(),
        changes: code::changes(job).to_vec(),
        inputs: Vec::new(),
        kept_tasks: status.filter(|_| runs_code).map_or(0, |status| status.succeeded),
        keeps_checkpoints: runs_code && status.is_some_and(|status| status.checkpoints.is_some()),
        skipped_indexes: String::new(),
        replaces: draft.previous.filter(|job| retry::is_idle(job)).map_or("", Object::name).to_owned(),
    }
}

/// The first warnings, and the number of the others.
pub fn bounded(mut warnings: Vec<String>) -> Vec<String> {
    let more = warnings.len().saturating_sub(WARNINGS_MAX);
    warnings.truncate(WARNINGS_MAX);
    warnings.extend((more > 0).then(|| format!("{more} more such warnings are not shown")));
    warnings
}

/// The command that runs the dependency `on` again from the start, up to its run `last`.
fn rerun_command(on: &JobDependency, last: &str, namespace: &str) -> Command {
    let time_of = |name: &str| cron_run::time_in(name).filter(|_| !on.cron_job.is_empty()).map(time::rfc3339);
    match time_of(&on.name).zip(time_of(last)) {
        Some((first, last)) => Command::backfill(&on.cron_job, namespace, &first, &last).words("--rerun"),
        None => Command::on("raftsman job retry", &on.name, namespace).words("--rerun"),
    }
}
