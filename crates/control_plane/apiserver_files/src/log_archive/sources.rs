//! The whole archive as one server sees it: its own store, and those of the other servers.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::meta::Object as _;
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
use proto::raftsman_v1::{PeerLogFetchRequest, PeerLogListRequest, PeerLogListResponse};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::copies::{Copier, LogCopies};
use super::disk::FilesFloor;
use super::list_timeouts::ListTimeouts;
use super::metrics::Metrics;
use super::store::{self, Listing, Object, Store};
use super::{name, object};
use crate::blobs::holders::{self, Holder};
use crate::blobs::store::cluster_prefix;
use crate::blobs::{Config, Space};
use crate::files::Files;

pub(super) const NAME: &str = "the log archive";
/// Objects that are being fetched at once.
const FETCHES_MAX: usize = 32;
/// Memory for the compressed logs that are being read.
const READ_BYTES_MAX: usize = 256 << 20;
/// The damaged objects that one listing replaces, and how long it waits for that. The scrub finds the others.
const REPLACEMENTS_MAX: usize = 8;
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// What the other servers have of an object.
pub(super) enum Fetched {
    Intact(Bytes),
    Damaged(Bytes),
    Absent,
}

/// Stores, lists and reads the logs of Jobs.
pub struct LogArchive {
    /// For the readers of large logs, which outlive their calls.
    pub(super) this: Weak<LogArchive>,
    pub(super) handles: Arc<Handles>,
    pub(super) authorizer: Authorizer,
    pub(super) agents: Arc<Agents>,
    pub(super) config: Config,
    /// They may be on the same disk.
    pub(super) files: Arc<Files>,
    pub(super) files_floor: FilesFloor,
    pub(super) store: Option<Store>,
    pub(super) metrics: Metrics,
    pub(super) fetches: Semaphore,
    pub(super) read_bytes: Arc<Semaphore>,
    /// By URL, when a check of another server has failed.
    pub(super) unreachable: Mutex<HashMap<String, Instant>>,
    list_timeouts: Mutex<ListTimeouts>,
    pub(super) gate: super::handover::Gate,
    pub(super) copier: Copier,
}

impl LogArchive {
    pub fn new(
        handles: Arc<Handles>,
        authorizer: Authorizer,
        agents: Arc<Agents>,
        config: Config,
        files: Arc<Files>,
        metrics: &mut prometheus_client::registry::Registry,
    ) -> Arc<LogArchive> {
        Arc::new_cyclic(|this| LogArchive {
            this: this.clone(),
            handles,
            authorizer,
            agents,
            store: config.backend.clone().map(Store::new),
            config,
            files,
            files_floor: FilesFloor::default(),
            metrics: Metrics::register(metrics),
            fetches: Semaphore::new(FETCHES_MAX),
            read_bytes: Arc::new(Semaphore::new(READ_BYTES_MAX)),
            unreachable: Mutex::default(),
            list_timeouts: Mutex::default(),
            gate: Default::default(),
            copier: Copier::default(),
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

    /// The live Job, or what the history or its orphaned logs have of it, if the caller may get it.
    pub async fn find_job(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        name: &str,
        uid: &str,
    ) -> Result<Job, StatusError> {
        match job_lookup::find(&self.handles, &self.authorizer, ctx, namespace, name, uid).await {
            Err(error) if error.is_not_found() => self.orphaned_job(namespace, name, uid).ok_or(error),
            found => Ok(found?.job),
        }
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

    /// The object that another server names as NAMESPACE_UID/JOB_UID/NAME.
    pub(super) fn object_key(&self, in_cluster: &str) -> Result<Key, StatusError> {
        let key = Key::parse(format!("{}/{in_cluster}", cluster_prefix(&self.handles)?)).ok();
        key.filter(|key| name::of_log(key).is_some()).ok_or_else(|| status::bad_request("invalid key of a log"))
    }

    /// The keys that the requested object may have.
    fn keys_of(&self, request: &PeerLogFetchRequest) -> Result<Vec<Key>, StatusError> {
        if !request.key.is_empty() {
            return Ok(vec![self.object_key(&request.key)?]);
        }
        let run = request.run.clone().unwrap_or_default();
        name::validate(&run).map_err(|error| status::bad_request(error.to_string()))?;
        let job = self.job_prefix(&request.namespace_uid, &run.job_uid)?;
        Ok(name::candidates(&run).into_iter().map(|name| job.clone().join(name)).collect())
    }

    /// What users are told about a failure of this server's store. The cause goes to the server's log.
    pub(super) fn failed(&self, store: &Store, error: &store::Error) -> StatusError {
        store.report(NAME, &self.config.name, error)
    }

    /// The runs in this server's own store.
    pub async fn list_own(&self, request: &PeerLogListRequest) -> Result<PeerLogListResponse, StatusError> {
        let Some(store) = &self.store else { return Ok(PeerLogListResponse::default()) };
        let job = self.job_prefix(&request.namespace_uid, &request.job_uid)?;
        let failed = |error| self.failed(store, &error);
        let mut listing = store.list(&job, request).await.map_err(failed)?;
        if !listing.damaged.is_empty() {
            let damaged = &listing.damaged[..listing.damaged.len().min(REPLACEMENTS_MAX)];
            let replacements: Vec<_> = damaged.iter().map(|key| self.replace_damaged(store, key)).collect();
            let _ = tokio::time::timeout(REPLACEMENT_TIMEOUT, future::join_all(replacements)).await;
            listing = store.list(&job, request).await.map_err(failed)?;
        }
        let Listing { mut page, damaged } = listing;
        damaged.iter().for_each(|key| tracing::warn!(object = %key, "skipping a damaged archived log"));
        page.warnings.extend((!damaged.is_empty()).then(|| format!("{} archived log(s) are damaged", damaged.len())));
        Ok(page)
    }

    /// An object of this server's own store, as it is.
    pub async fn fetch_own(&self, request: &PeerLogFetchRequest) -> Result<Option<Bytes>, StatusError> {
        Ok(self.fetch_here(request).await?.map(|object| object.data))
    }

    async fn fetch_here(&self, request: &PeerLogFetchRequest) -> Result<Option<Object>, StatusError> {
        let keys = self.keys_of(request)?;
        let Some(store) = &self.store else { return Ok(None) };
        store.fetch(keys).await.map_err(|error| self.failed(store, &error))
    }

    /// A page of the Job's runs from each directory or bucket. One that cannot be read yields a warning, unless the others have
    /// copies of its logs.
    pub(super) async fn list_stored(&self, job: &Job, request: &PeerLogListRequest) -> Vec<PeerLogListResponse> {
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
        let own_location = match &self.store {
            Some(store) if own.is_err() => store.id().await.unwrap_or_default(),
            _ => "",
        };
        let mut pages = Vec::new();
        let mut failures = Vec::new();
        let others = locations.iter().map(|holders| holders[0].location.as_str()).zip(others);
        for (location, page) in std::iter::once((own_location, own)).chain(others) {
            match page {
                Ok(page) => pages.push(page),
                Err(error) => failures.push((location, error)),
            }
        }
        if let [(location, _)] = failures[..] {
            let created_at = job.created_at().unwrap_or_default().timestamp();
            let now = self.handles.now().timestamp();
            if LogCopies::cached(&self.handles.caches).is_dispensable(location, &request.namespace_uid, created_at, now)
            {
                return pages;
            }
        }
        let warnings = failures.into_iter().map(|(_, error)| error.message().to_owned()).collect();
        pages.push(PeerLogListResponse { warnings, ..PeerLogListResponse::default() });
        pages
    }

    /// An object, damaged only if no intact copy can be had. `None` only if every directory or bucket has been asked.
    pub(super) async fn fetch_stored(&self, request: &PeerLogFetchRequest) -> Result<Option<Bytes>, StatusError> {
        let own = self.fetch_here(request).await;
        if let (Ok(Some(Object { key, data })), Some(store)) = (&own, &self.store) {
            if object::is_intact(&[name::last(key).to_owned()], data).await {
                return Ok(Some(data.clone()));
            }
            if let Some(intact) = self.replace_damaged(store, key).await {
                return Ok(Some(intact));
            }
        }
        match (self.fetch_from_others(request).await, own) {
            (Ok(Fetched::Intact(data) | Fetched::Damaged(data)), _) => Ok(Some(data)),
            (_, Ok(Some(damaged))) => Ok(Some(damaged.data)),
            (Err(error), _) | (_, Err(error)) => Err(error),
            (Ok(Fetched::Absent), Ok(None)) => Ok(None),
        }
    }

    /// Fails if none has the object, and one has not responded.
    pub(super) async fn fetch_from_others(&self, request: &PeerLogFetchRequest) -> Result<Fetched, StatusError> {
        let names: Vec<String> = self.keys_of(request)?.iter().map(|key| name::last(key).to_owned()).collect();
        let locations = self.locations_to_read().await;
        let mut others: FuturesUnordered<_> = locations
            .iter()
            .map(|holders| holders::ask(&self.config, NAME, holders, |peers, url| peers.fetch(url, request.clone())))
            .collect();
        let mut outcome = Ok(Fetched::Absent);
        while let Some(fetched) = others.next().await {
            match fetched.map(|data| data.map(Bytes::from)) {
                Ok(Some(data)) => {
                    if object::is_intact(&names, &data).await {
                        return Ok(Fetched::Intact(data));
                    }
                    outcome = Ok(Fetched::Damaged(data));
                }
                Err(error) if matches!(outcome, Ok(Fetched::Absent)) => outcome = Err(error),
                Ok(None) | Err(_) => {}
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
