//! Copies the files of one snapshot into a pool.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use object_store::path::Path as Key;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Error;
use super::catalog::{Catalog, Contents, Item};
use super::part::{self, Part};
use super::pool::{BUNDLES_AT_ONCE, List, ListName, Pool, object_key};
use super::report::Report;
use super::sources::{Access, Sources};
use super::storage::Found;

/// Each write is synced, and the disk may be that of Raft.
const DISK_WRITES: usize = 2;
const BUCKET_WRITES: usize = 8;

/// When an attempt stops copying.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// What must stay free on the pool's disk.
    pub floor_bytes: u64,
    pub time: Option<Duration>,
}

/// The progress of one snapshot's files. Each attempt continues with the bundles that are still missing.
pub struct Saver {
    name: ListName,
    cluster: String,
    servers: Vec<String>,
    omitted: usize,
    saved: Vec<Item>,
    missing: Vec<Item>,
    list: List,
}

impl Saver {
    pub fn new(catalog: &Catalog, included: &Contents, name: ListName) -> Saver {
        Saver {
            name,
            cluster: catalog.cluster().to_owned(),
            servers: catalog.servers(),
            omitted: catalog.omitted(included),
            saved: Vec::new(),
            missing: catalog.wanted(included),
            list: List { time: 0, included: included.clone(), complete: false, objects: BTreeSet::new() },
        }
    }

    pub fn missing(&self) -> &[Item] {
        &self.missing
    }

    /// `now` is in Unix seconds.
    pub async fn attempt(&mut self, pool: &Pool, access: &Access, limits: Limits, now: i64) -> Report {
        let sources = Sources::new(access, &self.cluster, &self.servers);
        let copied = self.copy(pool, &sources, limits).await;
        let listed = self.store_list(pool, now).await;
        if listed.is_err() {
            // Nothing protects the objects from a sweep, so the next attempt looks at all of them again.
            self.saved.append(&mut self.missing);
            self.missing = std::mem::take(&mut self.saved);
            self.list.objects.clear();
        }
        let mut causes = Vec::new();
        if !self.missing.is_empty() {
            causes.push(match copied.and(listed) {
                Ok(()) => "no file store that could be read has an intact copy".to_owned(),
                Err(error) => error.to_string(),
            });
            causes.extend(sources.failures());
        }
        Report {
            complete: self.missing.is_empty(),
            included: self.list.included.clone(),
            whole: self.saved.len(),
            omitted: self.omitted,
            missing: self.missing.clone(),
            causes,
        }
    }

    async fn copy(&mut self, pool: &Pool, sources: &Sources, limits: Limits) -> Result<(), Error> {
        let mut copier = Copier {
            pool,
            sources,
            floor_bytes: limits.floor_bytes,
            until: limits.time.map(|time| Instant::now() + time),
            present: pool.objects().await?,
            has_copied: AtomicBool::new(false),
            stopped: Mutex::new(None),
        };
        let mut outcome = Ok(());
        let due = std::mem::take(&mut self.missing);
        for batch in due.chunks(BUNDLES_AT_ONCE) {
            let mut whole = BTreeSet::new();
            if outcome.is_ok() {
                outcome = copier.copy_bundles(batch, &mut self.list.objects).await.map(|digests| whole = digests);
            }
            for item in batch {
                let group = if whole.contains(&item.digest) { &mut self.saved } else { &mut self.missing };
                group.push(item.clone());
            }
        }
        outcome.and(copier.stopped.into_inner().map_or(Ok(()), Err))
    }

    async fn store_list(&mut self, pool: &Pool, now: i64) -> Result<(), Error> {
        let key = self.name.key();
        self.list.time = now;
        self.list.complete = self.missing.is_empty();
        pool.write_document(&key, &self.list).await?;
        let confirmed = pool.confirm(&self.list.objects, now).await;
        if confirmed.is_err() && self.list.complete {
            self.list.complete = false;
            pool.write_document(&key, &self.list).await?;
        }
        confirmed
    }
}

/// A part, and the directories of the bundles that have it.
struct Wanted {
    part: Part,
    directories: Vec<String>,
}

fn want(wanted: &mut BTreeMap<String, Wanted>, part: Part, item: &Item) {
    let entry = wanted.entry(part.pool_name()).or_insert(Wanted { part, directories: Vec::new() });
    entry.directories.push(item.directory.clone());
}

/// One attempt.
struct Copier<'a> {
    pool: &'a Pool,
    sources: &'a Sources,
    floor_bytes: u64,
    until: Option<Instant>,
    /// The names in the pool.
    present: BTreeSet<String>,
    has_copied: AtomicBool,
    /// Why nothing more is copied. The attempt still finds what the pool has, which its list must keep from a sweep.
    stopped: Mutex<Option<Error>>,
}

impl Copier<'_> {
    /// Returns the digests of the bundles that are now whole. `listed` has the objects that are known to be in the pool.
    async fn copy_bundles(&mut self, items: &[Item], listed: &mut BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
        let mut wanted = BTreeMap::new();
        for item in items {
            want(&mut wanted, Part::Index(item.digest.clone()), item);
        }
        let indexes = self.copy_parts(wanted, listed).await?;
        let mut wanted = BTreeMap::new();
        for item in items {
            for chunk in indexes.get(&item.digest).map_or(&[][..], Vec::as_slice) {
                if !listed.contains(&chunk.pool_name()) {
                    want(&mut wanted, chunk.clone(), item);
                }
            }
        }
        self.copy_parts(wanted, listed).await?;
        let is_whole = |chunks: &[Part]| chunks.iter().all(|chunk| listed.contains(&chunk.pool_name()));
        Ok(indexes.into_iter().filter(|(_, chunks)| is_whole(chunks)).map(|(digest, _)| digest).collect())
    }

    /// Returns the chunks of the indexes among them, by digest.
    async fn copy_parts(
        &mut self,
        wanted: BTreeMap<String, Wanted>,
        listed: &mut BTreeSet<String>,
    ) -> Result<BTreeMap<String, Vec<Part>>, Error> {
        let wanted: Vec<Wanted> = wanted.into_values().collect();
        let at_once = if self.pool.storage.is_bucket() { BUCKET_WRITES } else { DISK_WRITES };
        let mut indexes = BTreeMap::new();
        for group in wanted.chunks(at_once) {
            let mut copies = Vec::new();
            for one in group {
                copies.push(self.copy_part(one));
            }
            let outcomes = join_all(copies).await;
            for (one, data) in group.iter().zip(outcomes) {
                let Some(data) = data? else { continue };
                if let Part::Index(digest) = &one.part {
                    indexes.extend(part::chunks(digest, &data).map(|chunks| (digest.clone(), chunks)));
                }
                self.present.insert(one.part.pool_name());
                listed.insert(one.part.pool_name());
            }
        }
        Ok(indexes)
    }

    /// `None` if the pool still lacks the part. The data of a chunk may be left out.
    async fn copy_part(&self, wanted: &Wanted) -> Result<Option<Vec<u8>>, Error> {
        let Wanted { part, directories } = wanted;
        let name = part.pool_name();
        let key = object_key(&name);
        let is_present = self.present.contains(&name);
        // A bucket keeps its own checksums, and downloads cost money. A file may have decayed, also as a hard link.
        if is_present && self.pool.storage.is_bucket() && matches!(part, Part::Chunk(_)) {
            return Ok(Some(Vec::new()));
        }
        if is_present && let Some(data) = self.pool.storage.get(&key, part).await?.intact() {
            return Ok(Some(data));
        }
        if self.is_stopped() {
            return Ok(None);
        }
        let Some(found) = self.sources.find(directories, part).await else { return Ok(None) };
        match self.store(&key, part, &found, is_present).await {
            Ok(()) => {
                self.has_copied.store(true, Ordering::Relaxed);
                Ok(Some(found.data))
            }
            Err(error) => {
                self.stopped.lock().get_or_insert(error);
                Ok(None)
            }
        }
    }

    /// However long the checks take, each attempt makes progress.
    fn is_stopped(&self) -> bool {
        let mut stopped = self.stopped.lock();
        if self.has_copied.load(Ordering::Relaxed) && self.until.is_some_and(|until| Instant::now() >= until) {
            stopped.get_or_insert(Error::Unfinished);
        }
        stopped.is_some()
    }

    /// `replaces`: the pool has a damaged object under this key.
    async fn store(&self, key: &Key, part: &Part, found: &Found, replaces: bool) -> Result<(), Error> {
        let storage = &self.pool.storage;
        if replaces {
            storage.delete(key).await?;
        }
        if let Some(path) = &found.path
            && storage.link(path.clone(), key).await
        {
            return Ok(());
        }
        storage.require_space(found.data.len() as u64, self.floor_bytes)?;
        storage.put(key, part, found.data.clone()).await?;
        if storage.is_bucket() && storage.get(key, part).await?.intact().is_none() {
            storage.delete(key).await?;
            return Err(Error::Differs(storage.show(key)));
        }
        Ok(())
    }
}
