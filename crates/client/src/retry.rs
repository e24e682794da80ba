//! Retries, manual runs and backfills.

use http::uri::PathAndQuery;
use proto::batch_v1::{Job, JobList};
use proto::raftsman_v1::{
    BackfillCancelRequest, BackfillCancelResponse, BackfillList, BackfillListRequest, BackfillProgress,
    BackfillRequest, BackfillResponse, CronJobRunRequest, JobCancelRequest, JobRetryRequest, JobRetryWithRequest,
    RetryPlan,
};

use crate::client::{Client, encode};
use crate::error::Error;
use crate::warnings::warnings;

impl Client {
    /// Runs again what had not succeeded of a failed Job, and the Jobs that failed because of it. Answers the new Jobs.
    pub async fn retry_job(&self, namespace: &str, name: &str, dry_run: bool) -> Result<Vec<Job>, Error> {
        self.retry_job_attempt(namespace, name, "", dry_run).await
    }

    /// The same for the Job with this UID, which may have been deleted. Servers without a history ignore `uid`.
    pub async fn retry_job_attempt(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        dry_run: bool,
    ) -> Result<Vec<Job>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.JobService/Retry");
        let dry_run = dry_run.then(|| "All".to_owned()).into_iter().collect();
        let (namespace, name, uid) = (namespace.to_owned(), name.to_owned(), uid.to_owned());
        let asked = JobRetryRequest { namespace, name, uid, dry_run };
        let answer: JobList = self.write(path, asked).await?;
        Ok(answer.items)
    }

    /// Retries a Job with changes, or reruns it. Returns the new Jobs, and warnings about what they do not repair. A server
    /// that would ignore the changes returns an error for which [`Error::is_unimplemented`] holds, or the client returns Forbidden.
    pub async fn retry_job_with(&self, request: JobRetryWithRequest) -> Result<(Vec<Job>, Vec<String>), Error> {
        let since = api::job_changes::version_for(&request);
        if since > api::job_changes::SINCE {
            // Release 0.3 has the RPC, and would ignore the newer fields.
            api::job_changes::require_version(since, self.cluster_version().await?, &request.name)
                .map_err(|error| Error::Api { status: Box::new(error.into_status()) })?;
        }
        // A plain request is also a valid JobRetryRequest, which every release serves.
        let is_plain = since < api::job_changes::SINCE;
        let path = if is_plain { "/raftsman.v1.JobService/Retry" } else { "/raftsman.v1.JobService/RetryWith" };
        let mut created = JobList::default();
        let metadata = self
            .call_while(PathAndQuery::from_static(path), encode(request), &mut created, Error::is_unprocessed)
            .await?;
        Ok((created.items, warnings(&metadata)))
    }

    /// Returns what [`Client::retry_job_with`] would do. Servers before release 0.5 do not implement this.
    pub async fn plan_retry(&self, request: JobRetryWithRequest) -> Result<RetryPlan, Error> {
        self.call(PathAndQuery::from_static("/raftsman.v1.JobService/PlanRetry"), request).await
    }

    /// Returns the latest backfills and reruns: all, the one of this name, or those of the CronJob of this name. Servers before
    /// release 0.5 do not implement this.
    pub async fn backfills(&self, namespace: &str, name: &str) -> Result<Vec<BackfillProgress>, Error> {
        let request = BackfillListRequest { namespace: namespace.to_owned(), name: name.to_owned() };
        let list: BackfillList =
            self.call(PathAndQuery::from_static("/raftsman.v1.CronJobService/ListBackfills"), request).await?;
        Ok(list.items)
    }

    /// Cancels the unfinished Jobs of a backfill or rerun. Servers before release 0.5 do not implement this.
    pub async fn cancel_backfill(&self, request: BackfillCancelRequest) -> Result<BackfillCancelResponse, Error> {
        // This request finds a server that responds.
        self.cluster_version().await?;
        self.call_patiently(PathAndQuery::from_static("/raftsman.v1.CronJobService/CancelBackfill"), request).await
    }

    /// For a request that can write thousands of Jobs, and stops if the client gives up.
    async fn call_patiently<R: prost::Message + Default>(
        &self,
        path: PathAndQuery,
        request: impl prost::Message,
    ) -> Result<R, Error> {
        let mut server = self.server();
        server.call_timeout = std::time::Duration::from_secs(30 * 60);
        self.call_on(&server, path, request).await
    }

    /// Starts a manual run of a CronJob, and returns its Job and warnings. Servers before release 0.3 do not implement this.
    pub async fn run_cron_job(&self, request: CronJobRunRequest) -> Result<(Job, Vec<String>), Error> {
        if request.changes.as_ref().is_some_and(api::job_changes::adds_recovery) {
            // Release 0.4 has the RPC, and would ignore these fields.
            api::job_changes::require_version(api::job_memory::SINCE, self.cluster_version().await?, &request.name)
                .map_err(|error| Error::Api { status: Box::new(error.into_status()) })?;
        }
        let (path, mut created) = (PathAndQuery::from_static("/raftsman.v1.CronJobService/Run"), Job::default());
        let metadata = self.call_while(path, encode(request), &mut created, Error::is_unprocessed).await?;
        Ok((created, warnings(&metadata)))
    }

    /// Creates the Jobs of past scheduled times. Servers before release 0.3 do not implement this.
    pub async fn backfill(&self, request: BackfillRequest) -> Result<BackfillResponse, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.CronJobService/Backfill");
        // This request also finds a server that responds.
        let version = self.cluster_version().await?;
        if request.rerun {
            api::cron_backfill::rerun::require_version(version).map_err(|error| Error::Limit(error.to_string()))?;
        }
        self.call_patiently(path, request).await
    }

    /// Makes this very Job fail, unless its result is already decided. Servers of release 0.1 return MethodNotAllowed.
    pub async fn cancel_job(&self, job: &Job) -> Result<Job, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.JobService/Cancel");
        let meta = job.metadata.clone().unwrap_or_default();
        let asked = JobCancelRequest { namespace: meta.namespace, name: meta.name, uid: meta.uid, dry_run: Vec::new() };
        self.write(path, asked).await
    }
}
