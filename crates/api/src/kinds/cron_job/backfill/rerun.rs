//! Plans a rerun: a range again with the current templates, and with all runs of other CronJobs that depend on it.
//!
//! ```text
//!              its Jobs are deleted     its Jobs exist
//!  extract     extract-1440             extract-2880-r1     in the range
//!  load        load-1500                load-2940-r1        depends on it, even if its own time is after the range
//! ```
//!
//! The dependents come from the templates, because neither Jobs nor records need to remain. The Job controller holds a new
//! attempt while an earlier one runs.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use chrono::TimeDelta;
use proto::batch_v1::{CronJob, Job, JobStatus};
use proto::raftsman_v1::BackfillRequest;

use super::{Action, Run, Step, new_jobs, pin_dependencies, range, run, schedule_of, successes};
use crate::advice::Command;
use crate::job_state::{JobState, has_started};
use crate::meta::Object;
use crate::schedule::Schedule;
use crate::time::Instant;
use crate::{dependency, order, retry};

/// The cluster version from which all servers know `BackfillRequest.rerun`.
pub const SINCE: u32 = 4;
/// Further warnings are only counted.
const WARNINGS_MAX: usize = 20;

/// Why there is no plan.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// As for any backfill.
    #[error(transparent)]
    Range(#[from] super::Error),
    /// A Job of the range, and the command that cancels it.
    #[error("nothing was created, because Job {0} is still waiting to run; wait until it has finished, or run {1}")]
    Waiting(String, String),
    /// The cluster's version.
    #[error(
        "rerunning a range requires cluster version {SINCE}, but the cluster is at version {0}; upgrade every server"
    )]
    Version(u32),
}

/// # Errors
/// While a server that would ignore `rerun` may be part of the cluster.
pub fn require_version(version: u32) -> Result<(), Error> {
    if version < SINCE { Err(Error::Version(version)) } else { Ok(()) }
}

/// What a rerun does.
#[derive(Debug, Default)]
pub struct Plan {
    /// Upstream first. A new attempt has [`Action::Create`] too.
    pub steps: Vec<Step>,
    /// What it does not stop or repeat.
    pub warnings: Vec<String>,
}

/// The times of one CronJob that get a new result.
struct Renewed {
    schedule: Schedule,
    times: BTreeSet<Instant>,
}

impl Renewed {
    /// Whether a dependent's run for `at` depends on one of them.
    fn feeds(&self, at: Instant) -> bool {
        self.schedule.latest(at).is_some_and(|own| self.times.contains(&own))
    }

    /// A range that includes all times that they feed.
    fn span(&self, now: Instant) -> Option<(Instant, Instant)> {
        let next = self.schedule.next_after(*self.times.last()?);
        Some((*self.times.first()?, next.map_or(now, |next| next - TimeDelta::seconds(1))))
    }
}

/// `cron_jobs` and `jobs` are all those of the namespace. `total_max` limits the times of all steps together.
///
/// # Errors
/// If the range is invalid or too long for any step, or a run in it has not started.
pub fn plan(
    cron_jobs: Vec<CronJob>,
    jobs: &[Job],
    request: &BackfillRequest,
    now: Instant,
    total_max: usize,
) -> Result<Plan, Error> {
    let (existing, mut steps) = (retry::by_name(jobs), Vec::<Step>::new());
    let (mut renewed, mut repeated) = (BTreeMap::<String, Renewed>::new(), HashSet::new());
    let mut suspended = Vec::new();
    let parallelism = usize::try_from(request.parallelism.max(1)).unwrap_or(usize::MAX);
    for cron_job in order::upstream_first(cron_jobs) {
        let inputs: Vec<&Renewed> = dependency::cron_jobs(&cron_job).iter().filter_map(|it| renewed.get(it)).collect();
        let is_named = request.cron_jobs.iter().any(|name| name == cron_job.name());
        let asked = if is_named { Some(range(request, &schedule_of(&cron_job)?, now)?) } else { None };
        let spans = inputs.iter().filter_map(|input| input.span(now)).chain(asked);
        let Some((from, to)) = spans.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))) else { continue };
        let schedule = schedule_of(&cron_job)?;
        let succeeded = successes::of(&cron_job, &schedule);
        let stop = cron_job.spec.as_ref().and_then(|spec| crate::time::opt(&spec.stop_after));
        let (mut runs, mut times) = (Vec::new(), BTreeSet::new());
        for job in new_jobs(&cron_job, &schedule, (from, to.min(now)), parallelism)? {
            let Some(at) = run::scheduled_time(&job) else { continue };
            let is_fed = stop.is_none_or(|stop| at <= stop) && inputs.iter().any(|input| input.feeds(at));
            if !is_fed && !asked.is_some_and(|(from, to)| (from..=to).contains(&at)) {
                continue;
            }
            if let Some(name) = succeeded.get(job.name()).filter(|_| request.skip_succeeded && !is_fed) {
                runs.push(Run::succeeded(job, name));
                continue;
            }
            times.insert(at);
            repeated.insert(job.name().to_owned());
            runs.push(again(existing.get(job.name()).copied(), job, &cron_job, &repeated)?);
        }
        if !is_named && !runs.is_empty() && cron_job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true)) {
            suspended.push(format!("the dependent CronJob {} is suspended, but is part of the rerun", cron_job.name()));
        }
        pin_dependencies(&mut runs, &cron_job, &steps);
        renewed.insert(cron_job.name().to_owned(), Renewed { schedule, times });
        steps.push(Step { cron_job, range: (from, to), runs });
        if steps.iter().map(|step| step.runs.len()).sum::<usize>() > total_max {
            return Err(super::Error::Total(total_max).into());
        }
    }
    let mut all = suspended.into_iter().chain(existing.values().filter_map(|job| warning(job, &repeated)));
    let mut warnings: Vec<String> = all.by_ref().take(WARNINGS_MAX).collect();
    warnings.extend(
        Some(all.count()).filter(|more| *more > 0).map(|more| format!("{more} more such warnings are not shown")),
    );
    Ok(Plan { steps, warnings })
}

fn is_waiting(job: &Job) -> bool {
    !JobState::of(job).is_finished() && !job.is_deleting() && !job.status.as_ref().is_some_and(has_started)
}

/// The run for the time of `new`, whose latest attempt is `old`.
fn again(old: Option<&Job>, mut new: Job, cron_job: &CronJob, repeated: &HashSet<String>) -> Result<Run, Error> {
    if let Some(old) = old.filter(|old| is_waiting(old)) {
        // It will read the new results anyway, unless it has already recorded an old one.
        let awaited = dependency::awaited(old);
        let inputs = Vec::from_iter(dependency::of(old).into_iter().filter(|on| repeated.contains(&on.name)));
        let follows = !inputs.is_empty() && inputs.iter().all(|on| awaited.contains(&on.name));
        if follows && !retry::template::has_changed(old, cron_job) {
            return Ok(Run { job: old.clone(), action: Action::Exists, has_succeeded: false });
        }
        let cancel = Command::on("raftsman job cancel", old.name(), old.namespace());
        return Err(Error::Waiting(old.name().to_owned(), cancel.to_string()));
    }
    if let Some(old) = old {
        let attempt = retry::plan(old, &[], true).retries.remove(0);
        new.status = Some(JobStatus { retry_of: new.name().to_owned(), ..JobStatus::default() });
        attempt.name().clone_into(&mut new.metadata.get_or_insert_default().name);
    }
    Ok(Run { job: new, action: Action::Create, has_succeeded: false })
}

fn warning(job: &Job, repeated: &HashSet<String>) -> Option<String> {
    let name = job.name();
    if is_waiting(job) {
        return None;
    }
    if repeated.contains(retry::known_as(job)) {
        return (!JobState::of(job).is_finished())
            .then(|| format!("{name} is not stopped; its new attempt starts when it has ended"));
    }
    let input = retry::upstream_names(job).into_iter().find(|input| repeated.contains(input))?;
    let rerun = Command::on("raftsman job retry", name, job.namespace()).words("--rerun");
    Some(format!("{name} depends on {input}, but belongs to no current schedule; to repeat it too, run {rerun}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::{cron_job, decode};
    use super::*;

    fn job(name: &str, status: &Value) -> Job {
        decode(&json!({"metadata": {"name": name, "namespace": "etl"}, "spec": {}, "status": status}))
    }

    /// Reruns `extract` for 2 and 3 January 1970, a Friday and a Saturday.
    fn planned(jobs: &[Job], skip_succeeded: bool) -> Result<(String, Vec<String>), Error> {
        let cron_jobs = vec![
            cron_job("weekly", "30 0 * * 0", &["load"]),
            cron_job("load", "0 1 * * *", &["extract"]),
            cron_job("other", "@daily", &[]),
            cron_job("extract", "@daily", &[]),
        ];
        let (from, to) = ("1970-01-02".to_owned(), "1970-01-03".to_owned());
        let request =
            BackfillRequest { cron_jobs: vec!["extract".into()], from, to, skip_succeeded, ..Default::default() };
        let plan = plan(cron_jobs, jobs, &request, Instant::from_timestamp(1 << 30, 0).unwrap(), 100)?;
        let created = plan.steps.iter().flat_map(|step| &step.runs).filter(|run| run.action == Action::Create);
        Ok((created.map(|run| run.job.name()).collect::<Vec<_>>().join(" "), plan.warnings))
    }

    #[test]
    fn dependents_follow_beyond_the_range() {
        let complete = json!({"conditions": [{"type": "Complete", "status": "True"}]});
        let mut jobs = ["extract-2880", "load-1500", "adhoc"].map(|name| job(name, &complete));
        jobs[2].spec = Some(decode(&json!({"dependsOn": [{"name": "load-2940"}]})));
        let (created, warnings) = planned(&jobs, false).unwrap();
        assert_eq!(created, "extract-1440 extract-2880-r1 load-1500-r1 load-2940 weekly-4350");
        assert!(warnings[0].ends_with("`raftsman job retry adhoc -n etl --rerun`"), "{warnings:?}");
        assert_eq!(planned(&jobs, true).unwrap(), ("extract-1440 load-1500-r1".to_owned(), Vec::new()));
    }

    #[test]
    fn a_running_job_gets_a_successor_and_a_waiting_one_rejects_the_rerun() {
        let (created, warnings) =
            planned(&[job("load-1500", &json!({"startTime": "1970-01-02T01:00:00Z"}))], false).unwrap();
        assert!(created.contains("load-1500-r1") && warnings[0].starts_with("load-1500 is not stopped"));
        assert!(matches!(planned(&[job("load-1500", &json!({}))], false), Err(Error::Waiting(..))));
    }
}
