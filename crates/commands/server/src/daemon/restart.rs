//! Waiting to restart after a write to the store's disk failed because it is full.
//!
//! The databases cannot be trusted to go on after a failed write, but they recover from one as from a crash. So the process
//! stops its components, waits for space, and replaces itself. It keeps its pid and needs no supervisor.

use std::path::Path;
use std::time::Duration;

use exit_code::Failure;
use tokio_util::sync::CancellationToken;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Waits until the store in `dir` has space. Returns `cause` if `shutdown` comes first.
pub async fn when_there_is_space(dir: &Path, cause: Failure, shutdown: CancellationToken) -> Result<(), Failure> {
    tracing::error!("{cause}; this member restarts as soon as the disk of {} has free space", dir.display());
    loop {
        if shutdown.run_until_cancelled(tokio::time::sleep(CHECK_EVERY)).await.is_none() {
            return Err(cause);
        }
        if store::make_room(dir) {
            break;
        }
    }
    tracing::info!("the disk has free space; restarting");
    Ok(())
}
