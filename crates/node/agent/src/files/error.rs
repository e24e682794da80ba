//! Why files cannot be fetched or stored, and whether another attempt can help.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Transfer(#[from] transfer::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The files themselves are at fault.
    #[error("{0}")]
    Rejected(String),
    #[error("{0} of the Job that this Pod depends on has no result: it has expired or was deleted")]
    NoResult(String),
    #[error("the node no longer has the Pod's files: it rebooted before they were synced, or they were removed")]
    Lost,
    #[error("nothing could be stored for an hour: {0}")]
    Stalled(Box<Error>),
    #[error("volume {name:?}: {source}")]
    Volume { name: String, source: Box<Error> },
}

impl Error {
    pub(super) fn is_final(&self) -> bool {
        match self {
            Error::Transfer(transfer::Error::Api(error)) => {
                error.is_not_found() || matches!(error.reason(), "Invalid" | "BadRequest")
            }
            Error::Transfer(_) => false,
            Error::Io(error) => error.kind() == io::ErrorKind::InvalidFilename,
            _ => true,
        }
    }
}
