//! Plans a backfill: what each past time of some CronJobs needs. An [`Executor`] carries out this plan.
//!
//! All Jobs are created at once, and the CronJob controller lets them start in order.

mod executor;
pub mod progress;
pub mod rerun;
pub mod resume;
mod successes;

use std::collections::{BTreeMap, HashMap, HashSet};

use chrono::{MappedLocalTime, NaiveDate, NaiveDateTime, TimeDelta};
use proto::batch_v1::{CronJob, CronJobRun, Job};
use proto::raftsman_v1::BackfillRequest;

pub use self::executor::{Cluster, Executor, Outcome};
use self::progress::Attempts;
use self::resume::{Namespace, Planner, Renewed};
use super::{run, slot};
use crate::advice::Command;
use crate::job_state::JobState;
use crate::meta::{self, Object};
use crate::schedule::{Schedule, ScheduleError, Zone};
use crate::time::{self, Instant};
use crate::verdict::Verdict;
use crate::{dependency, order, retry};

/// The times of one CronJob in one backfill.
pub const RUNS_MAX: usize = 1_000;

/// Why there is no plan.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text of a time.
    #[error("invalid time {0:?}: expected 2026-12-01, 2026-12-01T09:30 or 2026-12-01T08:30:00Z")]
    Time(String),
    /// A local time, and its zone.
    #[error("{0} does not exist in {1}: a clock change skips it")]
    SkippedTime(String, String),
    /// The two ends of the range.
    #[error("--to {1} is before --from {0}")]
    Reversed(String, String),
    /// The CronJob, and its first time beyond the limit.
    #[error(
        "the range has more than {RUNS_MAX} runs of CronJob {0}; end it before {1} and backfill the rest separately"
    )]
    TooMany(String, String),
    /// The limit.
    #[error("the range has more than {0} runs of all CronJobs together; backfill it in parts")]
    Total(usize),
    /// The CronJob, and what is wrong with its schedule.
    #[error("CronJob {0}: {1}")]
    Schedule(String, ScheduleError),
}

/// What a backfill does about one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// It creates the Job.
    Create,
    /// It retries the Job, which failed because of a run that this backfill repeats.
    Retry,
    /// Nothing: the Job exists.
    Exists,
    /// Nothing: the Job exists and has failed, so it needs a retry.
    Failed,
    /// Nothing: it has succeeded, and such times are skipped.
    Succeeded,
}

impl Action {
    /// Its name in `BackfillRun.state`.
    pub fn word(self) -> &'static str {
        match self {
            Action::Create => "Created",
            Action::Retry => "Retried",
            Action::Exists => "Exists",
            Action::Failed => "Failed",
            Action::Succeeded => "Succeeded",
        }
    }
}

/// One time of one CronJob.
#[derive(Debug)]
pub struct Run {
    /// The Job to create, or else the latest attempt that exists.
    pub job: Job,
    /// What to do.
    pub action: Action,
    /// The CronJob has recorded a success for this time.
    pub has_succeeded: bool,
    /// For a Job that is kept because it waits for new inputs: the attempt to create if it starts on the old ones first.
    pub standby: Option<Job>,
}

impl Run {
    fn new(job: Job, action: Action) -> Run {
        Run { job, action, has_succeeded: false, standby: None }
    }

    /// Its `BackfillRun.state`. A rerun creates new attempts itself.
    pub fn state(&self) -> &'static str {
        let is_new_attempt = self.action == Action::Create && retry::known_as(&self.job) != self.job.name();
        if is_new_attempt { Action::Retry } else { self.action }.word()
    }

    /// A time that is skipped, because the run `name` has succeeded.
    fn succeeded(mut job: Job, name: &str) -> Run {
        name.clone_into(&mut job.metadata.get_or_insert_default().name);
        Run { has_succeeded: true, ..Run::new(job, Action::Succeeded) }
    }

    /// What the user should know beyond the action.
    pub fn note(&self) -> Option<String> {
        let (name, namespace) = (retry::known_as(&self.job), self.job.namespace());
        match self.action {
            Action::Create if self.has_succeeded => Some(format!("{name} repeats a run that has succeeded")),
            Action::Succeeded => {
                let (at, ran) = (run::scheduled_time(&self.job)?, run::time_in(name)?);
                ((at - ran).num_minutes() != 0).then(|| {
                    let (at, ran) = (time::rfc3339(at), time::rfc3339(ran));
                    format!("{at} is skipped, because {name} has succeeded for {ran}, a time of an earlier schedule")
                })
            }
            Action::Failed => {
                let root = self.job.status.as_ref().and_then(|status| status.root_cause.as_ref());
                let root = root.filter(|root| !root.uid.is_empty() && !Verdict::stored(root).is_success());
                let root = root.map_or(name, |root| &root.job);
                let retry = Command::on("raftsman job retry", root, namespace);
                Some(format!("{name} has failed; to run it again, use {retry}"))
            }
            _ => None,
        }
    }
}

/// The part of a backfill that concerns one CronJob.
#[derive(Debug)]
pub struct Step {
    /// The CronJob.
    pub cron_job: CronJob,
    /// The range in its time zone, as requested. With the same ends, a later backfill continues this one.
    pub range: (Instant, Instant),
    /// In the order in which to create them.
    pub runs: Vec<Run>,
}

/// The steps, upstream first. `jobs` are those of the CronJobs' namespace. `total_max` limits the times of all steps together.
///
/// # Errors
/// If the range is invalid or too long for any of the CronJobs.
pub fn plan(
    cron_jobs: Vec<CronJob>,
    jobs: &[Job],
    request: &BackfillRequest,
    now: Instant,
    total_max: usize,
) -> Result<Vec<Step>, Error> {
    let namespace =
        Namespace { cron_jobs: &BTreeMap::new(), jobs, attempts: &Attempts::default(), outdated: &HashSet::new() };
    plan_with(&Planner::new(&namespace, ""), cron_jobs, request, now, total_max)
}

fn plan_with(
    planner: &Planner<'_>,
    cron_jobs: Vec<CronJob>,
    request: &BackfillRequest,
    now: Instant,
    total_max: usize,
) -> Result<Vec<Step>, Error> {
    let existing = &planner.existing;
    let mut repeated = Renewed::new();
    let mut steps = Vec::new();
    let parallelism = usize::try_from(request.parallelism.max(1)).unwrap_or(usize::MAX);
    for cron_job in order::upstream_first(cron_jobs) {
        let schedule = schedule_of(&cron_job)?;
        let (from, to) = range(request, &schedule, now)?;
        let succeeded = successes::of(&cron_job, &schedule);
        let decide = |job: Job| {
            if let Some(run) = planner.continue_backfill(&job, &repeated, request.skip_succeeded) {
                return run;
            }
            let success =
                succeeded.get(job.name()).filter(|it| **it == job.name() || !existing.contains_key(job.name()));
            if let Some(name) = success.filter(|_| request.skip_succeeded) {
                return Run::succeeded(job, name);
            }
            let has_succeeded = success.is_some();
            let (action, job) = match existing.get(job.name()).copied() {
                None => (Action::Create, job),
                Some(old) if retry::blockers(old).iter().any(|name| repeated.contains_key(name)) => {
                    (Action::Retry, old.clone())
                }
                Some(old) if needs_retry(old) => (Action::Failed, old.clone()),
                Some(old) => (Action::Exists, old.clone()),
            };
            Run { has_succeeded, ..Run::new(job, action) }
        };
        let new = new_jobs(&cron_job, &schedule, (from, to.min(now)), parallelism)?;
        let mut runs: Vec<Run> = new.into_iter().map(decide).collect();
        let again = runs.iter().filter(|run| matches!(run.action, Action::Create | Action::Retry));
        repeated.extend(again.map(|run| (retry::known_as(&run.job).to_owned(), None)));
        pin_dependencies(&mut runs, &cron_job, &steps);
        steps.push(Step { cron_job, range: (from, to), runs });
        if steps.iter().map(|step| step.runs.len()).sum::<usize>() > total_max {
            return Err(Error::Total(total_max));
        }
    }
    Ok(steps)
}

fn schedule_of(cron_job: &CronJob) -> Result<Schedule, Error> {
    Schedule::of(cron_job).map_err(|error| Error::Schedule(cron_job.name().to_owned(), error))
}

fn range(request: &BackfillRequest, schedule: &Schedule, now: Instant) -> Result<(Instant, Instant), Error> {
    let from = read(&request.from, schedule.zone())?;
    let to = if request.to.is_empty() { now } else { read(&request.to, schedule.zone())? };
    if to < from && !request.to.is_empty() {
        return Err(Error::Reversed(request.from.clone(), request.to.clone()));
    }
    Ok((from, to))
}

/// Makes new Jobs depend on the runs of the earlier `steps`. After an edit of a schedule, the server could choose other ones.
fn pin_dependencies(runs: &mut [Run], cron_job: &CronJob, steps: &[Step]) {
    let awaited = dependency::cron_jobs(cron_job);
    for Step { cron_job: upstream, runs: planned, .. } in steps {
        let schedule = awaited.iter().any(|name| name == upstream.name()).then(|| Schedule::of(upstream));
        let Some(Ok(schedule)) = schedule else { continue };
        let planned: HashMap<_, _> =
            planned.iter().map(|it| (run::scheduled_time(&it.job), retry::known_as(&it.job))).collect();
        for run in &mut *runs {
            let new = if run.action == Action::Create { Some(&mut run.job) } else { run.standby.as_mut() };
            let Some(job) = new else { continue };
            let Some(at) = run::scheduled_time(job) else { continue };
            let name = planned.get(&schedule.latest(at)).copied();
            if let Some(name) = name.filter(|name| *name != run::latest(upstream.name(), Some(upstream), at)) {
                let mut all = dependency::of(job);
                all.iter_mut().filter(|on| on.cron_job == upstream.name()).for_each(|on| name.clone_into(&mut on.name));
                job.spec.get_or_insert_default().depends_on = all;
            }
        }
    }
}

/// Adds the successes that only the Job history knows to `status.runs`, which may hold only 20. `history` has the name of
/// each recorded attempt's run and whether it succeeded, oldest first and without the cancelled ones.
pub fn add_successes(cron_job: &mut CronJob, history: Vec<(String, bool)>) {
    let mut latest: BTreeMap<String, bool> = BTreeMap::new();
    latest.extend(history);
    let runs = &mut cron_job.status.get_or_insert_default().runs;
    runs.retain(|run| !super::records::is_withdrawn(run));
    for run in &*runs {
        latest.remove(&run.name);
    }
    let success = |name| CronJobRun { name, result: JobState::Complete.word().to_owned(), ..CronJobRun::default() };
    runs.extend(latest.into_iter().filter(|(_, has_succeeded)| *has_succeeded).map(|(name, _)| success(name)));
}

/// A handler that was not needed has the state Failed too.
fn needs_retry(job: &Job) -> bool {
    JobState::of(job) == JobState::Failed && Verdict::of(job, Instant::default()) != Verdict::Skipped
}

/// The Jobs of all times from one to another, of which `parallelism` run at once.
fn new_jobs(
    cron_job: &CronJob,
    schedule: &Schedule,
    (from, to): (Instant, Instant),
    parallelism: usize,
) -> Result<Vec<Job>, Error> {
    let times = schedule.times_after(from - TimeDelta::nanoseconds(1)).take_while(|at| *at <= to);
    let times: Vec<Instant> = times.take(RUNS_MAX + 1).collect();
    if let Some(beyond) = times.get(RUNS_MAX) {
        return Err(Error::TooMany(cron_job.name().to_owned(), time::rfc3339(*beyond)));
    }
    let annotations = BTreeMap::from([
        (slot::BACKFILL.to_owned(), format!("{}/{}", time::rfc3339(from), time::rfc3339(to))),
        (slot::BACKFILL_PARALLELISM.to_owned(), parallelism.to_string()),
    ]);
    let job = |at: &Instant| {
        let mut job = run::backfilled(cron_job, schedule, *at);
        slot::require(&mut job);
        job.metadata.get_or_insert_default().annotations.extend(annotations.clone());
        job
    };
    Ok(times.iter().map(job).collect())
}

/// A time as a person writes it.
///
/// # Errors
/// If it is malformed, or does not exist in the zone.
pub fn read(text: &str, zone: &Zone) -> Result<Instant, Error> {
    if let Some(at) = time::parse_rfc3339(text) {
        return Ok(at);
    }
    let date = || NaiveDate::parse_from_str(text, "%Y-%m-%d").ok().and_then(|date| date.and_hms_opt(0, 0, 0));
    let minute = NaiveDateTime::parse_from_str(text, "%Y-%m-%dT%H:%M").ok();
    // chrono also reads years with a sign and six digits, at which its arithmetic overflows.
    let wall = minute.or_else(date).filter(|_| !text.trim_start().starts_with(['+', '-']));
    match wall.map(|wall| zone.instants(wall)) {
        Some(MappedLocalTime::Single(at) | MappedLocalTime::Ambiguous(at, _)) => Ok(at),
        Some(MappedLocalTime::None) => Err(Error::SkippedTime(text.to_owned(), zone.to_string())),
        None => Err(Error::Time(meta::cut(text, 64).to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    pub(super) fn decode<T: proto::json::Json>(value: &Value) -> T {
        proto::json::decode::<T>(value.to_string().as_bytes()).unwrap().value
    }

    pub(super) fn cron_job(name: &str, schedule: &str, after: &[&str]) -> CronJob {
        let on: Vec<Value> = after.iter().map(|name| json!({"cronJob": name})).collect();
        let spec = json!({"schedule": schedule, "jobTemplate": {"spec": {"dependsOn": on}}});
        let status = json!({"runs": [{"name": "extract-2880", "result": "Complete"}]});
        decode(&json!({"metadata": {"name": name, "namespace": "etl"}, "spec": spec, "status": status}))
    }

    fn steps(cron_jobs: Vec<CronJob>, jobs: &[Job], to: &str) -> Result<Vec<Step>, Error> {
        let (from, to) = ("1970-01-02".to_owned(), to.to_owned());
        let request = BackfillRequest { from, to, parallelism: 2, skip_succeeded: true, ..Default::default() };
        plan(cron_jobs, jobs, &request, time::parse_rfc3339("2026-12-01T00:00:00Z").unwrap(), 5_000)
    }

    #[test]
    fn times_are_read_in_the_zone_of_the_schedule() {
        let in_berlin = |text| read(text, &crate::schedule::zone(Some("Europe/Berlin")).unwrap()).ok();
        assert_eq!(in_berlin("2026-12-01"), time::parse_rfc3339("2026-11-30T23:00:00Z"));
        assert_eq!(in_berlin("2026-07-01T09:30"), time::parse_rfc3339("2026-07-01T07:30:00Z"));
        assert_eq!(["2026-03-29T02:30", "yesterday", "", "-262143-01-01"].map(in_berlin), [None; 4]);
    }

    #[test]
    fn each_time_gets_what_it_needs() {
        let failed = |name: &str, reason: &str, on: Value| {
            let status =
                json!({"conditions": [{"type": "Failed", "status": "True", "reason": reason}], "dependencies": on});
            decode(
                &json!({"metadata": {"name": name, "namespace": "etl"}, "spec": {"dependsOn": on}, "status": status}),
            )
        };
        let jobs = [
            failed("load-1440", "DependencyFailed", json!([{"name": "extract-1440", "state": "Failed"}])),
            decode(&json!({"metadata": {"name": "load-2880-r1"}, "status": {"retryOf": "load-2880"}})),
            failed("extract-4320", "BackoffLimitExceeded", json!([])),
        ];
        let cron_jobs = vec![cron_job("load", "@daily", &["extract"]), cron_job("extract", "@daily", &[])];
        let steps = steps(cron_jobs, &jobs, "1970-01-04").unwrap();
        let actions = |step: &Step| step.runs.iter().map(|run| run.action.word()).collect::<Vec<_>>().join(" ");
        assert_eq!(
            steps.iter().map(actions).collect::<Vec<_>>(),
            ["Created Succeeded Failed", "Retried Exists Created"]
        );
        assert!(steps[0].runs[2].note().unwrap().ends_with("`raftsman job retry extract-4320 -n etl`"));
    }

    #[test]
    fn a_success_of_an_earlier_schedule_is_not_repeated_and_feeds_its_dependents() {
        for hour in [3, 20] {
            let schedule = format!("0 {hour} * * *");
            let cron_jobs = vec![cron_job("extract", &schedule, &[]), cron_job("load", &schedule, &["extract"])];
            let steps = steps(cron_jobs, &[], "1970-01-05").unwrap();
            assert_eq!(Vec::from_iter(steps[0].runs.iter().map(Run::state)), ["Created", "Succeeded", "Created"]);
            assert!(steps[0].runs[1].note().unwrap().contains("extract-2880 has succeeded for 1970-01-03T00:00:00Z"));
            assert_eq!(dependency::of(&steps[1].runs[1].job)[0].name, "extract-2880");
        }
    }

    #[test]
    fn one_step_over_the_limit_rejects_the_plan() {
        let cron_jobs = vec![cron_job("a", "@yearly", &[]), cron_job("b", "* * * * *", &["a"])];
        let error = steps(cron_jobs, &[], "").unwrap_err().to_string();
        assert!(error.contains("more than 1000 runs of CronJob b; end it before 1970-01-02T16:40"), "{error}");
    }
}
