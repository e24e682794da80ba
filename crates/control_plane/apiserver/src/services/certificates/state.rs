//! What the API server shares with the task that maintains this server's files.
//!
//! ```text
//!  files --keyring at start--> Certificates <--newer keyring-- store
//!  files <--newer keyring----- Certificates --this server's record--> store
//! ```

use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use apiserver_core::auth::{Certificate, TrustBundle, revocation};
use apiserver_core::storage::cache::Caches;
use pki::seal::ClusterKey;
use pki::{ClusterKeys, Keyring, PlainKeys};
use tokio::sync::watch;

use super::records::ServerRecord;

/// The default is a server without certificates.
#[derive(Debug)]
pub struct Certificates {
    pub(crate) local: Local,
    pub(crate) trust: Arc<TrustBundle>,
    pub(super) installed: watch::Sender<Option<ServerRecord>>,
    pub(super) adopted: watch::Sender<Option<Arc<Adopted>>>,
    /// The store's members, as of the last attempt at a step of a rotation. One that has not started has an empty name.
    pub(super) members: parking_lot::Mutex<Vec<String>>,
    /// Held while the server takes over a keyring.
    pub(super) following: parking_lot::Mutex<()>,
    pub(super) caches: OnceLock<Weak<Caches>>,
}

/// What does not change while the server runs.
#[derive(Debug, Default)]
pub struct Local {
    /// The server's name.
    pub name: String,
    /// A rotation changes their content.
    pub keys: Arc<ClusterKeys>,
    /// The server's files, unless it has none.
    pub directory: Option<Box<dyn Directory>>,
    /// `--certificate-lifetime` and `--tls-san`. They are applied to the cluster's settings once per start.
    pub lifetime: Option<std::time::Duration>,
    pub names: Vec<String>,
}

/// What the API server needs from a server's PKI directory. Errors name the file.
pub trait Directory: std::fmt::Debug + Send + Sync {
    /// The keys of a `pki create` member, with the given key of the store's CA.
    fn plain_keys(&self, store_ca_key: String) -> Result<PlainKeys, Box<dyn std::error::Error + Send + Sync>>;
    /// The path of a file in the directory.
    fn path(&self, name: &str) -> PathBuf;
}

/// The keys with which a `pki create` member becomes a managed one.
#[derive(Debug)]
pub struct Adopted {
    pub key: ClusterKey,
    pub keyring: Keyring,
}

impl Default for Certificates {
    fn default() -> Self {
        Certificates::new(Local::default(), None)
    }
}

impl Certificates {
    /// `keyring` is the local copy of a managed server.
    pub fn new(local: Local, keyring: Option<Keyring>) -> Self {
        Certificates {
            local,
            trust: Arc::new(TrustBundle::new(keyring)),
            installed: watch::Sender::new(None),
            adopted: watch::Sender::new(None),
            members: parking_lot::Mutex::default(),
            following: parking_lot::Mutex::default(),
            caches: OnceLock::new(),
        }
    }

    /// The newest keyring that this server knows; `None` if the server is not managed.
    pub fn keyring(&self) -> Option<Arc<Keyring>> {
        self.trust.keyring()
    }

    /// Read the current key after the keyring, so that no keyring is sealed with a key from before it.
    pub fn cluster_keys(&self) -> &Arc<ClusterKeys> {
        &self.local.keys
    }

    /// Whether a client certificate is known to be revoked.
    pub fn is_revoked(&self, info: &pki::Info) -> bool {
        let caches = self.caches.get().and_then(Weak::upgrade);
        caches.is_some_and(|caches| revocation::check(&caches, &Certificate::proof(info)).is_err())
    }

    /// Wakes when the keyring changes.
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<Keyring>>> {
        self.trust.subscribe()
    }

    /// Has a value once it is this server's turn to complete an adoption, by saving the keys and restarting.
    pub fn adoption(&self) -> watch::Receiver<Option<Arc<Adopted>>> {
        self.adopted.subscribe()
    }

    /// Reports what this server has on disk and in use.
    pub fn report(&self, record: ServerRecord) {
        self.installed.send_replace(Some(record));
    }
}
