//! Why a tree cannot be archived or extracted.

use std::io;
use std::path::{Path, PathBuf};

/// Paths are quoted, with escapes for control characters and for bytes that are not UTF-8.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {path:?}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {path:?}: {source}")]
    Write { path: PathBuf, source: io::Error },
    /// The stream failed, or is not a tar archive.
    #[error("tar archive: {0}")]
    Archive(io::Error),
    #[error("the tar archive is truncated")]
    Truncated,
    #[error("{0:?} changed while it was read")]
    Changed(PathBuf),
    #[error("{0:?} is not a regular file, a directory or a symlink")]
    Special(PathBuf),
    #[error("the path {path:?} is not allowed: {reason}")]
    Unsafe { path: PathBuf, reason: &'static str },
    #[error("{0:?} already exists")]
    Exists(PathBuf),
    #[error("{0:?} already exists, and a file and a directory cannot replace each other; move it away first")]
    TypeMismatch(PathBuf),
    #[error(
        "cannot write {0:?}: another file's name differs only in case or Unicode normalization, which this file system \
         ignores; rename one of them at the source, or use a file system that distinguishes them"
    )]
    Collision(PathBuf),
    #[error("there are more than {0} files and directories")]
    TooManyEntries(u64),
    #[error("the files exceed the limit of {0} bytes")]
    TooLarge(u64),
}

impl Error {
    /// For `map_err`.
    pub fn reading<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> Error {
        move |source| Error::Read { path: path.to_owned(), source: source.into() }
    }

    /// For `map_err`.
    pub fn writing<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> Error {
        move |source| Error::Write { path: path.to_owned(), source: source.into() }
    }

    /// Whether a file to be read does not exist.
    pub fn is_missing(&self) -> bool {
        matches!(self, Error::Read { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}
