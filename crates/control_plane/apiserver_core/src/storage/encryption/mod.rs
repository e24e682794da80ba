//! The keys that encrypt Secrets at rest, and the stored form of an encrypted value. `services::encryption` manages them.

pub mod keyring;
pub mod record;
pub mod value;

use std::sync::Arc;

use parking_lot::RwLock;
use pki::ClusterKeys;
use pki::seal::ClusterKey;
use proto::mvccpb::KeyValue;
use tokio::sync::Notify;

pub use keyring::KeyError;
pub use keyring::Keyring;
pub use record::{DATA_KEYS, DataKeys, PREFIX};
pub use value::is_encrypted;

/// This server's keys. The cache's feed keeps them up to date.
pub struct Encryption {
    pub cluster_keys: Arc<ClusterKeys>,
    keyring: RwLock<Arc<Keyring>>,
    /// Signalled when this server has changed the data keys, and so is the one to rewrite.
    pub changed_here: Notify,
}

impl Encryption {
    pub fn new(cluster_keys: Arc<ClusterKeys>) -> Self {
        Encryption {
            cluster_keys,
            keyring: RwLock::new(Arc::new(Keyring::new(None, None))),
            changed_here: Notify::new(),
        }
    }

    pub fn cluster_key(&self) -> Option<ClusterKey> {
        self.cluster_keys.current()
    }

    pub fn keyring(&self) -> Arc<Keyring> {
        self.keyring.read().clone()
    }

    /// Opens the stored data keys, `None` if there are none, and uses them from now on.
    pub fn load(&self, stored: Option<&KeyValue>) -> Arc<Keyring> {
        let stored = stored.map(|kv| (&kv.value[..], kv.mod_revision));
        let record = stored.and_then(|(value, _)| DataKeys::parse(value));
        let cluster_key = record.and_then(|record| self.cluster_keys.best_for(&record.cluster_key));
        let keyring = Arc::new(Keyring::new(stored, cluster_key.as_ref()));
        *self.keyring.write() = keyring.clone();
        keyring
    }
}
