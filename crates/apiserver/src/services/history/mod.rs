//! The history of Jobs as callers see it: lookups and lists, under RBAC. `job_record` stores it.

mod filter;
mod list;
mod pruner;
mod sizes;

use std::sync::Arc;

use api::status::{self, StatusError};
use proto::batch_v1::Job;
use proto::raftsman_v1::JobRecord;

pub(crate) use list::list;
pub(crate) use pruner::prune;
pub(crate) use sizes::earlier_runs;

use crate::model::context::{Identity, RequestContext};
use crate::model::resource::{Target, resource_of};
use crate::registry::Registry;
use crate::storage::job_record::index::Entry;

/// A live Job, or what is left of a deleted one.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    pub job: Job,
    pub namespace_uid: String,
    /// Set only if the Job has been deleted. Its `job` has moved to the field above.
    pub record: Option<JobRecord>,
}

/// The live Job, or else the newest record of that name. A `uid` that is not empty selects one attempt.
///
/// # Errors
/// 403, 404.
pub(crate) async fn find(
    registry: &Registry,
    ctx: &RequestContext,
    namespace: &str,
    name: &str,
    uid: &str,
) -> Result<Found, StatusError> {
    require_get(registry, ctx, namespace, name)?;
    find_unchecked(registry, namespace, name, uid).await?.ok_or_else(|| not_found(name))
}

/// Like [`find`], for a caller that has checked another permission.
///
/// # Errors
/// The store's.
pub(crate) async fn find_unchecked(
    registry: &Registry,
    namespace: &str,
    name: &str,
    uid: &str,
) -> Result<Option<Found>, StatusError> {
    let revision = registry.caches.consistent().await?;
    let Some(namespace_uid) = registry.namespace_uid(namespace) else { return Ok(None) };
    let live = registry.cached(jobs(namespace, name)).filter(|job| uid.is_empty() || job.uid() == uid);
    if let Some(job) = live.and_then(|job| job.decode().downcast::<Job>()) {
        return Ok(Some(Found { job, namespace_uid, record: None }));
    }
    // The cache may have seen a deletion after that revision.
    registry.history.reached(revision.max(registry.caches.revision())).await?;
    let record = read(registry, &namespace_uid, name, uid).await?;
    Ok(record.map(|mut record| Found {
        job: record.job.take().unwrap_or_default(),
        namespace_uid,
        record: Some(record),
    }))
}

/// The record of the Job with this UID or, if `uid` is empty, the newest record of that name.
///
/// # Errors
/// 403, 404.
pub(crate) async fn get(
    registry: &Registry,
    ctx: &RequestContext,
    namespace: &str,
    name: &str,
    uid: &str,
) -> Result<JobRecord, StatusError> {
    require_get(registry, ctx, namespace, name)?;
    catch_up(registry).await?;
    let namespace_uid = registry.namespace_uid(namespace).ok_or_else(|| not_found(name))?;
    read(registry, &namespace_uid, name, uid).await?.map(with_verdict).ok_or_else(|| not_found(name))
}

fn with_verdict(record: JobRecord) -> JobRecord {
    let end = api::time::opt(&record.end_time).unwrap_or_default();
    JobRecord { verdict: record.job.as_ref().map(|job| api::verdict::of(job, end)), ..record }
}

/// The records of a CronJob's Jobs, in the order of their ends. Empty if the caller may not get its Jobs.
pub(crate) fn records_of(
    registry: &Registry,
    ctx: &RequestContext,
    namespace: &str,
    cron_job: &str,
) -> Vec<Arc<Entry>> {
    let uid = registry.namespace_uid(namespace).filter(|_| may_get(registry, &ctx.identity, namespace, ""));
    let (index, cutoff) = (registry.history.index(), registry.history.cutoff(registry.now()));
    let runs = uid.and_then(|uid| index.namespace(&uid)?.runs.get(cron_job));
    runs.into_iter().flatten().filter(|run| run.end >= cutoff).cloned().collect()
}

async fn read(
    registry: &Registry,
    namespace_uid: &str,
    name: &str,
    uid: &str,
) -> Result<Option<JobRecord>, StatusError> {
    match registry.history.entry(namespace_uid, name, uid, registry.now()) {
        Some(entry) => registry.history.read_whole(namespace_uid, &entry).await,
        None => Ok(None),
    }
}

/// Waits until the watch cache and the index have all that was written before now.
pub(crate) async fn catch_up(registry: &Registry) -> Result<(), StatusError> {
    registry.history.reached(registry.caches.consistent().await?).await
}

fn jobs<'a>(namespace: &'a str, name: &'a str) -> Target<'a> {
    Target { resource: resource_of::<Job>(), namespace, name }
}

/// With an empty `name`, a role that is limited by `resourceNames` does not suffice.
pub(crate) fn require_get(
    registry: &Registry,
    ctx: &RequestContext,
    namespace: &str,
    name: &str,
) -> Result<(), StatusError> {
    let permit = registry.permit(ctx, "get", jobs(namespace, name), "")?;
    registry.authorizer.require(&registry.caches, &ctx.identity, &permit, None)
}

/// Like [`require_get`], where a denial only narrows the result.
pub(crate) fn may_get(registry: &Registry, identity: &Identity, namespace: &str, name: &str) -> bool {
    let permit = registry.authorizer.permit(identity, "get", jobs(namespace, name), "");
    permit.is_ok_and(|permit| registry.authorizer.require(&registry.caches, identity, &permit, None).is_ok())
}

fn not_found(name: &str) -> StatusError {
    status::not_found(resource_of::<Job>().info, name)
}
