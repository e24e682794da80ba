//! `GET /ui/rows/crons`: CronJobs with their last and next runs.

use std::collections::HashMap;

use api::meta::{Object, key_of};
use api::schedule::Schedule;
use api::status::StatusError;
use api::time::Instant;
use api::verdict::Verdict;
use api::{cron_health, dependency, retry};
use chrono::TimeDelta;
use parking_lot::Mutex;
use proto::batch_v1::{CronJob, Job, JobVerdict};
use proto::raftsman_v1::PipelineRun;

use super::actions::{Action, Actions};
use super::call::{Call, decode, millis, non_empty};
use super::contract::{Time, responses, words};
use super::cron_groups;
use super::jobs::JobSummary;
use super::summaries::{Entry, Snapshot, Summary, Table};
use super::verdicts::{self, RunState, RunVerdict};
use super::window::Window;
use crate::services::{lineage, pipeline};

const STATES: [CronState; 6] = {
    use CronState::*;
    [Failing, Stuck, Missed, Waiting, Active, Paused]
};
const RUNS_MAX: usize = 30;
const QUARTER_HOUR_SECONDS: i64 = 15 * 60;

words!(
    /// `stuck`: a run cannot start without a person. `waiting`: a CronJob upstream is paused or stuck.
    enum CronState {
        Failing,
        Stuck,
        Missed,
        Waiting,
        Active,
        Paused,
    }
);

responses!(
    /// `GET /ui/rows/crons?ns=&state=&q=&from=&rows=`: pipelines with a problem first, then by namespace and name. The steps
    /// of a pipeline are together, upstream first.
    pub(super) struct CronsWindow {
        #[serde(flatten)]
        window: Window<CronRow, CronState>,
    }

    struct CronRow {
        ns: String,
        name: String,
        uid: String,
        state: CronState,
        schedule: String,
        time_zone: String,
        after: Vec<Upstream>,
        /// Absent unless it is linked to other CronJobs.
        pipeline: Option<PipelinePlace>,
        /// The CronJob upstream that makes it wait.
        held_by: Option<String>,
        /// The run that is stuck, or else the one that decides its health.
        health: Option<RunVerdict>,
        /// The verdict of its health as the CLI prints it.
        verdict: Option<String>,
        /// The cause of `health`. May be empty.
        why: String,
        /// Absent while it is paused.
        next: Option<Time>,
        /// The runs of the next 24 hours, at most one for each quarter of an hour.
        upcoming: Vec<Time>,
        /// The last 30 scheduled times, oldest first. Empty if the caller may not list Jobs.
        runs: Vec<CronRun>,
        actions: Actions,
    }

    /// A dependency on a CronJob.
    pub(super) struct Upstream {
        name: String,
        /// Complete, Failed, Finished or IndexComplete.
        condition: String,
    }

    struct PipelinePlace {
        position: usize,
        steps: usize,
    }

    struct CronRun {
        name: String,
        uid: Option<String>,
        state: RunState,
        scheduled: Option<Time>,
        /// Absent unless it has ended.
        seconds: Option<i64>,
    }
);

pub(super) struct CronSummary {
    uid: String,
    text: String,
    time_zone: String,
    is_paused: bool,
    schedule: Option<Schedule>,
    /// The minute in which the upcoming runs were computed, and those runs.
    upcoming: Mutex<(i64, Vec<i64>)>,
    health: Option<(JobVerdict, RunState)>,
}

impl Summary for CronSummary {
    type Kind = CronJob;

    fn of(cron_job: CronJob, _: Instant) -> CronSummary {
        let (uid, schedule) = (cron_job.uid().to_owned(), Schedule::of(&cron_job).ok());
        let health = cron_health::of(&cron_job).map(|run| {
            let state = verdicts::stored_state(&run, cron_health::root_cause(&cron_job));
            (run, state)
        });
        let spec = cron_job.spec.unwrap_or_default();
        let is_paused = spec.suspend == Some(true);
        CronSummary {
            uid,
            text: spec.schedule,
            time_zone: spec.time_zone.unwrap_or_else(|| "UTC".to_owned()),
            is_paused,
            schedule: schedule.filter(|_| !is_paused),
            upcoming: Mutex::default(),
            health,
        }
    }
}

impl CronSummary {
    fn state(&self, is_stuck: bool, is_held: bool) -> CronState {
        let health = self.health.as_ref().filter(|(_, state)| *state != RunState::Paused);
        match health.map(|(run, _)| Verdict::stored(run)) {
            _ if self.is_paused => CronState::Paused,
            Some(verdict) if verdict.is_failure() => CronState::Failing,
            _ if is_stuck => CronState::Stuck,
            Some(Verdict::Missed) => CronState::Missed,
            _ if is_held => CronState::Waiting,
            _ => CronState::Active,
        }
    }

    fn upcoming(&self, now: Instant) -> Vec<i64> {
        let (mut known, minute) = (self.upcoming.lock(), now.timestamp() / 60);
        if known.0 != minute {
            *known = (minute, self.schedule.as_ref().map(|schedule| upcoming(schedule, now)).unwrap_or_default());
        }
        known.1.clone()
    }
}

/// The first run in each quarter of an hour, for the next 24 hours.
fn upcoming(schedule: &Schedule, now: Instant) -> Vec<i64> {
    let next = |last: &Instant| {
        let quarter_end = (last.timestamp() / QUARTER_HOUR_SECONDS + 1) * QUARTER_HOUR_SECONDS - 1;
        schedule.next_after(Instant::from_timestamp(quarter_end, 0)?)
    };
    let times = std::iter::successors(schedule.next_after(now), next);
    times.take_while(|at| *at <= now + TimeDelta::hours(24)).map(|at| at.timestamp_millis()).collect()
}

/// Whether the caller may use each action that applies to the CronJob.
pub(super) fn actions(call: &Call, namespace: &str, name: &str, is_paused: bool) -> Actions {
    let toggle = if is_paused { Action::Unpause } else { Action::Pause };
    let may_run = call.may::<Job>("create", "", namespace, "") && call.may::<CronJob>("get", "", namespace, name);
    [(Action::Run, may_run), (toggle, call.may::<CronJob>("patch", "", namespace, name))].into()
}

pub(super) fn after(cron_job: &CronJob) -> Vec<Upstream> {
    let all = dependency::of_template(cron_job).into_iter().filter(|on| !on.cron_job.is_empty());
    all.map(|on| Upstream { name: on.cron_job, condition: on.condition }).collect()
}

fn run(cell @ PipelineRun { verdict, duration_seconds, .. }: &PipelineRun) -> Option<CronRun> {
    let (verdict, state) = verdict.as_ref().map(|verdict| (verdict, Verdict::stored(verdict)))?;
    Some(CronRun {
        name: verdict.job.clone(),
        uid: non_empty(&verdict.uid),
        state: verdicts::cell_state(cell)?,
        scheduled: millis(&verdict.scheduled_time),
        seconds: duration_seconds.filter(|_| state.is_final()),
    })
}

/// A CronJob with what its Jobs and its pipeline add to its summary.
struct Listed<'a> {
    entry: &'a Entry<CronSummary>,
    live: Vec<&'a Entry<JobSummary>>,
    state: CronState,
    obstacle: Option<JobVerdict>,
    held_by: Option<&'a str>,
    place: PipelinePlace,
    /// Whether its pipeline is free of problems, and the key of the first step.
    rank: (bool, &'a str),
}

fn obstacle(call: &Call, entry: &Entry<CronSummary>, live: &[&Entry<JobSummary>]) -> Option<JobVerdict> {
    let stuck: Vec<Job> =
        live.iter().filter(|job| job.summary(call).has_obstacle).map(|job| decode(&job.object)).collect();
    if stuck.is_empty() { None } else { cron_health::obstacle(&decode(&entry.object), &stuck, call.ctx.now) }
}

/// `crons` are all CronJobs of one namespace.
fn list<'a>(call: &Call, crons: &[&'a Entry<CronSummary>], jobs: &'a Snapshot<JobSummary>) -> Vec<Listed<'a>> {
    let namespace = crons[0].object.namespace();
    let mut runs: HashMap<&str, Vec<&Entry<JobSummary>>> = HashMap::new();
    if call.may_list::<Job>(namespace) {
        for job in jobs.prefixed(&key_of(namespace, "")) {
            if let Some(cron) = job.summary(call).cron.as_deref() {
                runs.entry(cron).or_default().push(job);
            }
        }
    }
    let by_name: HashMap<&str, _> = crons.iter().map(|&entry| (entry.object.name(), entry)).collect();
    let (mut all, mut holders) = (Vec::new(), HashMap::new());
    for names in cron_groups::groups(crons.iter().map(|&it| (it.object.name(), it.object.awaits())).collect()) {
        let mut steps = Vec::new();
        for (position, &name) in names.iter().enumerate() {
            let (entry, live) = (by_name[name], runs.remove(name).unwrap_or_default());
            let (cron, obstacle) = (entry.summary(call), obstacle(call, entry, &live));
            let held_by = entry.object.awaits().iter().find_map(|other| holders.get(other.as_str()).copied());
            let holder = held_by.or((cron.is_paused || obstacle.is_some()).then_some(name));
            holders.extend(holder.map(|holder| (name, holder)));
            let state = cron.state(obstacle.is_some(), held_by.is_some());
            let (place, rank) = (PipelinePlace { position, steps: names.len() }, (true, entry.object.key()));
            steps.push(Listed { entry, live, state, obstacle, held_by, place, rank });
        }
        let rank = (steps.iter().all(|step| !STATES[..3].contains(&step.state)), steps[0].rank.1);
        all.extend(steps.into_iter().map(|step| Listed { rank, ..step }));
    }
    all
}

fn row(call: &Call, Listed { entry, live, state, obstacle, held_by, place, .. }: Listed<'_>) -> CronRow {
    let (cron, namespace, name) = (entry.summary(call), entry.object.namespace(), entry.object.name());
    let live: Vec<Job> = live.iter().map(|job| decode(&job.object)).collect();
    let cron_job = decode(&entry.object);
    let runs = pipeline::runs(call.registry(), &call.ctx, &cron_job, &live, RUNS_MAX);
    let is_outdated = |run: &JobVerdict| {
        let job = live.iter().find(|job| retry::known_as(job) == run.job && !dependency::of(job).is_empty());
        job.is_some_and(|job| lineage::outdated(call.registry(), &call.ctx, job).is_some())
    };
    let health = match (obstacle, &cron.health) {
        (Some(run), _) if state == CronState::Stuck => Some(RunVerdict::of(&run)),
        (_, Some((run, RunState::Succeeded))) if is_outdated(run) => {
            Some(RunVerdict::of(run).with_state(RunState::Outdated))
        }
        (_, health) => health.as_ref().map(|(run, state)| RunVerdict::of(run).with_state(*state)),
    };
    CronRow {
        ns: namespace.to_owned(),
        name: name.to_owned(),
        uid: cron.uid.clone(),
        state,
        after: after(&cron_job),
        pipeline: (place.steps > 1).then_some(place),
        held_by: held_by.filter(|_| state == CronState::Waiting).map(str::to_owned),
        schedule: cron.text.clone(),
        time_zone: cron.time_zone.clone(),
        verdict: cron.health.as_ref().map(|(run, _)| run.verdict.clone()),
        why: health.as_ref().map(|health| health.why.clone()).unwrap_or_default(),
        health,
        next: cron.schedule.as_ref().and_then(|one| one.next_after(call.ctx.now)).map(|at| at.timestamp_millis()),
        upcoming: cron.upcoming(call.ctx.now),
        runs: runs.iter().filter_map(|one| run(&one.cell)).collect(),
        actions: actions(call, namespace, name, cron.is_paused),
    }
}

pub(super) fn window(
    call: &Call,
    cron_table: &Table<CronSummary>,
    job_table: &Table<JobSummary>,
) -> Result<CronsWindow, StatusError> {
    call.params.require_states(&STATES)?;
    let scope = call.scope::<CronJob>(&call.params.namespace)?;
    let (crons, jobs) = (cron_table.snapshot(call), job_table.snapshot(call));
    let crons = crons.within(&scope);
    let namespaces = crons.chunk_by(|a, b| a.object.namespace() == b.object.namespace());
    let all = namespaces.flat_map(|crons| list(call, crons, &jobs));
    let matching = all.filter(|listed| call.params.matches(listed.entry.object.key())).collect();
    let order = |a: &Listed<'_>, b: &Listed<'_>| (a.rank, a.place.position).cmp(&(b.rank, b.place.position));
    let window = Window::of(matching, &call.params, |listed| listed.state, order);
    Ok(CronsWindow { window: window.map(|listed| row(call, listed)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_has_at_most_one_run_in_each_quarter_of_an_hour() {
        let now = api::time::parse_rfc3339("2026-03-28T12:07:30Z").unwrap();
        let times = |text, zone| upcoming(&Schedule::parse(text, zone).unwrap(), now);
        assert_eq!(times("* * * * *", None).len(), 97);
        assert_eq!(times("0 * * * *", None).len(), 24);
        assert!(times("0 0 1 1 *", None).is_empty());
        // Berlin changes to summer time that night.
        let morning = api::time::parse_rfc3339("2026-03-29T04:00:00Z").unwrap();
        assert_eq!(times("0 6 * * *", Some("Europe/Berlin")), [morning.timestamp_millis()]);
    }
}
