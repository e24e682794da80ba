//! Deletes records: on request, when they expire, and with their namespace.
//!
//! An object that names an upload may be on its way into the store, so an upload goes in two steps:
//!
//! 1. Its record is rewritten as `Deleting`. Every write that has seen the earlier revision now conflicts, and is rejected.
//! 2. The users are searched again. Without any the record is deleted, and otherwise it is `Sealed` again.

use std::collections::BTreeSet;
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::model::bundle::{Bundle, Id, State, split_key};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::strategy;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::job_record::BATCH;
use apiserver_core::storage::records::{self, Record, Transaction};
use proto::raftsman_v1::{BundleIndex, DeleteFilesRequest};
use tokio::time::Instant;

use super::gangs::{Unmatched, attempt_of};
use super::kept::{is_surplus, is_unfinished, kept};
use super::retention::{self, Action};
use super::service::{Files, Namespace, SUBJECT, namespaces};
use super::sharing::heirs;
use super::uses::{Need, User, Uses};
use crate::blobs::restored::{self, OrphanedLogs};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// How often a request tries again because a record has changed.
pub(super) const ATTEMPTS: usize = 3;

pub(super) async fn run(files: &Files) {
    let interval = files.config.max_age.map_or(INTERVAL_MAX, |age| (age / 10).clamp(INTERVAL_MIN, INTERVAL_MAX));
    let changes = files.handles.caches.kind(strategy::namespaces()).subscribe();
    let mut reconciler = Reconciler::new("delete expired files", RETRY_AFTER).on_change(changes).resync(interval);
    files.started().await;
    let mut due = Instant::now();
    loop {
        let started = Instant::now();
        if reconciler.pass(files.sweep(started >= due)).await && started >= due {
            due = started + interval;
        }
    }
}

/// Why records are deleted, which decides whose needs prevent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Unused,
    Evicted,
    Forced,
}

/// The user that keeps `id` from being deleted.
fn blocker<'a>(uses: &'a Uses, id: &str, cause: Cause) -> Option<&'a User> {
    uses.users.get(id).filter(|user| match cause {
        Cause::Unused => true,
        Cause::Evicted => user.need >= Need::Retry,
        Cause::Forced => user.need == Need::Run,
    })
}

pub(super) fn deletion_of<T>(records: &[Record<T>]) -> Transaction {
    records.iter().fold(Transaction::default(), |all, it| all.require(&it.key, it.revision).delete(&it.key))
}

impl Files {
    /// Returns the bytes that were freed.
    pub async fn delete(&self, ctx: &RequestContext, request: &DeleteFilesRequest) -> Result<u64, StatusError> {
        let DeleteFilesRequest { namespace, id, force } = request;
        self.authorize(ctx, "delete", namespace, id)?;
        self.handles.caches.consistent().await?;
        let namespace = self.namespace(namespace)?;
        if let Some(job_uid) = id.strip_prefix(restored::LOGS_ID_PREFIX) {
            return self.give_up_logs(&restored::logs_key(&namespace.uid, job_uid), id).await;
        }
        let stored = || {
            Vec::from_iter(self.records(&namespace.uid, id).into_iter().filter(|it| Id::of_key(&it.key).group == id))
        };
        let mut records = stored();
        if records.is_empty() {
            return Err(status::not_found(SUBJECT, id));
        }
        let bytes = match self.freed(&namespace.uid, &records, &BundleIndex::default()).await {
            Ok(freed) => freed.iter().sum(),
            // Records can be deleted while the file store is down.
            Err(_) => records.iter().map(|record| record.value.charged()).sum(),
        };
        let cause = if *force { Cause::Forced } else { Cause::Unused };
        for _ in 0..ATTEMPTS {
            if let Some(User { name, need }) = blocker(&Uses::find(&self.handles, &namespace).await?, id, cause) {
                let cause = match *need < Need::Run {
                    true => format!("a retry of {name} would need it; use --force to delete it anyway"),
                    false => format!("{name} uses it; delete that first, or wait until it has finished"),
                };
                return Err(status::conflict(SUBJECT, id, &cause));
            }
            self.delete_records(&namespace, records, cause).await?;
            records = stored();
            if records.is_empty() {
                return Ok(bytes);
            }
        }
        Err(status::conflict(SUBJECT, id, "it is being written; try again"))
    }

    /// Orphaned logs then cannot be read, and expire like those of any Job without a record.
    async fn give_up_logs(&self, key: &str, id: &str) -> Result<u64, StatusError> {
        let found = records::get::<OrphanedLogs>(&self.handles.caches, key)?;
        let found = found.ok_or_else(|| status::not_found(SUBJECT, id))?;
        self.erase(std::slice::from_ref(&found)).await.map(|()| found.value.bytes)
    }

    /// Deletes records, unless they have changed or an object has begun to name them.
    pub(super) async fn delete_records(
        &self,
        namespace: &Namespace,
        records: Vec<Record<Bundle>>,
        cause: Cause,
    ) -> Result<(), StatusError> {
        let (mut due, mut marked) = (Vec::new(), Vec::new());
        for record in records {
            match record.value.state {
                State::Sealed if Id::of_key(&record.key).is_upload() => {
                    marked.extend(
                        self.rewrite(&record, Bundle { state: State::Deleting, ..record.value.clone() }).await?,
                    );
                }
                State::Deleting => marked.push(record),
                _ => due.push(record),
            }
        }
        if !marked.is_empty() {
            self.handles.caches.consistent().await?;
            let uses = Uses::find(&self.handles, namespace).await?;
            for record in marked {
                match blocker(&uses, Id::of_key(&record.key).group, cause) {
                    Some(_) => self.mark(&record, None).await?,
                    None => due.push(record),
                }
            }
        }
        match cause {
            _ if due.is_empty() => return Ok(()),
            Cause::Evicted => self.erase_evicted(namespace, &due).await?,
            Cause::Unused | Cause::Forced => self.erase(&due).await?,
        }
        // Other bundles are now charged for what they shared with these. The mirror repeats and reports a failure.
        Box::pin(self.recount(&namespace.uid)).await.ok();
        Ok(())
    }

    /// In milliseconds, if an administrator has set it.
    pub(super) fn retention(&self) -> Option<i64> {
        self.config.max_age.map(|age| i64::try_from(age.as_millis()).unwrap_or(i64::MAX))
    }

    async fn mark(&self, upload: &Record<Bundle>, unused_since: Option<i64>) -> Result<(), StatusError> {
        self.rewrite(upload, Bundle { state: State::Sealed, unused_since, ..upload.value.clone() }).await.map(drop)
    }

    pub(super) async fn erase<T>(&self, records: &[Record<T>]) -> Result<(), StatusError> {
        for batch in records.chunks(BATCH) {
            self.handles.records().commit(deletion_of(batch)).await?;
        }
        Ok(())
    }

    /// The records of the task that `id` belongs to, and what counts for its gang.
    fn task_records(&self, namespace_uid: &str, id: &Id<'_>) -> (Vec<Record<Bundle>>, Unmatched) {
        let task = self.records(namespace_uid, &api::files::result_bundle(id.group, id.index, ""));
        let is_rank = task.iter().any(|record| attempt_of(record).is_some());
        let of_gang = is_rank.then(|| Unmatched::among(&self.records(namespace_uid, &format!("{}/", id.group))));
        (task, of_gang.unwrap_or_default())
    }

    /// Deletes the checkpoints that the task of the record at `key` does not keep.
    pub(super) async fn erase_surplus(&self, key: &str) -> Result<(), StatusError> {
        let (task, unmatched) = self.task_records(split_key(key).0, &Id::of_key(key));
        let kept = kept(&task, &unmatched);
        let surplus = Vec::from_iter(task.iter().filter(|record| is_surplus(record, &task, &kept)).cloned());
        self.erase(&surplus).await?;
        // A recount reads the whole namespace, so it is left to the mirror.
        let heirs = heirs(&task, &surplus);
        if !heirs.is_empty() {
            self.rewrite_all(&heirs).await?;
            self.ledger.request_recount(split_key(key).0);
        }
        Ok(())
    }

    /// Frees the room of the checkpoints that a task began before `id` and never finished.
    pub(super) async fn erase_abandoned(&self, namespace: &Namespace, id: &str) -> Result<(), StatusError> {
        let id = Id::parse(id);
        let (task, unmatched) = self.task_records(&namespace.uid, &id);
        let kept = kept(&task, &unmatched);
        let abandoned = task.iter().filter(|record| is_unfinished(record, &kept) && Id::of_key(&record.key) != id);
        self.delete_records(namespace, abandoned.cloned().collect(), Cause::Unused).await
    }

    /// Deletes the records of deleted namespaces and, if `is_expiry_due`, those that have expired.
    async fn sweep(&self, is_expiry_due: bool) -> Result<(), StatusError> {
        if is_expiry_due {
            self.prune_notices(None).await?;
        }
        let mut with_files: BTreeSet<String> =
            self.handles.caches.side.files.borrow().namespaces.keys().cloned().collect();
        if with_files.is_empty() {
            return Ok(());
        }
        self.handles.caches.consistent().await?;
        for namespace in namespaces(&self.handles) {
            if with_files.remove(&namespace.uid) && is_expiry_due {
                self.expire(&namespace).await?;
            }
        }
        for deleted in with_files {
            self.erase(&self.records(&deleted, "")).await?;
        }
        Ok(())
    }

    async fn expire(&self, namespace: &Namespace) -> Result<(), StatusError> {
        // The records first: one that is counted meanwhile then has another revision, and is not deleted.
        let records = self.records(&namespace.uid, "");
        let uses = Uses::find(&self.handles, namespace).await?;
        let mut due = Vec::new();
        for (record, action) in retention::expire(&records, &uses, self.retention(), self.now()) {
            match action {
                Action::Delete => due.push(record.clone()),
                Action::Mark(unused_since) => self.mark(record, unused_since).await?,
            }
        }
        self.delete_records(namespace, due, Cause::Unused).await
    }
}
