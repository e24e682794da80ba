//! The certificate authorities that this server trusts.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use pki::Keyring;
use tokio::sync::watch;

use crate::storage::cache::Caches;

/// `services::certificates` keeps it current.
#[derive(Debug)]
pub struct TrustBundle {
    /// Only on a managed server.
    keyring: watch::Sender<Option<Arc<Keyring>>>,
    /// The CA file of a server that is not managed, as it was at the start.
    ca_file: OnceLock<String>,
    /// The revision of the stored keyring that this server has taken over.
    pub revision: AtomicI64,
}

impl TrustBundle {
    pub fn new(keyring: Option<Keyring>) -> Self {
        TrustBundle {
            keyring: watch::Sender::new(keyring.map(Arc::new)),
            ca_file: OnceLock::new(),
            revision: AtomicI64::new(-1),
        }
    }

    /// The newest keyring that this server knows; `None` if the server is not managed.
    pub fn keyring(&self) -> Option<Arc<Keyring>> {
        self.keyring.borrow().clone()
    }

    /// Whether this server is managed, and uses the keyring that is in the cache.
    pub fn is_current(&self, caches: &Caches) -> bool {
        self.revision.load(Ordering::Acquire) == caches.side.revision(pki::KEYRING_KEY)
    }

    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<Keyring>>> {
        self.keyring.subscribe()
    }

    /// The CAs that verify the API servers, in PEM; empty with `--insecure`.
    pub fn root_ca(&self) -> String {
        self.keyring().map_or_else(|| self.ca_file.get().cloned().unwrap_or_default(), |keyring| keyring.api.bundle())
    }

    /// Whether the CA with this common name was retired. Connections from before that are still open.
    pub fn is_retired(&self, issuer: &str) -> bool {
        self.keyring.borrow().as_ref().is_some_and(|keyring| keyring.api.retired() == Some(issuer))
    }

    pub fn set_ca_file(&self, pem: String) {
        self.ca_file.get_or_init(|| pem);
    }

    /// Takes `keyring` if it is newer than the one in use.
    pub fn follow(&self, keyring: &Keyring) {
        self.keyring.send_if_modified(|current| {
            let is_newer =
                current.as_ref().is_some_and(|old| old.generation() <= keyring.generation() && **old != *keyring);
            if is_newer {
                *current = Some(Arc::new(keyring.clone()));
            }
            is_newer
        });
    }
}
