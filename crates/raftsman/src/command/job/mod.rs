//! `raftsman job`: one file a verb.

use clap::{Args, Subcommand};

use super::connection::Connection;
use super::name;
use super::print::Output;
use crate::failure::Failure;

mod cancel;
pub mod graph;
pub mod list;
mod log_cursor;
pub mod logs;
pub mod manifest;
pub mod progress;
mod retry;
mod run;
pub mod steer;
pub mod submit;
mod tries;
pub mod watch;

#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// Run a command as a Job, stream its logs and exit with its exit code
    Run(Box<run::RunArgs>),
    /// Create the objects of manifest files or directories
    #[command(after_help = "Example:\n  raftsman job submit report.yaml")]
    Submit(submit::SubmitArgs),
    /// List Jobs with their progress
    #[command(after_help = "Example:\n  raftsman job list --all-namespaces --selector team=data")]
    List(ListArgs),
    /// Show a Job's progress until it ends; exit code 1 if it failed
    #[command(after_help = "Example:\n  raftsman job watch report")]
    Watch(watch::WatchArgs),
    /// Print the output of a Job's Pods
    #[command(after_help = "Example:\n  raftsman job logs report --follow")]
    Logs(logs::LogsArgs),
    /// Delete a Job, its retries and their Pods; Jobs that wait for it see it as failed
    #[command(after_help = "Example:\n  raftsman job cancel report")]
    Cancel(Target),
    /// Stop a Job's Pods until it is resumed
    #[command(after_help = "Example:\n  raftsman job suspend report")]
    Suspend(Target),
    /// Let a suspended Job go on
    #[command(after_help = "Examples:\n  raftsman job resume report\n  raftsman job resume --restored")]
    Resume(ResumeArgs),
    /// Run again what had not succeeded of a failed Job, the Jobs that failed because of it, and its handlers
    #[command(
        after_help = "Example: makes extract-r1, which goes on where extract has ended\n  raftsman job retry extract"
    )]
    Retry(RetryArgs),
    /// Draw which Jobs wait for which
    #[command(after_help = "Example:\n  raftsman job graph load -o dot | dot -Tsvg > load.svg")]
    Graph(graph::GraphArgs),
}

/// One Job.
#[derive(Clone, Debug, Args)]
pub struct Target {
    #[command(flatten)]
    pub connection: Connection,
    /// The Job's name
    #[arg(value_parser = name::job)]
    pub name: String,
}

#[derive(Debug, Args)]
pub struct ResumeArgs {
    #[command(flatten)]
    pub connection: Connection,
    /// The Job's name
    #[arg(required_unless_present = "restored", value_parser = name::job)]
    pub name: Option<String>,
    /// Resume all Jobs that `snapshot restore --paused` has paused, in all namespaces
    #[arg(long, conflicts_with = "name")]
    pub restored: bool,
}

#[derive(Debug, Args)]
pub struct RetryArgs {
    #[command(flatten)]
    pub target: Target,
    /// Say which Jobs would be made, and make none
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub output: Output,
    /// All namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Only Jobs whose labels match, such as app=web,tier!=test
    #[arg(short = 'l', long, default_value = "")]
    pub selector: String,
    /// Only the Job of this name, and in a table its retries
    #[arg(value_parser = name::job)]
    pub name: Option<String>,
}

pub async fn run(command: JobCommand) -> Result<(), Failure> {
    match command {
        JobCommand::Run(args) => run::run(*args).await,
        JobCommand::Submit(args) => submit::run(args).await,
        JobCommand::List(args) => list::run(args).await,
        JobCommand::Watch(args) => watch::run(args).await,
        JobCommand::Logs(args) => logs::run(args).await,
        JobCommand::Cancel(target) => cancel::run(target).await,
        JobCommand::Suspend(target) => steer::suspend(target, true).await,
        JobCommand::Resume(args) => steer::resume(args).await,
        JobCommand::Retry(args) => retry::run(args).await,
        JobCommand::Graph(args) => graph::run(args).await,
    }
}
