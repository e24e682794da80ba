//! Starting again, when a component asks for it or after a write to the store's disk failed because it is full.
//!
//! The databases cannot be trusted to go on after a failed write, but they recover from one as from a crash. So the process
//! stops its components, waits for space, and replaces itself. It keeps its pid and needs no supervisor.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::failure::Failure;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Waits until the store in `dir` has space, then runs this command again. Returns only at `shutdown` or on an error.
pub async fn when_there_is_space(dir: &Path, cause: Failure, shutdown: CancellationToken) -> Failure {
    tracing::error!("{cause}; this member restarts as soon as the disk of {} has free space", dir.display());
    loop {
        if shutdown.run_until_cancelled(tokio::time::sleep(CHECK_EVERY)).await.is_none() {
            return cause;
        }
        if store::make_room(dir) {
            break;
        }
    }
    tracing::info!("the disk has free space; restarting");
    now()
}

/// Replaces the process with a new one that has the same arguments. Returns only if that fails.
pub fn now() -> Failure {
    // The file is gone if an upgrade has replaced it meanwhile.
    let binary = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(binary.unwrap_or_else(|| PathBuf::from("/proc/self/exe")));
    let mut args = std::env::args_os();
    let error = command.arg0(args.next().unwrap_or_default()).args(args).exec();
    Failure::Failed(format!("cannot restart: {error}"))
}
