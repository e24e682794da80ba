//! `raftsman snapshot save|list|restore|verify`: backups of a store's content, and of the files that its work needs.

mod files;
mod inventory;
mod keys;
mod list;
mod output;
mod placement;
mod restore;
mod rewrite;
mod save;
mod source;
mod verify;

use clap::Subcommand;
use exit_code::Failure;

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save a snapshot of the store, with the uploads that its work needs
    #[command(after_help = save::EXAMPLES)]
    Save(save::SaveArgs),
    /// List the scheduled snapshots in a directory or an S3 bucket
    #[command(after_help = "Examples:\n  raftsman snapshot list\n  raftsman snapshot list s3://backups/prod")]
    List(list::ListArgs),
    /// Restore a snapshot and its files as a new, paused cluster of one member
    #[command(after_help = restore::EXAMPLES)]
    Restore(restore::RestoreArgs),
    /// Verify a snapshot and its files against their checksums
    #[command(after_help = "Example:\n  raftsman snapshot verify backup.snap")]
    Verify(verify::VerifyArgs),
}

pub async fn run(command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Save(args) => save::run(&args).await,
        SnapshotCommand::List(args) => list::run(&args).await,
        SnapshotCommand::Restore(args) => restore::run(&args).await,
        SnapshotCommand::Verify(args) => verify::run(&args).await,
    }
}
