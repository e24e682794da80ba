//! `GET /ui/rows/crons`: CronJobs with their last and next runs.

use std::collections::{BTreeSet, HashMap};

use api::meta::{Object, key_of};
use api::schedule::Schedule;
use api::status::StatusError;
use api::time::Instant;
use api::verdict::Verdict;
use chrono::TimeDelta;
use parking_lot::Mutex;
use proto::batch_v1::{CronJob, Job, JobVerdict};
use proto::raftsman_v1::PipelineRun;

use super::actions::{Action, Actions};
use super::call::{Call, decode, millis, non_empty};
use super::contract::{Time, responses, words};
use super::jobs::JobSummary;
use super::summaries::{Entry, Summary, Table};
use super::verdicts::{self, RunState, RunVerdict};
use super::window::Window;
use crate::services::pipeline;

const STATES: [CronState; 4] = [CronState::Failing, CronState::Missed, CronState::Active, CronState::Paused];
const RUNS_MAX: usize = 30;
const QUARTER_HOUR_SECONDS: i64 = 15 * 60;

words!(
    enum CronState {
        Failing,
        Missed,
        Active,
        Paused,
    }
);

responses!(
    /// `GET /ui/rows/crons?ns=&state=&q=&from=&rows=`: failing ones first, then by namespace and name.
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
        time_zone: Option<String>,
        /// The run that decides its health.
        health: Option<RunVerdict>,
        /// That run's verdict as the CLI prints it.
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
    time_zone: Option<String>,
    is_paused: bool,
    schedule: Option<Schedule>,
    /// The minute in which the upcoming runs were computed, and those runs.
    upcoming: Mutex<(i64, Vec<i64>)>,
    health: Option<JobVerdict>,
}

impl Summary for CronSummary {
    type Kind = CronJob;

    fn of(cron_job: CronJob, _: Instant) -> CronSummary {
        let (uid, schedule) = (cron_job.uid().to_owned(), Schedule::of(&cron_job).ok());
        let health = api::cron_health::of(&cron_job);
        let spec = cron_job.spec.unwrap_or_default();
        let is_paused = spec.suspend == Some(true);
        CronSummary {
            uid,
            text: spec.schedule,
            time_zone: spec.time_zone,
            is_paused,
            schedule: schedule.filter(|_| !is_paused),
            upcoming: Mutex::default(),
            health,
        }
    }
}

impl CronSummary {
    fn state(&self) -> CronState {
        match self.health.as_ref().map(Verdict::stored) {
            _ if self.is_paused => CronState::Paused,
            Some(verdict) if verdict.is_failure() => CronState::Failing,
            Some(Verdict::Missed) => CronState::Missed,
            _ => CronState::Active,
        }
    }

    /// Problems are listed first, and root causes before what they block.
    fn rank(&self) -> (bool, bool) {
        let is_problem = matches!(self.state(), CronState::Failing | CronState::Missed);
        (!is_problem, is_problem && self.health.as_ref().map(Verdict::stored) == Some(Verdict::Blocked))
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

fn run(PipelineRun { verdict, duration_seconds, .. }: &PipelineRun) -> Option<CronRun> {
    let (verdict, state) = verdict.as_ref().map(|verdict| (verdict, Verdict::stored(verdict)))?;
    Some(CronRun {
        name: verdict.job.clone(),
        uid: non_empty(&verdict.uid),
        state: verdicts::state(state),
        scheduled: millis(&verdict.scheduled_time),
        seconds: duration_seconds.filter(|_| state.is_final()),
    })
}

fn row(call: &Call, entry: &Entry<CronSummary>, live: &[&Entry<JobSummary>]) -> CronRow {
    let (cron, namespace, name) = (entry.summary(call), entry.object.namespace(), entry.object.name());
    let live: Vec<Job> = live.iter().map(|job| decode(&job.object)).collect();
    let runs = pipeline::runs(call.registry(), &call.ctx, &decode(&entry.object), &live, RUNS_MAX);
    let health = cron.health.as_ref().map(RunVerdict::of);
    CronRow {
        ns: namespace.to_owned(),
        name: name.to_owned(),
        uid: cron.uid.clone(),
        state: cron.state(),
        schedule: cron.text.clone(),
        time_zone: cron.time_zone.clone(),
        verdict: cron.health.as_ref().map(|health| health.verdict.clone()),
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
    let mut matching = crons.within(&scope);
    matching.retain(|entry| call.params.matches(entry.object.key()));
    let state = |entry: &&Entry<CronSummary>| entry.summary(call).state();
    let rank = |entry: &&Entry<CronSummary>| entry.summary(call).rank();
    let window =
        Window::of(matching, &call.params, state, |a, b| (rank(a), a.object.key()).cmp(&(rank(b), b.object.key())));
    let mut namespaces: BTreeSet<&str> = window.rows.iter().map(|entry| entry.object.namespace()).collect();
    namespaces.retain(|namespace| call.may_list::<Job>(namespace));
    let mut live: HashMap<(&str, &str), Vec<&Entry<JobSummary>>> = HashMap::new();
    for namespace in namespaces {
        for entry in jobs.prefixed(&key_of(namespace, "")) {
            if let Some(cron) = entry.summary(call).cron.as_deref() {
                live.entry((namespace, cron)).or_default().push(entry);
            }
        }
    }
    let own = |entry: &Entry<CronSummary>| live.get(&(entry.object.namespace(), entry.object.name())).cloned();
    Ok(CronsWindow { window: window.map(|entry| row(call, entry, &own(entry).unwrap_or_default())) })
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
