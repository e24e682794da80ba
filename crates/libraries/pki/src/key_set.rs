//! The cluster keys of one server: the current one in `cluster.key`, and earlier or upcoming ones in `cluster-FINGERPRINT.key`.

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::seal::{self, ClusterKey, FileError};

/// The default has no key.
#[derive(Debug, Default)]
pub struct ClusterKeys(Mutex<Vec<ClusterKey>>);

impl ClusterKeys {
    /// The keys in a PKI directory; none if it has no `cluster.key`. Another file that is damaged counts as missing.
    pub fn read(directory: &Path) -> Result<ClusterKeys, FileError> {
        let Some(current) = ClusterKey::read_if_present(&directory.join(seal::FILE_NAME))? else {
            return Ok(ClusterKeys::default());
        };
        let entries = directory.read_dir().map_err(|source| FileError::Read { path: directory.to_owned(), source })?;
        let is_key = |name: &str| name.starts_with("cluster-") && name.ends_with(".key");
        let files = entries.flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_key));
        let keys = ClusterKeys(Mutex::new(vec![current]));
        files.filter_map(|file| ClusterKey::read(&file.path()).ok()).for_each(|key| keys.add(key));
        Ok(keys)
    }

    /// The file that keeps a key while it is not the current one.
    pub fn file_name(fingerprint: &str) -> String {
        format!("cluster-{fingerprint}.key")
    }

    /// The key that seals.
    pub fn current(&self) -> Option<ClusterKey> {
        self.lock().first().cloned()
    }

    /// The current one first.
    pub fn all(&self) -> Vec<ClusterKey> {
        self.lock().clone()
    }

    pub fn find(&self, fingerprint: &str) -> Option<ClusterKey> {
        self.lock().iter().find(|key| key.fingerprint() == fingerprint).cloned()
    }

    /// The key with this fingerprint, or else the current one, whose error will name both.
    pub fn best_for(&self, fingerprint: &str) -> Option<ClusterKey> {
        self.find(fingerprint).or_else(|| self.current())
    }

    pub fn add(&self, key: ClusterKey) {
        let mut keys = self.lock();
        if !keys.contains(&key) {
            keys.push(key);
        }
    }

    /// Makes one of the keys the current one.
    pub fn select(&self, key: &ClusterKey) {
        self.lock().sort_by_key(|other| other != key);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<ClusterKey>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
