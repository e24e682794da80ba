//! What the snapshot schedule of the servers and the `snapshot` and `status` commands share.

mod credentials;
pub(crate) mod directory;
pub mod file_store;
pub mod files;
pub mod location;
pub(crate) mod mounts;
pub mod name;
pub mod revision;
pub mod s3;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

pub use api::snapshot_status as status;
use name::Name;

/// The prefix of all store keys of the schedule.
pub const STORE_PREFIX: &str = "/registry/raftsman.io/snapshots/";

/// Why snapshots cannot be listed, read, written or deleted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {verb} {}: {source}", path.display())]
    File { verb: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot {verb} {url}: {reason}")]
    S3 { verb: &'static str, url: String, reason: String },
    #[error("{url} does not exist, and no scheduled snapshot has that prefix")]
    NoSuchObject { url: String },
    #[error("{} is in /etc/fstab but is not mounted; mount it, or change --snapshot-destination", point.display())]
    NotMounted { point: PathBuf },
    #[error(transparent)]
    Credentials(#[from] credentials::Error),
    #[error("{0}")]
    Setting(String),
}

impl Error {
    /// For `map_err`.
    pub fn file(verb: &'static str, path: &Path) -> impl Fn(io::Error) -> Error {
        move |source| Error::File { verb, path: path.to_owned(), source }
    }
}

impl From<Error> for exit_code::Failure {
    fn from(error: Error) -> Self {
        Self::failed(error)
    }
}

/// A scheduled snapshot in a directory or bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub name: Name,
    pub bytes: u64,
}

/// A path for a file that has no name. Such a file leaves nothing behind when the process is killed.
pub fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}
