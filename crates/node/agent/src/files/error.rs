//! Why files cannot be fetched or stored, and whether another attempt can help.

use std::error::Error as _;
use std::io;

use api::cause::{CauseType, Diagnosis};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Transfer(#[from] transfer::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The files themselves are at fault.
    #[error("{0}")]
    Rejected(String),
    /// A collected path cannot be packed.
    #[error("{0}")]
    Path(String),
    #[error("envUpload has no parameters for {0}")]
    Parameters(String),
    #[error("a simulated node has no files to collect")]
    Simulated,
    #[error("{0} of the Job that this Pod depends on has no result: it has expired or was deleted")]
    NoResult(String),
    #[error(
        "the node no longer has the Pod's files: it rebooted before they were synced, they were removed, or a restore has \
         brought back a Pod that had ended"
    )]
    Lost,
    #[error("the checkpoint that the task should start with is lost, or is no longer kept")]
    NoCheckpoint,
    #[error("its files may be torn, because the node could not sync them")]
    Unsynced,
    #[error("nothing could be stored for {0}: {1}")]
    Stalled(&'static str, Box<Error>),
    #[error("volume {name:?}: {source}")]
    Volume { name: String, source: Box<Error> },
}

impl Error {
    pub fn diagnosis(&self) -> Diagnosis {
        let is_full = |error: &io::Error| error.kind() == io::ErrorKind::StorageFull;
        let cause = match self {
            Error::Volume { source, .. } => return source.diagnosis().reworded(|_| self.to_string()),
            Error::Stalled(_, last) => {
                return last.diagnosis().reworded(|_| self.to_string()).with(CauseType::TransferStalled);
            }
            Error::Path(_) => CauseType::CollectPath,
            Error::Parameters(_) => CauseType::InvalidParameters,
            Error::Simulated => CauseType::SimulatedNode,
            Error::NoResult(_) => CauseType::ResultMissing,
            Error::NoCheckpoint => CauseType::CheckpointMissing,
            Error::Lost => CauseType::FilesLost,
            Error::Transfer(error) if error.is_too_large() => CauseType::FilesTooLarge,
            Error::Transfer(error) if error.is_full() => CauseType::FilesFull,
            Error::Io(error) if is_full(error) => CauseType::NodeDiskFull,
            Error::Transfer(error) if error.source().and_then(|it| it.downcast_ref()).is_some_and(is_full) => {
                CauseType::NodeDiskFull
            }
            Error::Io(_) | Error::Transfer(_) | Error::Rejected(_) | Error::Unsynced => return self.to_string().into(),
        };
        Diagnosis::new(self.to_string(), cause)
    }

    /// Whether the node's disk is read-only or has I/O errors.
    pub(super) fn is_disk_fault(&self) -> bool {
        let is_fault = |error: &io::Error| matches!(error.raw_os_error(), Some(libc::EROFS | libc::EIO));
        match self {
            Error::Io(error) => is_fault(error),
            Error::Transfer(error) => error.source().and_then(|source| source.downcast_ref()).is_some_and(is_fault),
            _ => false,
        }
    }

    /// Whether the servers have no room, or cannot be reached or store anything. An administrator can change that.
    pub(super) fn awaits_servers(&self) -> bool {
        match self {
            Error::Transfer(error) if error.is_full() => true,
            Error::Transfer(transfer::Error::Api(error)) => client::files::is_temporary(error),
            Error::Transfer(transfer::Error::Stalled { .. }) => true,
            _ => false,
        }
    }

    /// Whether the files exceed a limit, or cannot be archived for another reason of their own.
    pub fn is_rejection(&self) -> bool {
        matches!(self, Error::Rejected(_)) || matches!(self, Error::Transfer(error) if error.is_too_large())
    }

    pub(super) fn is_final(&self) -> bool {
        match self {
            Error::Transfer(error) if error.is_too_large() => true,
            Error::Transfer(transfer::Error::Api(error)) => {
                error.is_not_found() || matches!(error.reason(), "Invalid" | "BadRequest")
            }
            Error::Transfer(_) => false,
            Error::Io(error) => error.kind() == io::ErrorKind::InvalidFilename,
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use api::files::{FULL, TOO_LARGE};
    use proto::meta_v1::{Status, StatusCause, StatusDetails};

    use super::*;

    fn response(code: i32, reason: &str, cause: &str) -> Error {
        let causes = vec![StatusCause { reason: cause.to_owned(), ..StatusCause::default() }];
        let details = Some(StatusDetails { causes, ..StatusDetails::default() });
        let status = Box::new(Status { code, reason: reason.to_owned(), details, ..Status::default() });
        Error::Transfer(client::Error::Api { status }.into())
    }

    #[test]
    fn results_wait_for_the_servers_unless_they_can_never_fit() {
        let stalled = transfer::Error::Stalled { timeout: std::time::Duration::ZERO, cause: String::new() };
        for error in [response(403, FULL, ""), response(503, "", FULL), response(503, "", ""), Error::Transfer(stalled)]
        {
            assert!(error.awaits_servers() && !error.is_final(), "{error:?}");
        }
        assert!(!response(403, "Forbidden", "").awaits_servers());
        let too_large = response(403, FULL, TOO_LARGE);
        assert!(too_large.is_final() && !too_large.diagnosis().has(CauseType::FilesFull));
    }
}
