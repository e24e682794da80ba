//! Keys beside the kinds: claims and guards, as the feed has seen them.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::model::bundle::{self, Usages};

/// One such key's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Side {
    /// The revision that wrote it: a claim's epoch.
    pub revision: i64,
    /// Its value.
    pub value: Bytes,
    /// The store lease that it hangs on; 0 for none.
    pub lease: i64,
}

/// All keys under `/registry/raftsman.io/`.
#[derive(Debug)]
pub struct SideKeys {
    keys: RwLock<BTreeMap<String, Side>>,
    changed: watch::Sender<u64>,
    /// The sums of the records of bundles. Their many changes signal only this.
    pub files: watch::Sender<Usages>,
}

impl Default for SideKeys {
    fn default() -> Self {
        SideKeys { keys: RwLock::default(), changed: watch::Sender::new(0), files: watch::Sender::default() }
    }
}

impl SideKeys {
    /// The key's state, if it exists.
    pub fn get(&self, key: &str) -> Option<Side> {
        self.keys.read().get(key).cloned()
    }

    /// The values of all keys with this prefix.
    pub fn values(&self, prefix: &str) -> Vec<Bytes> {
        let keys = self.keys.read();
        let under = keys.range(prefix.to_owned()..).take_while(|(key, _)| key.starts_with(prefix));
        under.map(|(_, side)| side.value.clone()).collect()
    }

    /// All keys with this prefix and their states, in key order.
    pub fn entries(&self, prefix: &str) -> Vec<(String, Side)> {
        let keys = self.keys.read();
        let under = keys.range(prefix.to_owned()..).take_while(|(key, _)| key.starts_with(prefix));
        under.map(|(key, side)| (key.clone(), side.clone())).collect()
    }

    /// The revision that wrote the key; 0 when it does not exist.
    pub fn revision(&self, key: &str) -> i64 {
        self.keys.read().get(key).map_or(0, |side| side.revision)
    }

    /// Wakes at each change of any of the keys.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    pub(super) fn fill(&self, keys: BTreeMap<String, Side>) {
        let mut files = Usages::default();
        for (key, side) in keys.iter().filter(|(key, _)| key.starts_with(bundle::PREFIX)) {
            files.replace(key, None, Some(&side.value));
        }
        *self.keys.write() = keys;
        self.files.send_replace(files);
        self.changed.send_modify(|count| *count += 1);
    }

    pub(super) fn apply(&self, key: String, state: Option<Side>) {
        let new = state.as_ref().map(|side| side.value.clone());
        let old = match state {
            Some(state) => self.keys.write().insert(key.clone(), state),
            None => self.keys.write().remove(&key),
        };
        if key.starts_with(bundle::PREFIX) {
            return self
                .files
                .send_modify(|files| files.replace(&key, old.map(|side| side.value).as_deref(), new.as_deref()));
        }
        self.changed.send_modify(|count| *count += 1);
    }
}
