//! `raftsman cron backfill`: the Jobs of times that have passed.
//!
//! All Jobs are created at once, and the CronJob controller lets them start in order. So this command need not stay.

use api::job_state::JobState;
use api::meta::Object;
use api::schedule::{Schedule, Zone};
use api::time::{self, Instant};
use api::{cron_run, cron_slot, dependency};
use chrono::{MappedLocalTime, NaiveDate, NaiveDateTime, TimeDelta, Utc};
use clap::Args;
use exit_code::Failure;
use proto::batch_v1::{CronJob, Job, JobDependency};

use super::chain::upstream_first;
use crate::report::{ActionArgs, Report};
use crate::select::Target;

/// Runs of one command.
const RUNS_MAX: usize = 1_000;

#[derive(Debug, Args)]
pub struct BackfillArgs {
    #[command(flatten)]
    action: ActionArgs<CronJob>,
    /// Start of the range, inclusive: 2026-12-01, 2026-12-01T09:30 (both in the CronJob's time zone), or 2026-12-01T08:30:00Z
    #[arg(long, value_name = "TIME")]
    from: String,
    /// End of the range, inclusive; a date alone means 00:00 of that day [default: now]
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Maximum concurrent runs of each CronJob, within the CronJob's own concurrency limit
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,
    /// Skip the times that the CronJob has recorded as succeeded, even if their Jobs have been deleted
    #[arg(long)]
    skip_succeeded: bool,
}

pub async fn run(args: BackfillArgs) -> Result<(), Failure> {
    let (targets, mut report) = args.action.start::<Job>().await?;
    let targets = upstream_first(targets, &mut report.failures).await?;
    report.always_list().each(&targets, async |target, report| backfill(target, &args, report).await).await
}

async fn backfill(target: &Target<CronJob>, args: &BackfillArgs, report: &mut Report<Job>) -> Result<(), Failure> {
    let (session, cron_job) = (&target.session, target.get().await?);
    let schedule = Schedule::of(&cron_job).map_err(Failure::failed)?;
    let now = Utc::now();
    let from = read(&args.from, schedule.zone())?;
    let to = args.to.as_deref().map_or(Ok(now), |to| read(to, schedule.zone()))?;
    if let Some(text) = args.to.as_ref().filter(|_| to < from) {
        return Err(Failure::Usage(format!("--to {text} is before --from {}", args.from)));
    }
    let mut jobs = jobs(&cron_job, &schedule, (from, to.min(now)), args.parallel.into())?;
    eprintln!("CronJob {} has {}.", target.name, describe(&jobs, (from, to.min(now))));
    if args.skip_succeeded {
        for job in jobs.extract_if(.., |job| has_succeeded(&cron_job, job)) {
            eprintln!("{}", report.describe(&job, "has already succeeded"));
        }
    }
    if session.client.cluster_version().await? < cron_slot::SINCE {
        chain(&mut jobs, args.parallel.into());
    } else if let Some(limit) =
        cron_job.spec.as_ref().and_then(cron_slot::limit).filter(|limit| *limit < args.parallel.into())
    {
        eprintln!(
            "Warning: --parallel is {}, but CronJob {} allows only {limit} at a time.",
            args.parallel, target.name
        );
    }
    // The same end makes it the same backfill, within one limit. Runs that have succeeded may be deleted by then.
    let rest = format!("to create the rest, repeat the command with --to {} --skip-succeeded", time::rfc3339(to));
    for (earlier, job) in jobs.into_iter().enumerate() {
        let (name, exists) = (job.name().to_owned(), report.describe(&job, "already exists"));
        let repeats = has_succeeded(&cron_job, &job);
        let result = if report.is_dry_run {
            // The server tells whether the Job exists.
            session.client.create_with_warnings(job.clone(), true).await.map(|_| job)
        } else {
            session.client.create(job).await
        };
        match result {
            Ok(job) if report.is_dry_run => {
                report.message(&report.describe(&job, "would be created"));
                report.add(job);
            }
            Ok(created) => report.done(created, "created"),
            Err(error) if error.is_already_exists() => {
                eprintln!("{exists}");
                continue;
            }
            Err(error) if earlier > 0 && !report.is_dry_run => return Err(Failure::from(error).and(&rest)),
            Err(error) => return Err(error.into()),
        }
        if repeats {
            eprintln!("Warning: {name} repeats a run that has succeeded; --skip-succeeded leaves those out");
        }
    }
    Ok(())
}

/// Job names do not show their dates, so this says which times the range includes.
fn describe(jobs: &[Job], (from, to): (Instant, Instant)) -> String {
    let times: Vec<&str> = jobs.iter().filter_map(|job| job.annotation(cron_run::SCHEDULED_TIMESTAMP)).collect();
    match times[..] {
        [] => {
            let (from, to) = (time::rfc3339(from), time::rfc3339(to));
            format!("no scheduled times between {from} and {to}; a date alone means 00:00, also in --to")
        }
        [only] => format!("1 scheduled time in the range: {only}"),
        [first, .., last] => format!("{} scheduled times in the range, from {first} to {last}", times.len()),
    }
}

fn has_succeeded(cron_job: &CronJob, job: &Job) -> bool {
    let mut records = cron_job.status.iter().flat_map(|status| &status.runs);
    records.any(|run| run.name == job.name() && run.result == JobState::Complete.word())
}

/// The Jobs of all times from one to another, of which `parallel` run at once.
fn jobs(
    cron_job: &CronJob,
    schedule: &Schedule,
    (from, to): (Instant, Instant),
    parallel: usize,
) -> Result<Vec<Job>, Failure> {
    let times = schedule.times_after(from - TimeDelta::nanoseconds(1)).take_while(|at| *at <= to);
    let times: Vec<Instant> = times.take(RUNS_MAX + 1).collect();
    if let Some(beyond) = times.get(RUNS_MAX) {
        let beyond = time::rfc3339(*beyond);
        return Err(Failure::Usage(format!(
            "the range has more than {RUNS_MAX} runs; end it before {beyond} and backfill the rest separately"
        )));
    }
    let id = format!("{}/{}", time::rfc3339(from), time::rfc3339(to));
    let job = |at: &Instant| {
        let mut job = cron_run::backfilled(cron_job, schedule, *at);
        cron_slot::require(&mut job);
        let annotations = &mut job.metadata.get_or_insert_default().annotations;
        annotations.insert(cron_slot::BACKFILL.to_owned(), id.clone());
        annotations.insert(cron_slot::BACKFILL_PARALLELISM.to_owned(), parallel.to_string());
        job
    };
    Ok(times.iter().map(job).collect())
}

/// For controllers of release 0.1, which would start all at once: each Job waits for an earlier one. The last is created
/// first, so that no Job can end and be deleted before the one that waits for it is there.
fn chain(jobs: &mut [Job], parallel: usize) {
    for later in parallel..jobs.len() {
        let name = jobs[later - parallel].name().to_owned();
        let before = JobDependency { name, condition: "Finished".to_owned(), ..Default::default() };
        let job = &mut jobs[later];
        let mut on = dependency::of(job);
        on.push(before);
        job.spec.get_or_insert_default().depends_on = on;
        job.metadata.get_or_insert_default().annotations.remove(dependency::ANNOTATION);
    }
    jobs.reverse();
}

/// A time as a person writes it.
pub(super) fn read(text: &str, zone: &Zone) -> Result<Instant, Failure> {
    if let Some(at) = time::parse_rfc3339(text) {
        return Ok(at);
    }
    let date = || NaiveDate::parse_from_str(text, "%Y-%m-%d").ok().and_then(|date| date.and_hms_opt(0, 0, 0));
    let minute = NaiveDateTime::parse_from_str(text, "%Y-%m-%dT%H:%M").ok();
    match minute.or_else(date).map(|wall| zone.instants(wall)) {
        Some(MappedLocalTime::Single(at) | MappedLocalTime::Ambiguous(at, _)) => Ok(at),
        Some(MappedLocalTime::None) => {
            Err(Failure::Usage(format!("{text} does not exist in {zone}: a clock change skips it")))
        }
        None => Err(Failure::Usage(format!(
            "invalid time {text:?}: expected 2026-12-01, 2026-12-01T09:30 or 2026-12-01T08:30:00Z"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_berlin(text: &str) -> Result<Instant, Failure> {
        read(text, &api::schedule::zone(Some("Europe/Berlin")).unwrap())
    }

    fn at(text: &str) -> Instant {
        in_berlin(text).unwrap()
    }

    #[test]
    fn times_are_read_in_the_zone_of_the_schedule() {
        assert_eq!(at("2026-12-01"), at("2026-11-30T23:00:00Z"));
        assert_eq!(at("2026-07-01T09:30"), at("2026-07-01T07:30:00Z"));
        assert!(in_berlin("2026-03-29T02:30").is_err());
        assert!(in_berlin("yesterday").is_err());
    }

    #[test]
    fn in_a_chain_each_job_waits_for_one_before_it() {
        let schedule = Schedule::parse("0 9 * * *", None).unwrap();
        let span = (at("2026-12-01T09:00:00Z"), at("2026-12-05T09:00:00Z"));
        let mut jobs = jobs(&CronJob::default(), &schedule, span, 2).unwrap();
        chain(&mut jobs, 2);
        let waits: Vec<usize> =
            jobs.iter().map(|job| job.spec.as_ref().map_or(0, |spec| spec.depends_on.len())).collect();
        assert_eq!(waits, [1, 1, 1, 0, 0]);
        assert_eq!(jobs[0].spec.as_ref().unwrap().depends_on[0].name, jobs[2].name());
    }

    #[test]
    fn ten_million_runs_are_refused_before_any_is_made() {
        let schedule = Schedule::parse("* * * * *", None).unwrap();
        let refused = jobs(&CronJob::default(), &schedule, (at("2007-01-01"), at("2026-12-01")), 1).unwrap_err();
        assert!(
            refused.to_string().starts_with("the range has more than 1000 runs; end it before 2007-01-01T15:40"),
            "{refused}"
        );
    }
}
