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

use std::collections::BTreeMap;

use chrono::TimeDelta;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::BackfillRequest;

use super::resume::{Planner, Renewed, is_waiting};
use super::{Action, Error, Run, Step, new_jobs, pin_dependencies, range, run, schedule_of, successes};
use crate::advice::Command;
use crate::job_state::JobState;
use crate::meta::Object;
use crate::schedule::Schedule;
use crate::time::Instant;
use crate::{checkpoint, dependency, order, repair, retry};

/// What a rerun does.
#[derive(Debug, Default)]
pub struct Plan {
    /// Upstream first. A new attempt has [`Action::Create`] too.
    pub steps: Vec<Step>,
    /// What it does not stop or repeat.
    pub warnings: Vec<String>,
    /// The name of the backfill.
    pub name: String,
    /// It continues an earlier request.
    pub is_resumed: bool,
}

/// The times of one CronJob that the rerun covers.
struct Covered {
    schedule: Schedule,
    /// Each with whether it gets a new result.
    times: BTreeMap<Instant, bool>,
}

impl Covered {
    /// `None` unless a dependent's run for `at` depends on one of them, and otherwise whether that gets a new result.
    fn feeds(&self, at: Instant) -> Option<bool> {
        self.times.get(&self.schedule.latest(at)?).copied()
    }

    /// A range that includes all times that they feed.
    fn span(&self, now: Instant) -> Option<(Instant, Instant)> {
        let next = self.schedule.next_after(*self.times.last_key_value()?.0);
        Some((*self.times.first_key_value()?.0, next.map_or(now, |next| next - TimeDelta::seconds(1))))
    }
}

pub(super) fn plan_with(
    planner: &Planner<'_>,
    cron_jobs: Vec<CronJob>,
    request: &BackfillRequest,
    now: Instant,
    total_max: usize,
) -> Result<Plan, Error> {
    let mut steps = Vec::<Step>::new();
    let mut covered = BTreeMap::<String, Covered>::new();
    let mut renewed = Renewed::new();
    let mut warnings = Vec::new();
    let parallelism = usize::try_from(request.parallelism.max(1)).unwrap_or(usize::MAX);
    for cron_job in order::upstream_first(cron_jobs) {
        let inputs: Vec<&Covered> =
            dependency::cron_jobs(&cron_job).iter().filter_map(|name| covered.get(name)).collect();
        let is_named = request.cron_jobs.iter().any(|name| name == cron_job.name());
        let asked = if is_named { Some(range(request, &schedule_of(&cron_job)?, now)?) } else { None };
        let spans = inputs.iter().filter_map(|input| input.span(now)).chain(asked);
        let Some((from, to)) = spans.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))) else { continue };
        let schedule = schedule_of(&cron_job)?;
        let succeeded = successes::of(&cron_job, &schedule);
        let stop = cron_job.spec.as_ref().and_then(|spec| crate::time::opt(&spec.stop_after));
        let mut runs = Vec::new();
        let mut times = BTreeMap::new();
        for job in new_jobs(&cron_job, &schedule, (from, to.min(now)), parallelism)? {
            let Some(at) = run::scheduled_time(&job) else { continue };
            let fed =
                inputs.iter().filter_map(|input| input.feeds(at)).max().filter(|_| stop.is_none_or(|stop| at <= stop));
            let is_asked = asked.is_some_and(|(from, to)| (from..=to).contains(&at));
            if fed.is_none() && !is_asked {
                continue;
            }
            let name = job.name().to_owned();
            times.insert(at, false);
            if fed != Some(true) && planner.has_done(&job) {
                runs.push(Run::succeeded(job, &name));
                continue;
            }
            if fed != Some(true) && request.skip_succeeded && planner.own_attempt(&name).is_none() {
                let has_failed = planner.namespace.attempts.standing(&name).is_some_and(|run| run.verdict.is_failure());
                if !is_asked && !has_failed {
                    continue;
                }
                if let Some(success) = succeeded.get(&name) {
                    runs.push(Run::succeeded(job, success));
                    continue;
                }
            }
            times.insert(at, true);
            let run = again(planner, job, &renewed);
            renewed.insert(name, (run.action == Action::Exists).then(|| run.job.uid().to_owned()));
            runs.push(run);
        }
        if !is_named && !runs.is_empty() && cron_job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true)) {
            warnings.push(format!("the dependent CronJob {} is suspended, but is part of the rerun", cron_job.name()));
        }
        pin_dependencies(&mut runs, &cron_job, &steps);
        covered.insert(cron_job.name().to_owned(), Covered { schedule, times });
        if is_named || !runs.is_empty() {
            steps.push(Step { cron_job, range: (from, to), runs });
        }
        if steps.iter().map(|step| step.runs.len()).sum::<usize>() > total_max {
            return Err(Error::Total(total_max));
        }
    }
    warnings.extend(planner.existing.values().filter_map(|job| warning(job, &renewed)));
    Ok(Plan { steps, warnings: repair::bounded(warnings), ..Plan::default() })
}

/// The run that gives a new result for the time of `new`.
fn again(planner: &Planner<'_>, new: Job, renewed: &Renewed) -> Run {
    match planner.existing.get(new.name()).copied() {
        Some(old) if planner.will_do(old, &new, renewed) => {
            let has_new_inputs = dependency::of(old).iter().any(|on| renewed.contains_key(&on.name));
            let standby = (has_new_inputs && is_waiting(old)).then(|| planner.attempt(new).job);
            Run { standby, ..Run::new(old.clone(), Action::Exists) }
        }
        _ => planner.attempt(new),
    }
}

fn warning(job: &Job, renewed: &Renewed) -> Option<String> {
    let name = job.name();
    if is_waiting(job) || crate::rerun::is_withdrawn(job) {
        return None;
    }
    match (renewed.get(retry::known_as(job)), JobState::of(job)) {
        (Some(None), JobState::Failed)
            if checkpoint::id(job).is_some() && crate::verdict::root_cause(job).is_none() =>
        {
            let retry = Command::on("raftsman job retry", name, job.namespace()).words("--latest");
            Some(format!("the rerun starts without the checkpoints of {name}; {retry} would continue from them"))
        }
        (Some(None), JobState::Running | JobState::Waiting | JobState::Suspended) => {
            Some(format!("{name} is not stopped; its new attempt starts when it has ended"))
        }
        (Some(_), _) => None,
        (None, _) => {
            let input = retry::upstream_names(job).into_iter().find(|input| renewed.contains_key(input))?;
            let rerun = Command::on("raftsman job retry", name, job.namespace()).words("--rerun");
            Some(format!(
                "{name} depends on {input}, but belongs to no current schedule; to repeat it too, run {rerun}"
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use serde_json::{Value, json};

    use super::super::progress::Attempts;
    use super::super::resume::{self, Namespace};
    use super::super::tests::{cron_job, decode};
    use super::*;

    fn job(name: &str, status: &Value) -> Job {
        decode(&json!({"metadata": {"name": name, "namespace": "etl"}, "spec": {}, "status": status}))
    }

    /// Reruns `extract` for 2 and 3 January 1970, a Friday and a Saturday.
    fn planned(jobs: &[Job], skip_succeeded: bool) -> (String, Vec<String>) {
        let cron_jobs = [
            cron_job("weekly", "30 0 * * 0", &["load"]),
            cron_job("load", "0 1 * * *", &["extract"]),
            cron_job("other", "@daily", &[]),
            cron_job("extract", "@daily", &[]),
        ];
        let (from, to) = ("1970-01-02".to_owned(), "1970-01-03".to_owned());
        let request = BackfillRequest {
            cron_jobs: vec!["extract".into()],
            from,
            to,
            skip_succeeded,
            rerun: true,
            ..Default::default()
        };
        let cron_jobs = BTreeMap::from(cron_jobs.map(|cron_job| (cron_job.name().to_owned(), cron_job)));
        let namespace =
            Namespace { cron_jobs: &cron_jobs, jobs, attempts: &Attempts::default(), outdated: &HashSet::new() };
        let plan = resume::plan(&namespace, &request, Instant::from_timestamp(1 << 30, 0).unwrap(), 100).unwrap();
        let created = plan.steps.iter().flat_map(|step| &step.runs).filter(|run| run.action == Action::Create);
        (created.map(|run| run.job.name()).collect::<Vec<_>>().join(" "), plan.warnings)
    }

    #[test]
    fn dependents_follow_beyond_the_range() {
        let complete = json!({"conditions": [{"type": "Complete", "status": "True"}]});
        let mut jobs = ["extract-2880", "load-1500", "adhoc"].map(|name| job(name, &complete));
        jobs[2].spec = Some(decode(&json!({"dependsOn": [{"name": "load-2940"}]})));
        let (created, warnings) = planned(&jobs, false);
        assert_eq!(created, "extract-1440 extract-2880-r1 load-1500-r1 load-2940 weekly-4350");
        assert!(warnings[0].ends_with("`raftsman job retry adhoc -n etl --rerun`"), "{warnings:?}");
        assert_eq!(planned(&jobs, true), ("extract-1440 load-1500-r1".to_owned(), Vec::new()));
    }

    #[test]
    fn a_running_job_gets_a_successor_and_a_waiting_one_is_replaced() {
        let (created, warnings) = planned(&[job("load-1500", &json!({"startTime": "1970-01-02T01:00:00Z"}))], false);
        assert!(created.contains("load-1500-r1") && warnings[0].starts_with("load-1500 is not stopped"));
        let (created, warnings) = planned(&[job("load-1500", &json!({}))], false);
        assert!(created.contains("load-1500-r1") && warnings.is_empty(), "{created} {warnings:?}");
    }
}
