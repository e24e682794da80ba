//! `raftsman job history`

use std::collections::{BTreeSet, HashMap};

use api::meta::Object;
use api::time::{self, Instant};
use api::verdict::{self, Verdict};
use api::{job_record, job_state};
use chrono::TimeDelta;
use clap::Args;
use exit_code::Failure;
use futures::{StreamExt, TryStreamExt};
use proto::batch_v1::{Job, JobUsage};
use proto::raftsman_v1::{HistoryListRequest, JobRecord};
use serde_json::{Value, json};

use super::command;
use super::history_filter::Filter;
use crate::connection::{Connection, Session};
use crate::name;
use crate::print::{self, Format, Output, Table};

/// The width of the column, except with `-o wide`.
const COMMAND_BYTES_MAX: usize = 60;
const CONCURRENT_READS: usize = 8;

#[derive(Debug, Args)]
pub struct HistoryArgs {
    #[command(flatten)]
    filter: Filter,
    /// Show all namespaces in which you may get Jobs
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Show at most this many records, newest first; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u32,
    #[command(flatten)]
    output: Output,
    /// Omit the table's header
    #[arg(long)]
    no_headers: bool,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: HistoryArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let (mut records, remaining) = fetch(&session, &args).await?;
    if args.output.output != Format::Name {
        add_pod_specs(&session, &mut records).await?;
    }
    let now = session.client.now();
    let rows = records.iter().filter_map(|record| Some(Row { record, job: record.job.as_ref()? }));
    let rows: Vec<Row<'_>> = rows.collect();
    match args.output.output {
        format @ (Format::Json | Format::Yaml) => {
            print::values(&rows.iter().map(|row| row.json(now)).collect::<Vec<_>>(), format)?;
        }
        Format::Name => rows.iter().for_each(|row| println!("{}", name::reference::<Job>(row.job.name()))),
        _ if rows.is_empty() => eprintln!("No records found."),
        _ => print!("{}", table(&rows, &args, now).render()),
    }
    if remaining > 0 && args.filter.is_by_local_time() {
        eprintln!("Showing the newest {} records. Use --limit 0 to show all.", rows.len());
    } else if remaining > 0 {
        let (shown, all) = (rows.len(), rows.len() as u64 + remaining);
        eprintln!("Showing the newest {shown} of {all} records. Use --limit 0 to show all.");
    }
    Ok(())
}

/// The records up to the limit, and the number of further ones.
async fn fetch(session: &Session, args: &HistoryArgs) -> Result<(Vec<JobRecord>, u64), Failure> {
    session.client.require_baseline().await?;
    let zone = args.filter.zone(session, args.all_namespaces).await?;
    let mut request = HistoryListRequest {
        namespace: session.namespace.clone(),
        all_namespaces: args.all_namespaces,
        limit: if args.limit == 0 || args.filter.is_by_local_time() { u32::MAX } else { args.limit },
        ..args.filter.request(&zone, session.client.now())?
    };
    let mut records = Vec::new();
    loop {
        let page = session.client.job_history(request.clone()).await?;
        request.limit = request.limit.saturating_sub(page.records.len() as u32);
        request.r#continue = page.r#continue;
        records.extend(page.records.into_iter().filter(|record| args.filter.keeps(record)));
        if args.limit > 0 && records.len() > args.limit as usize {
            let further = records.split_off(args.limit as usize).len() as u64;
            return Ok((records, further));
        }
        if request.limit == 0 || request.r#continue.is_empty() {
            return Ok((records, page.remaining));
        }
    }
}

/// A list has no templates. The runs of a CronJob share theirs, so each is read only once, from its newest record.
async fn add_pod_specs(session: &Session, records: &mut [JobRecord]) -> Result<(), client::Error> {
    let kept = records.iter().rev().filter(|record| !record.template_hash.is_empty());
    let samples: HashMap<_, _> = kept.filter_map(|it| Some((it.template_hash.clone(), it.job.as_ref()?))).collect();
    let reads = futures::stream::iter(samples).map(|(hash, job)| async move {
        match session.client.job_record(job.namespace(), job.name(), job.uid()).await {
            // It has just expired, or it is a retry that a role for one name does not cover.
            Err(error) if error.is_not_found() || error.is_unauthorized() => Ok((hash, None)),
            record => record.map(|record| (hash, record.job)),
        }
    });
    let whole: HashMap<String, Option<Job>> = reads.buffer_unordered(CONCURRENT_READS).try_collect().await?;
    for JobRecord { job, template_hash, .. } in records {
        let spec = whole.get(template_hash).and_then(|job| command::pod_spec(job.as_ref()?));
        if let Some((job, spec)) = job.as_mut().zip(spec) {
            job.spec.get_or_insert_default().template.get_or_insert_default().spec = Some(spec.clone());
        }
    }
    Ok(())
}

type Cell = fn(&Row<'_>, Instant) -> Option<String>;

fn table(rows: &[Row<'_>], args: &HistoryArgs, now: Instant) -> Table {
    let mut table = Table::new(&["NAME", "RESULT", "ENDED", "DURATION", "EXIT", "MEMORY", "CPU", "STARTED-BY"]);
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    for row in rows {
        let codes: Vec<String> = row.exit_codes().iter().map(i32::to_string).collect();
        let cells = [
            Some(row.job.name().to_owned()),
            Some(row.result(now)),
            row.end().map(time::rfc3339),
            row.duration().map(api::duration::human),
            Some(codes.join(",")),
            row.usage().map(|usage| at_least(usage, usage.peak_memory_bytes, memory)),
            row.usage().map(|usage| at_least(usage, usage.cpu_milliseconds, cpu)),
            Some(row.record.started_by.clone()),
        ];
        table.row(cells.map(|cell| or_dash(cell.unwrap_or_default())));
    }
    if rows.iter().any(|row| !row.record.cut.is_empty()) {
        table.append_column("CUT", rows.iter().map(|row| or_dash(row.record.cut.join(","))));
    }
    if args.output.output == Format::Wide {
        table.append_column("COMPLETIONS", rows.iter().map(|row| job_state::completions(row.job).replace(" of ", "/")));
        table.append_column("UID", rows.iter().map(|row| row.job.uid().to_owned()));
    }
    let columns: [(&str, Cell); 5] = [
        ("EVICTIONS", |row, _| (row.evictions() > 0).then(|| row.evictions().to_string())),
        ("SCHEDULED", |row, _| api::cron_local_time::text(row.job)),
        ("CAUSE", |row, now| cause(row.job, now)),
        ("CODE", |row, _| Some(command::code(row.job)).filter(|code| !code.is_empty())),
        ("CHANGES", |row, _| Some(row.changes().join(",")).filter(|changes| !changes.is_empty())),
    ];
    for (title, cell) in columns {
        let cells: Vec<Option<String>> = rows.iter().map(|row| cell(row, now)).collect();
        if cells.iter().any(Option::is_some) {
            table.append_column(title, cells.into_iter().map(|cell| or_dash(cell.unwrap_or_default())));
        }
    }
    if args.output.output == Format::Wide {
        table.append_column("MESSAGE", rows.iter().map(|row| api::why::of(row.job, now).line));
        table.append_column("IMAGE", rows.iter().map(|row| or_dash(command::images(row.job))));
    }
    let width = if args.output.output == Format::Wide { command::LINE_BYTES_MAX } else { COMMAND_BYTES_MAX };
    table.append_column("COMMAND", rows.iter().map(|row| or_dash(command::line(row.job, width))));
    if args.all_namespaces {
        table.prepend_column("NAMESPACE", rows.iter().map(|row| row.job.namespace().to_owned()));
    }
    if args.no_headers {
        table.remove_header();
    }
    table
}

struct Row<'a> {
    record: &'a JobRecord,
    job: &'a Job,
}

impl Row<'_> {
    /// The verdict, with the word that kubectl has for a success.
    fn result(&self, now: Instant) -> String {
        match Verdict::of(self.job, now) {
            Verdict::Succeeded => job_record::COMPLETE.to_owned(),
            verdict => verdict.to_string(),
        }
    }

    fn changes(&self) -> &[String] {
        self.job.status.as_ref().map_or(&[], |status| &status.changes)
    }

    fn evictions(&self) -> i32 {
        api::queue::of_job(self.job).map_or(0, |queue| queue.evictions)
    }

    fn start(&self) -> Option<Instant> {
        time::opt(&self.job.status.as_ref()?.start_time)
    }

    fn end(&self) -> Option<Instant> {
        time::opt(&self.record.end_time)
    }

    fn duration(&self) -> Option<TimeDelta> {
        job_state::run_time(self.job, self.end()?)
    }

    fn usage(&self) -> Option<&JobUsage> {
        self.job.status.as_ref()?.usage.as_ref()
    }

    /// The distinct exit codes of its Pods.
    fn exit_codes(&self) -> BTreeSet<i32> {
        let of_status = self.job.status.iter().flat_map(|status| {
            let failed = status.failures.iter().filter_map(|failure| failure.exit_code);
            failed.chain((status.succeeded > 0).then_some(0))
        });
        of_status.collect()
    }

    fn json(&self, now: Instant) -> Value {
        let (record, why) = (self.record, api::why::of(self.job, now));
        let mut job = print::to_value(self.job);
        if command::pod_spec(self.job).is_none() {
            // The encoder prints an empty one.
            job["spec"].as_object_mut().map(|spec| spec.remove("template"));
        }
        let mut row = json!({
            "namespace": self.job.namespace(),
            "name": self.job.name(),
            "uid": self.job.uid(),
            "result": record.result,
            "verdict": Verdict::of(self.job, now).word(),
            "scheduledTime": verdict::scheduled_time(self.job).map(time::rfc3339),
            "scheduledLocalTime": api::cron_local_time::text(self.job),
            "changes": self.changes(),
            "reason": why.reason,
            "message": why.line,
            "startTime": self.start().map(time::rfc3339),
            "endTime": self.end().map(time::rfc3339),
            "durationSeconds": self.duration().map(|duration| duration.num_seconds()),
            "evictions": self.evictions(),
            "exitCodes": self.exit_codes(),
            // A script must not take a lower bound for a measurement. `job.status.usage` has it.
            "peakMemoryBytes": self.usage().filter(|usage| !usage.incomplete).map(|usage| usage.peak_memory_bytes),
            "cpuMilliseconds": self.usage().filter(|usage| !usage.incomplete).map(|usage| usage.cpu_milliseconds),
            "usageIncomplete": self.usage().is_some_and(|usage| usage.incomplete),
            "startedBy": record.started_by,
            "cronJob": record.cron_job,
            "templateHash": record.template_hash,
            "cut": record.cut,
            "job": job,
        });
        command::add_to_json(&mut row, self.job);
        row
    }
}

/// One amount of `usage`, marked if it is only a lower bound.
fn at_least(usage: &JobUsage, amount: i64, format: fn(i64) -> String) -> String {
    match (usage.incomplete, amount) {
        (false, _) => format(amount),
        (true, 0) => String::new(),
        (true, _) => format!(">={}", format(amount)),
    }
}

fn memory(bytes: i64) -> String {
    let mebibytes = bytes as f64 / f64::from(1 << 20);
    match bytes {
        ..0x10_0000 => format!("{}Ki", bytes / 1024),
        0x10_0000..0x4000_0000 => format!("{mebibytes:.0}Mi"),
        _ => format!("{:.1}Gi", mebibytes / 1024.0),
    }
}

fn cpu(milliseconds: i64) -> String {
    match milliseconds {
        ..1000 => format!("{milliseconds}ms"),
        1000..60_000 => format!("{:.1}s", milliseconds as f64 / 1000.0),
        _ => api::duration::human(TimeDelta::milliseconds(milliseconds)),
    }
}

/// Why the Job has failed, or has succeeded without doing all of its work.
fn cause(job: &Job, now: api::time::Instant) -> Option<String> {
    let why = api::why::of(job, now);
    match why.reason.as_str() {
        api::why::reason::ACCEPTED => Some(why.line),
        api::why::reason::INDEXES_SKIPPED => Some(why.reason),
        _ => Verdict::of(job, now).is_failure().then_some(why.reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_shown_in_a_unit_that_fits() {
        let partial = JobUsage { incomplete: true, ..JobUsage::default() };
        assert_eq!([0, 2048].map(|bytes| at_least(&partial, bytes, memory)), ["", ">=2Ki"]);
        assert_eq!([300 << 10, 20 << 20, 3 << 29].map(memory), ["300Ki", "20Mi", "1.5Gi"]);
        assert_eq!([12, 2500, 200_000].map(cpu), ["12ms", "2.5s", "3m20s"]);
    }
}
