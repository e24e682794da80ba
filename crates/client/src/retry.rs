//! Retries, manual runs and backfills.

use http::uri::PathAndQuery;
use proto::batch_v1::{Job, JobList};
use proto::raftsman_v1::{
    BackfillRequest, BackfillResponse, CronJobRunRequest, JobCancelRequest, JobRetryRequest, JobRetryWithRequest,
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

    /// Starts a manual run of a CronJob, and returns its Job and warnings. Servers before release 0.3 do not implement this.
    pub async fn run_cron_job(&self, request: CronJobRunRequest) -> Result<(Job, Vec<String>), Error> {
        let (path, mut created) = (PathAndQuery::from_static("/raftsman.v1.CronJobService/Run"), Job::default());
        let metadata = self.call_while(path, encode(request), &mut created, Error::is_unprocessed).await?;
        Ok((created, warnings(&metadata)))
    }

    /// Creates the Jobs of past scheduled times. Servers before release 0.3 do not implement this.
    pub async fn backfill(&self, request: BackfillRequest) -> Result<BackfillResponse, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.CronJobService/Backfill");
        if !request.rerun {
            return self.call(path, request).await;
        }
        // This request also finds a server that responds.
        let supported = api::cron_backfill::rerun::require_version(self.cluster_version().await?);
        supported.map_err(|error| Error::Limit(error.to_string()))?;
        // It can create thousands of Jobs, and stops if the client gives up.
        let mut server = self.server();
        server.call_timeout = std::time::Duration::from_secs(30 * 60);
        self.call_on(&server, path, request).await
    }

    /// Makes this very Job fail, unless its result is already decided. Servers of release 0.1 return MethodNotAllowed.
    pub async fn cancel_job(&self, job: &Job) -> Result<Job, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.JobService/Cancel");
        let meta = job.metadata.clone().unwrap_or_default();
        let asked = JobCancelRequest { namespace: meta.namespace, name: meta.name, uid: meta.uid, dry_run: Vec::new() };
        self.write(path, asked).await
    }
}
