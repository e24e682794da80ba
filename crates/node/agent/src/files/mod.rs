//! The volume source `files`: fetches uploads and the results of other Jobs, and stores a Pod's own results and checkpoint.
//!
//! ```text
//!  DATA/files/cache/KEY/      unpacked bundles, shared by Pods                      (cache.rs, fetch.rs)
//!             node-caches/    `nodeCache` volumes, which Pods write                 (node_cache.rs)
//!             pods/UID/NAME/  one volume: an overlay, a copy or a link              (volume.rs)
//!             copies/UID/     the latest copy of a Pod's checkpoint                 (copies.rs, copier.rs)
//!             spool/UID/      partial results, and directories for a rescue         (spool.rs, shedding.rs, expiry.rs)
//!             drafts/, trash/ what is being written, and what is being removed      (scratch.rs)
//! ```
//!
//! Directories move between these by `rename`, so a crash leaves nothing half-written outside the last two. `marker.rs` covers
//! power failures.

mod amender;
mod attempt;
mod blame;
mod cache;
mod checkpoint;
mod collected;
mod confined;
mod copier;
mod copies;
mod directory;
mod error;
mod expiry;
mod fallback;
mod fetch;
mod ledger;
mod marker;
mod node;
mod node_cache;
mod parameters;
mod restore;
mod results;
mod scratch;
mod shedding;
mod spool;
mod status;
mod store;
mod volume;
mod written;

pub use checkpoint::Ending;
pub use collected::MessageFiles;
pub use copier::CopyInput;
pub use copies::CopySettings;
pub use directory::Directory;
pub use error::Error;
pub use node::Files;
pub use shedding::{Dropped, Shortage};
pub use spool::SENDING_GRACE;
pub use status::Status;
pub use store::{AttemptEnd, Saved};
pub use volume::Owner;
