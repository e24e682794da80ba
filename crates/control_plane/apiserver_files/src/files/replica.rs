//! This server's copy of a bundle: what it lacks, and how it gets that from other servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::model::bundle::{Bundle, PREFIX, split_key};
use apiserver_core::model::keys::FILE_STORES;
use apiserver_core::storage::records::{self, Record};
use futures::StreamExt;
use futures::stream::{self, FuturesUnordered};
use prost::Message;
use proto::raftsman_v1::{BundleChunk, BundleIndex, PeerFileFetchRequest, PeerReplicateRequest};
use tokio::time::Instant;

use super::copies;
use super::objects::{self, INDEX, Objects};
use super::service::Files;
use crate::blobs::holders::{self, Holder};

/// No fetch starts later in a call of Replicate, so that Seal responds within its caller's timeout.
const REPLICATE_TIME: Duration = Duration::from_secs(2);
const FETCHES_AT_ONCE: usize = 4;
const INDEXES_CACHED: usize = 64;
const STORE_NAME: &str = "the file store";

/// The state of this server's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Copied {
    Complete,
    /// The time was up.
    Unfinished,
    /// Every server has responded, and one object is nowhere.
    Lost,
}

pub(super) fn object_name(chunk: &BundleChunk) -> String {
    hex::encode(&chunk.sha256)
}

pub(super) fn chunk_at(index: &BundleIndex, position: u32) -> Result<BundleChunk, StatusError> {
    let chunk = index.chunks.get(position as usize).cloned();
    chunk.ok_or_else(|| {
        status::bad_request(format!("chunk {position} does not exist: the bundle has {}", index.chunks.len()))
    })
}

/// Another attempt can help unless all other servers are full.
fn no_second_copy(failures: &[StatusError]) -> StatusError {
    let mut causes: Vec<&str> = failures.iter().map(StatusError::message).collect();
    causes.sort_unstable();
    let message = format!("files need a second copy: {}", causes.join("; "));
    if failures.iter().all(|failure| failure.reason() == api::files::FULL) {
        status::failure(403, api::files::FULL, message)
    } else {
        status::service_unavailable(message)
    }
}

impl Files {
    /// The chunks that this server lacks after linking those of other bundles: the first position of each, by object name.
    /// `None`: it lacks the index.
    pub(super) async fn missing(
        &self,
        namespace_uid: &str,
        bundle: &Bundle,
        index: &BundleIndex,
    ) -> Result<Option<BTreeMap<String, u32>>, StatusError> {
        let objects = self.own_objects()?;
        let present = Box::pin(objects.locate(&bundle.directory)).await?;
        if !present.contains_key(INDEX) {
            return Ok(None);
        }
        let mut missing = BTreeMap::new();
        for (name, position) in index.chunks.iter().map(object_name).zip(0..) {
            if !present.contains_key(&name) {
                missing.entry(name).or_insert(position);
            }
        }
        // A chunk that was lost to damage is just as damaged in the base, because they were one file.
        if missing.is_empty() || bundle.lost {
            return Ok(Some(missing));
        }
        for base in &bundle.bases {
            let shared = objects.names(base).await?.into_iter().filter(|name| missing.contains_key(name)).collect();
            for name in objects.link(base, &bundle.directory, shared).await? {
                missing.remove(&name);
            }
        }
        for (source, names) in self.sources(namespace_uid, index) {
            let shared = names.into_iter().filter(|name| missing.contains_key(name)).collect();
            for name in Box::pin(objects.link_intact(&source.value.directory, &bundle.directory, shared)).await? {
                missing.remove(&name);
            }
        }
        Ok(Some(missing))
    }

    /// For each other directory or bucket, the servers that can read it.
    pub(super) async fn other_locations(&self) -> Vec<Vec<Holder>> {
        holders::others(&self.handles.caches, FILE_STORES, self.objects.as_ref().map(|objects| &objects.store)).await
    }

    /// An object from this server, or else from another. `None` only if all have responded.
    pub(super) async fn object(&self, directory: &str, name: &str) -> Result<Option<Vec<u8>>, StatusError> {
        let Some(objects) = &self.objects else { return self.fetch(directory, name, None).await };
        let own = objects.get(directory, name).await;
        if matches!(own, Ok(Some(_))) {
            return own;
        }
        let Some(data) = self.fetch(directory, name, None).await? else { return own };
        // The reader gets its data even if this copy cannot be repaired now.
        objects.put(directory, name, data.clone()).await.ok();
        Ok(Some(data))
    }

    /// The index of a bundle, from memory or else from `load`.
    pub(super) async fn index(
        &self,
        bundle: &Bundle,
        load: impl Future<Output = Result<Option<Vec<u8>>, StatusError>>,
    ) -> Result<Option<Arc<BundleIndex>>, StatusError> {
        if let Some(index) = self.indexes.lock().get(&bundle.directory) {
            return Ok(Some(index.clone()));
        }
        let index = load.await?.and_then(|data| BundleIndex::decode(&data[..]).ok());
        let Some(index) = index.filter(|index| bundle::chunk::digest(index) == bundle.digest) else { return Ok(None) };
        let mut cached = self.indexes.lock();
        if cached.len() >= INDEXES_CACHED {
            cached.clear();
        }
        Ok(Some(cached.entry(bundle.directory.clone()).or_insert(Arc::new(index)).clone()))
    }

    async fn fetch(&self, directory: &str, name: &str, source: Option<&str>) -> Result<Option<Vec<u8>>, StatusError> {
        let request = PeerFileFetchRequest { directory: directory.to_owned(), object: name.to_owned() };
        let first = source.map_or_else(|| self.last_source.lock().clone(), str::to_owned);
        let mut locations = self.other_locations().await;
        locations.sort_by_key(|holders| holders.iter().all(|holder| holder.name != first));
        let mut outcome = Ok(None);
        for holders in &locations {
            let object =
                holders::ask(&self.config, STORE_NAME, holders, |peers, url| peers.fetch_file(url, request.clone()));
            match object.await.map(|object| objects::unframe(name, object)) {
                Ok(Some(data)) => {
                    self.last_source.lock().clone_from(&holders[0].name);
                    return Ok(Some(data));
                }
                Ok(None) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Fetches what this server lacks of a bundle, preferably from `source`, and starts no fetch after `until`.
    pub(super) async fn copy(
        &self,
        objects: &Objects,
        record: &Record<Bundle>,
        source: Option<&str>,
        until: Option<Instant>,
    ) -> Result<Copied, StatusError> {
        let (bundle, namespace_uid) = (&record.value, split_key(&record.key).0);
        let directory = bundle.directory.as_str();
        let copy_one = |name: String, is_first: bool| async move {
            if !is_first && until.is_some_and(|until| Instant::now() > until) {
                return Ok(Copied::Unfinished);
            }
            objects.require_space(0)?;
            let Some(data) = self.fetch(directory, &name, source).await? else { return Ok(Copied::Lost) };
            objects.put(directory, &name, data).await.map(|()| Copied::Complete)
        };
        if objects.get(directory, INDEX).await?.is_none() && copy_one(INDEX.to_owned(), true).await? == Copied::Lost {
            return Ok(Copied::Lost);
        }
        let Some(index) = self.index(bundle, objects.get(directory, INDEX)).await? else { return Ok(Copied::Lost) };
        let Some(missing) = self.missing(namespace_uid, bundle, &index).await? else { return Ok(Copied::Unfinished) };
        let copies = missing.into_keys().enumerate().map(|(nth, name)| copy_one(name, nth == 0));
        let (mut copies, mut worst) = (stream::iter(copies).buffer_unordered(FETCHES_AT_ONCE), Copied::Complete);
        while let Some(copied) = copies.next().await {
            worst = worst.max(copied?);
        }
        Ok(worst)
    }

    /// Has the other servers copy a bundle that this one has whole. Returns its `copies` once it is durable.
    pub(super) async fn replicate(
        &self,
        objects: &Objects,
        record: &Record<Bundle>,
    ) -> Result<Option<Vec<String>>, StatusError> {
        objects.sync(&record.value.directory).await?;
        let locations = self.other_locations().await;
        let own = objects.tag().await?;
        if locations.is_empty() || objects.is_bucket() {
            return Ok(Some(vec![own]));
        }
        let request = &PeerReplicateRequest {
            key: record.key.clone(),
            revision: record.revision,
            source: self.config.name.clone(),
        };
        let mut calls = FuturesUnordered::new();
        for holders in &locations {
            let call = holders::ask(&self.config, STORE_NAME, holders, move |peers, url| {
                peers.replicate(url, request.clone())
            });
            calls.push(async move { (holders, call.await) });
        }
        let mut failures = Vec::new();
        while let Some((holders, outcome)) = calls.next().await {
            match outcome {
                Ok(is_complete) => return Ok(is_complete.then(|| vec![own, copies::tag(&holders[0].location)])),
                Err(failure) => failures.push(failure),
            }
        }
        Err(no_second_copy(&failures))
    }

    /// For another server: an object with its checksum, or nothing.
    pub async fn serve_fetch(&self, request: &PeerFileFetchRequest) -> Result<Vec<u8>, StatusError> {
        let data = self.own_objects()?.get(&request.directory, &request.object).await?;
        Ok(data.map(|data| objects::frame(&request.object, data)).unwrap_or_default())
    }

    /// For another server: copies a bundle for a while. Returns whether the copy is whole and durable.
    pub async fn serve_replicate(&self, request: &PeerReplicateRequest) -> Result<bool, StatusError> {
        let (objects, caches) = (self.own_objects()?, &self.handles.caches);
        caches.reached(request.revision).await?;
        let record = records::get::<Bundle>(caches, &request.key)?.filter(|record| record.key.starts_with(PREFIX));
        let record = record.ok_or_else(|| status::failure(404, "NotFound", "the bundle has been deleted"))?;
        let copied = self.copy(objects, &record, Some(&request.source), Some(Instant::now() + REPLICATE_TIME)).await;
        match self.relieve(record.value.charged(), copied).await? {
            Copied::Complete => objects.sync(&record.value.directory).await.map(|()| true),
            Copied::Unfinished => Ok(false),
            Copied::Lost => Err(status::service_unavailable("no server has provided all of the bundle")),
        }
    }

    pub(super) fn own_objects(&self) -> Result<&Objects, StatusError> {
        let name = &self.config.name;
        self.objects
            .as_ref()
            .ok_or_else(|| status::service_unavailable(format!("server {name} stores no files; use another one")))
    }
}
