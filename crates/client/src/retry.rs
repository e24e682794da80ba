//! Retries, manual runs and backfills.

use http::uri::PathAndQuery;
use proto::batch_v1::{Job, JobList};
use proto::raftsman_v1::{
    BackfillCancelRequest, BackfillCancelResponse, BackfillList, BackfillListRequest, BackfillProgress,
    BackfillRequest, BackfillResponse, CronJobRunRequest, JobCancelRequest, JobRetryWithRequest, RetryPlan,
};

use crate::client::{Client, encode};
use crate::error::Error;
use crate::warnings::warnings;

impl Client {
    /// Runs again what had not succeeded of a Job, and the Jobs that failed because of it, with any changes. Returns the new
    /// Jobs, and warnings about what they do not repair.
    pub async fn retry_job_with(&self, request: JobRetryWithRequest) -> Result<(Vec<Job>, Vec<String>), Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.JobService/RetryWith");
        let mut created = JobList::default();
        let metadata = self.call_while(path, encode(request), &mut created, Error::is_unprocessed).await?;
        Ok((created.items, warnings(&metadata)))
    }

    /// Returns what [`Client::retry_job_with`] would do.
    pub async fn plan_retry(&self, request: JobRetryWithRequest) -> Result<RetryPlan, Error> {
        self.call(PathAndQuery::from_static("/raftsman.v1.JobService/PlanRetry"), request).await
    }

    /// Returns the latest backfills and reruns: all, the one of this name, or those of the CronJob of this name.
    pub async fn backfills(&self, namespace: &str, name: &str) -> Result<Vec<BackfillProgress>, Error> {
        let request = BackfillListRequest { namespace: namespace.to_owned(), name: name.to_owned() };
        let list: BackfillList =
            self.call(PathAndQuery::from_static("/raftsman.v1.CronJobService/ListBackfills"), request).await?;
        Ok(list.items)
    }

    /// Cancels the unfinished Jobs of a backfill or rerun.
    pub async fn cancel_backfill(&self, request: BackfillCancelRequest) -> Result<BackfillCancelResponse, Error> {
        self.call_patiently(PathAndQuery::from_static("/raftsman.v1.CronJobService/CancelBackfill"), request).await
    }

    /// For a request that can write thousands of Jobs, and stops if the client gives up.
    async fn call_patiently<R: prost::Message + Default>(
        &self,
        path: PathAndQuery,
        request: impl prost::Message,
    ) -> Result<R, Error> {
        // This request also finds a server that responds.
        self.require_baseline().await?;
        let mut server = self.server();
        server.call_timeout = std::time::Duration::from_secs(30 * 60);
        self.call_on(&server, path, request).await
    }

    /// Starts a manual run of a CronJob, and returns its Job and warnings.
    pub async fn run_cron_job(&self, request: CronJobRunRequest) -> Result<(Job, Vec<String>), Error> {
        self.require_baseline().await?;
        let (path, mut created) = (PathAndQuery::from_static("/raftsman.v1.CronJobService/Run"), Job::default());
        let metadata = self.call_while(path, encode(request), &mut created, Error::is_unprocessed).await?;
        Ok((created, warnings(&metadata)))
    }

    /// Creates the Jobs of past scheduled times.
    pub async fn backfill(&self, request: BackfillRequest) -> Result<BackfillResponse, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.CronJobService/Backfill");
        self.call_patiently(path, request).await
    }

    /// Makes this very Job fail, unless its result is already decided.
    pub async fn cancel_job(&self, job: &Job) -> Result<Job, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.JobService/Cancel");
        let meta = job.metadata.clone().unwrap_or_default();
        let asked = JobCancelRequest { namespace: meta.namespace, name: meta.name, uid: meta.uid, dry_run: Vec::new() };
        self.write(path, asked).await
    }
}
