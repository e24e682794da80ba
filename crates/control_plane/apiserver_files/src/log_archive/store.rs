//! The directory or bucket of one server. An object is a length-delimited `LogRun` followed by a `PackedLog`.

use std::future::ready;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::SystemTime;

use api::indexes::Indexes;
use bytes::Bytes;
use container_log::packed::UPLOAD_BYTES_MAX;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path as Key;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use prost::Message;
use proto::raftsman_v1::{LogRun, PackedLog, PeerLogListRequest, PeerLogListResponse};
use tokio::sync::Notify;

use super::directory::NameCache;
use super::name;
use crate::blobs::Backend;
pub use crate::blobs::store::Error;
use crate::blobs::store::{Store as Blobs, blocking};

/// More than the largest valid `LogRun`.
const HEADER_BYTES: u64 = 2048;
pub const READS_AT_ONCE: usize = 32;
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
    pub names: Arc<NameCache>,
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

pub fn encode(run: &LogRun, log: &PackedLog) -> Bytes {
    let mut object = run.encode_length_delimited_to_vec();
    object.extend(log.encode_to_vec());
    object.into()
}

pub fn decode(mut object: &[u8]) -> Result<(LogRun, PackedLog), prost::DecodeError> {
    Ok((LogRun::decode_length_delimited(&mut object)?, PackedLog::decode(object)?))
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
            names: Arc::default(),
        }
    }

    /// The bytes that can be written to a directory's file system; `None` for a bucket.
    pub fn free_bytes(&self) -> Option<u64> {
        self.disk().map(|disk| disk.free)
    }

    /// Returns when the object is durable.
    pub async fn put(&self, job: &Key, run: &LogRun, object: Bytes) -> Result<(), Error> {
        let bytes = object.len() as u64;
        self.blobs.put(&job.clone().join(name::object(run)), object).await?;
        self.bytes.fetch_add(charge(bytes), Ordering::Relaxed);
        self.uploaded.fetch_add(charge(bytes), Ordering::Relaxed);
        Ok(())
    }

    /// Makes the retention count from an earlier time, which a bucket does not allow. Returns when that is durable.
    pub async fn backdate(&self, key: &Key, time: SystemTime) -> Result<(), Error> {
        let Some(path) = self.directory().map(|dir| dir.join(key.as_ref())) else { return Ok(()) };
        let backdate = move || {
            let file = std::fs::File::open(path)?;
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

    /// All logs under a prefix, in any order.
    pub async fn logs(&self, prefix: &Key) -> Result<BoxStream<'static, object_store::Result<ObjectMeta>>, Error> {
        let objects = self.client().await?.list(Some(prefix));
        Ok(Box::pin(objects.try_filter(|object| ready(name::of_log(&object.location).is_some()))))
    }

    /// The object of a run, if it is here.
    pub async fn fetch(&self, job: &Key, run: &LogRun) -> Result<Option<Bytes>, Error> {
        for name in name::candidates(run) {
            if let Some(object) = self.get(&job.clone().join(name), UPLOAD_BYTES_MAX as u64).await? {
                return Ok(Some(object));
            }
        }
        Ok(None)
    }

    /// Whether the object of a run is here, with a valid header.
    pub async fn has(&self, job: &Key, run: &LogRun) -> Result<bool, Error> {
        for name in name::candidates(run) {
            if self.header(&self.client().await?, job.clone().join(name)).await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A page of a Job's runs.
    pub async fn list(&self, job: &Key, request: &PeerLogListRequest) -> Result<PeerLogListResponse, Error> {
        let (client, filter) = (self.client().await?, request.filter.clone().unwrap_or_default());
        let limit = request.limit.max(1) as usize;
        let index = filter.index.map(|index| name::index(Some(index))).unwrap_or_default();
        let start = index.as_str().max(request.after.as_str());
        let mut objects = self.objects_after(job, start, Selection::of(&request.indexes)).await?;
        let mut first = std::collections::BTreeMap::new();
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
        let (mut headers, mut damaged) = (futures::stream::iter(reads).buffered(READS_AT_ONCE), 0);
        while let Some(header) = headers.next().await {
            match header {
                Ok(run) => response.runs.extend(run),
                Err(error @ Error::Damaged(_)) => {
                    tracing::warn!(%error, "skipping an archived log");
                    damaged += 1;
                }
                Err(error) => return Err(error),
            }
        }
        response.warnings.extend((damaged > 0).then(|| format!("{damaged} archived log(s) are damaged")));
        Ok(response)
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
        let Some(bytes) = self.request(client.get_range(&key, 0..HEADER_BYTES)).await? else { return Ok(None) };
        let run = LogRun::decode_length_delimited(bytes).ok();
        run.filter(|run| key.filename() == Some(name::object(run).as_str())).map(Some).ok_or(Error::Damaged(key))
    }
}
