//! A directory or bucket, as backups use it. Unlike a server, they leave a damaged object where it is.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use futures::StreamExt;
use object_store::path::Path as Key;
use parking_lot::Mutex;

use super::Error;
use super::part::Part;
use crate::blobs::Backend;
use crate::blobs::store::{self, Store};
use crate::files::links::{self, LINKS, Links};
use crate::files::objects::{self, OBJECT_BYTES_MAX};

const LINKS_CACHED: usize = 32;

/// What is under a key.
pub(super) enum Stored {
    /// The data, without its CRC.
    Intact(Vec<u8>),
    Damaged,
    Absent,
}

impl Stored {
    pub fn intact(self) -> Option<Vec<u8>> {
        match self {
            Stored::Intact(data) => Some(data),
            Stored::Damaged | Stored::Absent => None,
        }
    }
}

pub(super) struct Storage {
    store: Store,
}

impl Storage {
    pub fn new(backend: Backend) -> Storage {
        Storage { store: Store::new(backend) }
    }

    pub fn is_bucket(&self) -> bool {
        self.store.directory().is_none()
    }

    /// `None` in a bucket.
    pub fn path(&self, key: &Key) -> Option<PathBuf> {
        Some(self.store.directory()?.join(key.as_ref()))
    }

    /// For messages.
    pub fn show(&self, key: &Key) -> String {
        self.path(key).map_or_else(|| key.to_string(), |path| path.display().to_string())
    }

    fn failed(&self, source: store::Error) -> Error {
        // The error of a bucket has its URL.
        let location = self.store.directory().map_or_else(|| "S3".to_owned(), |path| path.display().to_string());
        Error::Storage { location, source }
    }

    /// Reading must not create the directory, as [`Store`] would.
    async fn is_absent(&self) -> Result<bool, Error> {
        let Some(directory) = self.store.directory().map(Path::to_owned) else { return Ok(false) };
        let exists = self.store.bounded(store::blocking(move || directory.try_exists())).await;
        Ok(!exists.map_err(|error| self.failed(error))?.map_err(|error| self.failed(error.into()))?)
    }

    /// An object as it is stored. One of more than `max_bytes` is damaged.
    pub async fn get_raw(&self, key: &Key, max_bytes: u64) -> Result<Option<Bytes>, Error> {
        if self.is_absent().await? {
            return Ok(None);
        }
        self.store.get(key, max_bytes).await.map_err(|error| match error {
            store::Error::Damaged(_) => Error::Damaged(self.show(key)),
            error => self.failed(error),
        })
    }

    /// `name` is what the object's CRC covers.
    async fn get_framed(&self, key: &Key, name: &str) -> Result<Stored, Error> {
        match self.get_raw(key, OBJECT_BYTES_MAX).await {
            Ok(Some(object)) => Ok(objects::unframe(name, object.into()).map_or(Stored::Damaged, Stored::Intact)),
            Ok(None) => Ok(Stored::Absent),
            Err(Error::Damaged(_)) => Ok(Stored::Damaged),
            Err(error) => Err(error),
        }
    }

    pub async fn get(&self, key: &Key, part: &Part) -> Result<Stored, Error> {
        Ok(match self.get_framed(key, &part.name()).await? {
            Stored::Intact(data) if !part.accepts(&data) => Stored::Damaged,
            stored => stored,
        })
    }

    /// Returns when the object is durable.
    pub async fn put_raw(&self, key: &Key, object: Vec<u8>) -> Result<(), Error> {
        self.store.put(key, object.into()).await.map_err(|error| self.failed(error))
    }

    pub async fn put(&self, key: &Key, part: &Part, data: Vec<u8>) -> Result<(), Error> {
        self.put_raw(key, objects::frame(&part.name(), data)).await
    }

    pub async fn delete(&self, key: &Key) -> Result<(), Error> {
        self.store.delete(key).await.map_err(|error| self.failed(error))
    }

    /// Makes `key` a durable hard link of `source`. Returns false if that is not possible, as between two disks.
    pub async fn link(&self, source: PathBuf, key: &Key) -> bool {
        let Some(target) = self.path(key) else { return false };
        let depth = key.parts().count();
        let link = move || -> io::Result<()> {
            fs::create_dir_all(target.parent().unwrap_or(&target))?;
            fs::hard_link(&source, &target)?;
            target.ancestors().skip(1).take(depth).try_for_each(|directory| fs::File::open(directory)?.sync_all())
        };
        // Opening the store creates its directory, so that only its owner can enter it.
        self.store.client().await.is_ok() && matches!(self.store.bounded(store::blocking(link)).await, Ok(Ok(())))
    }

    /// Checks that `bytes` more leave `floor` bytes free.
    pub fn require_space(&self, bytes: u64, floor: u64) -> Result<(), Error> {
        // Some FUSE file systems report no size.
        let has_size = self.store.disk().is_some_and(|disk| disk.total > 0);
        match self.store.space(|_| floor) {
            Some(space) if has_size && !space.fits(bytes) => Err(Error::NoSpace(space.shortage(bytes))),
            _ => Ok(()),
        }
    }

    /// The last segments of all keys below `prefix`.
    pub async fn names(&self, prefix: &Key) -> Result<BTreeSet<String>, Error> {
        let mut names = BTreeSet::new();
        if self.is_absent().await? {
            return Ok(names);
        }
        let client = self.store.client().await.map_err(|error| self.failed(error))?;
        let mut listed = client.list(Some(prefix));
        loop {
            let next = self.store.bounded(listed.next()).await.map_err(|error| self.failed(error))?;
            let Some(object) = next else { return Ok(names) };
            let object = object.map_err(|error| self.failed(self.store.error(&error)))?;
            names.extend(object.location.filename().map(str::to_owned));
        }
    }

    /// The names of the directories directly below `prefix`.
    async fn directories(&self, prefix: &Key) -> Result<BTreeSet<String>, Error> {
        if self.is_absent().await? {
            return Ok(BTreeSet::new());
        }
        let client = self.store.client().await.map_err(|error| self.failed(error))?;
        let listed = client.list_with_delimiter(Some(prefix)).await;
        let prefixes = listed.map_err(|error| self.failed(self.store.error(&error)))?.common_prefixes;
        Ok(prefixes.iter().filter_map(|prefix| prefix.filename().map(str::to_owned)).collect())
    }
}

/// The data of a part, and its file if it has one on this machine.
pub(super) struct Found {
    pub data: Vec<u8>,
    pub path: Option<PathBuf>,
}

/// One cluster's bundles in a file store.
pub(super) struct FileStore {
    pub storage: Storage,
    root: String,
    /// Recently used links, by directory.
    links: Mutex<BTreeMap<String, Arc<Links>>>,
}

impl FileStore {
    pub fn new(backend: Backend, cluster: &str) -> FileStore {
        FileStore { storage: Storage::new(backend), root: objects::root_name(cluster), links: Mutex::default() }
    }

    pub fn key(&self, directory: &str, name: &str) -> Key {
        Key::from(format!("{}/{directory}/{name}", self.root))
    }

    pub async fn directories(&self) -> Result<BTreeSet<String>, Error> {
        self.storage.directories(&Key::from(self.root.as_str())).await
    }

    /// The names of a directory's own objects.
    pub async fn names(&self, directory: &str) -> Result<BTreeSet<String>, Error> {
        self.storage.names(&Key::from(format!("{}/{directory}", self.root))).await
    }

    pub async fn get_own(&self, directory: &str, part: &Part) -> Result<Stored, Error> {
        self.storage.get(&self.key(directory, &part.name()), part).await
    }

    pub async fn links(&self, directory: &str) -> Result<Arc<Links>, Error> {
        let cached = self.links.lock().get(directory).cloned();
        if let Some(links) = cached {
            return Ok(links);
        }
        let data = self.storage.get_framed(&self.key(directory, LINKS), LINKS).await?.intact();
        let found = Arc::new(links::decode(&data.unwrap_or_default()));
        let mut cache = self.links.lock();
        if cache.len() >= LINKS_CACHED {
            cache.clear();
        }
        cache.insert(directory.to_owned(), found.clone());
        Ok(found)
    }

    pub async fn put_links(&self, directory: &str, links: &Links) -> Result<(), Error> {
        self.storage.put_raw(&self.key(directory, LINKS), objects::frame(LINKS, links::encode(links))).await
    }

    /// An intact part of the bundle in `directory`, whether its own or linked.
    pub async fn find(&self, directory: &str, part: &Part) -> Result<Option<Found>, Error> {
        let name = part.name();
        let links = self.links(directory).await?;
        let owners = [links.get(&name).map(String::as_str), Some(directory)];
        for owner in owners {
            let Some(owner) = owner else { continue };
            if let Some(data) = self.get_own(owner, part).await?.intact() {
                return Ok(Some(Found { data, path: self.storage.path(&self.key(owner, &name)) }));
            }
        }
        Ok(None)
    }
}
