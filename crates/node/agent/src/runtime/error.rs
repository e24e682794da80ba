//! Why the runtime could not act on a container.

use std::io;
use std::path::{Path, PathBuf};

/// Why a container could not be started, by the node's fault and not the container's.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    #[error("{path}: {source}", path = path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{path}: {problem}", path = path.display())]
    Shim { path: PathBuf, problem: String },
    #[error("invalid directory name {0:?}")]
    Name(String),
    #[error("{0}")]
    Devices(crate::cdi::Error),
    #[error("the target container {0:?} is not running")]
    Target(String),
    /// The node cannot run containers as it is set up.
    #[error("{0}")]
    Unfit(String),
}

impl RuntimeError {
    /// What makes an error of this file or folder.
    pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> RuntimeError {
        move |source| RuntimeError::File { path: path.to_owned(), source }
    }
}
