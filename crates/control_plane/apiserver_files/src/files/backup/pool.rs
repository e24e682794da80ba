//! The files beside one saved snapshot, or beside all scheduled snapshots of one cluster.
//!
//! ```text
//!  objects/ab/SHA256          a chunk, byte for byte as in a file store, so that it can be a hard link
//!  objects/ab/SHA256.index    the index of the bundle with this digest
//!  lists/LABEL.REVISION.json  the objects that one snapshot uses
//!  sweeps/UUID.json           the objects that a server is deleting
//! ```
//!
//! The lists serve the retention. What a backup must have is always read from its snapshot.

use std::collections::BTreeSet;

use bundle::chunk;
use futures::future::join_all;
use object_store::path::Path as Key;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Error;
use super::catalog::{Catalog, Contents, Item};
use super::part::{self, Part};
use super::report::Report;
use super::storage::{Storage, Stored};
use crate::blobs::Backend;

const OBJECTS: &str = "objects";
const LISTS: &str = "lists";
/// About four million names.
const DOCUMENT_BYTES_MAX: u64 = 256 << 20;
pub(super) const BUNDLES_AT_ONCE: usize = 8;
pub(super) const CHUNKS_AT_ONCE: usize = 4;

/// Says which snapshot a list belongs to. Two servers may write the same label, but then with different revisions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListName {
    /// The file name of a scheduled snapshot.
    pub label: String,
    pub revision: i64,
}

impl ListName {
    fn parse(name: &str) -> Option<ListName> {
        let (label, revision) = name.strip_suffix(".json")?.rsplit_once('.')?;
        Some(ListName { label: label.to_owned(), revision: revision.parse().ok()? })
    }

    pub(super) fn key(&self) -> Key {
        Key::from(format!("{LISTS}/{}.{}.json", self.label, self.revision))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct List {
    /// In Unix seconds.
    pub time: i64,
    pub included: Contents,
    pub complete: bool,
    pub objects: BTreeSet<String>,
}

/// What a pool knows about a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotState {
    Complete,
    Incomplete,
    /// It needs no files, or none were saved.
    Unlisted,
}

pub struct Pool {
    pub(super) storage: Storage,
}

pub(super) fn object_key(name: &str) -> Key {
    Key::from(format!("{OBJECTS}/{}/{name}", name.get(..2).unwrap_or(name)))
}

/// What a check has found so far.
#[derive(Default)]
struct Checked {
    intact: BTreeSet<String>,
    damaged: BTreeSet<String>,
}

impl Pool {
    /// Nothing is created before the first write.
    pub fn new(backend: Backend) -> Pool {
        Pool { storage: Storage::new(backend) }
    }

    pub(super) async fn objects(&self) -> Result<BTreeSet<String>, Error> {
        self.storage.names(&Key::from(OBJECTS)).await
    }

    /// Sorted by label and revision.
    pub(super) async fn lists(&self) -> Result<Vec<ListName>, Error> {
        let names = self.storage.names(&Key::from(LISTS)).await?;
        let mut lists: Vec<ListName> = names.iter().filter_map(|name| ListName::parse(name)).collect();
        lists.sort();
        Ok(lists)
    }

    pub(super) async fn read_document<T: DeserializeOwned>(&self, key: &Key) -> Result<Option<T>, Error> {
        let Some(bytes) = self.storage.get_raw(key, DOCUMENT_BYTES_MAX).await? else { return Ok(None) };
        serde_json::from_slice(&bytes).map(Some).map_err(|_| Error::Damaged(self.storage.show(key)))
    }

    pub(super) async fn write_document<T: Serialize + Sync>(&self, key: &Key, document: &T) -> Result<(), Error> {
        let json = serde_json::to_vec(document).expect("a document has no maps");
        self.storage.put_raw(key, json).await
    }

    /// Whether any files have been saved here.
    pub async fn exists(&self) -> Result<bool, Error> {
        Ok(!self.lists().await?.is_empty() || !self.objects().await?.is_empty())
    }

    /// How many snapshots of other revisions have files here.
    pub async fn other_lists(&self, revision: i64) -> Result<usize, Error> {
        Ok(self.lists().await?.iter().filter(|name| name.revision != revision).count())
    }

    /// What was requested for the snapshot of this revision.
    pub async fn included(&self, revision: i64) -> Result<Contents, Error> {
        let mut included = Contents::new();
        for name in self.lists().await? {
            if name.revision == revision
                && let Some(list) = self.read_document::<List>(&name.key()).await?
            {
                included.extend(list.included);
            }
        }
        Ok(included)
    }

    /// The states of the snapshots with these labels, up to the first that is complete.
    pub async fn states(&self, labels: &[String]) -> Result<Vec<SnapshotState>, Error> {
        let lists = self.lists().await?;
        let mut states = Vec::new();
        for label in labels {
            let latest = lists.iter().rfind(|name| name.label == *label).map(ListName::key);
            let state = match latest {
                None => SnapshotState::Unlisted,
                Some(key) => match self.read_document::<List>(&key).await {
                    Ok(Some(list)) if list.complete => SnapshotState::Complete,
                    Ok(_) | Err(Error::Damaged(_)) => SnapshotState::Incomplete,
                    Err(error) => return Err(error),
                },
            };
            states.push(state);
            if state == SnapshotState::Complete {
                break;
            }
        }
        Ok(states)
    }

    /// Reads a part, and compares it with its SHA-256 as well as with its CRC.
    pub(super) async fn read(&self, part: &Part) -> Result<Stored, Error> {
        let stored = self.storage.get(&object_key(&part.pool_name()), part).await?;
        let Part::Chunk(expected) = part else { return Ok(stored) };
        let Stored::Intact(frame) = stored else { return Ok(stored) };
        let expected = expected.clone();
        let check = move || chunk::decompress(&expected, &frame).is_ok().then_some(frame);
        Ok(threads::blocking(check).await.ok().flatten().map_or(Stored::Damaged, Stored::Intact))
    }

    /// Reads every byte that a backup of the catalog's snapshot must have.
    pub async fn check(&self, catalog: &Catalog, included: &Contents) -> Result<Report, Error> {
        let wanted = catalog.wanted(included);
        let checked = Mutex::new(Checked::default());
        let mut missing = Vec::new();
        for batch in wanted.chunks(BUNDLES_AT_ONCE) {
            let outcomes = join_all(batch.iter().map(|item| self.has_bundle(item, &checked))).await;
            for (item, is_whole) in batch.iter().zip(outcomes) {
                if !is_whole? {
                    missing.push(item.clone());
                }
            }
        }
        let damaged: Vec<String> = checked.into_inner().damaged.into_iter().collect();
        let cause = (!damaged.is_empty()).then(|| format!("damaged: {}", api::findings::names(damaged)));
        Ok(Report {
            complete: missing.is_empty(),
            included: included.clone(),
            whole: wanted.len() - missing.len(),
            omitted: catalog.omitted(included),
            missing,
            causes: cause.into_iter().collect(),
        })
    }

    async fn has_bundle(&self, item: &Item, checked: &Mutex<Checked>) -> Result<bool, Error> {
        let Some(index) = self.check_part(&Part::Index(item.digest.clone()), checked).await? else { return Ok(false) };
        let mut chunks = part::chunks(&item.digest, &index).unwrap_or_default();
        chunks.retain(|chunk| !checked.lock().intact.contains(&chunk.pool_name()));
        let mut is_whole = true;
        for group in chunks.chunks(CHUNKS_AT_ONCE) {
            let outcomes = join_all(group.iter().map(|chunk| self.check_part(chunk, checked))).await;
            for data in outcomes {
                is_whole &= data?.is_some();
            }
        }
        Ok(is_whole)
    }

    async fn check_part(&self, part: &Part, checked: &Mutex<Checked>) -> Result<Option<Vec<u8>>, Error> {
        let stored = self.read(part).await?;
        let name = part.pool_name();
        match &stored {
            Stored::Intact(_) => checked.lock().intact.insert(name),
            Stored::Damaged => checked.lock().damaged.insert(self.storage.show(&object_key(&name))),
            Stored::Absent => false,
        };
        Ok(stored.intact())
    }
}
