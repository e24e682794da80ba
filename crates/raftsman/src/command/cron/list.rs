//! `raftsman cron list`

use std::collections::HashMap;

use api::job_state::JobState;
use api::meta::Object;
use api::time::{self, Instant};
use api::{cron_run, duration, schedule};
use chrono::Utc;
use client::ListOptions;
use proto::batch_v1::{CronJob, Job};

use super::pause::NOTE;
use crate::command::failures::Failures;
use crate::command::listing::ListArgs;
use crate::command::print::Table;
use crate::failure::Failure;

const NONE: &str = "<none>";

pub async fn run(args: ListArgs<CronJob>) -> Result<(), Failure> {
    let (session, mut failures) = (args.filter.connection.open()?, Failures::default());
    let crons = args.filter.find(&session, &mut failures).await?;
    let mut runs = HashMap::new();
    if args.is_table() && !crons.is_empty() {
        runs = latest(session.client.list::<Job>(ListOptions::namespace(args.filter.namespace(&session))).await?.items);
    }
    args.print(crons, failures, |crons, wide| table(crons, &runs, wide))
}

/// The latest run that is still there; if it was run again, its latest retry.
struct Run {
    scheduled: Instant,
    created: Option<Instant>,
    /// A retry or a manual run, whose start says nothing about the schedule.
    is_by_user: bool,
    state: JobState,
}

/// By the uid of the CronJob.
fn latest(jobs: Vec<Job>) -> HashMap<String, Run> {
    let mut latest: HashMap<String, Run> = HashMap::new();
    for job in jobs {
        let (Some(scheduled), Some(owner)) = (cron_run::scheduled_time(&job), job.controller()) else { continue };
        let created = job.created_at();
        if latest.get(&owner.uid).is_none_or(|run| (run.scheduled, run.created) < (scheduled, created)) {
            let is_by_user = cron_run::is_by_user(&job);
            let run = Run { scheduled, created, is_by_user, state: JobState::of(&job) };
            latest.insert(owner.uid.clone(), run);
        }
    }
    latest
}

fn table(crons: &[CronJob], runs: &HashMap<String, Run>, wide: bool) -> Table {
    let now = Utc::now();
    let mut header = vec![
        "NAME",
        "SCHEDULE",
        "TIMEZONE",
        "SUSPEND",
        "ACTIVE",
        "LAST SCHEDULE",
        "LAST RESULT",
        "LATE",
        "NEXT",
        "AGE",
    ];
    if wide {
        header.extend(["CONCURRENCY", "LAST SUCCESS", "MISSED", "SKIPPED", "NOTE"]);
    }
    let mut table = Table::new(&header);
    for cron in crons {
        let spec = cron.spec.clone().unwrap_or_default();
        let status = cron.status.clone().unwrap_or_default();
        let since = |at: Option<Instant>| at.map_or_else(|| NONE.to_owned(), |at| duration::human(now - at));
        let run = runs.get(cron.uid());
        let started = run.filter(|run| !run.is_by_user);
        let late = started.and_then(|run| Some(run.created? - run.scheduled - schedule::jitter(cron)));
        let next = status.next_schedule_times.first().and_then(time::from_time);
        let mut row = vec![
            cron.name().to_owned(),
            spec.schedule,
            spec.time_zone.unwrap_or_else(|| NONE.to_owned()),
            if spec.suspend.unwrap_or(false) { "True" } else { "False" }.to_owned(),
            status.active.len().to_string(),
            since(time::opt(&status.last_schedule_time)),
            run.map_or(NONE, |run| run.state.word()).to_owned(),
            late.map_or_else(|| NONE.to_owned(), duration::human),
            next.map_or_else(|| NONE.to_owned(), |next| format!("in {}", duration::human(next - now))),
            since(cron.created_at()),
        ];
        if wide {
            let counts = status.counts.unwrap_or_default();
            let last_success = since(time::opt(&status.last_successful_time));
            let note = cron.annotation(NOTE).unwrap_or_default().to_owned();
            let counted = [counts.missed, counts.skipped].map(|count| count.to_string());
            row.extend([spec.concurrency_policy, last_success].into_iter().chain(counted).chain([note]));
        }
        table.row(row);
    }
    table
}

#[cfg(test)]
mod tests {
    use api::condition;
    use proto::batch_v1::JobStatus;

    use super::*;

    #[test]
    fn a_run_that_was_run_again_has_the_result_of_its_retry() {
        let cron_job = CronJob::default();
        let run = |name: &str, retry_of: &str, created: i64, ended: &str| {
            let mut job = cron_run::by_hand(&cron_job, name.to_owned());
            let at = Instant::from_timestamp(created, 0).unwrap();
            let meta = job.metadata.get_or_insert_default();
            meta.annotations.insert(cron_run::SCHEDULED_TIMESTAMP.to_owned(), "1970-01-01T00:00:00Z".to_owned());
            meta.creation_timestamp = Some(time::to_time(at));
            let conditions = vec![condition::job(ended, true, "", "", at)];
            job.status = Some(JobStatus { conditions, retry_of: retry_of.to_owned(), ..Default::default() });
            job
        };
        let latest = latest(vec![run("c-0-r1", "c-0", 90, "Complete"), run("c-0", "", 1, "Failed")]);
        assert_eq!((latest[""].state, latest[""].is_by_user), (JobState::Complete, true));
    }
}
