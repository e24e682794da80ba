//! `raftsman cron logs`: `job logs` for the latest run of a CronJob.

use clap::Args;
use exit_code::Failure;

use crate::connection::Connection;
use crate::job::logs;
use crate::name;
use crate::runs::CronRuns;

#[derive(Debug, Args)]
pub struct LogsArgs {
    /// The CronJob's name
    #[arg(value_parser = name::cron_job)]
    name: String,
    /// Read the latest run that has failed
    #[arg(long)]
    failed: bool,
    #[command(flatten)]
    options: logs::Options,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(LogsArgs { name, failed, options, connection }: LogsArgs) -> Result<(), Failure> {
    let session = connection.open()?;
    let job = CronRuns::read(&session, &name, failed).await?.choose(options.wanted_run()).await?;
    logs::print_job(session, options, job).await
}
