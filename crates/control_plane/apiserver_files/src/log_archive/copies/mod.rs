//! Keeps a second copy of each log that is in a directory, on any other server.
//!
//! ```text
//!  upload ──▶ fresh: one request for the batch ── failed ──▶ queue ──┐
//!                                                                    ▼
//!  a start, a change of the servers, a scrub ───────────────▶ repair: asks the others for each object, and offers what they lack
//!  a read, a listing, a scrub ──▶ damage: fetches an intact copy
//! ```
//!
//! Nothing records where the copies of a log are. Each server answers for the objects that it has, and publishes only a summary,
//! its [`ledger::Ledger`]. The receiving side is that of the handover.

mod check;
mod coverage;
mod damage;
mod fresh;
mod ledger;
mod repair;
mod state;
pub(super) mod transfer;

pub(super) use coverage::Coverage;
pub use coverage::LogCopies;
pub(super) use state::Copier;

use super::sources::LogArchive;
use super::store::Store;

/// The cluster version from which servers copy logs to each other, and name them by their keys.
const SINCE: u32 = container_log::parts::SINCE;

/// Never returns.
pub(super) async fn run(archive: &LogArchive, store: &Store) {
    tokio::join!(repair::run(archive, store), damage::scrub(archive, store));
}

impl LogArchive {
    /// Whether all servers know parts and second copies.
    pub(super) fn has_upgraded_peers(&self) -> bool {
        apiserver_core::storage::version::current(&self.handles.caches) >= SINCE
    }
}
