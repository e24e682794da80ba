//! `raftsman encryption`.
// SKELETON

use crate::failure::Failure;

#[derive(Debug, clap::Subcommand)]
pub enum EncryptionCommand {
    /// Show whether Secrets are encrypted
    #[command(after_help = "Example:\n  raftsman encryption status")]
    Status,
}

pub async fn run(_: EncryptionCommand) -> Result<(), Failure> {
    Err(Failure::failed("not implemented"))
}
