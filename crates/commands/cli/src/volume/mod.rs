//! `raftsman volume`: PersistentVolumeClaims and their files.

mod claims;
mod copy;
mod mount;
mod pipe;

use clap::Subcommand;
use exit_code::Failure;
use proto::core_v1::PersistentVolumeClaim;

use crate::listing::ListArgs;
use crate::report::ActionArgs;

#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// Create a PersistentVolumeClaim, which Jobs mount with --volume NAME:PATH
    #[command(after_help = "A claim of a local class is Pending until its first use, and then stays on that node.\n\n\
        Examples:\n  raftsman volume create data --size 10Gi\n  \
        raftsman volume create data --size 1Ti --class nfs-client --access-mode ReadWriteMany")]
    Create(claims::CreateArgs),
    /// List PersistentVolumeClaims
    #[command(visible_alias = "ls", after_help = "Example:\n  raftsman volume list -o wide")]
    List(ListArgs<PersistentVolumeClaim>),
    /// Delete PersistentVolumeClaims, and their data unless the class retains it
    #[command(visible_alias = "rm")]
    #[command(after_help = "A claim stays Terminating until the Pods that use it have ended.\n\n\
        Example:\n  raftsman volume delete data")]
    Delete(ActionArgs<PersistentVolumeClaim>),
    /// Copy a file or directory to or from a PersistentVolumeClaim
    #[command(
        after_help = "If DEST is a directory or ends with a slash, SOURCE is copied into it. Otherwise the copy is \
        named DEST. A temporary Job mounts the claim; it needs no registry.\n\n\
        Examples:\n  raftsman volume cp ./samples data:\n  raftsman volume cp data:results/summary.csv ."
    )]
    Cp(copy::CopyArgs),
}

pub async fn run(command: VolumeCommand) -> Result<(), Failure> {
    match command {
        VolumeCommand::Create(args) => claims::create(args).await,
        VolumeCommand::List(args) => claims::list(args).await,
        VolumeCommand::Delete(args) => claims::delete(args).await,
        VolumeCommand::Cp(args) => copy::run(args).await,
    }
}
