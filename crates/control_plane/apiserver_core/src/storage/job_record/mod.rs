//! The records of Jobs in the store, and an index of them in memory. The registry writes them; `history` serves and prunes them.
//!
//! ```text
//!  Commit that ends a Job --write--> store --watch--> feed --> Index: what filters and retention need, by namespace UID
//!                                      ^                         |
//!                                      +--- read only the matches
//! ```

mod feed;
pub mod index;
pub mod keys;
mod metrics;
pub mod retention;
pub mod write;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::status::{self, StatusError};
use api::time::Instant;
use parking_lot::{RwLock, RwLockReadGuard};
use prost::Message;
use proto::batch_v1::Job;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::raftsman_v1::JobRecord;
use tokio::sync::{Notify, watch};

pub use feed::feed;
use index::{Entry, Index};
pub use metrics::Metrics;
pub use retention::Config;
use retention::Limits;

use crate::storage::client::{self, Storage};

/// Operations in one Txn. etcd allows 128.
pub const BATCH: usize = 120;
/// How long a read waits for the index, which a server that has just started must load first.
const INDEX_TIMEOUT: Duration = Duration::from_secs(20);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(25);

/// A namespace UID, and an entry of that namespace.
pub type Located = (Arc<str>, Arc<Entry>);

/// One API server's view of the records.
pub struct Records {
    config: Config,
    storage: Arc<Storage>,
    index: RwLock<Index>,
    /// The store revision that the index has reached; 0 until it is loaded.
    revision: watch::Sender<i64>,
    /// Makes the feed ask the store for a progress notification.
    progress: Notify,
    /// Wakes the pruner when the size limit is exceeded.
    pub full: Notify,
    /// The store's quota in bytes; 0 while it is unknown.
    quota: AtomicU64,
    pub metrics: Metrics,
}

impl Records {
    /// An empty index, which [`feed`] fills.
    pub fn new(config: Config, storage: Arc<Storage>, metrics: Metrics) -> Self {
        Records {
            config,
            storage,
            index: RwLock::default(),
            revision: watch::Sender::new(0),
            progress: Notify::new(),
            full: Notify::new(),
            quota: AtomicU64::new(0),
            metrics,
        }
    }

    pub fn index(&self) -> RwLockReadGuard<'_, Index> {
        self.index.read()
    }

    pub fn limits(&self) -> Limits {
        self.config.limits(self.quota.load(Ordering::Relaxed))
    }

    /// The store's quota in bytes.
    pub fn store_quota(&self) -> u64 {
        Some(self.quota.load(Ordering::Relaxed)).filter(|quota| *quota > 0).unwrap_or(retention::DEFAULT_QUOTA)
    }

    pub fn set_quota(&self, bytes: u64) {
        self.quota.store(bytes, Ordering::Relaxed);
    }

    /// Records that ended before this time have expired. Reads ignore them, even if they are still stored.
    pub fn cutoff(&self, now: Instant) -> Instant {
        self.config.cutoff(now)
    }

    /// Whether an administrator has limited the age of records.
    pub fn has_retention(&self) -> bool {
        self.config.retention.is_some()
    }

    /// When the pruner next deletes expired records.
    pub fn is_expiry_due(&self, oldest: Instant, now: Instant) -> bool {
        self.config.is_expiry_due(oldest, now)
    }

    /// Waits until the index has every change up to `revision`.
    ///
    /// # Errors
    /// 503 if that takes too long.
    pub async fn reached(&self, revision: i64) -> Result<(), StatusError> {
        let mut current = self.revision.subscribe();
        let wait = async {
            while *current.borrow() < revision {
                self.progress.notify_one();
                // After a timeout, the store is asked again.
                tokio::time::timeout(PROGRESS_INTERVAL, current.wait_for(|now| *now >= revision)).await.ok();
            }
        };
        let behind = |_| status::service_unavailable("the API server is still loading the Job history; try again");
        tokio::time::timeout(INDEX_TIMEOUT, wait).await.map_err(behind)
    }

    /// The Job of this name with this UID or, if `uid` is empty, the newest one.
    pub fn entry(&self, namespace_uid: &str, name: &str, uid: &str, now: Instant) -> Option<Arc<Entry>> {
        let found = self.index().namespace(namespace_uid)?.find(name, uid).cloned();
        found.filter(|entry| entry.end >= self.cutoff(now))
    }

    /// Reads these records, without those that have been pruned meanwhile.
    ///
    /// # Errors
    /// The store's.
    pub async fn read(&self, entries: &[Located]) -> Result<Vec<JobRecord>, StatusError> {
        let mut records = Vec::with_capacity(entries.len());
        for batch in entries.chunks(BATCH) {
            let values =
                self.values(batch.iter().map(|(namespace, entry)| keys::record(namespace, &entry.uid))).await?;
            for value in values.into_iter().flatten() {
                records.push(JobRecord::decode(value).map_err(status::internal_error)?);
            }
        }
        Ok(records)
    }

    /// Reads one record, joined with its template.
    ///
    /// # Errors
    /// The store's.
    pub async fn read_whole(&self, namespace_uid: &str, entry: &Entry) -> Result<Option<JobRecord>, StatusError> {
        let template = entry.template.as_ref().map(|hash| keys::template(namespace_uid, hash));
        let keys = std::iter::once(keys::record(namespace_uid, &entry.uid)).chain(template);
        let mut values = self.values(keys).await?.into_iter();
        let Some(value) = values.next().flatten() else { return Ok(None) };
        let mut record = JobRecord::decode(value).map_err(status::internal_error)?;
        match values.next() {
            Some(Some(template)) => {
                let mut template = Job::decode(template).map_err(status::internal_error)?;
                if let Some(overflow) = template.status.take() {
                    api::job_record::overflow::restore(&mut record, overflow);
                }
                api::job_record::join(record.job.get_or_insert_default(), template);
            }
            // Only a change made directly in the store can cause this.
            Some(None) => record.cut.push(api::job_record::CUT_TEMPLATE.to_owned()),
            None => {}
        }
        Ok(Some(record))
    }

    /// At most [`BATCH`] templates. One that has been pruned is empty.
    ///
    /// # Errors
    /// The store's.
    pub async fn templates_by_hash(&self, namespace_uid: &str, hashes: &[Arc<str>]) -> Result<Vec<Job>, StatusError> {
        let values = self.values(hashes.iter().map(|hash| keys::template(namespace_uid, hash))).await?;
        values.into_iter().map(|value| Job::decode(value.unwrap_or_default()).map_err(status::internal_error)).collect()
    }

    /// The values of these keys at one revision.
    async fn values(&self, keys: impl Iterator<Item = String>) -> Result<Vec<Option<bytes::Bytes>>, StatusError> {
        let range = |key: String| Request::RequestRange(pb::RangeRequest { key: key.into(), ..Default::default() });
        let success = keys.map(|key| pb::RequestOp { request: Some(range(key)) }).collect();
        let txn = pb::TxnRequest { success, ..Default::default() }.encode_to_vec();
        let response = self.storage.txn(txn.into(), true).await.map_err(|status| client::unavailable(&status))?;
        let value = |operation: pb::ResponseOp| match operation.response {
            Some(Response::ResponseRange(mut range)) => range.kvs.pop().map(|kv| kv.value),
            _ => None,
        };
        Ok(response.responses.into_iter().map(value).collect())
    }
}
