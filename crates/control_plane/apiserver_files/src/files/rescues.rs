//! Tells a node which of the directories that it keeps belong to Jobs that are gone. Nodes cannot read Jobs.

use api::files::CHECKED_JOBS_MAX;
use api::status::{self, StatusError};
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use proto::raftsman_v1::CheckedJob;

use super::service::Files;
use crate::blobs::restored;

impl Files {
    /// The UIDs of those Jobs that neither exist nor have a record in the history.
    pub async fn gone_jobs(&self, ctx: &RequestContext, mut jobs: Vec<CheckedJob>) -> Result<Vec<String>, StatusError> {
        self.require_agent(ctx, None)?;
        if jobs.len() > CHECKED_JOBS_MAX {
            return Err(status::bad_request(format!("jobs: expected at most {CHECKED_JOBS_MAX}")));
        }
        let handles = &self.handles;
        handles.caches.consistent().await?;
        if restored::is_recent(handles.caches.revision(), self.now()) {
            return Ok(Vec::new());
        }
        jobs.retain(|job| {
            handles.cached(job_lookup::jobs(&job.namespace, &job.name)).is_none_or(|live| live.uid() != job.uid)
        });
        // Each deletion that the cache has seen then has its record.
        handles.history.reached(handles.caches.revision()).await?;
        let has_record = |job: &CheckedJob| {
            let namespace_uid = handles.namespace_uid(&job.namespace);
            namespace_uid.is_some_and(|uid| handles.history.entry(&uid, &job.name, &job.uid, handles.now()).is_some())
        };
        Ok(jobs.into_iter().filter(|job| !has_record(job)).map(|job| job.uid).collect())
    }
}
