//! The node's side of the log archive: keeps the log of each finished run of a Job's Pod until the archive has it, with a
//! second copy if there can be one.
//!
//! ```text
//!  pods/UID/CONTAINER/N/ ── the run ends: hard links ──▶ log-spool/UID.CONTAINER.N/ ── upload ──▶ API server
//!    log-run  ◀── renamed to log-run.done ── acknowledged, or dropped ──┘
//! ```
//!
//! Because of the links, a Pod is deleted and its old runs are pruned without asking the spool, and nothing waits for the archive.
//! Nothing here is synced: the shim has synced the log, and an entry that a crash damages is made again from the Pod's directory.

mod bound;
mod dropping;
mod entry;
mod large;
mod metrics;
mod progress;
mod queue;
mod restate;
mod spool;
#[cfg(test)]
mod tests;
mod upload;

pub use spool::LogSpool;
pub use upload::Uploader;
