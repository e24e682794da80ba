//! Fetches logs from a server that is leaving, or whose logs lack a second copy. No log is deleted to make room for them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use api::status::{self, StatusError};
use bytes::Bytes;
use container_log::packed::UPLOAD_BYTES_MAX;
use futures::{StreamExt, stream};
use object_store::path::Path as Key;
use proto::raftsman_v1::{PeerLogCopy, PeerLogCopyRequest, PeerLogCopyResponse, PeerLogFetchRequest};
use tokio::sync::Semaphore;

use crate::blobs::holders::{self, Holder};
use crate::log_archive::confirm::require_batch_size;
use crate::log_archive::sources::{LogArchive, NAME};
use crate::log_archive::store::{Store, charge};
use crate::log_archive::{name, object};

const COPIES_AT_ONCE: usize = 8;

struct Batch<'a> {
    archive: &'a LogArchive,
    store: &'a Store,
    source: Vec<Holder>,
    /// The bytes of the logs that are being fetched.
    reserved: AtomicU64,
    /// Why the source cannot be read. The remaining logs do not wait for the same timeout.
    source_failure: OnceLock<String>,
    /// One fetch at a time until one succeeds, because attempts to connect time out one after the other.
    fetches: Semaphore,
}

impl LogArchive {
    /// Serves `LogPeerService/Copy`.
    pub async fn copy_from_peer(&self, request: PeerLogCopyRequest) -> Result<PeerLogCopyResponse, StatusError> {
        require_batch_size(request.logs.len())?;
        let is_valid = |log: &PeerLogCopy| {
            let has_name = !log.key.is_empty() || log.run.as_ref().is_some_and(|run| name::validate(run).is_ok());
            has_name && log.bytes <= UPLOAD_BYTES_MAX as u64
        };
        if let Some(position) = request.logs.iter().position(|log| !is_valid(log)) {
            return Err(status::bad_request(format!(
                "logs[{position}] needs a key or a valid run, and at most {UPLOAD_BYTES_MAX} bytes"
            )));
        }
        let store = self.store.as_ref().ok_or_else(|| status::service_unavailable("--log-archive is off"))?;
        let outcomes = if request.is_upload {
            let _writing = self.begin_write(store).await?;
            self.write_uploaded_copies(store, request.logs).await
        } else {
            Box::pin(self.fetch_copies(store, &request)).await?
        };
        let mut response = PeerLogCopyResponse::default();
        let mut keys = Vec::new();
        for (position, outcome) in (0..).zip(outcomes) {
            match outcome {
                Ok(key) => {
                    response.stored.push(position);
                    keys.push(key);
                }
                Err(error) => error.message().clone_into(&mut response.problem),
            }
        }
        store.sync(&keys).await.map_err(|error| self.failed(store, &error))?;
        Ok(response)
    }

    async fn fetch_copies(
        &self,
        store: &Store,
        request: &PeerLogCopyRequest,
    ) -> Result<Vec<Result<Key, StatusError>>, StatusError> {
        if !store.is_measured.load(Ordering::Relaxed) {
            return Err(status::service_unavailable("the size of its log archive is not known yet"));
        }
        let _receiving = self.gate.receiving.lock().await;
        self.handles.caches.consistent().await?;
        let _writing = self.begin_write(store).await?;
        let mut source = self.other_locations().await.concat();
        source.retain(|holder| holder.location == request.source);
        self.measure_files_floor(store).await;
        let batch = Batch {
            archive: self,
            store,
            source,
            reserved: AtomicU64::new(0),
            source_failure: OnceLock::new(),
            fetches: Semaphore::new(1),
        };
        let copies: Vec<_> = request.logs.iter().map(|log| batch.copy(log)).collect();
        let outcomes: Vec<_> = stream::iter(copies).buffered(COPIES_AT_ONCE).collect().await;
        self.metrics.bytes.set(store.bytes.load(Ordering::Relaxed).try_into().unwrap_or(i64::MAX));
        Ok(outcomes)
    }
}

impl Batch<'_> {
    async fn copy(&self, log: &PeerLogCopy) -> Result<Key, StatusError> {
        let Batch { archive, store, .. } = self;
        let failed = |error| archive.failed(store, &error);
        let key = match &log.run {
            Some(run) if log.key.is_empty() => {
                archive.job_prefix(&log.namespace_uid, &run.job_uid)?.join(name::object(run))
            }
            _ => archive.object_key(&log.key)?,
        };
        let archived_at = UNIX_EPOCH.checked_add(Duration::from_secs(log.archived_at));
        let size = store.head(&key).await.map_err(failed)?.map(|present| present.size);
        if size != Some(log.bytes) {
            let bytes = charge(log.bytes);
            let reserved = self.reserved.fetch_add(bytes, Ordering::Relaxed) + bytes;
            let copy = async {
                self.require_room(reserved)?;
                let offered = Bytes::from(self.fetch(log).await?);
                if size.is_some() && self.has_better(&key, &offered).await {
                    return Ok(());
                }
                store.write(&key, offered, archived_at).await.map_err(failed)
            };
            let copied = copy.await;
            self.reserved.fetch_sub(bytes, Ordering::Relaxed);
            copied?;
        }
        if let Some(archived_at) = archived_at {
            store.backdate(&key, archived_at).await.map_err(failed)?;
        }
        Ok(key)
    }

    /// Of two intact versions of a log, the larger is the later: a repeated upload adds an end reason, or the rest of the output.
    async fn has_better(&self, key: &Key, offered: &Bytes) -> bool {
        let Ok(Some(own)) = self.store.get(key, UPLOAD_BYTES_MAX as u64).await else { return false };
        let names = [name::last(key).to_owned()];
        object::is_intact(&names, &own).await
            && (own.len() > offered.len() || !object::is_intact(&names, offered).await)
    }

    async fn fetch(&self, log: &PeerLogCopy) -> Result<Vec<u8>, StatusError> {
        let _permit = self.fetches.acquire().await;
        if let Some(cause) = self.source_failure.get() {
            return Err(status::service_unavailable(cause.clone()));
        }
        let request = PeerLogFetchRequest {
            namespace_uid: log.namespace_uid.clone(),
            run: log.run.clone(),
            key: log.key.clone(),
        };
        let object =
            holders::ask(&self.archive.config, NAME, &self.source, |peers, url| peers.fetch(url, request.clone()));
        let object = object.await.inspect_err(|error| _ = self.source_failure.set(error.message().to_owned()))?;
        self.fetches.add_permits(1);
        let whole = object.filter(|object| object.len() as u64 == log.bytes);
        whole.ok_or_else(|| status::service_unavailable("a log was changed or deleted while it was copied"))
    }

    /// Stricter than for an upload: it stops before the retention would delete logs, or the server would refuse files.
    fn require_room(&self, bytes: u64) -> Result<(), StatusError> {
        let (config, with_margin) = (&self.archive.config, bytes + UPLOAD_BYTES_MAX as u64);
        if let Some(problem) = self.archive.disk_shortage(with_margin) {
            return Err(status::service_unavailable(problem));
        }
        if self.store.bytes.load(Ordering::Relaxed) + bytes > config.max_bytes {
            let name = &config.name;
            return Err(status::service_unavailable(format!(
                "the log archive of server {name} would exceed --log-archive-max-size"
            )));
        }
        Ok(())
    }
}
