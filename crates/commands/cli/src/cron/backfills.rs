//! `raftsman cron backfills` and `raftsman cron cancel`: a backfill or rerun as a whole.

use api::advice::Command;
use api::cron_backfill::progress;
use api::text::printable;
use api::verdict::Verdict;
use api::{duration, time};
use chrono::Utc;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use exit_code::{Failure, output};
use proto::raftsman_v1::{BackfillCancelRequest, BackfillProgress};
use serde_json::{Value, json};

use crate::connection::{Connection, Session, print_warning};
use crate::print::{self, Format, Table};

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Show only the backfill of this name, or those of the CronJob of this name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "table")]
    output: ListFormat,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ListFormat {
    Table,
    Json,
    Yaml,
}

#[derive(Debug, Args)]
pub struct CancelArgs {
    /// The name of the backfill or rerun, from `cron backfills`
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Print what would be cancelled, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

pub async fn list(args: ListArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let name = args.name.as_deref().unwrap_or_default();
    let all = session.client.backfills(&session.namespace, name).await?;
    if all.is_empty() && !name.is_empty() {
        return Err(Failure::Failed(format!("no backfill has the name {name:?}, or includes a CronJob of that name")));
    }
    let value = || json!({"items": all.iter().map(to_json).collect::<Value>()});
    match args.output {
        ListFormat::Json => print::value(&value(), Format::Json)?,
        ListFormat::Yaml => print::value(&value(), Format::Yaml)?,
        ListFormat::Table if all.is_empty() => eprintln!("No backfills found."),
        ListFormat::Table => print!("{}", table(&all).render()),
    }
    Ok(())
}

fn to_json(backfill: &BackfillProgress) -> Value {
    let text = |at| time::opt(at).map(time::rfc3339);
    json!({
        "name": backfill.name, "state": backfill.state, "cronJobs": backfill.cron_jobs, "from": text(&backfill.from),
        "to": text(&backfill.to), "creationTime": text(&backfill.creation_time), "done": backfill.done,
        "running": backfill.running, "waiting": backfill.waiting, "failed": backfill.failed, "cancelled": backfill.cancelled,
    })
}

fn table(all: &[BackfillProgress]) -> Table {
    let mut table =
        Table::new(&["NAME", "STATE", "DONE", "RUNNING", "WAITING", "FAILED", "CANCELLED", "FROM", "TO", "AGE"]);
    for backfill in all {
        let done = format!("{}/{}", backfill.done, progress::total(backfill));
        let counts =
            [backfill.running, backfill.waiting, backfill.failed, backfill.cancelled].map(|count| count.to_string());
        let range = [&backfill.from, &backfill.to].map(|at| time::opt(at).map(time::rfc3339).unwrap_or_default());
        let age = time::opt(&backfill.creation_time).map(|at| duration::human(Utc::now() - at)).unwrap_or_default();
        table.row(
            [backfill.name.clone(), backfill.state.clone(), done].into_iter().chain(counts).chain(range).chain([age]),
        );
    }
    table
}

pub async fn cancel(args: CancelArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let dry_run = Vec::from_iter(args.dry_run.then(|| "All".to_owned()));
    let request = BackfillCancelRequest { namespace: session.namespace.clone(), name: args.name.clone(), dry_run };
    let response = session.client.cancel_backfill(request).await?;
    for job in &response.cancelled {
        println!("job.batch/{job} cancelled{}", if args.dry_run { " (dry run)" } else { "" });
    }
    for job in &response.spared {
        eprintln!("job.batch/{job} is not cancelled, because it handles a Job that has already run");
    }
    if response.cancelled.is_empty() {
        eprintln!("{} has nothing left to cancel.", printable(&args.name));
    } else if !args.dry_run {
        eprintln!("To resume {}, repeat the command that started it.", printable(&args.name));
    }
    Ok(())
}

/// Warns that a pause does not stop the CronJob's backfills. This is only a hint, so errors are ignored.
pub(super) async fn warn_of_running(session: &Session, cron_job: &str) {
    let all = session.client.backfills(&session.namespace, cron_job).await.unwrap_or_default();
    for backfill in all.iter().filter(|backfill| backfill.state == Verdict::Running.word()) {
        let cancel = Command::on("raftsman cron cancel", &backfill.name, &session.namespace);
        print_warning(&output::advice(&format!(
            "the pause does not stop the backfill {}; {cancel} does",
            backfill.name
        )));
    }
}
