//! Fills the cache. Every Pod asks a server for its bundles, also on a cache hit, because only the server can authorize it.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::indexes::Indexes;
use api::meta::Object;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use proto::core_v1::{FilesVolumeSource, Pod};
use proto::raftsman_v1::{BundleRef, ListResultsRequest, TaskResult};
use ring::digest::{Context, SHA256};
use tokio::sync::Semaphore;
use transfer::{ChunkCache, Progress, Transfer};

use super::cache::{Bound, Cache, TREE};
use super::confined;
use super::error::Error;
use super::scratch::{Draft, Scratch, children, unblock};
use super::status::Status;
use super::volume::Owner;

/// Entries that are fetched at once, and results within one entry.
const CONCURRENCY: usize = 4;
/// Uploads of this size also keep their chunks, for the run after an edit. That doubles their space.
const CHUNKED_BYTES: std::ops::RangeInclusive<u64> = 4 << 20..=1 << 30;

/// One bundle of a volume.
#[derive(Clone, Debug)]
struct Part {
    id: String,
    digest: String,
    bytes: u64,
    /// Names its subdirectory.
    index: Option<u32>,
}

/// Shared by the Pods that need the same entry. The one with the lock fetches it.
#[derive(Default)]
struct Flight {
    lock: tokio::sync::Mutex<()>,
    leader: Mutex<Status>,
}

pub struct Fetcher {
    pub cache: Arc<Cache>,
    scratch: Arc<Scratch>,
    transfer: Transfer,
    program: PathBuf,
    flights: Mutex<HashMap<String, Weak<Flight>>>,
    permits: Semaphore,
}

impl Fetcher {
    pub fn new(directory: &Path, scratch: Arc<Scratch>, transfer: Transfer, program: PathBuf) -> Fetcher {
        let cache = Arc::new(Cache::new(directory, scratch.clone()));
        Fetcher { cache, scratch, transfer, program, flights: Mutex::default(), permits: Semaphore::new(CONCURRENCY) }
    }

    /// Pins the entry with the source's files for `volume`, and returns their directory. `None`: the volume starts empty.
    pub async fn obtain(
        &self,
        pod: &Pod,
        source: &FilesVolumeSource,
        owner: Owner,
        volume: &Path,
        status: &Status,
    ) -> Result<Option<PathBuf>, Error> {
        let parts = parts(&self.observed(status), pod, source).await?;
        if parts.is_empty() {
            return Ok(None);
        }
        let owner = if source.results_of.is_empty() { owner } else { Owner::default() };
        let key = key(pod.namespace(), owner, &parts);
        let flight = self.flight(&key);
        let _lock = loop {
            if let Ok(lock) = tokio::time::timeout(Duration::from_millis(500), flight.lock.lock()).await {
                break lock;
            }
            status.set(flight.leader.lock().message());
        };
        if !self.cache.pin(&key, volume)? {
            *flight.leader.lock() = status.clone();
            let draft = self.unpack(pod, parts, owner, status).await?;
            self.cache.insert(&key, &draft, volume)?;
        }
        Ok(Some(self.cache.directory.join(key).join(TREE)))
    }

    pub fn observed(&self, status: &Status) -> Transfer {
        let status = status.clone();
        self.transfer.with_progress(Arc::new(move |progress: Progress| {
            if progress.retrying.is_some() {
                status.progress(progress);
            }
        }))
    }

    fn flight(&self, key: &str) -> Arc<Flight> {
        let mut flights = self.flights.lock();
        flights.retain(|_, flight| flight.strong_count() > 0);
        let flight = flights.get(key).and_then(Weak::upgrade).unwrap_or_default();
        flights.insert(key.to_owned(), Arc::downgrade(&flight));
        flight
    }

    async fn unpack(&self, pod: &Pod, parts: Vec<Part>, owner: Owner, status: &Status) -> Result<Draft, Error> {
        let _permit = self.permits.acquire().await.expect("the semaphore is never closed");
        let (draft, total) = (self.scratch.draft()?, parts.iter().map(|part| part.bytes).sum());
        let spare = self.check_room(&draft.path, total)?;
        let is_upload = parts.iter().all(|part| part.id == part.digest);
        let keeps_chunks = is_upload && CHUNKED_BYTES.contains(&total) && spare / 4 > total;
        let chunks = &keeps_chunks.then(|| self.chunk_cache(&draft.path, pod.namespace())).transpose()?;
        let (tree, transfer, done) = (&draft.path.join(TREE), &self.observed(status), &AtomicU64::new(0));
        owner.create_directory(tree)?;
        let advance = move |bytes| {
            status.progress(Progress { done: done.fetch_add(bytes, Ordering::Relaxed) + bytes, total, retrying: None });
        };
        // Uploads replace each other's files, in order.
        let at_once = if parts.iter().all(|part| part.index.is_some()) { CONCURRENCY } else { 1 };
        let extract = |part: Part| async move {
            let subdirectory = part.index.map(|index| tree.join(index.to_string()));
            subdirectory.iter().try_for_each(|directory| owner.create_directory(directory))?;
            let download = transfer.download(reference(pod, &part.id), &part.digest).await?.with_cache(chunks.clone());
            confined::extract(&self.program, download, subdirectory.as_ref().unwrap_or(tree), owner, advance).await
        };
        futures::stream::iter(parts).map(extract).buffer_unordered(at_once).try_collect::<()>().await?;
        unblock(move || Cache::complete(&draft.path).map(|()| draft)).await.map_err(Error::from)
    }

    /// Chunks are in their entry, so they are counted and evicted with it.
    fn chunk_cache(&self, draft: &Path, namespace: &str) -> io::Result<Arc<ChunkCache>> {
        let name = format!("chunks-{namespace}");
        let earlier = children(&self.cache.directory).into_iter().map(|entry| entry.join(&name));
        let cache =
            ChunkCache { directory: draft.join(&name), earlier: earlier.filter(|path| path.exists()).collect() };
        std::fs::create_dir(&cache.directory).map(|()| Arc::new(cache))
    }

    /// A fetch that cannot finish would fill the disk at every attempt, and get other Pods evicted.
    /// Returns the bytes that will be left.
    pub fn check_room(&self, directory: &Path, bytes: u64) -> io::Result<u64> {
        let disk = nix::sys::statvfs::statvfs(directory)?;
        let [free, all] = [disk.blocks_available(), disk.blocks()].map(|it| it.saturating_mul(disk.fragment_size()));
        // The runtime leaves this much free.
        let reserve = (all / 20).min(1 << 30);
        if bytes.saturating_add(reserve) < free {
            return Ok(free - reserve - bytes);
        }
        self.cache.trim(Bound::NOTHING)?;
        Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("the node's disk has no room for {} MiB", bytes.div_ceil(1 << 20)),
        ))
    }
}

pub fn reference(pod: &Pod, id: &str) -> BundleRef {
    BundleRef { namespace: pod.namespace().to_owned(), id: id.to_owned(), pod: pod.name().to_owned() }
}

async fn parts(transfer: &Transfer, pod: &Pod, source: &FilesVolumeSource) -> Result<Vec<Part>, Error> {
    if !source.results_of.is_empty() {
        let BundleRef { namespace, id: results_id, pod } = reference(pod, &source.results_of);
        let indexes = source.indexes.clone();
        let request = ListResultsRequest { namespace, results_id, pod, indexes, ..Default::default() };
        return required(transfer.results(request).await?.results, &source.indexes);
    }
    let mut parts = Vec::new();
    for digest in &source.uploads {
        let bytes = transfer.download(reference(pod, digest), digest).await?.bytes();
        parts.push(Part { id: digest.clone(), digest: digest.clone(), bytes, index: None });
    }
    Ok(parts)
}

/// The complete results of `indexes`, all of which must have one. Without indexes: that of a Job that has none.
fn required(mut results: Vec<TaskResult>, indexes: &str) -> Result<Vec<Part>, Error> {
    let wanted = Indexes::parse(indexes, i32::MAX).map_err(Error::Rejected)?;
    if wanted.is_empty() && results.iter().any(|result| result.index.is_some()) {
        return Err(Error::Rejected("the results of an Indexed Job need `indexes`".to_owned()));
    }
    let index_of = |result: &TaskResult| i32::try_from(result.index?).ok();
    results.retain(|it| !it.partial && (wanted.is_empty() || index_of(it).is_some_and(|index| wanted.contains(index))));
    let present: HashSet<i32> = results.iter().filter_map(index_of).collect();
    if let Some(missing) = wanted.iter().find(|index| !present.contains(index)) {
        return Err(Error::NoResult(format!("index {missing}")));
    }
    if results.is_empty() {
        return Err(Error::NoResult("the task".to_owned()));
    }
    Ok(results.into_iter().map(|it| Part { id: it.id, digest: it.digest, bytes: it.bytes, index: it.index }).collect())
}

/// Covers everything that decides an entry's content. Namespaces share nothing, so a cache hit reveals nothing about another.
fn key(namespace: &str, owner: Owner, parts: &[Part]) -> String {
    let mut hash = Context::new(&SHA256);
    hash.update(format!("{namespace} {} {} {}", owner.uid, owner.gid, owner.is_fs_group).as_bytes());
    for part in parts {
        hash.update(format!("\n{} {}", part.index.map_or(-1, i64::from), part.digest).as_bytes());
    }
    hex::encode(hash.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(index: u32, digest: &str, partial: bool) -> TaskResult {
        TaskResult { index: Some(index), digest: digest.to_owned(), partial, ..TaskResult::default() }
    }

    #[test]
    fn every_required_index_needs_a_complete_result() {
        let listed = || vec![result(0, "a", false), result(1, "b", true), result(2, "c", false)];
        let indexes = |text| required(listed(), text).unwrap().iter().filter_map(|it| it.index).collect::<Vec<_>>();
        assert_eq!((indexes("2"), indexes("0,2")), (vec![2], vec![0, 2]));
        assert!(required(listed(), "").unwrap_err().is_final());
        for (listed, text, missing) in
            [(listed(), "0-2", "index 1"), (listed(), "2-3", "index 3"), (vec![], "", "the task")]
        {
            let error = required(listed, text).unwrap_err();
            assert!(error.is_final() && error.to_string().starts_with(missing), "{error}");
        }
    }

    #[test]
    fn another_result_index_owner_or_namespace_is_another_entry() {
        let of = |namespace, uid, index: u32, digest| {
            key(
                namespace,
                Owner { uid, ..Owner::default() },
                &required(vec![result(index, digest, false)], &index.to_string()).unwrap(),
            )
        };
        let keys = [of("n", 0, 0, "a"), of("m", 0, 0, "a"), of("n", 1, 0, "a"), of("n", 0, 1, "a"), of("n", 0, 0, "b")];
        assert_eq!(keys[0], of("n", 0, 0, "a"));
        assert_eq!(HashSet::from(keys).len(), 5);
    }
}
