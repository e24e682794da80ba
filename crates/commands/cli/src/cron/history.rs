//! `raftsman cron history`

use std::collections::HashSet;

use api::advice::Command;
use api::schedule::{self, Zone};
use api::time::{self, Instant};
use api::verdict::Verdict;
use api::why::reason;
use api::{duration, text};
use chrono::TimeDelta;
use clap::{Args, ValueEnum};
use exit_code::Failure;
use exit_code::output;
use proto::batch_v1::{CronJob, JobVerdict};
use proto::raftsman_v1::{Pipeline, PipelineRequest, PipelineRun, PipelineStep};
use serde_json::{Value, json};

use crate::connection::Connection;
use crate::name;
use crate::print::{self, Format, Table};

/// Root causes that are listed below the table.
const CAUSES_MAX: usize = 5;

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Any CronJob of the pipeline
    #[arg(value_name = "NAME", value_parser = name::parse::<CronJob>)]
    name: String,
    /// First scheduled time, such as 2026-12-01 or 2026-12-01T09:30. These are in the CronJob's time zone, unlike
    /// 2026-12-01T08:30:00Z
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Last scheduled time; a date alone includes that whole day. In `cron backfill`, it means 00:00 of that day
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Show at most this many scheduled times, the latest, up to 1000 [default: 30, or 1000 with --from]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: Option<u32>,
    /// Show and read times in UTC instead of the CronJob's time zone
    #[arg(long)]
    utc: bool,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "table")]
    output: GridFormat,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum GridFormat {
    Table,
    /// A table with durations, attempts, versions of the code, and changes
    Wide,
    Json,
    Yaml,
}

pub async fn run(args: HistoryArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let cron_job: CronJob = session.client.get(&session.namespace, &args.name).await?;
    let zone = cron_job.spec.and_then(|spec| spec.time_zone).filter(|_| !args.utc);
    let zone = schedule::zone(zone.as_deref()).map_err(Failure::failed)?;
    let read = |text: &Option<String>| {
        let read = text.as_deref().map(|text| api::cron_backfill::read(text, &zone));
        read.transpose().map_err(|error| Failure::Usage(error.to_string()))
    };
    let is_day = args.to.as_ref().is_some_and(|text| !text.contains('T'));
    let to =
        if is_day { read(&args.to.map(|day| day + "T23:59"))?.map(|at| time::later(at, 59)) } else { read(&args.to)? };
    let request = PipelineRequest {
        namespace: session.namespace.clone(),
        cron_job: args.name.clone(),
        from: read(&args.from)?.map(time::to_time),
        to: to.map(time::to_time),
        limit: args.limit.unwrap_or(if args.from.is_some() { 1000 } else { 30 }),
        empty_columns: false,
    };
    let pipeline = session.client.pipeline(request).await?;
    match args.output {
        GridFormat::Json => print::value(&json(&pipeline), Format::Json)?,
        GridFormat::Yaml => print::value(&json(&pipeline), Format::Yaml)?,
        _ if pipeline.columns.is_empty() => eprintln!("No runs found."),
        format => {
            print!("{}", table(&pipeline, &zone, format == GridFormat::Wide).render());
            print!("{}", causes(&pipeline, &session.namespace, &zone));
            print!("{}", renewals(&pipeline, &zone));
            print!("{}", acceptances(&pipeline, &zone));
            let has_other_code =
                |step: &PipelineStep| step.runs.iter().any(|run| api::pipeline::has_other_code(step, run));
            if format == GridFormat::Table && pipeline.steps.iter().any(has_other_code) {
                eprintln!("Some runs had other code than their CronJob has now; -o wide shows which.");
            }
        }
    }
    if pipeline.has_older {
        eprintln!("There are older runs; use --limit, --from or --to.");
    }
    if pipeline.omitted_steps > 0 {
        eprintln!("{} more steps are not shown; name one of them to see those around it.", pipeline.omitted_steps);
    }
    Ok(())
}

/// The names are those of the RPC's response. Every key is always present.
fn json(pipeline: &Pipeline) -> Value {
    let verdict = |it: &JobVerdict| {
        let scheduled = time::opt(&it.scheduled_time).map(time::rfc3339);
        json!({
            "verdict": it.verdict, "job": it.job, "uid": it.uid, "cronJob": it.cron_job, "scheduledTime": scheduled,
            "reason": it.reason, "message": it.message,
        })
    };
    let run = |run: &PipelineRun| {
        json!({
            "column": run.column, "verdict": run.verdict.as_ref().map(verdict), "rootCause": run.root_cause.as_ref().map(verdict),
            "durationSeconds": run.duration_seconds, "attempts": run.attempts, "changes": run.changes,
            "outdated": run.outdated.as_ref().map(api::lineage::to_json), "code": run.code, "attempt": run.attempt,
            "cancelledAttempt": run.cancelled_attempt.as_ref().map(verdict), "earlierSuccess": run.earlier_success.as_ref().map(verdict),
        })
    };
    let step = |step: &PipelineStep| {
        json!({
            "name": step.name, "uid": step.uid, "schedule": step.schedule, "timeZone": step.time_zone,
            "suspended": step.suspended, "dependsOn": step.depends_on, "health": step.health.as_ref().map(verdict),
            "runs": step.runs.iter().map(run).collect::<Vec<_>>(), "code": step.code,
        })
    };
    let columns = pipeline.columns.iter();
    let columns = columns.map(|it| {
        let time = time::opt(&it.time).map(time::rfc3339);
        json!({"time": time, "manual": it.manual, "durationSeconds": it.duration_seconds})
    });
    json!({
        "steps": pipeline.steps.iter().map(step).collect::<Vec<_>>(),
        "columns": columns.collect::<Vec<_>>(),
        "hasOlder": pipeline.has_older,
        "omittedSteps": pipeline.omitted_steps,
    })
}

fn local(at: Option<Instant>, zone: &Zone) -> String {
    at.map(|at| zone.local(at).format("%Y-%m-%d %H:%M:%S").to_string()).unwrap_or_default()
}

/// One row for each column of the grid, because a terminal has more lines than width.
fn table(pipeline: &Pipeline, zone: &Zone, wide: bool) -> Table {
    let title = format!("SCHEDULED ({zone})");
    let header: Vec<&str> = [title.as_str()].into_iter().chain(pipeline.steps.iter().map(|step| &*step.name)).collect();
    let mut table = Table::new(&header);
    for (position, column) in (0..).zip(&pipeline.columns) {
        let time = local(time::opt(&column.time), zone) + if column.manual { " manual" } else { "" };
        let cells = pipeline.steps.iter().map(|step| {
            let run = step.runs.iter().find(|run| run.column == position);
            run.map_or_else(|| "-".to_owned(), |run| cell(step, run, wide))
        });
        table.row([time].into_iter().chain(cells));
    }
    table
}

fn cell(step: &PipelineStep, run: &PipelineRun, wide: bool) -> String {
    let verdict = run.verdict.clone().unwrap_or_default();
    let mut details = Vec::new();
    details.extend(run.outdated.as_ref().map(|_| "outdated".to_owned()));
    details.extend((verdict.reason == reason::ACCEPTED).then(|| "accepted".to_owned()));
    details.extend((verdict.reason == reason::INDEXES_SKIPPED).then(|| "tasks skipped".to_owned()));
    details.extend(
        run.earlier_success
            .as_ref()
            .filter(|_| Verdict::stored(&verdict).is_final())
            .map(|_| "succeeded earlier".to_owned()),
    );
    details.extend(run.cancelled_attempt.as_ref().map(|cancelled| match cancelled.reason.as_str() {
        reason::CANCELLED_BEFORE_START => "not repeated".to_owned(),
        _ => "later attempt cancelled".to_owned(),
    }));
    if wide {
        details.extend(run.duration_seconds.and_then(TimeDelta::try_seconds).map(duration::human));
        details.extend((run.attempts > 1).then(|| match run.attempt {
            standing if (1..run.attempts).contains(&standing) => format!("attempt {standing} of {}", run.attempts),
            _ => format!("attempt {}", run.attempts),
        }));
        details.extend(run.changes.iter().cloned());
        let has_code = !run.code.is_empty() && verdict.reason != reason::ACCEPTED;
        details
            .extend(has_code.then(|| format!("{}code {}", if run.code == step.code { "" } else { "old " }, run.code)));
    }
    if details.is_empty() { verdict.verdict } else { format!("{} ({})", verdict.verdict, details.join(", ")) }
}

/// Who has accepted the latest runs that were accepted, and why.
fn acceptances(pipeline: &Pipeline, zone: &Zone) -> String {
    let runs = pipeline.steps.iter().flat_map(|step| &step.runs).filter_map(|run| run.verdict.as_ref());
    let mut accepted: Vec<&JobVerdict> = runs.filter(|verdict| verdict.reason == reason::ACCEPTED).collect();
    accepted.sort_by_key(|verdict| std::cmp::Reverse(time::opt(&verdict.scheduled_time)));
    let line = |verdict: &&JobVerdict| {
        let line =
            format!("{} {}: {}", verdict.cron_job, local(time::opt(&verdict.scheduled_time), zone), verdict.message);
        format!("\n{}\n", text::printable(&line))
    };
    accepted.iter().take(CAUSES_MAX).map(line).collect()
}

/// The commands that renew the latest outdated runs, each once.
fn renewals(pipeline: &Pipeline, zone: &Zone) -> String {
    let runs = pipeline.steps.iter().flat_map(|step| &step.runs);
    let mut outdated: Vec<_> =
        runs.filter_map(|run| Some((run.column, run.verdict.as_ref()?, run.outdated.as_ref()?))).collect();
    let mut commands = HashSet::new();
    outdated.retain(|(_, _, it)| commands.insert(&it.command));
    outdated.sort_by_key(|(column, ..)| std::cmp::Reverse(*column));
    let mut lines = String::new();
    for (_, run, it) in outdated.iter().take(CAUSES_MAX) {
        let line =
            format!("{} {}: Outdated: {}", run.cron_job, local(time::opt(&run.scheduled_time), zone), it.message);
        let command = output::advice(&format!("`{}`", it.command)).trim_matches('`').to_owned();
        lines += &format!("\n{}\n  {}\n", text::printable(&line), text::printable(&command));
    }
    if let Some(more @ 1..) = outdated.len().checked_sub(CAUSES_MAX) {
        lines += &format!("\n{more} more are outdated; -o json has their commands.\n");
    }
    lines
}

/// The latest runs that need a person, each with its cause and the command to continue with. A blocked run is listed only if its
/// root cause is not.
fn causes(pipeline: &Pipeline, namespace: &str, zone: &Zone) -> String {
    let runs =
        || pipeline.steps.iter().flat_map(|step| &step.runs).filter_map(|run| Some((run, run.verdict.as_ref()?)));
    let is_open = |verdict: Verdict| verdict.is_failure() || verdict == Verdict::Missed;
    let open: Vec<_> = runs().filter(|(_, verdict)| is_open(Verdict::stored(verdict))).collect();
    let is_listed = |job: &str| open.iter().any(|(_, verdict)| verdict.job == job);
    let mut roots: Vec<_> =
        open.iter().filter(|(run, _)| run.root_cause.as_ref().is_none_or(|it| !is_listed(&it.job))).collect();
    roots.sort_by_key(|(run, _)| std::cmp::Reverse(run.column));
    let mut lines = String::new();
    for (run, it) in roots.iter().take(CAUSES_MAX) {
        let is_manual = pipeline.columns.get(run.column as usize).is_some_and(|column| column.manual);
        let at = time::opt(&it.scheduled_time);
        let command = match at.map(time::rfc3339).filter(|_| it.uid.is_empty()) {
            Some(_) if is_manual => Command::on("raftsman cron run", &it.cron_job, namespace),
            Some(at) => Command::backfill(&it.cron_job, namespace, &at, &at),
            None => Command::on("raftsman job why", &it.job, namespace).flag("--uid", &it.uid),
        };
        let command = output::advice(&command.to_string()).trim_matches('`').to_owned();
        let cause = if it.message.is_empty() { String::new() } else { format!(": {}", it.message) };
        let line = format!("{} {}: {}{cause}", it.cron_job, local(at, zone), it.verdict);
        lines += &format!("\n{}\n  {}\n", text::printable(&output::advice(&line)), text::printable(&command));
    }
    if let Some(more @ 1..) = roots.len().checked_sub(CAUSES_MAX) {
        lines += &format!("\n{more} more failed or were missed; -o json has their causes.\n");
    }
    lines
}
