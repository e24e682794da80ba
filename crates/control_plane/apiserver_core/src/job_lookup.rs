//! Finds a Job by name, among the live Jobs or in the history.

use std::sync::Arc;

use api::meta;
use api::status::{self, StatusError};
use proto::batch_v1::Job;
use proto::raftsman_v1::JobRecord;

use crate::auth::Authorizer;
use crate::model::context::RequestContext;
use crate::model::resource::{Target, resource_of};
use crate::storage::cache::Caches;
use crate::storage::handles::Handles;
use crate::storage::job_record::index::Entry;

/// A live Job, or what is left of a deleted one.
#[derive(Clone, Debug)]
pub struct Found {
    pub job: Job,
    pub namespace_uid: String,
    /// Set only if the Job has been deleted. Its `job` has moved to the field above.
    pub record: Option<JobRecord>,
}

/// The live Job, or else the newest record of that name. A `uid` that is not empty selects one attempt.
///
/// # Errors
/// 403, 404.
pub async fn find(
    handles: &Handles,
    authorizer: &Authorizer,
    ctx: &RequestContext,
    namespace: &str,
    name: &str,
    uid: &str,
) -> Result<Found, StatusError> {
    require_get(handles, authorizer, ctx, namespace, name)?;
    find_unchecked(handles, namespace, name, uid).await?.ok_or_else(|| not_found(name))
}

/// Like [`find`], for a caller that has checked another permission.
///
/// # Errors
/// The store's.
pub async fn find_unchecked(
    handles: &Handles,
    namespace: &str,
    name: &str,
    uid: &str,
) -> Result<Option<Found>, StatusError> {
    let revision = handles.caches.consistent().await?;
    let Some(namespace_uid) = handles.namespace_uid(namespace) else { return Ok(None) };
    let live = handles.cached(jobs(namespace, name)).filter(|job| uid.is_empty() || job.uid() == uid);
    if let Some(job) = live.and_then(|job| job.decode().downcast::<Job>()) {
        return Ok(Some(Found { job, namespace_uid, record: None }));
    }
    // The cache may have seen a deletion after that revision.
    handles.history.reached(revision.max(handles.caches.revision())).await?;
    let record = read(handles, &namespace_uid, name, uid).await?;
    Ok(record.map(|mut record| Found {
        job: record.job.take().unwrap_or_default(),
        namespace_uid,
        record: Some(record),
    }))
}

pub async fn read(
    handles: &Handles,
    namespace_uid: &str,
    name: &str,
    uid: &str,
) -> Result<Option<JobRecord>, StatusError> {
    match handles.history.entry(namespace_uid, name, uid, handles.now()) {
        Some(entry) => handles.history.read_whole(namespace_uid, &entry).await,
        None => Ok(None),
    }
}

/// The latest attempt of a retired Job, which stands in for it in dependencies. `None` if a user has deleted either.
pub fn retired_attempt(handles: &Handles, namespace: &str, name: &str) -> Option<Arc<Entry>> {
    let namespace_uid = handles.namespace_uid(namespace)?;
    let first = handles.history.entry(&namespace_uid, name, "", handles.now()).filter(|first| first.is_retired)?;
    let latest = handles.history.index().namespace(&namespace_uid)?.latest_attempt(&first).clone();
    latest.is_retired.then_some(latest)
}

/// The existing retries of the Job `name`.
pub fn live_retries(caches: &Caches, namespace: &str, name: &str) -> Vec<Job> {
    let retries = caches.kind(resource_of::<Job>()).retries(&meta::key_of(namespace, name));
    retries.iter().filter_map(|job| job.decode().downcast()).collect()
}

/// Waits until the watch cache and the index have all that was written before now.
pub async fn catch_up(handles: &Handles) -> Result<(), StatusError> {
    handles.history.reached(handles.caches.consistent().await?).await
}

pub fn jobs<'a>(namespace: &'a str, name: &'a str) -> Target<'a> {
    Target { resource: resource_of::<Job>(), namespace, name }
}

/// With an empty `name`, a role that is limited by `resourceNames` does not suffice.
pub fn require_get(
    handles: &Handles,
    authorizer: &Authorizer,
    ctx: &RequestContext,
    namespace: &str,
    name: &str,
) -> Result<(), StatusError> {
    let permit = authorizer.permit_audited(ctx, "get", jobs(namespace, name), "")?;
    authorizer.require(&handles.caches, &ctx.identity, &permit, None)
}

pub fn not_found(name: &str) -> StatusError {
    status::not_found(resource_of::<Job>().info, name)
}
