//! The servers' side of a transfer, and its errors as exit codes.

use std::time::Duration;

use exit_code::Failure;
use transfer::Transfer;

use crate::connection::Session;

/// Longer than an election, or a laptop's change of network.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Fails at once if no server is reachable, or if the cluster is too old.
pub async fn connect(session: &Session) -> Result<Transfer, Failure> {
    session.client.require_baseline().await?;
    Ok(Transfer::new(&session.client, STALL_TIMEOUT))
}

pub fn failure(error: impl Into<transfer::Error>) -> Failure {
    match error.into() {
        error if error.is_full() => Failure::failed(error),
        transfer::Error::Api(error) => error.into(),
        error @ transfer::Error::Stalled { .. } => {
            Failure::Unreachable(error.to_string()).and("run the command again to resume")
        }
        error => Failure::failed(error),
    }
}
