//! `raftsman cron list`

use std::cmp::Ordering;
use std::collections::HashMap;

use api::advice::Command;
use api::job_state::JobState;
use api::meta::Object;
use api::time::{self, Instant};
use api::verdict::{self, Verdict};
use api::{cron_health, cron_run, duration, lineage, schedule};
use chrono::Utc;
use client::ListOptions;
use exit_code::Failure;
use exit_code::output::advice;
use proto::batch_v1::{CronJob, Job};

use super::pause::NOTE;
use crate::failures::Failures;
use crate::listing::ListArgs;
use crate::print::Table;

const NONE: &str = "<none>";
/// The result of a CronJob whose run cannot start.
const STUCK: &str = "Stuck";
const OUTDATED: &str = "Outdated";

pub async fn run(args: ListArgs<CronJob>) -> Result<(), Failure> {
    let (session, mut failures) = (args.filter.connection.open()?, Failures::default());
    let crons = args.filter.find(&session, &mut failures).await?;
    let mut all = Vec::new();
    let mut jobs = Vec::new();
    if args.is_table() && !crons.is_empty() {
        let namespace = args.filter.namespace(&session);
        jobs = session.client.list::<Job>(ListOptions::namespace(namespace)).await?.items;
        if crons.iter().any(|cron| !api::dependency::cron_jobs(cron).is_empty()) {
            all = match session.client.list::<CronJob>(ListOptions::namespace(namespace)).await {
                Err(error) if error.is_unauthorized() => crons.clone(),
                page => page?.items,
            };
        }
    }
    args.print(crons, failures, |crons, wide| table(crons, &all, &jobs, wide))
}

/// The latest run that is still there; if it was run again, its latest retry.
struct Run {
    scheduled: Instant,
    created: Option<Instant>,
    /// A retry or a manual run, whose start says nothing about the schedule.
    is_by_user: bool,
    verdict: Verdict,
    why: String,
}

/// By the uid of the CronJob.
fn latest(jobs: &[Job]) -> HashMap<String, Run> {
    let now = Utc::now();
    let runs = api::runs::group(jobs.iter().filter(|job| !cron_run::is_trial(job) && job.controller().is_some()));
    // Of a CronJob's runs, the last one remains.
    let latest: HashMap<&str, &Job> = runs
        .iter()
        .map(api::runs::Run::latest)
        .filter(|job| cron_run::scheduled_time(job).is_some())
        .filter_map(|job| Some((job.controller()?.uid.as_str(), job)))
        .collect();
    let describe = |job: &Job| {
        Some(Run {
            scheduled: cron_run::scheduled_time(job)?,
            created: job.created_at(),
            is_by_user: cron_run::is_by_user(job),
            verdict: Verdict::of(job, now),
            why: verdict::explain(job, now).line,
        })
    };
    latest.into_iter().filter_map(|(uid, job)| Some((uid.to_owned(), describe(job)?))).collect()
}

/// The verdict to show, and its cause: the CronJob's health, or that of a newer run whose Job exists. A failure is shown until
/// it is being retried or has ended.
fn last_result(cron: &CronJob, run: Option<&Run>) -> (String, String) {
    let health = cron_health::of(cron);
    let replaces = |run: &&Run| {
        let Some(health) = &health else { return true };
        // Records have the time in seconds.
        let order = Some(run.scheduled.timestamp()).cmp(&time::opt(&health.scheduled_time).map(|at| at.timestamp()));
        // Only that of a manual run is more exact. It may follow a scheduled run within the same second.
        let record = cron.status.iter().flat_map(|status| &status.runs).find(|record| record.name == health.job);
        let exact = record.and_then(|record| time::from_micro_time(record.manual_time.as_ref()?));
        let order = if exact.is_some_and(|at| run.scheduled < at) { Ordering::Less } else { order };
        match Verdict::stored(health) {
            // A record that was stored below cluster version 3 has no cause, and calls every other end a failure.
            failure if failure.is_failure() => order.is_eq() && (!run.verdict.is_final() || health.reason.is_empty()),
            // The record knows which attempt decides: the Job may be a cancelled rerun, or older than a deleted one.
            Verdict::Succeeded if order.is_eq() && exact.is_none_or(|at| at == run.scheduled) => {
                !run.verdict.is_final() || run.verdict == Verdict::Succeeded
            }
            _ => order.is_ge(),
        }
    };
    let (verdict, why) = match (run.filter(replaces), &health) {
        (Some(run), _) => (run.verdict, run.why.clone()),
        (None, Some(health)) if health.message.is_empty() && Verdict::stored(health).is_failure() => {
            (Verdict::stored(health), format!("see {}", Command::on("raftsman job why", &health.job, cron.namespace())))
        }
        (None, Some(health)) => (Verdict::stored(health), health.message.clone()),
        (None, None) => return (NONE.to_owned(), String::new()),
    };
    // Scripts know this column's word for a success.
    (
        if verdict == Verdict::Succeeded { JobState::Complete.word() } else { verdict.word() }.to_owned(),
        advice(&why).into_owned(),
    )
}

/// The result and the cause for each CronJob that has a run that cannot start, by its UID. A failure is shown instead, unless that
/// run is its retry.
fn stuck<'a>(crons: &'a [CronJob], jobs: &[Job], now: Instant) -> HashMap<&'a str, (String, String)> {
    let mut owned = HashMap::<&str, Vec<&Job>>::new();
    for (owner, job) in jobs.iter().filter_map(|job| Some((job.controller()?, job))) {
        owned.entry(&owner.uid).or_default().push(job);
    }
    let entry = |cron: &'a CronJob| {
        let run = cron_health::obstacle(cron, owned.remove(cron.uid())?, now)?;
        let failure = cron_health::of(cron).filter(|health| Verdict::stored(health).is_failure());
        let why = format!("{} cannot start: {}", run.job, advice(&run.message));
        failure.is_none_or(|it| it.scheduled_time == run.scheduled_time).then(|| (cron.uid(), (STUCK.to_owned(), why)))
    };
    crons.iter().filter_map(entry).collect()
}

/// The same for each CronJob whose latest success was made from an input that has since been replaced. `all` has their upstreams.
fn outdated(all: &[CronJob]) -> HashMap<&str, (String, String)> {
    let mut found = HashMap::new();
    for crons in all.chunk_by(|a, b| a.namespace() == b.namespace()) {
        let mut results = lineage::among_records(crons[0].namespace(), crons);
        for cron in crons {
            let success = cron_health::of(cron).filter(|health| Verdict::stored(health) == Verdict::Succeeded);
            let why = success.and_then(|run| results.outdated(&run.job, cron.name())).map(|it| lineage::warning(&it));
            found.extend(why.map(|why| (cron.uid(), (OUTDATED.to_owned(), advice(&why).into_owned()))));
        }
    }
    found
}

fn table(crons: &[CronJob], all: &[CronJob], jobs: &[Job], wide: bool) -> Table {
    let now = Utc::now();
    let (runs, mut stuck, mut outdated) = (latest(jobs), stuck(crons, jobs, now), outdated(all));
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
        header.extend(["CONCURRENCY", "LAST SUCCESS", "MISSED", "SKIPPED", "NOTE", "WHY"]);
    }
    let mut table = Table::new(&header);
    for cron in crons {
        let spec = cron.spec.clone().unwrap_or_default();
        let status = cron.status.clone().unwrap_or_default();
        let since = |at: Option<Instant>| at.map_or_else(|| NONE.to_owned(), |at| duration::human(now - at));
        let run = runs.get(cron.uid());
        let (result, why) = stuck.remove(cron.uid()).unwrap_or_else(|| last_result(cron, run));
        let outdated = outdated.remove(cron.uid()).filter(|_| result == JobState::Complete.word());
        let (result, why) = outdated.unwrap_or((result, why));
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
            result,
            late.map_or_else(|| NONE.to_owned(), duration::human),
            next.map_or_else(|| NONE.to_owned(), |next| format!("in {}", duration::human(next - now))),
            since(cron.created_at()),
        ];
        if wide {
            let counts = status.counts.unwrap_or_default();
            let last_success = since(time::opt(&status.last_successful_time));
            let note = cron.annotation(NOTE).unwrap_or_default().to_owned();
            let counted = [counts.missed, counts.skipped].map(|count| count.to_string());
            row.extend([spec.concurrency_policy, last_success].into_iter().chain(counted).chain([note, why]));
        }
        table.row(row);
    }
    table
}

#[cfg(test)]
mod tests {
    use api::condition;
    use proto::batch_v1::{CronJobRun, JobStatus};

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
        let latest = latest(&[run("c-0-r1", "c-0", 90, "Complete"), run("c-0", "", 1, "Failed")]);
        assert_eq!((latest[""].verdict, latest[""].is_by_user), (Verdict::Succeeded, true));
    }

    #[test]
    fn a_manual_run_outranks_the_scheduled_one_of_the_same_second() {
        let at = |millis| Instant::from_timestamp_millis(millis).unwrap();
        let (name, manual_time) = ("c-manual".to_owned(), Some(time::to_micro_time(at(60_400))));
        let mut cron = CronJob::default();
        cron.status.get_or_insert_default().runs =
            vec![CronJobRun { name, result: "Complete".into(), manual_time, ..Default::default() }];
        let failed = |millis| Run {
            scheduled: at(millis),
            created: None,
            is_by_user: false,
            verdict: Verdict::Failed,
            why: String::new(),
        };
        assert_eq!(last_result(&cron, Some(&failed(60_000))).0, "Complete");
        assert_eq!(last_result(&cron, Some(&failed(60_400))).0, "Complete", "an earlier attempt");
        assert_eq!(last_result(&cron, Some(&failed(60_800))).0, "Failed");
    }

    #[test]
    fn the_result_of_a_deleted_run_comes_from_the_status() {
        let mut cron = CronJob::default();
        assert_eq!(last_result(&cron, None).0, NONE);
        cron.metadata.get_or_insert_default().name = "c".into();
        let recorded =
            |name: &str, result: &str| CronJobRun { name: name.into(), result: result.into(), ..Default::default() };
        cron.status.get_or_insert_default().runs = vec![recorded("c-20", "Failed"), recorded("c-10", "Complete")];
        let existing = |minute: i64| {
            let scheduled = Instant::from_timestamp(minute * 60, 0).unwrap();
            Run { scheduled, created: None, is_by_user: false, verdict: Verdict::Running, why: String::new() }
        };
        assert_eq!(last_result(&cron, None).0, "Failed");
        assert_eq!(last_result(&cron, Some(&existing(10))).0, "Failed");
        assert_eq!(last_result(&cron, Some(&existing(20))).0, "Running", "its retry");
        assert_eq!(last_result(&cron, Some(&existing(30))).0, "Failed", "a later run has repaired nothing yet");
    }
}
