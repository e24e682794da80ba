//! Files for Jobs: stores uploads and results as bundles. `docs/internals/files.md` has the design.
//!
//! ```text
//!  CLI, agent ──write──▶ record in the store, chunks on this server ──Seal──▶ a second server ──mirror──▶ all others
//!  CLI, agent ◀──read─── this server, or else any other
//!                        retention deletes records, and each mirror then removes its copy
//! ```

mod access;
pub mod backup;
mod copies;
mod deletion;
mod dependents;
mod disk;
mod eviction;
mod fallback;
mod gangs;
mod kept;
mod ledger;
mod links;
mod list;
mod metrics;
mod mirror;
mod objects;
mod old;
mod orphans;
mod outcomes;
mod outdated;
mod read;
mod recovery;
mod release;
mod replica;
mod rescues;
mod retention;
mod room;
mod searches;
mod service;
mod sharing;
mod uses;
mod victims;
mod write;

use std::sync::Arc;

use apiserver_core::model::keys::FILE_STORES;
pub use copies::{Copies, require_other_copies};
pub use eviction::{evicted_indexes, eviction_notice};
pub use list::lost;
pub use objects::free_space_floor;
pub use outcomes::keep_outcomes;
pub use room::fullest_record_limit;
pub use service::Files;

use crate::blobs::holders;

/// Advertises this server's store, keeps it complete and applies the retention, until it is dropped.
pub async fn run(files: Arc<Files>) {
    let store = files.objects.as_ref().map(|objects| &objects.store);
    tokio::join!(holders::run(&files.handles, FILE_STORES, &files.config, store), async {
        if let Some(objects) = &files.objects {
            tokio::join!(mirror::run(&files, objects), deletion::run(&files));
        }
    });
}
