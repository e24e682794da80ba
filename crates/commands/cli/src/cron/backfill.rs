//! `raftsman cron backfill`: the Jobs of times that have passed.
//!
//! The command creates the Jobs itself, so that it can fill a queue in several portions.
//! A rerun, and a backfill that is resumed, are left to the server, because only it can create new attempts.

use std::collections::BTreeMap;

use api::advice::Command;
use api::cron_backfill::{self, Action, Cluster, Executor, Outcome, Run, Step, progress, resume};
use api::meta::Object;
use api::schedule::Schedule;
use api::time::Instant;
use api::{cron_run, cron_slot, job_record, retry, time};
use chrono::{NaiveDate, Utc};
use clap::Args;
use client::{Client, ListOptions};
use exit_code::Failure;
use proto::batch_v1::{CronJob, Job};
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::{
    BackfillRequest, BackfillResponse, BackfillRun, BackfillStep, HistoryListRequest, JobRetryWithRequest,
};

use super::chain;
use crate::connection::print_warning;
use crate::report::{ActionArgs, Report};
use crate::workload::delivery;

#[derive(Debug, Args)]
pub struct BackfillArgs {
    #[command(flatten)]
    action: ActionArgs<CronJob>,
    /// Start of the range, inclusive, such as 2026-12-01 or 2026-12-01T09:30. These are in the CronJob's time zone, unlike
    /// 2026-12-01T08:30:00Z
    #[arg(long, value_name = "TIME")]
    from: String,
    /// End of the range, inclusive; a date alone means 00:00 of that day. In `cron history`, it includes the whole day; to do so
    /// here, write 2026-12-08T23:59 [default: now]
    #[arg(long, value_name = "TIME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    to: Option<String>,
    /// Maximum concurrent runs of each CronJob. The CronJob's own concurrency limit also applies
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,
    /// Skip the times that are recorded as succeeded, even if their Jobs have been deleted
    #[arg(long)]
    skip_succeeded: bool,
    /// Run the range again with the current templates, even if its Jobs exist, along with all CronJobs that depend on it
    #[arg(long)]
    rerun: bool,
    /// Start over, instead of resuming an unfinished backfill of the same CronJobs and range
    #[arg(long)]
    restart: bool,
}

impl BackfillArgs {
    fn request(&self) -> BackfillRequest {
        BackfillRequest {
            from: self.from.clone(),
            to: self.to.clone().unwrap_or_default(),
            parallelism: self.parallel.into(),
            skip_succeeded: self.skip_succeeded,
            rerun: self.rerun,
            restart: self.restart,
            ..BackfillRequest::default()
        }
    }
}

pub async fn run(args: BackfillArgs) -> Result<(), Failure> {
    let (targets, report) = args.action.start::<Job>().await?;
    let mut report = report.always_list();
    let Some(session) = targets.first().map(|target| &target.session) else { return report.finish(Ok(())) };
    let cron_jobs = chain::read_all(&targets).await?;
    let notes = Vec::from_iter(cron_jobs.iter().filter_map(|cron_job| {
        let omitted = omitted_on_last_day(args.to.as_deref()?, &Schedule::of(cron_job).ok()?, Utc::now())?;
        Some(format!("Note: for CronJob {}, {omitted}.", cron_job.name()))
    }));
    let end = backfill(&session.client, cron_jobs, &args, &mut report).await;
    if end.is_ok() {
        notes.iter().for_each(|note| eprintln!("{note}"));
    }
    report.finish(end)
}

async fn backfill(
    client: &Client,
    cron_jobs: Vec<CronJob>,
    args: &BackfillArgs,
    report: &mut Report<Job>,
) -> Result<(), Failure> {
    let mut own = Vec::new();
    let mut previews = BTreeMap::new();
    let mut for_server = Vec::new();
    for (namespace, cron_jobs) in by_namespace(cron_jobs) {
        let names = cron_jobs.iter().map(|cron_job| cron_job.name().to_owned()).collect();
        let request = BackfillRequest { namespace: namespace.clone(), cron_jobs: names, ..args.request() };
        let preview = if args.rerun { None } else { Some(preview(client, &request, &cron_jobs).await?) };
        match preview.filter(|preview| !preview.resumed || preview.steps.is_empty()) {
            Some(preview) => {
                own.extend(cron_jobs);
                previews.insert(namespace, preview);
            }
            None => for_server.push(request),
        }
    }
    let executor = Executor::new(Remote { client, args, is_dry_run: report.is_dry_run });
    executor.read_history(&mut own).await?;
    let mut steps = plan(client, own, args, &previews).await?;
    for (namespace, preview) in previews.iter().filter(|(_, preview)| !preview.name.is_empty()) {
        let runs = steps.iter_mut().flat_map(|step| &mut step.runs);
        let mut new =
            Vec::from_iter(runs.filter(|run| run.action == Action::Create && run.job.namespace() == namespace));
        new.iter_mut().for_each(|run| progress::add_to(&mut run.job, &preview.name));
        progress::mark_last(new.into_iter().map(|run| &mut run.job), &preview.name);
    }
    for request in for_server {
        on_server(client, request, report).await?;
    }
    let mut backfill = Backfill { executor, report, has_created: false };
    backfill.all(steps, args.parallel.into()).await?;
    for (namespace, preview) in previews.iter().filter(|(_, preview)| !preview.plan.is_empty()) {
        conclude(preview, namespace, backfill.report.is_dry_run);
    }
    Ok(())
}

/// The server's name and plan for a backfill that this command carries out. The server also rejects
/// what the command can still do in portions, or with fewer permissions; the response then has no steps.
async fn preview(
    client: &Client,
    request: &BackfillRequest,
    cron_jobs: &[CronJob],
) -> Result<BackfillResponse, Failure> {
    match client.backfill(BackfillRequest { dry_run: vec!["All".to_owned()], ..request.clone() }).await {
        Ok(response) => Ok(response),
        Err(error) if matches!(error.reason(), "Forbidden" | "BadRequest" | "Invalid" | "TooManyRequests") => {
            let backfills = client.backfills(&request.namespace, &request.cron_jobs[0]).await;
            let backfills = crate::runs::if_recorded(backfills)?.unwrap_or_default();
            let chosen = progress::choose(request, progress::first_name(request, cron_jobs), backfills);
            if chosen.is_resumed {
                print_warning(&format!(
                    "{} is resumed only for the times that have neither a Job nor a success, because the server rejects \
                     the whole: {error}",
                    chosen.name
                ));
            }
            Ok(BackfillResponse { name: chosen.name, resumed: chosen.is_resumed, ..BackfillResponse::default() })
        }
        Err(error) => Err(error.into()),
    }
}

/// Prints the plan of a dry run, or else how to follow the backfill, and the server's warnings.
fn conclude(response: &BackfillResponse, namespace: &str, is_dry_run: bool) {
    if is_dry_run {
        crate::workload::plan::print(&response.plan);
    } else if !response.name.is_empty() && !response.plan.is_empty() {
        let command = |words| Command::on(words, &response.name, namespace);
        let follow = format!(
            "{} shows the progress, and {} stops it.",
            command("raftsman cron backfills"),
            command("raftsman cron cancel")
        );
        eprintln!("{}", exit_code::output::advice(&follow));
    }
    delivery::warn(&response.warnings);
}

fn by_namespace(cron_jobs: Vec<CronJob>) -> BTreeMap<String, Vec<CronJob>> {
    let mut namespaces: BTreeMap<String, Vec<CronJob>> = BTreeMap::new();
    for cron_job in cron_jobs {
        namespaces.entry(cron_job.namespace().to_owned()).or_default().push(cron_job);
    }
    namespaces
}

async fn on_server(client: &Client, request: BackfillRequest, report: &mut Report<Job>) -> Result<(), Failure> {
    let namespace = request.namespace.clone();
    let dry_run = Vec::from_iter(report.is_dry_run.then(|| "All".to_owned()));
    let response =
        client.backfill(BackfillRequest { dry_run, ..request }).await.map_err(|error| match error.reason() {
            "BadRequest" => Failure::Usage(error.to_string()),
            _ if error.is_unreachable() && !report.is_dry_run => Failure::from(error).and(
                "some Jobs may exist; `raftsman cron backfills` shows that, and repeating the command resumes them",
            ),
            _ => error.into(),
        })?;
    if response.resumed {
        eprintln!("Resuming {}, which has not succeeded yet; --restart starts over.", response.name);
    }
    // The response has only names, which suffice for a preview and for a Job that is already deleted.
    let jobs = client.list::<Job>(ListOptions::namespace(&namespace)).await.map(|list| list.items);
    let mut jobs: BTreeMap<String, Job> = jobs.into_iter().flatten().map(|job| (job.uid().to_owned(), job)).collect();
    for BackfillStep { cron_job, runs } in &response.steps {
        let times = Vec::from_iter(runs.iter().filter_map(|run| time::opt(&run.scheduled_time)).map(time::rfc3339));
        let none = || "no scheduled times in the range; a date alone means 00:00, also in --to".to_owned();
        eprintln!("CronJob {cron_job} has {}.", list_times(&times).unwrap_or_else(none));
        for BackfillRun { job: name, uid, state, message, .. } in runs {
            let metadata =
                Some(ObjectMeta { name: name.clone(), namespace: namespace.clone(), ..ObjectMeta::default() });
            let job = jobs.remove(uid).unwrap_or(Job { metadata, ..Job::default() });
            if state == Action::Succeeded.word() {
                eprintln!("{}", report.describe(&job, "has already succeeded"));
            } else if state == Action::Exists.word() || state == Action::Failed.word() {
                let is_waiting = !job.uid().is_empty() && resume::is_waiting(&job);
                eprintln!(
                    "{}",
                    report.describe(&job, if is_waiting { "is already waiting to run" } else { "already exists" })
                );
            } else {
                report_created(report, job);
            }
            if !message.is_empty() {
                print_warning(&exit_code::output::advice(message));
            }
        }
    }
    conclude(&response, &namespace, report.is_dry_run);
    Ok(())
}

fn report_created(report: &mut Report<Job>, job: Job) {
    report.message(&report.describe(&job, if report.is_dry_run { "would be created" } else { "created" }));
    report.add(job);
}

/// Plans all steps, and has the server validate a Job of each, before anything is created.
async fn plan(
    client: &Client,
    cron_jobs: Vec<CronJob>,
    args: &BackfillArgs,
    previews: &BTreeMap<String, BackfillResponse>,
) -> Result<Vec<Step>, Failure> {
    let mut steps = Vec::new();
    let now = Utc::now();
    for (namespace, cron_jobs) in by_namespace(cron_jobs) {
        let jobs = match client.list::<Job>(ListOptions::namespace(&namespace)).await {
            // The creation of a Job also tells whether it exists.
            Err(error) if error.is_unauthorized() => Vec::new(),
            listed => listed?.items,
        };
        let mut request = args.request();
        request.skip_succeeded |= previews.get(&namespace).is_some_and(|preview| preview.resumed);
        let planned = cron_backfill::plan(cron_jobs, &jobs, &request, now, usize::MAX);
        steps.extend(planned.map_err(|error| match error {
            cron_backfill::Error::Schedule(..) => Failure::failed(error),
            _ => Failure::Usage(error.to_string()),
        })?);
    }
    for run in steps.iter().filter_map(|step| step.runs.iter().find(|run| run.action == Action::Create)) {
        match client.create_with_warnings(run.job.clone(), true).await {
            Ok((_, warnings)) => warnings.iter().for_each(|warning| print_warning(warning)),
            Err(error) if error.is_already_exists() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(steps)
}

/// The cluster, as the executor sees it from this command.
struct Remote<'a> {
    client: &'a Client,
    args: &'a BackfillArgs,
    is_dry_run: bool,
}

impl Cluster for Remote<'_> {
    type Error = client::Error;

    fn reason(error: &client::Error) -> &str {
        error.reason()
    }

    async fn history(&self, cron_job: &CronJob) -> Result<Vec<(String, bool)>, client::Error> {
        // A run ends after its scheduled time, which an earlier schedule may have put before the range.
        // The plan reports an invalid schedule or range.
        let from = Schedule::of(cron_job).ok().and_then(|it| {
            it.latest(cron_backfill::read(&self.args.from, it.zone()).ok()? - chrono::TimeDelta::seconds(1))
        });
        let mut request = HistoryListRequest {
            namespace: cron_job.namespace().to_owned(),
            cron_job: cron_job.name().to_owned(),
            since_time: from.map(time::to_time),
            limit: 1_000,
            ..HistoryListRequest::default()
        };
        let mut attempts = Vec::new();
        loop {
            let page = match self.client.job_history(request.clone()).await {
                // The CronJob's own records still count.
                Err(error) if error.is_unauthorized() => return Ok(Vec::new()),
                // Only a warning depends on the history.
                Err(error) if !self.args.skip_succeeded => {
                    print_warning(&format!("cannot read the history of CronJob {}: {error}", cron_job.name()));
                    return Ok(Vec::new());
                }
                page => page?,
            };
            for record in page.records.into_iter().filter(|record| record.result != job_record::CANCELLED) {
                let job = record.job.unwrap_or_default();
                attempts.push((retry::known_as(&job).to_owned(), record.result == job_record::COMPLETE));
            }
            if page.r#continue.is_empty() {
                attempts.reverse();
                return Ok(attempts);
            }
            request.r#continue = page.r#continue;
        }
    }

    async fn create(&self, job: Job) -> Result<Job, client::Error> {
        let (created, _) = self.client.create_with_warnings(job.clone(), self.is_dry_run).await?;
        Ok(if self.is_dry_run { job } else { created })
    }

    async fn retry(&self, namespace: &str, name: &str) -> Result<Outcome, client::Error> {
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        let request = JobRetryWithRequest { namespace, name, ..JobRetryWithRequest::default() };
        let (created, warnings) = self.client.retry_job_with(request).await?;
        Ok(Outcome { created, warnings })
    }
}

struct Backfill<'a> {
    executor: Executor<Remote<'a>>,
    report: &'a mut Report<Job>,
    has_created: bool,
}

impl Backfill<'_> {
    async fn all(&mut self, steps: Vec<Step>, parallel: usize) -> Result<(), Failure> {
        for step in steps {
            let name = step.cron_job.name();
            eprintln!("CronJob {name} has {}.", describe(&step, Utc::now()));
            if let Some(limit) = step.cron_job.spec.as_ref().and_then(cron_slot::limit).filter(|it| *it < parallel) {
                eprintln!("Warning: --parallel is {parallel}, but CronJob {name} allows only {limit} at a time.");
            }
            // The same end makes it the same backfill, within one limit. Runs that have succeeded may be deleted by then.
            let to = time::rfc3339(step.range.1);
            let rest = format!("to create the rest, repeat the command with --to {to} --skip-succeeded");
            for run in step.runs {
                let result = self.perform(run).await.map_err(Failure::from);
                result.map_err(|failure| if self.has_created { failure.and(&rest) } else { failure })?;
            }
        }
        Ok(())
    }

    async fn perform(&mut self, mut run: Run) -> Result<(), client::Error> {
        let report = &mut *self.report;
        if report.is_dry_run && run.action == Action::Retry {
            report.message(&report.describe(&run.job, "would be retried"));
            return Ok(());
        }
        let Outcome { created, mut warnings } = self.executor.perform(&mut run).await?;
        for job in created {
            report_created(report, job);
            self.has_created = !report.is_dry_run;
        }
        match run.action {
            Action::Create => warnings.extend(run.note().map(|it| format!("{it}; --skip-succeeded leaves those out"))),
            Action::Retry => {}
            // Its retry was rejected.
            Action::Failed if !warnings.is_empty() => {}
            Action::Succeeded => {
                eprintln!("{}", report.describe(&run.job, "has already succeeded"));
                warnings.extend(run.note());
            }
            Action::Exists | Action::Failed => {
                eprintln!("{}", report.describe(&run.job, "already exists"));
                warnings.extend(run.note());
            }
        }
        delivery::warn(&warnings);
        Ok(())
    }
}

/// Job names do not show their dates, so this says which times the range includes.
fn describe(step: &Step, now: Instant) -> String {
    let mut jobs: Vec<&Job> = step.runs.iter().map(|run| &run.job).collect();
    jobs.sort_by_key(|job| cron_run::scheduled_time(job));
    let times: Vec<&str> = jobs.iter().filter_map(|job| job.annotation(cron_run::SCHEDULED_TIMESTAMP)).collect();
    match list_times(&times) {
        Some(text) => text,
        None if step.range.0 > now => {
            format!("no scheduled times to backfill, because --from {} is in the future", time::rfc3339(step.range.0))
        }
        None => {
            let (from, to) = (time::rfc3339(step.range.0), time::rfc3339(step.range.1.min(now)));
            format!("no scheduled times between {from} and {to}; a date alone means 00:00, also in --to")
        }
    }
}

/// Names the past times that `to` leaves out on its own day, if it is a date. `cron history` includes them for the same `--to`.
fn omitted_on_last_day(to: &str, schedule: &Schedule, now: Instant) -> Option<String> {
    let day = NaiveDate::parse_from_str(to, "%Y-%m-%d").ok()?;
    let zone = schedule.zone();
    let later = schedule.times_after(cron_backfill::read(to, zone).ok()?);
    let omitted = Vec::from_iter(later.take_while(|at| *at <= now && zone.local(*at).date_naive() == day));
    // The short form has no seconds, and cannot name the second of two equal times at a daylight saving transition.
    let written = |at: &Instant| {
        let short = zone.local(*at).format("%Y-%m-%dT%H:%M").to_string();
        if cron_backfill::read(&short, zone).ok() == Some(*at) { short } else { zone.local(*at).to_rfc3339() }
    };
    let last = written(omitted.last()?);
    let runs = match omitted.len() {
        1 => format!("the run at {last}; to include it"),
        count => format!("the {count} runs from {} to {last}; to include them", written(&omitted[0])),
    };
    Some(format!("--to {to} means 00:00 and omits {runs}, use --to {last}"))
}

fn list_times(times: &[impl std::fmt::Display]) -> Option<String> {
    match times {
        [] => None,
        [only] => Some(format!("1 scheduled time in the range: {only}")),
        [first, .., last] => Some(format!("{} scheduled times in the range, from {first} to {last}", times.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn omitted(schedule: &str, to: &str, now: &str) -> Option<String> {
        let schedule = Schedule::parse(schedule, Some("Europe/Berlin")).unwrap();
        omitted_on_last_day(to, &schedule, time::parse_rfc3339(now).unwrap())
    }

    const LATER: &str = "2026-01-01T00:00:00Z";

    #[test]
    fn a_date_in_to_names_the_runs_that_it_omits() {
        assert_eq!(
            omitted("0 2 * * *", "2025-03-06", LATER).unwrap(),
            "--to 2025-03-06 means 00:00 and omits the run at 2025-03-06T02:00; to include it, use --to 2025-03-06T02:00"
        );
        for (schedule, to, now, runs, value) in [
            ("0 * * * *", "2025-03-06", LATER, "23 runs from 2025-03-06T01:00", "2025-03-06T23:00"),
            ("0 * * * *", "2025-03-06", "2025-03-06T02:30:00Z", "3 runs", "2025-03-06T03:00"),
            // This day has 02:00 twice.
            ("0 * * * *", "2025-10-26", LATER, "24 runs", "2025-10-26T23:00"),
            ("0 * * * *", "2025-10-26", "2025-10-26T01:30:00Z", "3 runs", "2025-10-26T02:00:00+01:00"),
        ] {
            let note = omitted(schedule, to, now).unwrap();
            assert!(note.contains(&format!("the {runs} ")) && note.ends_with(&format!("use --to {value}")), "{note}");
        }
    }

    #[test]
    fn no_omitted_run_is_named_for_a_time_or_for_a_day_without_later_runs() {
        for (schedule, to, now) in [
            ("0 2 * * *", "2025-03-06T00:00", LATER),
            ("0 2 * * *", "2025-03-06T00:00:00Z", LATER),
            ("0 0 * * *", "2025-03-06", LATER),
            ("0 2 7 * *", "2025-03-06", LATER),
            ("0 2 * * *", "2025-03-06", "2025-03-06T00:30:00Z"),
            ("0 2 * * *", "+262142-12-31", LATER),
        ] {
            assert_eq!(omitted(schedule, to, now), None, "{schedule} {to}");
        }
    }

    #[test]
    fn an_empty_range_is_never_shown_reversed() {
        let day = |day: u32| time::parse_rfc3339(&format!("2026-12-{day:02}T00:00:00Z")).unwrap();
        let empty = |from, to| Step { cron_job: CronJob::default(), range: (day(from), day(to)), runs: Vec::new() };
        assert!(describe(&empty(1, 9), day(5)).contains("between 2026-12-01T00:00:00Z and 2026-12-05T00:00:00Z"));
        assert!(describe(&empty(7, 9), day(5)).ends_with("--from 2026-12-07T00:00:00Z is in the future"));
    }
}
