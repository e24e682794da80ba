//! Running a failed Job again.

use http::uri::PathAndQuery;
use proto::batch_v1::{Job, JobList};
use proto::raftsman_v1::{JobCancelRequest, JobRetryRequest};

use crate::client::Client;
use crate::error::Error;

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
        let answer: JobList = self.call(path, asked).await?;
        Ok(answer.items)
    }

    /// Makes this very Job fail, unless its result is already decided. Servers of release 0.1 return MethodNotAllowed.
    pub async fn cancel_job(&self, job: &Job) -> Result<Job, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.JobService/Cancel");
        let meta = job.metadata.clone().unwrap_or_default();
        let asked = JobCancelRequest { namespace: meta.namespace, name: meta.name, uid: meta.uid, dry_run: Vec::new() };
        self.call(path, asked).await
    }
}
