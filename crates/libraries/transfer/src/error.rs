//! Why a transfer failed.

use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Api(#[from] client::Error),
    #[error("the transfer made no progress for {}: {cause}", pacing::duration::format(*.timeout))]
    Stalled { timeout: Duration, cause: String },
    #[error(transparent)]
    Tree(#[from] file_tree::Error),
    #[error(transparent)]
    Bundle(#[from] bundle::chunk::Error),
    /// Writes to a mapped file need not change its times, so only the server notices them.
    #[error("a file changed while it was uploaded; stop the program that writes it, or exclude the file")]
    Modified,
    /// Holds the bundle's ID.
    #[error("the server's data for {0} does not match its digest")]
    Corrupt(String),
}

impl Error {
    /// The bundle, or what it belongs to, does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Error::Api(error) if error.is_not_found())
    }

    /// The namespace or the servers have no room.
    pub fn is_full(&self) -> bool {
        matches!(self, Error::Api(error) if error.reason() == api::files::FULL || error.has_cause(api::files::FULL))
    }

    /// A task's results exceed a whole limit, so they will never have room.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Error::Api(error) if error.has_cause(api::files::TOO_LARGE))
    }
}
