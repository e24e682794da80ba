//! The records of finished and deleted Jobs.

use http::uri::PathAndQuery;
use proto::raftsman_v1::{
    HistoryGetRequest, HistoryListRequest, HistoryListResponse, JobRecord, Pipeline, PipelineRequest,
};

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// One page of the records that match, newest first.
    pub async fn job_history(&self, request: HistoryListRequest) -> Result<HistoryListResponse, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.HistoryService/List");
        self.read(path, request).await
    }

    /// The verdicts of a CronJob and of those that dependencies link to it, by scheduled time.
    pub async fn pipeline(&self, request: PipelineRequest) -> Result<Pipeline, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.HistoryService/GetPipeline");
        self.read(path, request).await
    }

    /// The record of the Job with this UID or, if `uid` is empty, the newest record of this name.
    pub async fn job_record(&self, namespace: &str, name: &str, uid: &str) -> Result<JobRecord, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.HistoryService/Get");
        let request = HistoryGetRequest { namespace: namespace.to_owned(), name: name.to_owned(), uid: uid.to_owned() };
        self.read(path, request).await
    }
}
