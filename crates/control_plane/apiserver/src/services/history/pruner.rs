//! Deletes records that have expired, exceed the size limit or have lost their namespace, and then unused templates.
//!
//! Every API server prunes. They decide alike, and deleting a record twice does no harm, so there is no leader to wait for.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api::status::{self, StatusError};
use api::time::Instant;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::client::{health, unavailable};
use apiserver_core::storage::job_record::index::{Collection, Namespace};
use apiserver_core::storage::job_record::retention::{Candidate, over_size};
use apiserver_core::storage::job_record::{BATCH, Located, keys};
use bytes::Bytes;
use prost::Message;
use proto::batch_v1::CronJob;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;

use crate::registry::Registry;

/// The time between two checks whether anything is due.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time between two reads of the store's quota, and between two searches for the oldest record.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
const AGE: &str = "age";

/// Runs until it is aborted.
pub(crate) async fn prune(registry: Arc<Registry>) {
    let records = &registry.history;
    let mut scanned: Option<tokio::time::Instant> = None;
    let mut reconciler = Reconciler::new("prune the Job history", INTERVAL);
    loop {
        let scans = scanned.is_none_or(|at| at.elapsed() >= SCAN_INTERVAL);
        if scans && let Some(quota) = health::quota(registry.committer.storage()).await {
            records.set_quota(quota);
            scanned = Some(tokio::time::Instant::now());
        }
        records.metrics.limit(records.limits().size);
        if is_due(&registry, scans) {
            reconciler.attempt(pass(&registry)).await;
        }
        tokio::time::timeout(INTERVAL, records.full.notified()).await.ok();
    }
}

/// With `scans`, it also looks at every record and template.
fn is_due(registry: &Registry, scans: bool) -> bool {
    let (records, now) = (&registry.history, registry.now());
    let index = records.index();
    let has_garbage = |namespace: &Namespace| {
        namespace.templates.values().any(|template| template.collection().is_some())
            || namespace.records.values().any(|entry| records.is_expiry_due(entry.end, now))
    };
    registry.caches.ready()
        && (index.bytes > records.limits().size
            || index.namespaces.iter().any(|(uid, one)| is_deleted(registry, uid, one) || (scans && has_garbage(one))))
}

fn is_deleted(registry: &Registry, uid: &str, namespace: &Namespace) -> bool {
    registry.namespace_uid(&namespace.name).is_none_or(|current| current != uid)
}

#[tracing::instrument(skip_all)]
async fn pass(registry: &Arc<Registry>) -> Result<(), StatusError> {
    // A namespace that the index has now, and a later read of the store lacks, has been deleted.
    let known: HashSet<Arc<str>> = registry.history.index().namespaces.keys().cloned().collect();
    super::catch_up(registry).await?;
    let planner = registry.clone();
    let plan = threads::blocking(move || plan(&planner, &known, planner.now()));
    let mut postponed = Ok(());
    for (reason, records) in plan.await.map_err(status::internal_error)? {
        for batch in records.chunks(BATCH) {
            let noted = apiserver_files::files::keep_outcomes(registry, batch).await;
            // Under an alarm nothing can be noted, and the size limit must hold all the same.
            if noted.is_err() && reason == AGE {
                postponed = noted;
                break;
            }
            let keys = batch.iter().map(|(namespace, entry)| keys::record(namespace, &entry.uid));
            let response = send(registry, keys.map(|key| delete(key.into()))).await?;
            let is_deleted = |one: &&pb::ResponseOp| matches!(&one.response, Some(Response::ResponseDeleteRange(range)) if range.deleted > 0);
            registry.history.metrics.pruned(reason, response.responses.iter().filter(is_deleted).count());
        }
    }
    for step in [Collection::Rewrite, Collection::Delete] {
        super::catch_up(registry).await?;
        // A nested Txn has an operation of its own.
        for batch in collect_templates(registry, step).chunks(BATCH - 1) {
            send(registry, batch.iter().cloned()).await?;
        }
    }
    super::catch_up(registry).await.and(postponed)
}

/// The records to delete, by reason.
fn plan(registry: &Registry, known: &HashSet<Arc<str>>, now: Instant) -> [(&'static str, Vec<Located>); 3] {
    let (records, mut orphans, mut expired, mut rest) = (&registry.history, Vec::new(), Vec::new(), Vec::new());
    let (index, cutoff, limit) = (records.index(), records.cutoff(now), records.limits().size);
    for (uid, namespace) in &index.namespaces {
        let is_orphan = known.contains(uid) && is_deleted(registry, uid, namespace);
        let exists = |name: &&str| {
            registry.cached(Target { resource: resource_of::<CronJob>(), namespace: &namespace.name, name }).is_some()
        };
        let cron_jobs: HashSet<&str> = namespace.runs.keys().map(|name| &**name).filter(exists).collect();
        for entry in namespace.records.values() {
            let template = entry.template.as_ref().and_then(|hash| namespace.templates.get(hash));
            let share = template.map_or(0, |template| template.bytes.div_ceil(template.references.max(1)));
            let list = match (is_orphan, entry.end < cutoff) {
                (true, _) => &mut orphans,
                (false, true) => &mut expired,
                (false, false) => &mut rest,
            };
            list.push(Candidate {
                namespace: uid.clone(),
                entry: entry.clone(),
                bytes: u64::from(entry.bytes) + u64::from(share),
                has_cron_job: cron_jobs.contains(&*entry.cron_job),
            });
        }
    }
    drop(index);
    // A tenth more than necessary, so that the next pass is not due at once.
    let is_full = rest.iter().map(|record| record.bytes).sum::<u64>() > limit;
    let excess = if is_full { over_size(rest, limit - limit / 10) } else { Vec::new() };
    [("namespace", orphans), (AGE, expired), ("size", excess)].map(|(reason, list)| {
        // The most expendable first, in case the pass is interrupted.
        (reason, list.iter().rev().map(|record| (record.namespace.clone(), record.entry.clone())).collect())
    })
}

/// One conditional operation for each unused template that is due for this step.
fn collect_templates(registry: &Registry, step: Collection) -> Vec<Request> {
    let index = registry.history.index();
    let mut operations = Vec::new();
    for (uid, namespace) in &index.namespaces {
        for (hash, template) in namespace.templates.iter().filter(|(_, one)| one.collection() == Some(step)) {
            let key = Bytes::from(keys::template(uid, hash));
            let unchanged = pb::Compare {
                result: CompareResult::Equal.into(),
                target: CompareTarget::Mod.into(),
                key: key.clone(),
                target_union: Some(TargetUnion::ModRevision(template.revision)),
                ..Default::default()
            };
            let request = match step {
                Collection::Rewrite => {
                    Request::RequestPut(pb::PutRequest { key, ignore_value: true, ..Default::default() })
                }
                Collection::Delete => delete(key),
            };
            let success = vec![pb::RequestOp { request: Some(request) }];
            operations.push(Request::RequestTxn(pb::TxnRequest {
                compare: vec![unchanged],
                success,
                failure: Vec::new(),
            }));
        }
    }
    operations
}

fn delete(key: Bytes) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() })
}

/// As an essential Txn: pruning must go on under an alarm.
async fn send(registry: &Registry, operations: impl Iterator<Item = Request>) -> Result<pb::TxnResponse, StatusError> {
    let success = operations.map(|request| pb::RequestOp { request: Some(request) }).collect();
    let txn = pb::TxnRequest { success, ..Default::default() }.encode_to_vec();
    registry.committer.storage().txn(txn.into(), true).await.map_err(|status| unavailable(&status))
}
