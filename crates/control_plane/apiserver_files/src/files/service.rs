//! The state that the parts of the file service share, and its records.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::status::{self, StatusError, Subject};
use apiserver_core::auth::{Authorizer, OWN_GROUP};
use apiserver_core::model::bundle::{self, Bundle};
use apiserver_core::model::strategy;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::job_record::BATCH;
use apiserver_core::storage::records::{self, Record, Transaction};
use parking_lot::Mutex;
use proto::core_v1::Event;
use proto::raftsman_v1::BundleIndex;
use tokio::sync::broadcast;

use super::disk::SharedDisk;
use super::ledger::Ledger;
use super::metrics::Metrics;
use super::objects::Objects;
use super::searches::Searches;
use crate::blobs::Config;
use crate::blobs::store::cluster_prefix;

pub(super) const SUBJECT: Subject<'static> = Subject { group: OWN_GROUP, resource: api::files::RESOURCE };
/// One eviction can take the results of very many small Jobs.
const EVENTS_QUEUED: usize = 4096;

/// Stores, lists, reads and deletes uploads and results.
pub struct Files {
    pub(super) handles: Arc<Handles>,
    pub(super) authorizer: Authorizer,
    pub(super) config: Config,
    /// `None`: this server stores no files, but reads those of others.
    pub(super) objects: Option<Objects>,
    pub(super) metrics: Metrics,
    /// Recently used indexes, by directory.
    pub(super) indexes: Mutex<BTreeMap<String, Arc<BundleIndex>>>,
    /// The server that last had an object. It is asked first, so that one that hangs delays few requests.
    pub(super) last_source: Mutex<String>,
    /// Held while room is made, so that concurrent requests do not each delete for the same shortage.
    pub(super) evicting: tokio::sync::Mutex<()>,
    pub(super) ledger: Ledger,
    pub(crate) disk: SharedDisk,
    pub(super) searches: Searches,
    /// Whether this server has looked for the checkpoints that a restore has forgotten.
    pub(super) is_recovered: tokio::sync::watch::Sender<bool>,
    pub(super) events: broadcast::Sender<Event>,
    /// Half of the CPUs, so that hashing chunks leaves time for Raft and Leases.
    cpus: tokio::sync::Semaphore,
}

/// A namespace that exists.
#[derive(Clone, Debug)]
pub(super) struct Namespace {
    pub name: String,
    pub uid: String,
}

impl Files {
    pub fn new(
        handles: Arc<Handles>,
        authorizer: Authorizer,
        config: Config,
        metrics: &mut prometheus_client::registry::Registry,
    ) -> Arc<Files> {
        Arc::new(Files {
            objects: Objects::new(handles.clone(), &config),
            handles,
            authorizer,
            config,
            metrics: Metrics::register(metrics),
            indexes: Mutex::default(),
            last_source: Mutex::default(),
            evicting: tokio::sync::Mutex::default(),
            ledger: Ledger::default(),
            disk: SharedDisk::default(),
            searches: Searches::default(),
            is_recovered: tokio::sync::watch::Sender::new(false),
            events: broadcast::Sender::new(EVENTS_QUEUED),
            cpus: tokio::sync::Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2)),
        })
    }

    /// The Events that the caller is to create. Only the registry can write objects.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.events.subscribe()
    }

    /// Compresses or hashes outside the runtime's workers.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, StatusError> {
        let _cpu = self.cpus.acquire().await;
        threads::blocking(work).await.map_err(status::internal_error)
    }

    /// Returns when the cache has the cluster's identity.
    pub(super) async fn started(&self) {
        let mut changes = self.handles.caches.subscribe();
        while cluster_prefix(&self.handles).is_err() && changes.changed().await.is_ok() {}
    }

    /// Unix milliseconds.
    pub(super) fn now(&self) -> i64 {
        self.handles.now().timestamp_millis()
    }

    pub(super) fn namespace(&self, name: &str) -> Result<Namespace, StatusError> {
        let uid =
            self.handles.namespace_uid(name).ok_or_else(|| status::not_found(strategy::namespaces().info, name))?;
        Ok(Namespace { name: name.to_owned(), uid })
    }

    pub(super) fn record(&self, namespace: &str, id: &str) -> Result<Option<Record<Bundle>>, StatusError> {
        records::get(&self.handles.caches, &bundle::key(&self.namespace(namespace)?.uid, id))
    }

    /// The records whose IDs start with `prefix`. There may be very many.
    pub(super) fn records(&self, namespace_uid: &str, prefix: &str) -> Vec<Record<Bundle>> {
        threads::in_place(|| records::list(&self.handles.caches, &bundle::key(namespace_uid, prefix)))
    }

    /// Replaces a record unless it has changed. Returns the new one.
    pub(super) async fn rewrite(
        &self,
        old: &Record<Bundle>,
        value: Bundle,
    ) -> Result<Option<Record<Bundle>>, StatusError> {
        let write = Transaction::default().require(&old.key, old.revision).put(&old.key, &value);
        Ok(self.handles.records().commit(write).await?.map(|revision| Record { key: old.key.clone(), value, revision }))
    }

    /// Writes changed records in batches. Returns false if a batch was skipped, because a revision is outdated.
    pub(super) async fn rewrite_all(&self, changed: &[Record<Bundle>]) -> Result<bool, StatusError> {
        let mut is_done = true;
        for batch in changed.chunks(BATCH) {
            let add = |all: Transaction, it: &Record<Bundle>| all.require(&it.key, it.revision).put(&it.key, &it.value);
            let write = batch.iter().fold(Transaction::default(), add);
            is_done &= self.handles.records().commit(write).await?.is_some();
        }
        Ok(is_done)
    }

    /// The record of the bundle in `directory`, unless that has been deleted or replaced.
    pub(super) fn current(&self, key: &str, directory: &str) -> Option<Record<Bundle>> {
        records::get::<Bundle>(&self.handles.caches, key).ok()?.filter(|record| record.value.directory == directory)
    }

    /// Looks in the cache. An error is final only on a cache that is as new as the store.
    pub(super) async fn lookup<T>(&self, look: impl Fn() -> Result<T, StatusError>) -> Result<T, StatusError> {
        if let Ok(found) = look() {
            return Ok(found);
        }
        self.handles.caches.consistent().await?;
        look()
    }
}

/// All namespaces in the cache.
pub(super) fn namespaces(handles: &Handles) -> Vec<Namespace> {
    let all = handles.caches.kind(strategy::namespaces()).view("", 0).objects;
    all.iter().map(|namespace| Namespace { name: namespace.name().to_owned(), uid: namespace.uid() }).collect()
}
