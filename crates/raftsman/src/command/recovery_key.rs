//! `raftsman recovery-key`.
// SKELETON

use std::path::Path;

use pki::seal::ClusterKey;

use crate::failure::Failure;

/// The recovery key in a data directory.
const FILE_NAME: &str = "recovery.key";

#[derive(Debug, clap::Subcommand)]
pub enum RecoveryKeyCommand {
    /// Write a copy of the recovery key
    #[command(after_help = "Example:\n  raftsman recovery-key export")]
    Export,
}

pub async fn run(_: RecoveryKeyCommand) -> Result<(), Failure> {
    Err(Failure::failed("not implemented"))
}

/// Writes the recovery key of a new cluster into its data directory. Returns the lines that tell the operator what to do
/// with it, without a final line break. They do not contain the key, because a daemon's output goes to the journal.
#[allow(dead_code)] // SKELETON
pub fn write_initial(data_dir: &Path, key: &ClusterKey) -> Result<String, Failure> {
    let path = data_dir.join(FILE_NAME);
    key.write(&path).map_err(Failure::failed)?;
    Ok(format!(
        "The recovery key is in {}.\n\
         Without it, a restore after the loss of all servers recovers no Secrets and needs a new CA.\n\
         Keep it off the servers, for example in a password manager, and then check your copy:\n\n  \
         raftsman recovery-key confirm COPY",
        path.display()
    ))
}
