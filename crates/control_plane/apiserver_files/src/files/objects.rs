//! The objects of bundles in one server's directory or bucket.
//!
//! ```text
//!  files-CLUSTER/DIRECTORY/index      a BundleIndex
//!  files-CLUSTER/DIRECTORY/SHA256     a chunk, as one zstd frame
//!  files-CLUSTER/DIRECTORY/links      in a bucket: where its other chunks are
//!  files-CLUSTER/DIRECTORY/record     of a checkpoint: a copy of its record, for a restore
//! ```
//!
//! Each object ends with the CRC-32C of its name and data, so that a read finds damage without decompressing.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::{fs, io};

use api::status::{self, StatusError};
use apiserver_core::storage::handles::Handles;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStoreExt;
use object_store::path::Path as Key;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::links::{LINKS, Links};
use crate::blobs::store::{self, Store, cluster_prefix};
use crate::blobs::{Backend, Config, Space};

pub(super) const INDEX: &str = "index";
/// More than the largest chunk or index.
pub(super) const OBJECT_BYTES_MAX: u64 = 3 << 20;
/// Each write is synced, so an fsync of Raft on the same disk waits for at most this many chunks.
const DISK_WRITES: usize = 2;
const BUCKET_WRITES: usize = 32;
pub(super) const REQUESTS_AT_ONCE: usize = 16;

pub(super) struct Objects {
    handles: Arc<Handles>,
    server: String,
    min_free_bytes: u64,
    pub store: Store,
    writes: Semaphore,
    /// The directories that this process has seen with a record. One that loses its record was deleted, and not forgotten by
    /// a restore.
    pub recorded: Mutex<BTreeSet<String>>,
    /// Recently used links, by directory.
    pub links: Mutex<BTreeMap<String, Arc<Links>>>,
}

/// The directory of a cluster's bundles.
pub(super) fn root_name(cluster: &str) -> String {
    format!("files-{cluster}")
}

/// The data of an object with its checksum.
pub(super) fn frame(name: &str, mut data: Vec<u8>) -> Vec<u8> {
    data.reserve_exact(4);
    data.extend(checksum(name, &data));
    data
}

/// The reverse; `None` if the object is damaged.
pub(super) fn unframe(name: &str, mut object: Vec<u8>) -> Option<Vec<u8>> {
    let stored = object.split_off(object.len().checked_sub(4)?);
    (stored == checksum(name, &object)).then_some(object)
}

fn checksum(name: &str, data: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(name.as_bytes()), data).to_be_bytes()
}

/// The bytes that files leave free on a disk. A store on the same disk rejects writes below a twentieth of the disk, or four
/// quotas, and files must stop before that.
pub fn free_space_floor(min_free_bytes: u64, disk_bytes: u64, store_quota: u64) -> u64 {
    min_free_bytes.max((disk_bytes / 16).min(store_quota.saturating_mul(5)))
}

impl Objects {
    pub fn new(handles: Arc<Handles>, config: &Config) -> Option<Objects> {
        let backend = config.backend.clone()?;
        Some(Objects {
            handles,
            server: config.name.clone(),
            min_free_bytes: config.min_free_bytes,
            writes: Semaphore::new(if matches!(backend, Backend::Directory(_)) { DISK_WRITES } else { BUCKET_WRITES }),
            store: Store::new(backend),
            recorded: Mutex::default(),
            links: Mutex::default(),
        })
    }

    /// What users are told about a failure. The cause goes to the server's log.
    pub fn failed(&self, error: store::Error) -> StatusError {
        self.store.report("the file store", &self.server, &error)
    }

    pub fn is_bucket(&self) -> bool {
        self.store.directory().is_none()
    }

    fn root(&self) -> Result<Key, StatusError> {
        Ok(Key::from(root_name(cluster_prefix(&self.handles)?.as_ref())))
    }

    fn directory(&self, directory: &str) -> Result<Key, StatusError> {
        uuid::Uuid::try_parse(directory).map_err(|_| status::bad_request("invalid bundle directory"))?;
        Ok(self.root()?.join(directory))
    }

    /// Where the directories of the bundles are. `None` for a bucket.
    pub fn path(&self) -> Result<Option<std::path::PathBuf>, StatusError> {
        let root = self.root()?;
        Ok(self.store.directory().map(|top| top.join(root.as_ref())))
    }

    pub fn space(&self) -> Option<Space> {
        self.store.space(|total| free_space_floor(self.min_free_bytes, total, self.handles.history.store_quota()))
    }

    /// Checks that `bytes` more leave enough of the disk free.
    pub fn require_space(&self, bytes: u64) -> Result<(), StatusError> {
        let Some(space) = self.space().filter(|space| !space.fits(bytes)) else { return Ok(()) };
        let raised = if space.floor_bytes > self.min_free_bytes { ", raised to protect the store" } else { "" };
        let message = format!(
            "the disk of server {} is too full to store files: {} (--files-min-free{raised})",
            self.server,
            space.shortage(bytes)
        );
        Err(status::failure(403, api::files::FULL, message))
    }

    /// Returns when the object is durable.
    pub async fn put(&self, directory: &str, name: &str, data: Vec<u8>) -> Result<(), StatusError> {
        let key = self.directory(directory)?.join(name);
        let _turn = self.store.bounded(self.writes.acquire()).await.map_err(|error| self.failed(error))?;
        self.require_space(data.len() as u64)?;
        // Links precede their record, and would look deleted until that is written.
        if name != LINKS {
            self.recorded.lock().insert(directory.to_owned());
        }
        self.store.put(&key, frame(name, data).into()).await.map_err(|error| self.failed(error))
    }

    /// An object of a bundle, whether its own or linked.
    pub async fn get(&self, directory: &str, name: &str) -> Result<Option<Vec<u8>>, StatusError> {
        if name != INDEX
            && let Some(owner) = Box::pin(self.links(directory)).await?.get(name)
            && let Some(data) = self.get_own(owner, name).await?
        {
            return Ok(Some(data));
        }
        self.get_own(directory, name).await
    }

    /// A damaged object is deleted, so that it counts as missing and is replaced.
    pub async fn get_own(&self, directory: &str, name: &str) -> Result<Option<Vec<u8>>, StatusError> {
        let key = self.directory(directory)?.join(name);
        let data = match self.store.get(&key, OBJECT_BYTES_MAX).await {
            Ok(None) => return Ok(None),
            Ok(Some(object)) => unframe(name, object.into()),
            Err(store::Error::Damaged(_)) => None,
            Err(error) => return Err(self.failed(error)),
        };
        if data.is_none() {
            tracing::warn!(object = %key, "deleting a damaged object from the file store");
            self.store.delete(&key).await.map_err(|error| self.failed(error))?;
        }
        Ok(data)
    }

    async fn list(&self, prefix: &Key) -> Result<Option<object_store::ListResult>, StatusError> {
        let listed = async { self.store.request(self.store.client().await?.list_with_delimiter(Some(prefix))).await };
        listed.await.map_err(|error| self.failed(error))
    }

    /// The names of a directory's objects.
    pub async fn names(&self, directory: &str) -> Result<BTreeSet<String>, StatusError> {
        let objects = self.list(&self.directory(directory)?).await?.into_iter().flat_map(|list| list.objects);
        Ok(objects.filter_map(|object| object.location.filename().map(str::to_owned)).collect())
    }

    pub async fn directories(&self) -> Result<Vec<String>, StatusError> {
        let prefixes = self.list(&self.root()?).await?.into_iter().flat_map(|list| list.common_prefixes);
        let names = prefixes.filter_map(|prefix| prefix.filename().map(str::to_owned));
        Ok(names.filter(|name| uuid::Uuid::try_parse(name).is_ok()).collect())
    }

    /// Hard-links or copies objects to another directory. Returns the names for which that worked.
    pub async fn link(&self, from: &str, to: &str, names: Vec<String>) -> Result<Vec<String>, StatusError> {
        let (from, to) = (&self.directory(from)?, &self.directory(to)?);
        let client = &self.store.client().await.map_err(|error| self.failed(error))?;
        let link = |name: String| async move {
            let (from, to) = (from.clone().join(&*name), to.clone().join(&*name));
            // Not every file system has hard links. The chunk is then sent like any other.
            self.store.bounded(client.copy(&from, &to)).await.map(|copied| copied.ok().map(|()| name))
        };
        let linked = stream::iter(names).map(link).buffer_unordered(REQUESTS_AT_ONCE).try_collect::<Vec<_>>().await;
        Ok(linked.map_err(|error| self.failed(error))?.into_iter().flatten().collect())
    }

    /// Like [`Self::link`], but reads each file first, so that old damage does not replace good data.
    pub async fn link_intact(&self, from: &str, to: &str, names: Vec<String>) -> Result<Vec<String>, StatusError> {
        let mut linked = Vec::new();
        for batch in names.chunks(REQUESTS_AT_ONCE) {
            let mut intact = Vec::new();
            for name in batch {
                if self.is_bucket() || self.get_own(from, name).await?.is_some() {
                    intact.push(name.clone());
                }
            }
            linked.extend(self.link(from, to, intact).await?);
        }
        Ok(linked)
    }

    /// Replaces those files in `to` with hard links that are separate copies of the ones in `from`.
    pub async fn merge(&self, from: &str, to: &str, names: BTreeSet<String>) -> Result<(), StatusError> {
        let Some(top) = self.store.directory().filter(|_| from != to) else { return Ok(()) };
        let paths = [self.directory(from)?, self.directory(to)?].map(|key| top.join(key.as_ref()));
        let is_separate = move |name: &String| matches!(paths.each_ref().map(|path| fs::metadata(path.join(name))), [Ok(a), Ok(b)] if a.ino() != b.ino());
        let separate = store::blocking(move || Ok(names.into_iter().filter(is_separate).collect())).await;
        self.link_intact(from, to, separate.map_err(|error| self.failed(error.into()))?).await.map(drop)
    }

    /// Makes every object durable that a listing has shown. Its writer may not have synced the directory yet.
    pub async fn sync(&self, directory: &str) -> Result<(), StatusError> {
        let Some(top) = self.store.directory() else { return Ok(()) };
        let path = top.join(self.directory(directory)?.as_ref());
        let sync = move || path.ancestors().take(2).try_for_each(|path| fs::File::open(path)?.sync_all());
        let synced = self.store.bounded(store::blocking(sync)).await.map_err(|error| self.failed(error))?;
        synced.map_err(|error| self.failed(error.into()))
    }

    /// `spared`: the objects that other bundles link.
    pub async fn remove(&self, directory: &str, spared: &BTreeSet<String>) -> Result<(), StatusError> {
        let key = &self.directory(directory)?;
        let removed = match self.store.directory().filter(|_| spared.is_empty()).map(|top| top.join(key.as_ref())) {
            // This includes the temporary files of interrupted writes, which no listing shows.
            Some(path) => match store::blocking(move || fs::remove_dir_all(path)).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
                _ => Ok(()),
            },
            None => {
                let delete = |name: String| async move { self.store.delete(&key.clone().join(name)).await };
                stream::iter(&self.names(directory).await? - spared)
                    .map(delete)
                    .buffer_unordered(REQUESTS_AT_ONCE)
                    .try_collect()
                    .await
            }
        };
        removed.map_err(|error| self.failed(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_cut_or_misplaced_object_is_damaged() {
        let object = frame("a", b"data".to_vec());
        assert_eq!(unframe("a", object.clone()), Some(b"data".to_vec()));
        assert_eq!(unframe("b", object.clone()), None);
        for at in 0..object.len() {
            let mut changed = object.clone();
            changed[at] ^= 1;
            assert_eq!((unframe("a", changed), unframe("a", object[..at].to_vec())), (None, None));
        }
    }
}
