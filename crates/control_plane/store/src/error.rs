//! Why a store does not start, or stops by itself. Each is one line that says what to do.

use std::io;
use std::path::PathBuf;

use nix::errno::Errno;

/// Whether `text` has the C library's message for one of these errors. RocksDB and openraft pass them on as text only.
pub(crate) fn names_os_error(text: &str, errors: &[Errno]) -> bool {
    errors.iter().any(|errno| {
        let message = io::Error::from(*errno).to_string();
        text.contains(message.trim_end_matches(&format!(" (os error {})", *errno as i32)))
    })
}

/// A format of a data directory or snapshot that this release can neither open nor migrate.
#[derive(Debug, thiserror::Error)]
pub enum UnknownFormat {
    /// A later release wrote it.
    #[error(
        "has format {found}, which is newer than this release supports (up to format {known}); use a newer release of \
         raftsman. Nothing was changed"
    )]
    Newer { found: u32, known: u32 },
    /// A build between two releases wrote it.
    #[error("has format {0}, which no release wrote and which cannot be migrated; use the build that wrote it")]
    Unreleased(u32),
}

/// A store's failure.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The data directory, or something in it, can't be used.
    #[error("data directory {}: {source}; make it writable or choose another with --data-dir", path.display())]
    DataDir { path: PathBuf, source: io::Error },
    /// The data directory is that of the member `found`.
    #[error(
        "data directory {} belongs to member {found:?}, not to {name:?}; start with --name {found} or choose another \
         --data-dir",
        path.display()
    )]
    OtherMember { path: PathBuf, found: String, name: String },
    /// The data directory has a format that this release can neither open nor migrate.
    #[error("data directory {} {source}", path.display())]
    Format { path: PathBuf, source: UnknownFormat },
    /// The store was started on a directory that [`crate::migrate::run`] has not seen.
    #[error("data directory {} has format {found} and must be migrated first", path.display())]
    NotMigrated { path: PathBuf, found: u32 },
    /// The migration could not write the new databases.
    #[error(
        "cannot migrate data directory {}: {source}; no data is lost. The migration needs as much free space as the \
         directory uses; free that space and start again",
        path.display()
    )]
    Migration { path: PathBuf, source: io::Error },
    /// A part of the data directory that the migration must replace is a link or a mount point.
    #[error(
        "{} is a link or a mount point, which the migration cannot replace; copy its content to a plain directory of \
         that name, and move it back after the first start",
        path.display()
    )]
    SplitDirectory { path: PathBuf },
    /// Another process uses the data directory.
    #[error("data directory {} is in use by another process; stop it or choose another --data-dir", path.display())]
    InUse { path: PathBuf },
    /// A database or file of the data directory can't be what was written.
    #[error(
        "{} is damaged: {reason}; restore a snapshot into a new --data-dir (in a multi-member cluster: remove this \
         member, delete the directory and add the member again)",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    /// A snapshot of the state, made for other members, can't be what was written. The path is the folder of all.
    #[error(
        "{} is damaged: {reason}; check the disk, then remove that directory: the state is intact, and a new snapshot \
         will be created from it",
        path.display()
    )]
    DamagedSnapshot { path: PathBuf, reason: String },
    /// The group does not let the member take part, or it must not.
    #[error("{0}")]
    Group(String),
    /// Certificates can't be used.
    #[error("{0}; check the store's certificates")]
    Tls(#[from] transport::tls::Error),
    /// A thread or listener can't be had.
    #[error("cannot start: {0}")]
    Start(#[from] io::Error),
    /// Raft did not come up, or the store can't go on.
    #[error("stopped: {0}")]
    Stopped(String),
}
