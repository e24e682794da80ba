//! The log archive: keeps the logs of Jobs' containers after their Pods and nodes are gone. No log goes through Raft.
//! `docs/internals/logs.md` has the design.
//!
//! ```text
//!  agent ──upload──▶ store (a directory of this server, or a bucket) ◀── retention
//!                      ▲ also through the other servers, which `holders` lists, and which have the second `copies`
//!  client ──list, read─┤
//!                      ▼
//!                    nodes (logs of existing Pods, and runs that are not uploaded yet)
//! ```

pub mod by_index;
mod confirm;
mod copies;
mod coverage;
mod directory;
mod disk;
mod durable;
mod expiry;
pub mod handover;
pub mod list;
mod list_timeouts;
mod metrics;
pub mod missing;
pub mod name;
mod object;
mod orphans;
mod read;
mod retention;
mod sources;
mod store;
mod upload;

use std::sync::Arc;

use apiserver_core::model::keys::LOG_ARCHIVES;
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::records;
pub use copies::LogCopies;
pub use list::Runs;
pub use sources::LogArchive;

use crate::blobs::holders;

/// Advertises this server's part of the archive, applies the retention, and copies and hands over logs, until it is dropped.
pub async fn run(archive: Arc<LogArchive>) {
    tokio::join!(holders::run(&archive.handles, LOG_ARCHIVES, &archive.config, archive.store.as_deref()), async {
        if let Some(store) = &archive.store {
            let retention = async {
                Box::pin(orphans::adopt(&archive, store)).await;
                retention::run(&archive, store).await;
            };
            tokio::join!(
                disk::run(&archive, store),
                retention,
                handover::run(&archive, store),
                Box::pin(copies::run(&archive, store))
            );
        }
    });
}

/// The Unix time from which logs have been archived. `None` if the archive is off on all servers.
pub fn since(caches: &Caches) -> Option<i64> {
    holders::cluster_since(records::list::<holders::Holder>(caches, LOG_ARCHIVES).iter().map(|record| &record.value))
}
