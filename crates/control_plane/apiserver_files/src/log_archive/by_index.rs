//! Lists the runs of some completion indexes, for the task table. Unlike [`super::list`], it does not read the Job's Pods.

use std::collections::BTreeSet;

use api::indexes::Indexes;
use api::meta::Object;
use api::status::StatusError;
use apiserver_core::model::context::RequestContext;
use proto::batch_v1::Job;
use proto::raftsman_v1::{LogRun, PeerLogListRequest};

use super::list::LIMIT_MAX;
use super::name;
use super::sources::LogArchive;

/// The runs that one call reads from the archive.
const RUNS_MAX: usize = 50_000;

/// Runs in any order, some of them twice, and why others may be missing.
#[derive(Debug, Default)]
pub struct Found {
    pub runs: Vec<LogRun>,
    pub warnings: BTreeSet<String>,
}

impl LogArchive {
    /// The archived runs of a Job that the caller has been allowed to get. `None` selects all runs.
    ///
    /// # Errors
    /// 403 without `get pods/log`; 404 if the namespace is gone.
    pub async fn archived_runs(
        &self,
        ctx: &RequestContext,
        job: &Job,
        indexes: Option<&Indexes>,
    ) -> Result<Found, StatusError> {
        self.authorize(ctx, job.namespace(), "")?;
        let mut request = PeerLogListRequest {
            namespace_uid: self.namespace_uid_of(job)?,
            job_uid: job.uid().to_owned(),
            filter: None,
            limit: LIMIT_MAX,
            after: String::new(),
            indexes: indexes.map(Indexes::to_string).unwrap_or_default(),
        };
        let mut found = Found::default();
        let mut read = 0;
        loop {
            // Skipping the gaps spares the stores a scan of their names.
            if let Some(indexes) = indexes {
                let reached = name::index_in(&request.after).unwrap_or(0);
                let Some(next) = indexes.iter().map(i32::cast_unsigned).find(|index| *index >= reached) else { break };
                request.after = request.after.max(name::index(Some(next)));
            }
            let mut end: Option<String> = None;
            for page in self.list_stored(job, &request).await {
                read += page.runs.len();
                found.runs.extend(page.runs);
                found.warnings.extend(page.warnings);
                end = end.into_iter().chain(Some(page.last).filter(|last| !last.is_empty())).min();
            }
            let Some(end) = end else { break };
            if read >= RUNS_MAX {
                found.warnings.insert(format!("only {RUNS_MAX} container runs are read for one page of tasks"));
                break;
            }
            request.after = end;
        }
        Ok(found)
    }

    /// The runs that nodes have yet to upload. `None` if no node can have any. It may ask every agent.
    ///
    /// # Errors
    /// 403 without `get pods/log`.
    pub async fn unarchived_runs(
        &self,
        ctx: &RequestContext,
        job: &Job,
        indexes: Option<&Indexes>,
    ) -> Result<Option<Vec<LogRun>>, StatusError> {
        self.authorize(ctx, job.namespace(), "")?;
        let pending = self.pending(job).await;
        Ok(pending.map(|(runs, _)| runs.into_iter().filter(|run| is_selected(run, indexes)).collect()))
    }
}

fn is_selected(run: &LogRun, indexes: Option<&Indexes>) -> bool {
    indexes.is_none_or(|indexes| run.index.is_some_and(|index| indexes.contains(index.cast_signed())))
}
