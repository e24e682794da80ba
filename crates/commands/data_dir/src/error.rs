//! The errors of this crate.

use exit_code::Failure;

/// What goes wrong while credentials are made or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file could not be written or read.
    #[error("cannot {verb} {path}: {source}")]
    File { verb: &'static str, path: String, source: std::io::Error },
    /// A key or certificate is not what it has to be.
    #[error("{path}: {source}")]
    Certificate { path: String, source: pki::Error },
    /// A certificate could not be made.
    #[error(transparent)]
    Issue(#[from] pki::Error),
    /// `cluster.key` cannot be read or written.
    #[error(transparent)]
    ClusterKey(#[from] pki::seal::FileError),
    /// A file has unusable contents.
    #[error("{path}: {problem}")]
    Invalid { path: String, problem: String },
    /// `tokens.json` is damaged.
    #[error("{path}: {source}; restore the file, or move it away and create the tokens again")]
    Tokens { path: String, source: serde_json::Error },
    /// `pki create` was asked to write over what exists.
    #[error("{path} already exists; choose another --out or remove it first")]
    Exists { path: String },
    /// A needed file is missing.
    #[error("{path} is missing; create it with `raftsman pki create`, or specify its directory with --pki-dir")]
    Missing { path: String },
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::failed(error)
    }
}
