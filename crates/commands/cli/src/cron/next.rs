//! `raftsman cron next`

use api::advice::Command;
use api::duration;
use api::meta::Object;
use api::schedule::Schedule;
use api::time::Instant;
use chrono::{SecondsFormat, Utc};
use clap::{Args, ValueEnum};
use exit_code::Failure;
use proto::batch_v1::CronJob;
use serde_json::{Value, json};

use super::import::schedule;
use crate::failures::Failures;
use crate::print::{self, Format, Table};
use crate::select::Selection;

#[derive(Debug, Args)]
pub struct NextArgs {
    #[command(flatten)]
    selection: Selection<CronJob>,
    /// Cron expression to use instead of the CronJob's
    #[arg(long, value_name = "CRONTAB")]
    schedule: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin [default: the CronJob's, else UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Number of times to print for each schedule, up to 1000
    #[arg(short, long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    count: u16,
    /// Output format; JSON and YAML have `items`, each with `time` and, for a CronJob, `name` and `namespace`
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "table")]
    output: TimesFormat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum TimesFormat {
    Table,
    Json,
    Yaml,
}

/// One scheduled time. The name and the namespace are empty for a schedule without a CronJob.
struct Row {
    namespace: String,
    name: String,
    at: Instant,
    local: String,
}

pub async fn run(mut args: NextArgs) -> Result<(), Failure> {
    args.schedule = args.schedule.as_deref().map(schedule::of_flag);
    api::schedule::zone(args.time_zone.as_deref()).map_err(|error| Failure::Usage(format!("--time-zone: {error}")))?;
    let (now, mut failures, mut rows) = (Utc::now(), Failures::default(), Vec::new());
    let is_preview = args.selection.is_absent();
    if is_preview && args.schedule.is_none() {
        return Err(Failure::Usage("no CronJob specified; pass names, -l SELECTOR, --all or --schedule".to_owned()));
    }
    if is_preview {
        rows = times(CronJob::default(), &args, now)?;
    } else {
        for target in crate::select::required(args.selection.targets().await?)? {
            let found = target.get().await.map_err(Failure::from).and_then(|cron_job| times(cron_job, &args, now));
            rows.extend(failures.check(found)?.into_iter().flatten());
        }
    }
    match args.output {
        _ if rows.is_empty() && !failures.is_empty() => {}
        TimesFormat::Json => print::value(&document(&rows), Format::Json)?,
        TimesFormat::Yaml => print::value(&document(&rows), Format::Yaml)?,
        TimesFormat::Table if rows.is_empty() => {}
        TimesFormat::Table => {
            let mut table = Table::new(&["TIME", "IN"]);
            rows.iter().for_each(|row| table.row([row.local.clone(), duration::human(row.at - now)]));
            if !is_preview && !args.selection.is_single_name() {
                table.prepend_column("NAME", rows.iter().map(|row| row.name.clone()));
            }
            if !is_preview && args.selection.filter.spans_namespaces() {
                table.prepend_column("NAMESPACE", rows.iter().map(|row| row.namespace.clone()));
            }
            print!("{}", table.render());
        }
    }
    failures.finish()
}

fn times(mut cron_job: CronJob, args: &NextArgs, now: Instant) -> Result<Vec<Row>, Failure> {
    let spec = cron_job.spec.get_or_insert_default();
    let is_paused = spec.suspend == Some(true);
    spec.schedule = args.schedule.clone().unwrap_or(std::mem::take(&mut spec.schedule));
    spec.time_zone = args.time_zone.clone().or(spec.time_zone.take());
    if spec.schedule.contains("TZ") {
        return Err(Failure::Usage("cannot use TZ or CRON_TZ in a schedule; use --time-zone instead".to_owned()));
    }
    let schedule = Schedule::of(&cron_job).map_err(|error| match args.schedule {
        Some(_) => Failure::Usage(format!("--schedule: {error}")),
        None => Failure::failed(error),
    })?;
    let (namespace, name) = (cron_job.namespace(), cron_job.name());
    schedule.day_warning().iter().for_each(|warning| eprintln!("Warning: {warning}"));
    if schedule.next_after(now).is_none() {
        let owner = if name.is_empty() { String::new() } else { format!(" of CronJob {name}") };
        eprintln!("No future date matches the schedule{owner}, so it never starts a Job.");
    }
    if is_paused {
        let resume = Command::on("raftsman cron resume", name, namespace);
        eprintln!("CronJob {name} is paused and starts no Jobs until {resume}.");
    }
    let row = |at: Instant| {
        let local = schedule.zone().local(at).to_rfc3339_opts(SecondsFormat::Secs, true);
        Row { namespace: namespace.to_owned(), name: name.to_owned(), at, local }
    };
    Ok(schedule.times_after(now).take(args.count.into()).map(row).collect())
}

fn document(rows: &[Row]) -> Value {
    let item = |row: &Row| match row.name.as_str() {
        "" => json!({"time": row.local}),
        name => json!({"namespace": row.namespace, "name": name, "time": row.local}),
    };
    json!({"items": rows.iter().map(item).collect::<Vec<Value>>()})
}
