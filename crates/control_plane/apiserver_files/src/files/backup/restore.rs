//! Puts the files of a backup into a file store, and says what has become of each bundle.
//!
//! It only adds objects, so it can be repeated, and the store may be the one that the old cluster used.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use apiserver_core::model::bundle::Bundle;
use apiserver_core::storage::records;
use futures::future::join_all;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::Error;
use super::catalog::{Catalog, Content, Contents, Item};
use super::part::{self, Part};
use super::pool::{BUNDLES_AT_ONCE, CHUNKS_AT_ONCE, Pool};
use super::report::Report;
use super::storage::{FileStore, Stored};
use crate::blobs::Backend;
use crate::files::ledger::SHARED_BYTES_MIN;
use crate::files::links::{LINKS, Links};

/// How many directories with damaged objects a bundle leaves behind, before it counts as lost.
const DIRECTORIES_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Fate {
    Whole {
        directory: String,
        has_links: bool,
    },
    /// It is lost, but a new upload of the same files can use the chunks that it has.
    Partial {
        directory: String,
        has_links: bool,
    },
    /// The backup does not have it, and the store has its directory. The server will check that.
    Unchecked,
    Lost,
}

/// The outcome of [`restore`].
#[derive(Debug, Default)]
pub struct Placement {
    /// By the key of the record.
    fates: BTreeMap<String, Fate>,
    /// Its `omitted` bundles are those that were not asked for, and that the store lacks too.
    pub report: Report,
}

impl Placement {
    fn add(&mut self, item: &Item, fate: Fate, included: &Contents) {
        match fate {
            Fate::Whole { .. } => self.report.whole += 1,
            Fate::Unchecked => {}
            _ if item.is_wanted(included) => self.report.missing.push(item.clone()),
            _ => self.report.omitted += usize::from(!item.is_lost),
        }
        self.fates.insert(item.key.clone(), fate);
    }

    /// The record of a bundle in the restored cluster; `None` for any other key.
    pub fn edit(&self, key: &str, value: &[u8]) -> Option<Vec<u8>> {
        let fate = self.fates.get(key)?;
        // The old file stores are not part of the new cluster. Each of its own adds itself when it has checked the bundle.
        let old = Bundle { copies: Vec::new(), ..records::decode::<Bundle>(key, value).ok()? };
        let new = match fate.clone() {
            Fate::Whole { directory, has_links } => Bundle { directory, has_links, lost: false, ..old },
            Fate::Partial { directory, has_links } => Bundle { directory, has_links, lost: true, ..old },
            Fate::Unchecked => old,
            Fate::Lost => Bundle { lost: true, ..old },
        };
        serde_json::to_vec(&new).ok()
    }
}

/// Restores every bundle of the catalog that the pool has. `included` says which of them it should have.
pub async fn restore(catalog: &Catalog, pool: &Pool, included: &Contents, target: Backend) -> Result<Placement, Error> {
    let store = FileStore::new(target, catalog.cluster());
    let directories = store.directories().await?;
    let pooled = pool.objects().await?;
    let items: Vec<Item> = catalog.items().collect();
    let mut placement = Placement::default();
    // Nothing is shared between namespaces.
    for namespace in items.chunk_by(|a, b| a.namespace == b.namespace) {
        let restorer = Restorer {
            store: &store,
            pool,
            included,
            directories: &directories,
            pooled: &pooled,
            owners: Mutex::default(),
        };
        // Uploads go one by one, because each may share nearly all its chunks with the one before.
        let is_concurrent = |item: &Item| store.storage.is_bucket() && item.content != Content::Uploads;
        let runs = namespace.chunk_by(|a, b| is_concurrent(a) && is_concurrent(b));
        for batch in runs.flat_map(|run| run.chunks(BUNDLES_AT_ONCE)) {
            let fates = join_all(batch.iter().map(|item| restorer.place(item))).await;
            for (item, fate) in batch.iter().zip(fates) {
                placement.add(item, fate?, included);
            }
        }
    }
    placement.report.included = included.clone();
    placement.report.complete = placement.report.missing.is_empty();
    Ok(placement)
}

/// Another directory for a bundle. It is derived, so that a repeated restore finds it again.
fn successor(directory: &str) -> String {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&Sha256::digest(directory)[..16]);
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
}

/// What a directory has of one chunk, after the restore has done what it can.
enum Chunk {
    /// The directory with its object.
    In(String),
    /// A damaged object has its name.
    Blocked,
    Lost,
}

/// A bundle's directory, as it was found.
struct Target<'a> {
    directory: &'a str,
    names: BTreeSet<String>,
    links: Links,
}

/// Restores the bundles of one namespace.
struct Restorer<'a> {
    store: &'a FileStore,
    pool: &'a Pool,
    included: &'a Contents,
    /// Those that the store had before.
    directories: &'a BTreeSet<String>,
    /// The names in the pool.
    pooled: &'a BTreeSet<String>,
    /// Where the chunks of the whole bundles are, so that the next ones share them as they did before.
    owners: Mutex<Links>,
}

impl Restorer<'_> {
    async fn place(&self, item: &Item) -> Result<Fate, Error> {
        let is_pooled = self.pooled.contains(&Part::Index(item.digest.clone()).pool_name());
        if !is_pooled && !self.directories.contains(&item.directory) {
            return Ok(Fate::Lost);
        }
        if !is_pooled && !item.is_wanted(self.included) {
            return Ok(Fate::Unchecked);
        }
        let mut directory = item.directory.clone();
        for _ in 0..DIRECTORIES_MAX {
            match self.fill(item, &directory).await? {
                Some(fate) => return Ok(fate),
                None if is_pooled => directory = successor(&directory),
                None => break,
            }
        }
        Ok(Fate::Lost)
    }

    /// Adds what `directory` lacks of the bundle. `None` if a damaged object is in the way.
    async fn fill(&self, item: &Item, directory: &str) -> Result<Option<Fate>, Error> {
        let mut target = Target { directory, names: BTreeSet::new(), links: Links::new() };
        if self.directories.contains(directory) {
            target.names = self.store.names(directory).await?;
        }
        let index = Part::Index(item.digest.clone());
        let has_index = target.names.contains(&index.name());
        let stored = if has_index { self.store.get_own(directory, &index).await? } else { self.read(&index).await? };
        let Some(data) = stored.intact() else { return Ok((!has_index).then_some(Fate::Lost)) };
        let chunks = part::chunks(&item.digest, &data).unwrap_or_default();
        let has_links = self.link(&mut target, &chunks).await?;

        let mut owners = Links::new();
        let mut is_whole = true;
        for group in chunks.chunks(CHUNKS_AT_ONCE) {
            let outcomes = join_all(group.iter().map(|chunk| self.fill_chunk(&target, chunk))).await;
            for (chunk, outcome) in group.iter().zip(outcomes) {
                match outcome? {
                    Chunk::In(owner) => {
                        let is_shareable = matches!(chunk, Part::Chunk(chunk) if chunk.size >= SHARED_BYTES_MIN);
                        owners.extend(is_shareable.then(|| (chunk.name(), owner)));
                    }
                    Chunk::Blocked => return Ok(None),
                    Chunk::Lost => is_whole = false,
                }
            }
        }
        if !has_index {
            self.store.storage.put(&self.store.key(directory, &index.name()), &index, data).await?;
        }
        if !is_whole {
            return Ok(Some(Fate::Partial { directory: directory.to_owned(), has_links }));
        }
        self.owners.lock().extend(owners);
        Ok(Some(Fate::Whole { directory: directory.to_owned(), has_links }))
    }

    /// Reads the target's links, or gives a new directory in a bucket its own. Returns whether it has any.
    async fn link(&self, target: &mut Target<'_>, chunks: &[Part]) -> Result<bool, Error> {
        if target.names.contains(LINKS) {
            target.links = Arc::unwrap_or_clone(self.store.links(target.directory).await?);
        } else if target.names.is_empty() && self.store.storage.is_bucket() {
            target.links = chunks.iter().filter_map(|chunk| Some((chunk.name(), self.owner(chunk)?))).collect();
            if !target.links.is_empty() {
                self.store.put_links(target.directory, &target.links).await?;
            }
        }
        Ok(!target.links.is_empty())
    }

    fn owner(&self, chunk: &Part) -> Option<String> {
        self.owners.lock().get(&chunk.name()).cloned()
    }

    async fn read(&self, part: &Part) -> Result<Stored, Error> {
        if self.pooled.contains(&part.pool_name()) { self.pool.read(part).await } else { Ok(Stored::Absent) }
    }

    async fn fill_chunk(&self, target: &Target<'_>, chunk: &Part) -> Result<Chunk, Error> {
        let name = chunk.name();
        let known = self.owner(chunk);
        if let Some(owner) = target.links.get(&name)
            && (known.as_ref() == Some(owner) || self.store.get_own(owner, chunk).await?.intact().is_some())
        {
            return Ok(Chunk::In(owner.clone()));
        }
        let own = Chunk::In(target.directory.to_owned());
        if target.names.contains(&name) {
            let is_intact = self.store.get_own(target.directory, chunk).await?.intact().is_some();
            return Ok(if is_intact { own } else { Chunk::Blocked });
        }
        let storage = &self.store.storage;
        let key = self.store.key(target.directory, &name);
        if let Some(path) = known.and_then(|owner| storage.path(&self.store.key(&owner, &name)))
            && storage.link(path, &key).await
        {
            return Ok(own);
        }
        let Some(data) = self.read(chunk).await?.intact() else { return Ok(Chunk::Lost) };
        storage.put(&key, chunk, data).await?;
        Ok(own)
    }
}
