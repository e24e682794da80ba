//! `raftsman job`: one file a verb.

use clap::Subcommand;
use exit_code::Failure;
use proto::batch_v1::Job;

use super::listing::ListArgs;
use super::report::ActionArgs;
use super::restored::ResumeArgs;

mod bar;
mod cancel;
mod command;
pub mod graph;
mod history;
mod history_filter;
mod interactive;
pub mod list;
pub mod logs;
pub mod manifest;
mod obstacles;
pub mod progress;
mod prune;
mod refusal;
mod retired;
mod retry;
mod run;
pub mod steer;
pub mod submit;
mod tasks;
mod tries;
pub mod watch;
mod why;

pub use run::{Attachment, attach, waiting};

#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// Run a command as a Job, stream its logs and exit with its exit code
    Run(Box<run::RunArgs>),
    /// Create the objects in manifest files or directories
    #[command(after_help = "Examples:\n  raftsman job submit report.yaml\n  \
        raftsman job submit --recursive manifests/ --dry-run")]
    Submit(submit::SubmitArgs),
    /// List Jobs and their progress
    #[command(visible_alias = "ls")]
    #[command(
        after_help = "The table for a named Job includes its retries. JSON and YAML output is always a List.\n\n\
        Examples:\n  raftsman job list\n  raftsman job list -A -l team=data -o wide"
    )]
    List(ListArgs<Job>),
    /// Like `list`, but print a single named Job as an object instead of a List
    #[command(after_help = "Example:\n  raftsman job get report -o yaml")]
    Get(ListArgs<Job>),
    /// Show the progress of Jobs until they finish
    #[command(visible_alias = "wait")]
    #[command(
        after_help = "Exits with 0 if all Jobs complete or are skipped, and 1 if any fails or is deleted unfinished. \
        Otherwise exits with 124 if --timeout expires, or 123 if a Job did not run because the run that it needs was \
        paused or is unknown. A retired Job has the result of its record. \
        If the server becomes unreachable, the command retries for 60 seconds or until --timeout \
        expires, whichever is first. A selector is evaluated once, at the start. \
        With --stdin, it retries without a limit, and the results of Jobs do not affect the exit code.\n\n\
        Examples:\n  raftsman job watch report\n  raftsman job watch extract load --timeout 1h30m"
    )]
    Watch(watch::WatchArgs),
    /// Explain what a Job waits for or why it failed, and what to do next
    Why(why::WhyArgs),
    /// List the tasks of a Job with their parameters, states, usage and outputs
    Tasks(tasks::TasksArgs),
    /// Print the logs of the Pods of Jobs
    #[command(after_help = "Examples:\n  raftsman job logs report --follow\n  \
        raftsman job logs -l team=data --since 10m --tail 20")]
    Logs(logs::LogsArgs),
    /// Run a command in a running task of a Job
    Exec(interactive::exec::ExecArgs),
    /// Connect your terminal to a Job that was started with -it or -dit
    Attach(interactive::attach::AttachArgs),
    /// Forward local ports to a task of a Job
    Forward(interactive::forward::ForwardArgs),
    /// Connect a program to all running tasks of a Job
    #[command(hide = true)]
    Relay(interactive::relay::RelayArgs),
    /// Download the files that a Job has collected
    Download(crate::files::download::DownloadArgs),
    /// Stop and delete Jobs, including their retries and Pods
    #[command(visible_alias = "delete")]
    #[command(after_help = "Jobs that depend on an unfinished Job treat its cancellation as a failure. -l and --all \
        cancel dependents first.\n\n\
        Examples:\n  raftsman job cancel report\n  raftsman job cancel -l team=data --dry-run")]
    Cancel(ActionArgs<Job>),
    /// Delete finished Jobs and their Pods, to free memory and store space
    #[command(after_help = "Keeps unfinished Jobs, the Jobs that they retry, depend on or belong to, Jobs with \
        finalizers or the annotation raftsman.io/keep, and the runs of CronJobs. History, archived logs and results \
        stay. Applying the manifest of a deleted Job runs it again.\n\n\
        Examples:\n  raftsman job prune -n etl\n  raftsman job prune -A --older-than 7d --dry-run")]
    Prune(prune::PruneArgs),
    /// Stop the Pods of Jobs until the Jobs are resumed
    #[command(visible_alias = "pause")]
    #[command(after_help = "-l and --all skip finished Jobs.\n\n\
        Examples:\n  raftsman job suspend report\n  raftsman job suspend --all -n etl")]
    Suspend(ActionArgs<Job>),
    /// Resume suspended Jobs
    #[command(after_help = "Examples:\n  raftsman job resume report\n  raftsman job resume --restored")]
    Resume(ResumeArgs<Job>),
    /// Retry failed Jobs, with their handlers and the dependents that failed because of them
    #[command(
        after_help = "A retry is a new Job, such as extract-r1, that runs only the work that has not succeeded. \
        Deleted Jobs, including dependents, are retried from their records in `job history`. \
        It keeps the old code unless you give --upload, --image or --latest. \
        Changes apply only to the named Job, and later retries without --latest keep them. \
        -l and --all skip Jobs that have not failed or have already been retried.\n\n\
        Examples:\n  raftsman job retry extract --memory 8Gi\n  raftsman job retry extract --rerun\n  \
        raftsman job retry sweep --upload .\n  raftsman job retry extract-29966460 --latest\n  \
        raftsman job retry --all --dry-run"
    )]
    Retry(Box<retry::RetryArgs>),
    /// List the Jobs that have finished or were deleted, newest first
    #[command(
        after_help = "Records outlive their Jobs, by default until their space is needed. `job why`, `job logs` and `job retry` \
        work on them too.\n\n\
        Examples:\n  raftsman job history --failed --since 2d\n  raftsman job history --cron nightly -o wide\n  \
        raftsman job history -l team=data --cause OOMKilled --since 2026-12-01 --until 2026-12-07\n  \
        raftsman job history --scheduled 2026-12-01 --sort-by scheduled"
    )]
    History(history::HistoryArgs),
    /// Show the dependency graph (DAG) of Jobs
    #[command(
        after_help = "With names or a selector, shows only the Jobs that are connected to the selected ones.\n\n\
        Example:\n  raftsman job graph load -o dot | dot -Tsvg > load.svg"
    )]
    Graph(graph::GraphArgs),
}

pub async fn run(command: JobCommand) -> Result<(), Failure> {
    match command {
        JobCommand::Run(args) => run::run(*args).await,
        JobCommand::Submit(args) => submit::run(args).await,
        JobCommand::List(args) => list::run(args).await,
        JobCommand::Get(args) => list::run(args.for_get()).await,
        JobCommand::Watch(args) => watch::run(args).await,
        JobCommand::Why(args) => why::run(args).await,
        JobCommand::Tasks(args) => tasks::run(args).await,
        JobCommand::Logs(args) => logs::run(args).await,
        JobCommand::Exec(args) => interactive::exec::run(args).await,
        JobCommand::Attach(args) => interactive::attach::run(args).await,
        JobCommand::Forward(args) => interactive::forward::run(args).await,
        JobCommand::Relay(args) => interactive::relay::run(args).await,
        JobCommand::Download(args) => crate::files::download::run(args).await,
        JobCommand::Cancel(args) => cancel::run(args).await,
        JobCommand::Prune(args) => prune::run(args).await,
        JobCommand::Suspend(args) => steer::suspend(args, true).await,
        JobCommand::Resume(args) => steer::resume(args).await,
        JobCommand::Retry(args) => retry::run(*args).await,
        JobCommand::History(args) => history::run(args).await,
        JobCommand::Graph(args) => graph::run(args).await,
    }
}
