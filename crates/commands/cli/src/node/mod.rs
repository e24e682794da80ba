//! `raftsman node`: one file a verb.

mod cordon;
mod drain;
mod gpu;
mod list;

use clap::Subcommand;
use exit_code::Failure;
use proto::core_v1::Node;

use super::listing::ListArgs;
use super::report::ActionArgs;

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List nodes with their status, resources and recent failures
    #[command(visible_alias = "ls", after_help = "Examples:\n  raftsman node list\n  raftsman node list --show-labels")]
    List(ListArgs<Node>),
    /// Like `list`, but print a single named node as an object instead of a List
    #[command(after_help = "Example:\n  raftsman node get worker-3 -o yaml")]
    Get(ListArgs<Node>),
    /// Mark nodes as unschedulable; their Pods keep running
    #[command(
        after_help = "Examples:\n  raftsman node cordon worker-3 worker-4\n  raftsman node cordon worker-3 --at 12h --reason firmware"
    )]
    Cordon(cordon::CordonArgs),
    /// Mark nodes as schedulable again, or cancel their planned cordons
    #[command(after_help = "Example:\n  raftsman node uncordon worker-3")]
    Uncordon(ActionArgs<Node>),
    /// Cordon nodes, evict the Pods that can run again elsewhere, and wait for the others to finish
    #[command(after_help = "All selected nodes are cordoned first, then drained one at a time. The command names \
        the Jobs that an eviction would fail, such as those without a retry, and waits for them unless you add --force. \
        kubectl's --ignore-daemonsets and --delete-emptydir-data are accepted but not needed. The nodes \
        stay unschedulable until `raftsman node uncordon`. With --at, the command waits until then before it evicts.\n\nExample:\n  raftsman node drain worker-3 --timeout 30m")]
    Drain(drain::DrainArgs),
    /// Stop giving one GPU or other device to new containers; a container that has it keeps running
    #[command(after_help = "Example:\n  raftsman node disable-gpu worker-3 0")]
    DisableGpu(gpu::GpuArgs),
    /// Put a disabled GPU or other device back into service
    #[command(after_help = "Example:\n  raftsman node enable-gpu worker-3 0")]
    EnableGpu(gpu::GpuArgs),
}

pub async fn run(command: NodeCommand) -> Result<(), Failure> {
    match command {
        NodeCommand::List(args) => list::run(args).await,
        NodeCommand::Get(args) => list::run(args.for_get()).await,
        NodeCommand::Cordon(args) => cordon::run(args).await,
        NodeCommand::Uncordon(args) => cordon::uncordon(args).await,
        NodeCommand::Drain(args) => drain::run(args).await,
        NodeCommand::DisableGpu(args) => gpu::run(args, true).await,
        NodeCommand::EnableGpu(args) => gpu::run(args, false).await,
    }
}
