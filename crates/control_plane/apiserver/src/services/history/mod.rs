//! The history of Jobs as callers see it: lookups and lists, under RBAC. `job_record` stores it.

mod attempts;
mod filter;
mod list;
mod pruner;
mod sizes;

use std::sync::Arc;

use api::status::StatusError;
use apiserver_core::job_lookup::{self, jobs, not_found, read};
pub(crate) use apiserver_core::job_lookup::{Found, catch_up};
use apiserver_core::model::context::{Identity, RequestContext};
use apiserver_core::storage::job_record::index::Entry;
pub(crate) use filter::ScheduledZone;
pub(crate) use list::{list, list_in};
use proto::raftsman_v1::JobRecord;
pub(crate) use pruner::prune;
pub(crate) use sizes::earlier_runs;

pub(crate) use self::attempts::attempts;
use crate::registry::Registry;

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
    job_lookup::find(registry, &registry.authorizer, ctx, namespace, name, uid).await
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

/// With an empty `name`, a role that is limited by `resourceNames` does not suffice.
pub(crate) fn require_get(
    registry: &Registry,
    ctx: &RequestContext,
    namespace: &str,
    name: &str,
) -> Result<(), StatusError> {
    job_lookup::require_get(registry, &registry.authorizer, ctx, namespace, name)
}

/// Like [`require_get`], where a denial only narrows the result.
pub(crate) fn may_get(registry: &Registry, identity: &Identity, namespace: &str, name: &str) -> bool {
    let permit = registry.authorizer.permit(identity, "get", jobs(namespace, name), "");
    permit.is_ok_and(|permit| registry.authorizer.require(&registry.caches, identity, &permit, None).is_ok())
}
