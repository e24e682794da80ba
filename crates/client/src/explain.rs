//! Why a Job waits or why it failed.

use http::uri::PathAndQuery;
use proto::raftsman_v1::{ExplainRequest, JobExplanation};

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// Explains the Job with this UID. An empty `uid` means the existing Job of this name, or else the newest record.
    pub async fn explain_job(&self, namespace: &str, name: &str, uid: &str) -> Result<JobExplanation, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.ExplainService/Explain");
        let request = ExplainRequest { namespace: namespace.to_owned(), name: name.to_owned(), uid: uid.to_owned() };
        self.call(path, request).await
    }
}
