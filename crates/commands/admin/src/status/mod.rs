//! `raftsman status`: the health of a cluster on one screen, with whatever part of it still responds.
//!
//! `gather` asks the API server, else the store, and reads this machine's files. `api::findings` decides what is wrong,
//! `report` arranges the result, and `render` prints it.

mod capacity;
mod gather;
mod keys;
#[cfg(feature = "full")]
mod local;
mod network;
mod nodes;
mod render;
mod report;
mod retirement;

use std::path::PathBuf;

use chrono::{DateTime, Utc};
use clap::{Args, ValueEnum};
use cli::AdminConnection;
use cli::print::{self, Format};
use exit_code::Failure;
use exit_code::output::advice;

#[cfg(feature = "full")]
pub(crate) use keys::key_ids;
use report::Report;

pub const HELP: &str = "\
Exit codes:
  0  No errors; there may be warnings
  1  An error, such as a member that is down, no quorum, an alarm or an expired certificate
  3  Neither an API server nor the store responds
  4  Permission denied

Examples:
  raftsman status
  raftsman status --data-dir /var/lib/raftsman -o json
  raftsman status --pki-dir /etc/raftsman/pki";

#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    cluster: AdminConnection,
    /// This server's PKI directory, for its certificates and store access [default: pki in --data-dir]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_PKI_DIR")]
    pki_dir: Option<PathBuf>,
    /// Comma-separated client URLs of store members; they are used if no API server responds [default: those in --data-dir]
    #[arg(long, value_name = "URL", value_delimiter = ',', env = "RAFTSMAN_STORE_ENDPOINTS")]
    store_endpoints: Vec<String>,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "table")]
    output: Output,
    /// Also exit with code 1 if there is a warning
    #[arg(long)]
    strict: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    Table,
    /// Every node and certificate
    Wide,
    Json,
    Yaml,
}

pub async fn run(args: StatusArgs) -> Result<(), Failure> {
    let (facts, failure) = gather::gather(&args).await?;
    // The dates in the report are the cluster's, and this machine's clock may be the wrong one.
    let time = facts.cluster.as_ref().map(|cluster| cluster.time).filter(|time| *time > 0);
    // The end of that second, so that nothing appears to be in the future.
    let now = time.and_then(|time| DateTime::from_timestamp(time, 999_999_999)).unwrap_or_else(Utc::now);
    let report = Report::new(facts, now);
    let value = || serde_json::to_value(&report).map_err(Failure::failed);
    match args.output {
        Output::Json => print::value(&value()?, Format::Json)?,
        Output::Yaml => print::value(&value()?, Format::Yaml)?,
        Output::Table | Output::Wide => {
            print!("{}", advice(&render::render(&report, args.output == Output::Wide, now)))
        }
    }
    match (failure, report.errors.len(), report.warnings.len()) {
        (Some(failure), ..) => Err(failure),
        (None, errors @ 1.., _) => Err(Failure::Failed(format!("the cluster is not healthy (errors: {errors})"))),
        (None, 0, warnings @ 1..) if args.strict => Err(Failure::Failed(format!("warnings: {warnings} (--strict)"))),
        _ => Ok(()),
    }
}
