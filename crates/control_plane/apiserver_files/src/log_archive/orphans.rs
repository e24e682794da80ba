//! Finds the logs of Jobs that a restored snapshot lacks, and records them so that they stay and can be read.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use api::status::StatusError;
use api::time;
use apiserver_core::model::strategy;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::job_record::BATCH;
use apiserver_core::storage::records::{self, Transaction, Update};
use object_store::path::Path as Key;
use object_store::{ObjectMeta, ObjectStoreExt};
use proto::batch_v1::Job;
use proto::raftsman_v1::LogRun;

use super::sources::LogArchive;
use super::store::{self, Store};
use super::{expiry, name};
use crate::blobs::restored::{self, ORPHANED_LOGS, OrphanedLogs, Search};
use crate::blobs::store::cluster_prefix;

const RETRY_AFTER: Duration = Duration::from_secs(2);
/// The newest Jobs that one search records, and the number at which uploads add no more.
const JOBS_MAX: usize = 50_000;

/// The logs of one Job, and one of them whose header names it.
#[derive(Default)]
struct Found {
    logs: OrphanedLogs,
    example: Option<Key>,
}

/// Returns when this server has looked. Until then, the retention would take a forgotten namespace for a deleted one.
pub(super) async fn adopt(archive: &LogArchive, store: &Store) {
    let reconciler = Reconciler::new("find the logs that a restore has forgotten", RETRY_AFTER);
    reconciler.until_done(|| archive.adopt_orphans(store)).await;
}

/// Deletes the records of namespaces that are not among the `existing`, by UID.
pub(super) async fn forget_deleted(handles: &Handles, existing: &HashSet<String>) -> Result<(), StatusError> {
    let mut due = handles.caches.side.entries(ORPHANED_LOGS);
    due.retain(|(key, _)| !existing.contains(restored::split_logs_key(key).0));
    for batch in due.chunks(BATCH) {
        handles
            .records()
            .commit(batch.iter().fold(Transaction::default(), |write, (key, _)| write.delete(key)))
            .await?;
    }
    Ok(())
}

impl LogArchive {
    /// What stands for the latest such Job of this name, or for the one with this UID.
    pub(super) fn orphaned_job(&self, namespace: &str, name: &str, uid: &str) -> Option<Job> {
        let all = restored::orphaned_logs(&self.handles.caches, &self.handles.namespace_uid(namespace)?);
        let named = all.iter().filter(|record| record.value.job == name);
        let meant = named.filter(|record| uid.is_empty() || restored::split_logs_key(&record.key).1 == uid);
        let latest = meant.max_by_key(|record| record.value.time)?;
        Some(api::log_run::orphaned_job(namespace, name, restored::split_logs_key(&latest.key).1, self.handles.now()))
    }

    /// The UID of the namespace that has the run's log if a restore has forgotten its Job. `None` if none can have.
    pub(super) fn heir_of(&self, run: &LogRun) -> Option<String> {
        if !restored::may_have_forgotten(&self.handles, time::opt(&run.pod_created_at)) {
            return None;
        }
        self.handles.namespace_uid(restored::heir(&self.handles, &run.namespace)?)
    }

    /// Records a log of an unknown Job that was still on its node at a restore, and returns [its namespace](Self::heir_of).
    pub(super) async fn adopt_upload(&self, run: &LogRun, bytes: u64) -> Result<Option<String>, StatusError> {
        let Some(namespace_uid) = self.heir_of(run) else { return Ok(None) };
        let add = |old: Option<OrphanedLogs>| {
            if old.is_none() && self.handles.caches.side.values(ORPHANED_LOGS).len() >= JOBS_MAX {
                return Ok((Update::Keep, false));
            }
            let bytes = bytes + old.map_or(0, |old| old.bytes);
            let time = self.handles.now().timestamp_millis();
            Ok((Update::Put(OrphanedLogs { job: run.job.clone(), bytes, time }), true))
        };
        let is_recorded = self.handles.records().update(&restored::logs_key(&namespace_uid, &run.job_uid), add).await?;
        Ok(is_recorded.then_some(namespace_uid))
    }

    async fn adopt_orphans(&self, store: &Store) -> Result<(), StatusError> {
        let handles = &self.handles;
        let failed = |error| self.failed(store, &error);
        handles.caches.consistent().await?;
        let Some(search) = Search::due(handles, "logs", store.id().await.map_err(failed)?) else { return Ok(()) };
        let cluster = cluster_prefix(handles)?;
        let known = expiry::known_jobs(handles).await?;
        let mut unknown = Vec::new();
        let mut objects = store.logs(&cluster).await.map_err(failed)?;
        while let Some(object) = store.next(&mut objects).await.map_err(failed)? {
            if !known.contains(name::owners(name::in_cluster(&object.location)).1) {
                unknown.push(object);
            }
        }
        // Again, for the Jobs that were created during the listing.
        let known = expiry::known_jobs(handles).await?;
        unknown.retain(|object| !known.contains(name::owners(name::in_cluster(&object.location)).1));
        let namespaces = handles.caches.kind(strategy::namespaces()).view("", 0).objects;
        let existing: HashSet<String> = namespaces.iter().map(|namespace| namespace.uid()).collect();
        let mut jobs = BTreeMap::<String, Found>::new();
        for object in unknown {
            let key = rehome(store, &cluster, &object, &existing).await.map_err(failed)?;
            let (namespace_uid, job_uid) = name::owners(name::in_cluster(&key));
            let found = jobs.entry(restored::logs_key(namespace_uid, job_uid)).or_default();
            found.logs.bytes += object.size;
            found.logs.time = found.logs.time.max(object.last_modified.timestamp_millis());
            if name::digest_in(name::last(&key)).is_none() {
                found.example = Some(key);
            }
        }
        store.names.clear();
        let mut jobs: Vec<(String, Found)> = jobs.into_iter().collect();
        jobs.sort_by_key(|(_, found)| std::cmp::Reverse(found.logs.time));
        jobs.truncate(JOBS_MAX);
        for batch in jobs.chunks(BATCH) {
            self.record_orphans(store, batch).await?;
        }
        search.finish(handles).await
    }

    async fn record_orphans(&self, store: &Store, jobs: &[(String, Found)]) -> Result<(), StatusError> {
        let client = store.client().await.map_err(|error| self.failed(store, &error))?;
        let mut write = None;
        for (key, found) in jobs {
            let is_new = records::get::<OrphanedLogs>(&self.handles.caches, key)?.is_none();
            let Some(example) = found.example.clone().filter(|_| is_new) else { continue };
            let run = match store.header(&client, example).await {
                Ok(Some(run)) => run,
                Ok(None) | Err(store::Error::Damaged(_)) => continue,
                Err(error) => return Err(self.failed(store, &error)),
            };
            tracing::info!(namespace = run.namespace, job = run.job, "found logs that a restore had forgotten");
            let logs = OrphanedLogs { job: run.job, ..found.logs.clone() };
            write = Some(write.unwrap_or_else(Transaction::default).put(key, &logs));
        }
        let Some(write) = write else { return Ok(()) };
        self.handles.records().commit(write).await.map(drop)
    }
}

/// Moves a log whose namespace is unknown to the one that identifies the cluster, which only administrators can read.
async fn rehome(
    store: &Store,
    cluster: &Key,
    object: &ObjectMeta,
    existing: &HashSet<String>,
) -> Result<Key, store::Error> {
    let old = &object.location;
    let (namespace_uid, job_uid) = name::owners(name::in_cluster(old));
    if existing.contains(namespace_uid) {
        return Ok(old.clone());
    }
    let new = cluster.clone().join(cluster.as_ref()).join(job_uid).join(name::last(old));
    store.request(store.client().await?.rename(old, &new)).await?;
    Ok(new)
}
