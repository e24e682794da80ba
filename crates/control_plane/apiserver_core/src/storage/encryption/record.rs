//! The stored list of data keys. Its existence means that encryption is on.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pki::seal::{self, ClusterKey};
use serde::{Deserialize, Serialize};

/// The prefix of all store keys of this module.
pub const PREFIX: &str = "/registry/raftsman.io/encryption/";
/// The store key of [`DataKeys`].
pub const DATA_KEYS: &str = "/registry/raftsman.io/encryption/keys";

const FORMAT: u32 = 1;

/// The data keys, sealed by the cluster key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DataKeys {
    version: u32,
    /// The fingerprint of the cluster key.
    pub cluster_key: String,
    /// Never empty. The first one encrypts.
    pub keys: Vec<DataKey>,
    /// The store may still hold Secrets, or old versions of them, that the first key has not encrypted.
    pub rewriting: bool,
    /// The cluster has opted in, so its Raft log and Raft snapshots may contain Secrets in clear text.
    #[serde(default)]
    pub had_clear_text: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataKey {
    pub name: String,
    /// Seconds since 1970.
    pub created: i64,
    /// Base64.
    sealed: String,
}

impl DataKeys {
    /// One new data key. The servers then encrypt any Secrets that are in clear text. `now` is in seconds since 1970.
    pub fn generate(cluster_key: &ClusterKey, now: i64) -> Self {
        let empty = DataKeys {
            version: FORMAT,
            cluster_key: cluster_key.fingerprint(),
            keys: Vec::new(),
            rewriting: false,
            had_clear_text: false,
        };
        empty.rotated(cluster_key, now)
    }

    /// `None` if the value is corrupt or has an unknown format.
    pub fn parse(value: &[u8]) -> Option<Self> {
        serde_json::from_slice::<Self>(value).ok().filter(|keys| keys.version == FORMAT && !keys.keys.is_empty())
    }

    /// The value to store under [`DATA_KEYS`].
    pub fn to_vec(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has no maps")
    }

    /// Puts a new data key in front.
    pub fn rotated(mut self, cluster_key: &ClusterKey, now: i64) -> Self {
        let number = |key: &DataKey| key.name.strip_prefix("key")?.parse::<u32>().ok();
        let name = format!("key{}", u64::from(self.keys.iter().filter_map(number).max().unwrap_or(0)) + 1);
        let sealed = STANDARD.encode(cluster_key.seal(&purpose(&name), &seal::random::<32>()));
        self.keys.insert(0, DataKey { name, created: now, sealed });
        DataKeys { rewriting: true, ..self }
    }

    /// Seals the data keys with `new`, and adds one that `old` has never sealed.
    pub fn resealed(mut self, old: &ClusterKey, new: &ClusterKey, now: i64) -> Self {
        for key in &mut self.keys {
            if let Some(bytes) = key.open(old) {
                key.sealed = STANDARD.encode(new.seal(&purpose(&key.name), &bytes));
            }
        }
        DataKeys { cluster_key: new.fingerprint(), ..self }.rotated(new, now)
    }

    /// Starts a rewrite of Secrets that are in clear text.
    pub fn over_clear_text(self) -> Self {
        DataKeys { rewriting: true, had_clear_text: true, ..self }
    }

    /// Ends a rewrite, and drops the keys that are no longer in use.
    pub fn finished(mut self) -> Self {
        self.keys.truncate(1);
        DataKeys { rewriting: false, ..self }
    }
}

impl DataKey {
    /// The AES key, unless the sealed form is corrupt.
    pub fn open(&self, cluster_key: &ClusterKey) -> Option<Vec<u8>> {
        cluster_key.open(&purpose(&self.name), &STANDARD.decode(&self.sealed).ok()?).ok()
    }
}

fn purpose(name: &str) -> String {
    format!("data key {name}")
}
