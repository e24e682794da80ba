//! Encryption of Secrets at rest.
//!
//! ```text
//!  cluster.key (a file on each server) --seals--> data keys (record.rs, in the store) --encrypt--> Secrets (value.rs)
//!
//!  write: registry --> write.rs --> Commit, conditional on the revision of the data keys
//!  read:  store --one ordered watch--> cache, which so has every key before the first value that uses it
//! ```
//!
//! `enable` and `rotate` only change the record. The servers then do the work in the background (`rewrite.rs`), so it survives
//! the loss of the client or of a server.

mod keyring;
pub(crate) mod manage;
mod record;
pub(crate) mod recovery;
mod rewrite;
mod servers;
mod task;
mod value;
mod write;

use std::sync::Arc;

use api::status::StatusError;
use parking_lot::RwLock;
use pki::seal::ClusterKey;
use proto::mvccpb::KeyValue;
use tokio::sync::Notify;

pub use keyring::KeyError;
pub(crate) use keyring::Keyring;
pub use record::{DATA_KEYS, DataKeys, PREFIX};
pub use recovery::RECOVERY_KEY;
pub(crate) use rewrite::PROGRESS;
pub(crate) use servers::{announcement, shared_cluster_key};
pub(crate) use task::{initialize, run};
pub use value::is_encrypted;
pub(crate) use write::{delete_unreadable_with_namespace, encrypt_secrets};

use crate::registry::Resource;

/// This server's keys. The cache's feed keeps them up to date.
pub(crate) struct Encryption {
    cluster_key: Option<Arc<ClusterKey>>,
    keyring: RwLock<Arc<Keyring>>,
    /// Signalled when this server has changed the data keys, and so is the one to rewrite.
    changed_here: Notify,
}

impl Encryption {
    pub(crate) fn new(cluster_key: Option<Arc<ClusterKey>>) -> Self {
        Encryption {
            cluster_key,
            keyring: RwLock::new(Arc::new(Keyring::new(None, None))),
            changed_here: Notify::new(),
        }
    }

    pub(crate) fn cluster_key(&self) -> Option<&ClusterKey> {
        self.cluster_key.as_deref()
    }

    pub(crate) fn keyring(&self) -> Arc<Keyring> {
        self.keyring.read().clone()
    }

    /// Opens the stored data keys, `None` if there are none, and uses them from now on.
    pub(crate) fn load(&self, stored: Option<&KeyValue>) -> Arc<Keyring> {
        let stored = stored.map(|kv| (&kv.value[..], kv.mod_revision));
        let keyring = Arc::new(Keyring::new(stored, self.cluster_key.as_deref()));
        *self.keyring.write() = keyring.clone();
        keyring
    }
}

fn secrets() -> &'static Resource {
    let mut resources = crate::strategy::resources().iter();
    resources.find(|resource| crate::cache::is_secret(resource)).expect("Secrets are served")
}

/// FAILED_PRECONDITION.
fn refused(message: impl Into<String>) -> StatusError {
    api::status::failure(412, "PreconditionFailed", message)
}
