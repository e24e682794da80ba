//! `raftsman cron`: one file a verb.

use clap::Subcommand;
use exit_code::Failure;
use proto::batch_v1::CronJob;

use super::listing::ListArgs;
use super::report::ActionArgs;
use super::restored::ResumeArgs;

pub mod backfill;
mod backfills;
mod chain;
mod create;
mod delete;
mod history;
mod import;
pub mod list;
mod logs;
pub mod next;
pub mod pause;
mod replace;
mod run;

#[derive(Debug, Subcommand)]
pub enum CronCommand {
    /// Create a CronJob that runs a command on a schedule
    Create(Box<create::CreateArgs>),
    /// Convert a crontab into CronJobs
    Import(Box<import::ImportArgs>),
    /// List CronJobs with their last and next runs
    #[command(visible_alias = "ls")]
    #[command(after_help = "LATE is how long after its scheduled time the latest run was created, excluding jitter. \
        JSON and YAML output is always a List.\n\nExamples:\n  raftsman cron list\n  raftsman cron list -A -o wide")]
    List(ListArgs<CronJob>),
    /// Like `list`, but print a single named CronJob as an object instead of a List
    #[command(after_help = "Example:\n  raftsman cron get hello -o yaml")]
    Get(ListArgs<CronJob>),
    /// Show the verdict of each scheduled time, for a CronJob and all that dependencies link to it
    #[command(after_help = "Examples:\n  raftsman cron history load\n  \
        raftsman cron history load --from 2026-12-01 -o wide")]
    History(history::HistoryArgs),
    /// Print the next scheduled times of CronJobs, or preview a schedule
    #[command(after_help = "With --schedule and no CronJob, the command needs no cluster.\n\n\
        Examples:\n  raftsman cron next hello\n  \
        raftsman cron next --schedule '0 9 L * *' --time-zone Europe/Berlin -c 12")]
    Next(next::NextArgs),
    /// Start a Job from a CronJob now, or as soon as its concurrency limit allows
    #[command(
        after_help = "Changes apply to this run only. ARGS are appended to the command. They are rejected if it \
        would ignore them, as `sh -c SCRIPT` does.\n\n\
        Examples:\n  raftsman cron run hello --name hello-again\n  \
        raftsman cron run purge -e DAYS=7 -- --dry-run\n  \
        raftsman cron run hello --follow"
    )]
    Run(Box<run::RunArgs>),
    /// Print the logs of a CronJob's latest run
    #[command(
        after_help = "The run may have been deleted. For an earlier one, pass a name from `job history --cron NAME` \
        to `job logs`.\n\n\
        Examples:\n  raftsman cron logs hello\n  raftsman cron logs hello --failed --tail 20"
    )]
    Logs(logs::LogsArgs),
    /// Create the Jobs for past scheduled times
    #[command(
        after_help = "Without --rerun, times whose Job exists are skipped, but a Job that was blocked by one of the new runs is retried. \
        A Job that ran and was deleted, for example by the history \
        limit, runs again unless --skip-succeeded applies. Repeating the command resumes a backfill that has not succeeded, \
        and gives the current templates to what has not started. --dry-run prints each Job's code and inputs. One command creates at most 1000 Jobs for each CronJob.\n\n\
        Examples:\n  raftsman cron backfill report --from 2026-12-01 --to 2026-12-08T23:59 --parallel 3\n  \
        raftsman cron backfill extract --from 2026-12-01 --rerun --dry-run"
    )]
    Backfill(backfill::BackfillArgs),
    /// Show the progress of backfills and reruns
    #[command(after_help = "DONE counts the runs that have succeeded, and the handlers that were not needed.\n\n\
        Examples:\n  raftsman cron backfills\n  raftsman cron backfills -o json")]
    Backfills(backfills::ListArgs),
    /// Cancel a backfill or rerun
    #[command(
        after_help = "Running Jobs are stopped, and their failure handlers run. The results of a rerun's other times \
        stay as they were.\n\nExample:\n  raftsman cron cancel extract-rerun-20261201-x7k2p"
    )]
    Cancel(backfills::CancelArgs),
    /// Stop scheduling new Jobs until the CronJobs are resumed
    #[command(visible_alias = "suspend")]
    #[command(after_help = "Example:\n  raftsman cron pause hello --note 'until the disk is replaced'")]
    Pause(pause::PauseArgs),
    /// Resume paused CronJobs
    #[command(after_help = "By default, the most recent missed run starts immediately.\n\n\
        Examples:\n  raftsman cron resume hello\n  raftsman cron resume --restored")]
    Resume(ResumeArgs<CronJob>),
    /// Delete CronJobs, including their Jobs and Pods
    #[command(after_help = "Examples:\n  raftsman cron delete hello\n  raftsman cron delete -l team=data --dry-run")]
    Delete(ActionArgs<CronJob>),
}

pub async fn run(command: CronCommand) -> Result<(), Failure> {
    match command {
        CronCommand::Create(args) => create::run(*args).await,
        CronCommand::Import(args) => import::run(*args).await,
        CronCommand::List(args) => list::run(args).await,
        CronCommand::Get(args) => list::run(args.for_get()).await,
        CronCommand::History(args) => history::run(args).await,
        CronCommand::Next(args) => next::run(args).await,
        CronCommand::Run(args) => run::run(*args).await,
        CronCommand::Logs(args) => logs::run(args).await,
        CronCommand::Backfill(args) => backfill::run(args).await,
        CronCommand::Backfills(args) => backfills::list(args).await,
        CronCommand::Cancel(args) => backfills::cancel(args).await,
        CronCommand::Pause(args) => pause::pause(args).await,
        CronCommand::Resume(args) => pause::resume(args).await,
        CronCommand::Delete(args) => delete::run(args).await,
    }
}
