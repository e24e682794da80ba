//! `GET /ui/rows/crons`: CronJobs with their last and next runs.

use std::collections::{BTreeSet, HashMap};

use api::meta::{Object, key_of};
use api::schedule::Schedule;
use api::status::StatusError;
use api::time::Instant;
use api::{job_record, why};
use chrono::TimeDelta;
use parking_lot::Mutex;
use proto::batch_v1::{CronJob, Job};
use serde::Serialize;
use serde_json::{Value, json};

use super::call::Call;
use super::jobs::{self, JobSummary};
use super::summaries::{Entry, Summary, Table};
use super::window::Window;
use crate::services::history;

const STATES: [&str; 3] = ["active", "paused", "failing"];
const RUNS_MAX: usize = 30;
/// The runs that are searched for one that was not cancelled.
const DECIDING_RUNS_MAX: usize = 5;
const QUARTER_HOUR_SECONDS: i64 = 15 * 60;

pub(super) struct CronSummary {
    uid: String,
    text: String,
    time_zone: Option<String>,
    is_paused: bool,
    schedule: Option<Schedule>,
    /// The minute in which the upcoming runs were computed, and those runs.
    upcoming: Mutex<(i64, Vec<i64>)>,
    /// The UID of the last failed run, and why it failed.
    failure: Mutex<(String, String)>,
}

impl Summary for CronSummary {
    type Kind = CronJob;

    fn of(cron_job: CronJob, _: Instant) -> CronSummary {
        let (uid, schedule) = (cron_job.uid().to_owned(), Schedule::of(&cron_job).ok());
        let spec = cron_job.spec.unwrap_or_default();
        let is_paused = spec.suspend == Some(true);
        CronSummary {
            uid,
            text: spec.schedule,
            time_zone: spec.time_zone,
            is_paused,
            schedule: schedule.filter(|_| !is_paused),
            upcoming: Mutex::default(),
            failure: Mutex::default(),
        }
    }
}

impl CronSummary {
    fn upcoming(&self, now: Instant) -> Vec<i64> {
        let (mut known, minute) = (self.upcoming.lock(), now.timestamp() / 60);
        if known.0 != minute {
            *known = (minute, self.schedule.as_ref().map(|schedule| upcoming(schedule, now)).unwrap_or_default());
        }
        known.1.clone()
    }

    async fn why_failed(&self, call: &Call, namespace: &str, run: &history::Run) -> String {
        let (uid, line) = self.failure.lock().clone();
        if uid == run.uid {
            return line;
        }
        let job = match call.live_job(namespace, &run.name, &run.uid) {
            Some(job) => job,
            None => match history::find(call.registry(), &call.ctx, namespace, &run.name, &run.uid).await {
                Ok(found) => found.job,
                // The record has just expired, or the store is unavailable. The next update tries again.
                Err(_) => return String::new(),
            },
        };
        let line = why::of(&job, call.ctx.now).line;
        *self.failure.lock() = (run.uid.clone(), line.clone());
        line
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

#[derive(Serialize)]
struct Run {
    name: String,
    uid: String,
    state: &'static str,
    started: i64,
    ended: Option<i64>,
}

/// The recorded runs, and the `live` ones that have no record yet.
fn runs(call: &Call, namespace: &str, name: &str, live: &[&Entry<JobSummary>]) -> Vec<Run> {
    let recorded = history::last_runs(call.registry(), &call.ctx, namespace, name, RUNS_MAX);
    let recorded = recorded.into_iter().rev().map(|run| Run {
        name: run.name,
        uid: run.uid,
        state: jobs::state_of_result(run.result),
        started: run.start.unwrap_or(run.end).timestamp_millis(),
        ended: Some(run.end.timestamp_millis()),
    });
    let mut runs: Vec<Run> = recorded.collect();
    let mut live = live.to_vec();
    live.sort_by_key(|entry| entry.summary(call).created);
    for entry in &live[live.len().saturating_sub(RUNS_MAX)..] {
        let (job, uid) = (entry.summary(call), entry.object.uid());
        if !runs.iter().any(|run| run.uid == uid) {
            let (name, started) = (entry.object.name().to_owned(), job.started.unwrap_or(job.created));
            runs.push(Run { name, uid, state: job.state, started, ended: job.ended });
        }
    }
    runs.sort_by_key(|run| run.started);
    runs.split_off(runs.len().saturating_sub(RUNS_MAX))
}

/// A CronJob that matches the filter.
struct Listed<'a> {
    entry: &'a Entry<CronSummary>,
    state: &'static str,
    /// Its last run that was not cancelled, if that has failed.
    failed: Option<history::Run>,
}

impl<'a> Listed<'a> {
    fn of(call: &Call, entry: &'a Entry<CronSummary>) -> Listed<'a> {
        let (namespace, name) = (entry.object.namespace(), entry.object.name());
        let runs = history::last_runs(call.registry(), &call.ctx, namespace, name, DECIDING_RUNS_MAX);
        let last = runs.into_iter().find(|run| run.result != job_record::CANCELLED);
        let failed = last.filter(|run| run.result == job_record::FAILED);
        let state = match (entry.summary(call).is_paused, &failed) {
            (true, _) => "paused",
            (false, Some(_)) => "failing",
            (false, None) => "active",
        };
        Listed { entry, state, failed }
    }

    fn order(&self) -> (bool, &str) {
        (self.state != "failing", self.entry.object.key())
    }
}

async fn row(call: &Call, Listed { entry, state, failed }: &Listed<'_>, live: &[&Entry<JobSummary>]) -> Value {
    let (cron, namespace, name) = (entry.summary(call), entry.object.namespace(), entry.object.name());
    let why = match failed {
        Some(run) => cron.why_failed(call, namespace, run).await,
        None => String::new(),
    };
    let toggle = if cron.is_paused { "unpause" } else { "pause" };
    let may_run = call.may::<Job>("create", "", namespace, "") && call.may::<CronJob>("get", "", namespace, name);
    json!({
        "ns": namespace,
        "name": name,
        "uid": cron.uid,
        "state": state,
        "schedule": cron.text,
        "timeZone": cron.time_zone,
        "why": why,
        "next": cron.schedule.as_ref().and_then(|one| one.next_after(call.ctx.now)).map(|at| at.timestamp_millis()),
        "upcoming": cron.upcoming(call.ctx.now),
        "runs": runs(call, namespace, name, live),
        "actions": {"run": may_run, toggle: call.may::<CronJob>("patch", "", namespace, name)},
    })
}

pub(super) async fn window(
    call: &Call,
    cron_table: &Table<CronSummary>,
    job_table: &Table<JobSummary>,
) -> Result<Value, StatusError> {
    call.params.require_states(&STATES)?;
    let scope = call.scope::<CronJob>(&call.params.namespace)?;
    let (crons, jobs) = (cron_table.snapshot(call), job_table.snapshot(call));
    let mut matching = crons.within(&scope);
    matching.retain(|entry| call.params.matches(entry.object.key()));
    let listed: Vec<Listed<'_>> = matching.into_iter().map(|entry| Listed::of(call, entry)).collect();
    let window = Window::of(listed, &call.params, |listed| listed.state, |a, b| a.order().cmp(&b.order()));
    let mut namespaces: BTreeSet<&str> = window.rows.iter().map(|listed| listed.entry.object.namespace()).collect();
    namespaces.retain(|namespace| call.may_list::<Job>(namespace));
    let mut live: HashMap<(&str, &str), Vec<&Entry<JobSummary>>> = HashMap::new();
    for namespace in namespaces {
        for entry in jobs.prefixed(&key_of(namespace, "")) {
            if let Some(cron) = entry.summary(call).cron.as_deref() {
                live.entry((namespace, cron)).or_default().push(entry);
            }
        }
    }
    let mut rows = Vec::new();
    for listed in &window.rows {
        let own = live.remove(&(listed.entry.object.namespace(), listed.entry.object.name())).unwrap_or_default();
        rows.push(row(call, listed, &own).await);
    }
    Ok(window.to_json(rows))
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
