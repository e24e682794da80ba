//! The whole archive as one server sees it: its own store, and those of the other servers.

use std::collections::HashMap;
use std::sync::Arc;

use api::status::{self, StatusError};
use apiserver_core::agents::Agents;
use apiserver_core::auth::Authorizer;
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::keys::LOG_ARCHIVES;
use apiserver_core::model::resource::{Target, pods};
use apiserver_core::storage::handles::Handles;
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, future};
use object_store::path::Path as Key;
use parking_lot::Mutex;
use proto::batch_v1::Job;
use proto::raftsman_v1::{LogRun, PeerLogFetchRequest, PeerLogListRequest, PeerLogListResponse};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::list_timeouts::ListTimeouts;
use super::metrics::Metrics;
use super::name;
use super::store::{self, Store};
use crate::blobs::holders::{self, Holder};
use crate::blobs::store::cluster_prefix;
use crate::blobs::{Config, Space};

pub(super) const NAME: &str = "the log archive";
/// Objects that are being fetched at once.
const FETCHES_MAX: usize = 32;
/// Memory for the compressed logs that are being read.
const READ_BYTES_MAX: usize = 256 << 20;

/// Stores, lists and reads the logs of Jobs.
pub struct LogArchive {
    pub(super) handles: Arc<Handles>,
    pub(super) authorizer: Authorizer,
    pub(super) agents: Arc<Agents>,
    pub(super) config: Config,
    /// The free space of this server's directory of files, which may be on the same disk.
    pub(super) files_space: Arc<dyn Fn() -> Option<Space> + Send + Sync>,
    pub(super) store: Option<Store>,
    pub(super) metrics: Metrics,
    pub(super) fetches: Semaphore,
    pub(super) read_bytes: Arc<Semaphore>,
    /// By URL, when a check of another server has failed.
    pub(super) unreachable: Mutex<HashMap<String, Instant>>,
    list_timeouts: Mutex<ListTimeouts>,
    pub(super) gate: super::handover::Gate,
}

impl LogArchive {
    pub fn new(
        handles: Arc<Handles>,
        authorizer: Authorizer,
        agents: Arc<Agents>,
        config: Config,
        files_space: impl Fn() -> Option<Space> + Send + Sync + 'static,
        metrics: &mut prometheus_client::registry::Registry,
    ) -> Arc<LogArchive> {
        Arc::new(LogArchive {
            handles,
            authorizer,
            agents,
            store: config.backend.clone().map(Store::new),
            config,
            files_space: Arc::new(files_space),
            metrics: Metrics::register(metrics),
            fetches: Semaphore::new(FETCHES_MAX),
            read_bytes: Arc::new(Semaphore::new(READ_BYTES_MAX)),
            unreachable: Mutex::default(),
            list_timeouts: Mutex::default(),
            gate: Default::default(),
        })
    }

    /// `None` for a bucket, or if the archive is off.
    pub fn directory(&self) -> Option<&std::path::Path> {
        self.store.as_ref()?.directory()
    }

    /// The free space of this server's directory; `None` if it has none.
    pub fn space(&self) -> Option<Space> {
        self.store.as_ref()?.space(|_| self.config.min_free_bytes)
    }

    /// The live Job, or what the history has of it, if the caller may get it.
    pub async fn find_job(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        name: &str,
        uid: &str,
    ) -> Result<Job, StatusError> {
        Ok(job_lookup::find(&self.handles, &self.authorizer, ctx, namespace, name, uid).await?.job)
    }

    /// Checks `get pods/log` for this Pod; for all Pods of the namespace if `name` is empty.
    pub fn authorize(&self, ctx: &RequestContext, namespace: &str, name: &str) -> Result<(), StatusError> {
        let permit = self.authorizer.permit_audited(ctx, "get", Target { resource: pods(), namespace, name }, "log")?;
        self.authorizer.require(&self.handles.caches, &ctx.identity, &permit, None)
    }

    pub(super) fn job_prefix(&self, namespace_uid: &str, job_uid: &str) -> Result<Key, StatusError> {
        if !name::is_uid(namespace_uid) || !name::is_uid(job_uid) {
            return Err(status::bad_request("invalid namespace UID or Job UID"));
        }
        Ok(cluster_prefix(&self.handles)?.join(namespace_uid).join(job_uid))
    }

    /// What users are told about a failure of this server's store. The cause goes to the server's log.
    pub(super) fn failed(&self, store: &Store, error: &store::Error) -> StatusError {
        store.report(NAME, &self.config.name, error)
    }

    /// The runs in this server's own store.
    pub async fn list_own(&self, request: &PeerLogListRequest) -> Result<PeerLogListResponse, StatusError> {
        let Some(store) = &self.store else { return Ok(PeerLogListResponse::default()) };
        let job = self.job_prefix(&request.namespace_uid, &request.job_uid)?;
        store.list(&job, request).await.map_err(|error| self.failed(store, &error))
    }

    /// The object of a run in this server's own store.
    pub async fn fetch_own(&self, namespace_uid: &str, run: &LogRun) -> Result<Option<Bytes>, StatusError> {
        let Some(store) = &self.store else { return Ok(None) };
        store
            .fetch(&self.job_prefix(namespace_uid, &run.job_uid)?, run)
            .await
            .map_err(|error| self.failed(store, &error))
    }

    /// A page from each directory or bucket. One that cannot be read yields a warning.
    pub(super) async fn list_stored(&self, request: &PeerLogListRequest) -> Vec<PeerLogListResponse> {
        let locations = self.locations_to_read().await;
        let others = locations.iter().map(|holders| {
            holders::ask(&self.config, NAME, holders, |peers, url| {
                let began = Instant::now();
                let limit = self.list_timeouts.lock().of(url, began);
                let page = tokio::time::timeout(limit, peers.list(url, request.clone()));
                Box::pin(async move {
                    let page = page.await.unwrap_or_else(|elapsed| Err(elapsed.into()));
                    match &page {
                        Ok(_) => self.list_timeouts.lock().succeeded(url),
                        Err(_) => self.list_timeouts.lock().failed(url, began, Instant::now()),
                    }
                    page
                })
            })
        });
        let (own, others) = tokio::join!(self.list_own(request), future::join_all(others));
        let warn =
            |error: StatusError| PeerLogListResponse { warnings: vec![error.message().into()], ..Default::default() };
        std::iter::once(own).chain(others).map(|page| page.unwrap_or_else(warn)).collect()
    }

    /// The object of a run. `None` only if every directory or bucket has been asked.
    pub(super) async fn fetch_stored(&self, namespace_uid: &str, run: &LogRun) -> Result<Option<Bytes>, StatusError> {
        let mut outcome = self.fetch_own(namespace_uid, run).await;
        if matches!(outcome, Ok(Some(_))) {
            return outcome;
        }
        let request = PeerLogFetchRequest { namespace_uid: namespace_uid.to_owned(), run: Some(run.clone()) };
        let locations = self.locations_to_read().await;
        let mut others: FuturesUnordered<_> = locations
            .iter()
            .map(|holders| holders::ask(&self.config, NAME, holders, |peers, url| peers.fetch(url, request.clone())))
            .collect();
        while let Some(fetched) = others.next().await {
            match fetched {
                Ok(Some(object)) => return Ok(Some(object.into())),
                Ok(None) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    async fn locations_to_read(&self) -> Vec<Vec<Holder>> {
        let mut locations = self.other_locations().await;
        locations.retain(|holders| !holders.iter().all(|holder| self.has_handed_over(holder)));
        locations
    }

    pub(super) async fn other_locations(&self) -> Vec<Vec<Holder>> {
        holders::others(&self.handles.caches, LOG_ARCHIVES, self.store.as_deref()).await
    }
}
