//! `recovery.key`: the copy of the cluster key that a new cluster hands to its operator.

use std::path::Path;

use exit_code::Failure;
use pki::seal::ClusterKey;

/// The recovery key in a data directory.
pub(crate) const FILE_NAME: &str = "recovery.key";

/// Writes the recovery key of a new cluster into its data directory. See [`write_new`].
pub fn write_initial(data_dir: &Path, key: &ClusterKey) -> Result<String, Failure> {
    write_new(&data_dir.join(FILE_NAME), key)
}

/// Writes the recovery key of a new cluster. Returns the lines that tell the operator what to do with it, without a final line
/// break. They do not contain the key, because a daemon's output goes to the journal.
pub fn write_new(path: &Path, key: &ClusterKey) -> Result<String, Failure> {
    key.write(path).map_err(Failure::failed)?;
    Ok(format!(
        "The recovery key is in {}.\n\
         Without it, a restore after the loss of all servers recovers no Secrets and needs a new CA.\n\
         Keep it off the servers, for example in a password manager, and then check your copy:\n\n  \
         raftsman recovery-key confirm COPY",
        path.display()
    ))
}
