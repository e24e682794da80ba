//! Why a kubeconfig cannot be used.

use std::path::PathBuf;

/// Each message names the file. None quotes a credential.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    #[error("cannot read {path}: {source}", path = .path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{path} is not a kubeconfig: {message}", path = .path.display())]
    Parse { path: PathBuf, message: String },
    #[error("{files}: current-context is not set; the contexts are {known:?}")]
    NoCurrentContext { files: String, known: Vec<String> },
    #[error("{files}: no context {name:?}; the contexts are {known:?}")]
    NoContext { files: String, name: String, known: Vec<String> },
    /// The context names a cluster or a user that no file defines.
    #[error("{files}: no {kind} {name:?}")]
    Undefined { files: String, kind: &'static str, name: String },
    #[error("{path}: {kind} {name:?}: {problem}", path = .path.display())]
    Invalid { path: PathBuf, kind: &'static str, name: String, problem: String },
}
