//! Tells a node which of the directories that it keeps belong to Jobs that are gone. Nodes cannot read Jobs.

use api::files::CHECKED_JOBS_MAX;
use api::status::{self, StatusError};
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use proto::raftsman_v1::CheckedJob;

use super::retention::GUARANTEED_TIME;
use super::service::Files;

/// A restore forgets newer Jobs, and a newer snapshot may yet bring them back. It raises the revision to the time in
/// microseconds. `now` is in Unix milliseconds.
fn is_recently_restored(revision: i64, now: i64) -> bool {
    now - revision / 1000 < GUARANTEED_TIME
}

impl Files {
    /// The UIDs of those Jobs that neither exist nor have a record in the history.
    pub async fn gone_jobs(&self, ctx: &RequestContext, mut jobs: Vec<CheckedJob>) -> Result<Vec<String>, StatusError> {
        self.require_agent(ctx, None)?;
        if jobs.len() > CHECKED_JOBS_MAX {
            return Err(status::bad_request(format!("jobs: expected at most {CHECKED_JOBS_MAX}")));
        }
        let handles = &self.handles;
        handles.caches.consistent().await?;
        if is_recently_restored(handles.caches.revision(), self.now()) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_job_counts_as_gone_in_the_month_after_a_restore() {
        let now = 1_800_000_000_000;
        let revisions = [5_000_000, (now - 1000) * 1000, (now - GUARANTEED_TIME) * 1000];
        assert_eq!(revisions.map(|revision| is_recently_restored(revision, now)), [false, true, false]);
    }
}
