//! `raftsman cron`: one file a verb.

use clap::{Args, Subcommand};

use super::connection::Connection;
use crate::failure::Failure;

pub mod backfill;
mod create;
mod import;
pub mod list;
pub mod next;
pub mod pause;
pub mod run;

#[derive(Debug, Subcommand)]
pub enum CronCommand {
    /// Create a CronJob that runs a command on a schedule
    Create(Box<create::CreateArgs>),
    /// Convert a crontab into CronJobs
    Import(Box<import::ImportArgs>),
    /// List the CronJobs: when they fired and fire next, how late, and how the last run ended
    #[command(after_help = "Example:\n  raftsman cron list --all-namespaces")]
    List(list::ListArgs),
    /// Print the next times of a CronJob, or of a schedule that you are about to write
    #[command(after_help = "Examples:\n  raftsman cron next hello\n  \
        raftsman cron next --schedule '0 9 L * *' --time-zone Europe/Berlin -c 12")]
    Next(next::NextArgs),
    /// Start a Job of a CronJob now, or as soon as its concurrency limit allows
    #[command(after_help = "Example:\n  raftsman cron run hello --name hello-again")]
    Run(run::RunArgs),
    /// Start the Jobs of all times between two, except those that exist
    #[command(after_help = "A Job that has run and was deleted since is run again.\n\n\
        Example:\n  raftsman cron backfill report --from 2026-12-01 --to 2026-12-08 --parallel 3")]
    Backfill(backfill::BackfillArgs),
    /// Start nothing until the CronJob is resumed
    #[command(after_help = "Example:\n  raftsman cron pause hello --note 'until the disk is replaced'")]
    Pause(pause::PauseArgs),
    /// Let a paused CronJob go on; the latest time that it missed is started at once
    #[command(after_help = "Examples:\n  raftsman cron resume hello\n  raftsman cron resume --restored")]
    Resume(pause::ResumeArgs),
}

/// One CronJob.
#[derive(Clone, Debug, Args)]
pub struct Target {
    #[command(flatten)]
    pub connection: Connection,
    /// The CronJob's name
    #[arg(value_parser = super::name::cron_job)]
    pub name: String,
}

pub async fn run(command: CronCommand) -> Result<(), Failure> {
    match command {
        CronCommand::Create(args) => create::run(*args).await,
        CronCommand::Import(args) => import::run(*args).await,
        CronCommand::List(args) => list::run(args).await,
        CronCommand::Next(args) => next::run(args).await,
        CronCommand::Run(args) => run::run(args).await,
        CronCommand::Backfill(args) => backfill::run(args).await,
        CronCommand::Pause(args) => pause::pause(args).await,
        CronCommand::Resume(args) => pause::resume(args).await,
    }
}
