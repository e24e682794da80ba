//! The directory or bucket of one server.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::SystemTime;
use std::{fs, io};

use api::indexes::Indexes;
use bytes::Bytes;
use container_log::packed::UPLOAD_BYTES_MAX;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path as Key;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use prost::Message;
use proto::raftsman_v1::{LogRun, PeerLogListRequest, PeerLogListResponse};
use tokio::sync::Notify;

use super::directory::NameCache;
use super::{durable, name, object};
use crate::blobs::Backend;
pub use crate::blobs::store::Error;
use crate::blobs::store::{Store as Blobs, blocking};

/// More than the largest valid `LogRun`.
const HEADER_BYTES: u64 = 2048;
pub const READS_AT_ONCE: usize = 32;
pub const WRITES_AT_ONCE: usize = 16;
/// What a small file takes on a disk.
const BLOCK_BYTES: u64 = 4096;

pub struct Store {
    blobs: Blobs,
    /// The size at the last sweep, plus this server's uploads since.
    pub bytes: AtomicU64,
    /// The size of all uploads since this server started.
    pub uploaded: AtomicU64,
    /// Whether a sweep has set `bytes`.
    pub is_measured: AtomicBool,
    /// Whether logs have arrived that may expire before those which the retention knows.
    pub has_backdated: AtomicBool,
    /// Wakes the retention.
    pub is_full: Notify,
    /// By namespace UID, the Unix time of the newest log that was deleted for space.
    pub evicted: Mutex<BTreeMap<String, i64>>,
    pub names: Arc<NameCache>,
}

/// A log, or a part of one.
#[derive(Clone)]
pub struct Object {
    pub key: Key,
    pub data: Bytes,
}

pub type Objects = BoxStream<'static, object_store::Result<ObjectMeta>>;

/// A page of runs, and the objects in it whose headers cannot be read.
pub struct Listing {
    pub page: PeerLogListResponse,
    pub damaged: Vec<Key>,
}

impl Deref for Store {
    type Target = Blobs;

    fn deref(&self) -> &Blobs {
        &self.blobs
    }
}

/// The completion indexes to list, and the last of them. `None` selects every object.
#[derive(Clone)]
struct Selection(Option<(Indexes, u32)>);

impl Selection {
    fn of(indexes: &str) -> Selection {
        let last = indexes.rsplit([',', '-']).next().and_then(|last| last.parse().ok());
        Selection(last.map(|last| (Indexes::known(indexes, i32::MAX), last)))
    }

    fn contains(&self, object: &str) -> bool {
        let has = |indexes: &Indexes| name::index_in(object).is_some_and(|index| indexes.contains(index.cast_signed()));
        self.0.as_ref().is_none_or(|(indexes, _)| has(indexes))
    }

    fn ends_before(&self, object: &str) -> bool {
        self.0.as_ref().is_some_and(|(_, last)| name::index_in(object) > Some(*last))
    }
}

/// The size with which an object counts.
pub fn charge(bytes: u64) -> u64 {
    bytes.next_multiple_of(BLOCK_BYTES)
}

impl Store {
    pub fn new(backend: Backend) -> Store {
        Store {
            blobs: Blobs::new(backend),
            bytes: AtomicU64::new(0),
            uploaded: AtomicU64::new(0),
            is_measured: AtomicBool::new(false),
            has_backdated: AtomicBool::new(false),
            is_full: Notify::new(),
            evicted: Mutex::default(),
            names: Arc::default(),
        }
    }

    /// The bytes that can be written to a directory's file system; `None` for a bucket.
    pub fn free_bytes(&self) -> Option<u64> {
        self.disk().map(|disk| disk.free)
    }

    /// The object is durable after [`Store::sync`]. A bucket ignores `archived_at`.
    pub async fn write(&self, key: &Key, object: Bytes, archived_at: Option<SystemTime>) -> Result<(), Error> {
        let bytes = charge(object.len() as u64);
        match self.path(key) {
            Some(path) => self.bounded(blocking(move || durable::write(&path, &object, archived_at))).await??,
            None => self.blobs.put(key, object).await?,
        }
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.uploaded.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Returns when these objects are durable.
    pub async fn sync(&self, keys: &[Key]) -> Result<(), Error> {
        let dirs: BTreeSet<PathBuf> =
            keys.iter().filter_map(|key| Some(self.path(key)?.parent()?.to_owned())).collect();
        let syncs: Vec<_> = dirs.into_iter().map(|dir| self.sync_directory(dir)).collect();
        futures::stream::iter(syncs).buffer_unordered(WRITES_AT_ONCE).try_collect::<()>().await
    }

    async fn sync_directory(&self, dir: PathBuf) -> Result<(), Error> {
        Ok(self.bounded(blocking(move || durable::sync_directory(&dir))).await??)
    }

    /// `None` for a bucket.
    fn path(&self, key: &Key) -> Option<PathBuf> {
        self.directory().map(|dir| dir.join(key.as_ref()))
    }

    pub async fn head(&self, key: &Key) -> Result<Option<ObjectMeta>, Error> {
        let client = self.client().await?;
        self.request(client.head(key)).await
    }

    /// For each key, the size of the object if it is here.
    pub async fn sizes(&self, keys: &[Key]) -> Result<Vec<Option<u64>>, Error> {
        if self.directory().is_none() {
            let heads: Vec<_> = keys.iter().map(|key| self.head(key)).collect();
            let found: Vec<Option<ObjectMeta>> =
                futures::stream::iter(heads).buffered(READS_AT_ONCE).try_collect().await?;
            return Ok(found.into_iter().map(|object| object.map(|object| object.size)).collect());
        }
        let paths: Vec<PathBuf> = keys.iter().filter_map(|key| self.path(key)).collect();
        Ok(self.bounded(blocking(move || paths.into_iter().map(file_size).collect::<io::Result<Vec<_>>>())).await??)
    }

    /// Makes the retention count from an earlier time, which a bucket does not allow. Returns when that is durable.
    pub async fn backdate(&self, key: &Key, time: SystemTime) -> Result<(), Error> {
        let Some(path) = self.path(key) else { return Ok(()) };
        let backdate = move || {
            let file = fs::File::open(path)?;
            if file.metadata()?.modified()? > time {
                file.set_modified(time)?;
                file.sync_all()?;
            }
            Ok(())
        };
        self.bounded(blocking(backdate)).await??;
        self.has_backdated.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// All logs and parts under a prefix, in any order.
    pub async fn logs(&self, prefix: &Key) -> Result<Objects, Error> {
        let objects = self.client().await?.list(Some(prefix));
        Ok(Box::pin(objects.try_filter(|object| ready(name::of_log(&object.location).is_some()))))
    }

    /// The next of [`Store::logs`].
    pub async fn next(&self, objects: &mut Objects) -> Result<Option<ObjectMeta>, Error> {
        self.bounded(objects.try_next()).await?.map_err(|error| self.error(&error))
    }

    /// The first of these objects that is here.
    pub async fn fetch(&self, keys: Vec<Key>) -> Result<Option<Object>, Error> {
        for key in keys {
            if let Some(data) = self.get(&key, UPLOAD_BYTES_MAX as u64).await? {
                return Ok(Some(Object { key, data }));
            }
        }
        Ok(None)
    }

    /// Whether the object of a run is here, with a valid header and all its parts.
    pub async fn has(&self, job: &Key, run: &LogRun) -> Result<bool, Error> {
        let client = self.client().await?;
        for name in name::candidates(run) {
            let key = job.clone().join(name);
            let Some(start) = self.start(&client, &key).await? else { continue };
            header_in(&start, &key)?;
            if !object::may_have_parts(&start) {
                return Ok(true);
            }
            let Some(data) = self.get(&key, UPLOAD_BYTES_MAX as u64).await? else { continue };
            let (_, log) = object::decode(&data).map_err(|_| Error::Damaged(key))?;
            let parts: Vec<Key> =
                log.parts.iter().map(|part| job.clone().join(name::part(run, &part.digest))).collect();
            return Ok(self.sizes(&parts).await?.iter().all(Option::is_some));
        }
        Ok(false)
    }

    /// A page of a Job's runs.
    pub async fn list(&self, job: &Key, request: &PeerLogListRequest) -> Result<Listing, Error> {
        let (client, filter) = (self.client().await?, request.filter.clone().unwrap_or_default());
        let limit = request.limit.max(1) as usize;
        let index = filter.index.map(|index| name::index(Some(index))).unwrap_or_default();
        let start = index.as_str().max(request.after.as_str());
        let mut objects = self.objects_after(job, start, Selection::of(&request.indexes)).await?;
        let mut first = BTreeMap::new();
        while let Some(location) = objects.next().await {
            // A filter may skip very many names, all of which are ready.
            tokio::task::coop::consume_budget().await;
            let location = location.map_err(|error| self.error(&error))?;
            if name::of_log(&location).is_some_and(|object| !object.starts_with(&index) && object > index.as_str()) {
                break;
            }
            let key = name::of_log(&location).and_then(|object| name::select(object, &filter));
            if let Some(key) = key.filter(|key| *key > request.after.as_str()).map(str::to_owned) {
                first.insert(key, location);
            }
            if first.len() > limit {
                break;
            }
        }
        let mut response = PeerLogListResponse::default();
        if first.len() > limit {
            first.pop_last();
            response.last = first.last_key_value().map(|(key, _)| key.clone()).unwrap_or_default();
        }
        let reads: Vec<_> = first.into_values().map(|key| self.header(&client, key)).collect();
        let mut headers = futures::stream::iter(reads).buffered(READS_AT_ONCE);
        let mut damaged = Vec::new();
        while let Some(header) = headers.next().await {
            match header {
                Ok(run) => response.runs.extend(run),
                Err(Error::Damaged(key)) => damaged.push(key),
                Err(error) => return Err(error),
            }
        }
        Ok(Listing { page: response, damaged })
    }

    /// The Job's selected objects whose names sort after `start`, in order.
    async fn objects_after(
        &self,
        job: &Key,
        start: &str,
        selection: Selection,
    ) -> Result<BoxStream<'static, object_store::Result<Key>>, Error> {
        let Some(dir) = self.directory().map(|dir| dir.join(job.as_ref())) else {
            let client = self.client().await?;
            let objects = match start {
                "" => client.list(Some(job)),
                start => client.list_with_offset(Some(job), &job.clone().join(start)),
            };
            let bound = selection.clone();
            let keys = objects
                .map_ok(|object| object.location)
                .try_take_while(move |key| ready(Ok(!bound.ends_before(key.filename().unwrap_or_default()))))
                .try_filter(move |key| ready(selection.contains(key.filename().unwrap_or_default())));
            return Ok(keys.boxed());
        };
        let (cache, job) = (self.names.clone(), job.clone());
        let names = self.bounded(blocking(move || cache.names(&dir, SystemTime::now()))).await??;
        let after_start = names.iter().enumerate().skip(names.partition_point(|name| name.as_str() <= start));
        let within = after_start.take_while(|(_, name)| !selection.ends_before(name));
        let positions = Vec::from_iter(within.filter(|(_, name)| selection.contains(name)).map(|(at, _)| at));
        let keys = futures::stream::iter(positions).map(move |at| Ok(job.clone().join(names[at].as_str())));
        Ok(keys.boxed())
    }

    pub async fn header(&self, client: &Arc<dyn ObjectStore>, key: Key) -> Result<Option<LogRun>, Error> {
        let Some(start) = self.start(client, &key).await? else { return Ok(None) };
        header_in(&start, &key).map(Some)
    }

    /// The first bytes of an object.
    async fn start(&self, client: &Arc<dyn ObjectStore>, key: &Key) -> Result<Option<Bytes>, Error> {
        let start = self.request(client.get_range(key, 0..HEADER_BYTES)).await;
        // An empty object has no range.
        let is_refused = self.directory().is_some() && matches!(start, Err(Error::Request(_)));
        if is_refused && self.head(key).await?.is_some_and(|object| object.size == 0) {
            return Ok(Some(Bytes::new()));
        }
        start
    }
}

fn header_in(start: &[u8], key: &Key) -> Result<LogRun, Error> {
    let run = LogRun::decode_length_delimited(start).ok();
    run.filter(|run| name::last(key) == name::object(run)).ok_or_else(|| Error::Damaged(key.clone()))
}

/// Blocking.
fn file_size(path: PathBuf) -> io::Result<Option<u64>> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(|file| Some(file.len())),
    }
}
