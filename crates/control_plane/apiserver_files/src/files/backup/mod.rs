//! The files of a backup. `docs/internals/backups.md` has the design.
//!
//! ```text
//!  snapshot ──▶ Catalog ──▶ Saver ──▶ Pool ──▶ restore ──▶ file store
//!                             ▲
//!                          Sources: file stores, and other servers
//! ```
//!
//! None of this needs a running server, and none of it changes an object that a file store has.

mod catalog;
mod part;
mod pool;
mod report;
mod restore;
mod save;
mod sources;
mod storage;
mod sweep;
#[cfg(test)]
mod tests;

pub use apiserver_core::model::bundle::PREFIX as RECORDS;
pub use catalog::{Catalog, Content, Contents, Item};
pub use pool::{ListName, Pool, SnapshotState};
pub use report::Report;
pub use restore::{Placement, restore};
pub use save::{Limits, Saver};
pub use sources::Access;

use crate::blobs::store;

/// Why files cannot be saved, checked or restored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{location}: {source}")]
    Storage { location: String, source: store::Error },
    #[error("not enough space: {0}")]
    NoSpace(String),
    #[error("{0} is damaged")]
    Damaged(String),
    #[error("the stored object {0} differed from what was sent")]
    Differs(String),
    #[error("another server was deleting unused files from the destination")]
    Swept,
    #[error("copying is still in progress")]
    Unfinished,
}
