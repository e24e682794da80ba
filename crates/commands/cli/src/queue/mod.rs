//! `raftsman queue`: a ClusterQueue and a LocalQueue, managed as one object.

mod change;
mod create;
mod errors;
mod settings;
mod view;

use clap::Subcommand;
use exit_code::Failure;

const CREATE_HELP: &str = "\
Creates a ClusterQueue, which has the quota, and a LocalQueue of the same name in the namespace. Resources
without a quota are not limited. Jobs in a queue named `default` need no --queue.

Examples:
  raftsman queue create nightly --jobs 1
  raftsman queue create training --cpu 64 --gpu 4 --max-length 1000
  raftsman queue create research --cohort lab --weight 2 -n research
  raftsman queue create default --cluster-queue training -n vision";

const UPDATE_HELP: &str = "\
A smaller quota stops no running Job, and new time limits apply from the next admission. The DURATION `none`
removes a setting.

Examples:
  raftsman queue update nightly --jobs 2
  raftsman queue update training --unlimited cpu --max-length 0
  raftsman queue update training --max-run-time 2d --default-run-time none";

#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Create a queue that limits how much runs at once
    #[command(after_help = CREATE_HELP)]
    Create(Box<create::CreateArgs>),
    /// List queues with their usage
    #[command(visible_alias = "ls", after_help = "Examples:\n  raftsman queue list\n  raftsman queue list -A -o json")]
    List(view::ListArgs),
    /// Show a queue's quota, its running Jobs, and the next Jobs in order
    #[command(aliases = ["get", "describe"], after_help = "Example:\n  raftsman queue show nightly")]
    Show(view::ShowArgs),
    /// Change a queue's quota or policies
    #[command(after_help = UPDATE_HELP)]
    Update(Box<change::UpdateArgs>),
    /// Stop a queue from starting Jobs; it still accepts them
    #[command(after_help = "Examples:\n  raftsman queue hold nightly\n  raftsman queue hold nightly --drain")]
    Hold(change::HoldArgs),
    /// Let a held queue start Jobs again
    #[command(after_help = "Example:\n  raftsman queue resume nightly")]
    Resume(change::ResumeArgs),
    /// Delete a queue; its running Jobs continue, and the others wait for a new queue of that name
    #[command(alias = "rm", after_help = "Example:\n  raftsman queue delete nightly")]
    Delete(change::Target),
    /// Reject new Jobs and Pods of a namespace unless they have a queue
    #[command(after_help = "Examples:\n  raftsman queue require -n vision\n  raftsman queue require -n vision --off")]
    Require(change::RequireArgs),
}

pub async fn run(command: QueueCommand) -> Result<(), Failure> {
    match command {
        QueueCommand::Create(args) => create::run(*args).await,
        QueueCommand::List(args) => view::list(args).await,
        QueueCommand::Show(args) => view::show(args).await,
        QueueCommand::Update(args) => change::update(*args).await,
        QueueCommand::Hold(args) => change::hold(args).await,
        QueueCommand::Resume(args) => change::resume(args).await,
        QueueCommand::Delete(args) => change::delete(args).await,
        QueueCommand::Require(args) => change::require(args).await,
    }
}
