//! Turns a signal into an error, for commands that have to clean up.

use exit_code::Failure;
use tokio::signal::unix::{SignalKind, signal};

/// Drops `work` on SIGHUP, SIGINT or SIGTERM, and fails with the shell's code for it. Afterward, these signals are ignored.
pub async fn guard<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let wait = async |kind| signal(kind).ok()?.recv().await;
    let (code, what) = tokio::select! {
        result = work => return result,
        Some(()) = wait(SignalKind::hangup()) => (129, "the terminal was closed"),
        Some(()) = wait(SignalKind::interrupt()) => (130, "interrupted"),
        Some(()) = wait(SignalKind::terminate()) => (143, "terminated"),
    };
    Err(Failure::Exit(code, what.to_owned()))
}
