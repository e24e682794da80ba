//! The log archive: keeps the logs of Jobs' containers after their Pods and nodes are gone. No log goes through Raft.
//!
//! ```text
//!  agent ──upload──▶ store (a directory of this server, or a bucket) ◀── retention
//!                      ▲ also through the other servers, which `holders` lists
//!  client ──list, read─┤
//!                      ▼
//!                    nodes (logs of existing Pods, and runs that are not uploaded yet)
//! ```

pub(crate) mod list;
mod metrics;
pub(crate) mod name;
mod read;
mod retention;
mod sources;
mod store;
mod upload;

use std::sync::Arc;

pub use list::Runs;
pub use sources::LogArchive;

use crate::model::keys::LOG_ARCHIVES;
use crate::services::blobs::holders;

/// Advertises this server's part of the archive and applies the retention, until it is dropped.
pub(crate) async fn run(archive: Arc<LogArchive>) {
    tokio::join!(holders::run(&archive.registry, LOG_ARCHIVES, &archive.config, archive.store.as_deref()), async {
        if let Some(store) = &archive.store {
            retention::run(&archive.registry, &archive.config, store, &archive.metrics).await;
        }
    });
}
