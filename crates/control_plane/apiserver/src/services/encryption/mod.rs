//! Encryption of Secrets at rest. The keys and the stored forms are in `storage::encryption`.
//!
//! ```text
//!  cluster.key (a file on each server) --seals--> data keys (record.rs, in the store) --encrypt--> Secrets (value.rs)
//!
//!  write: registry --> storage::secrets --> Commit, conditional on the revision of the data keys
//!  read:  store --one ordered watch--> cache, which so has every key before the first value that uses it
//! ```
//!
//! `enable` and `rotate` only change the record. The servers then do the work in the background (`rewrite.rs`), so it survives
//! the loss of the client or of a server.

pub(crate) mod manage;
pub(crate) mod recovery;
mod rewrite;
mod task;

use api::status::StatusError;
pub use apiserver_core::storage::encryption::{DATA_KEYS, DataKeys, KeyError, PREFIX, is_encrypted};
pub use recovery::RECOVERY_KEY;
pub(crate) use rewrite::PROGRESS;
pub(crate) use task::{initialize, run};

/// FAILED_PRECONDITION.
fn refused(message: impl Into<String>) -> StatusError {
    api::status::failure(412, "PreconditionFailed", message)
}
