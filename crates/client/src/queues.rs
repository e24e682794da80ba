//! Queues with their usage, order and expected starts.

use http::uri::PathAndQuery;
use proto::raftsman_v1::{QueueDetails, QueueGetRequest, QueueListRequest, QueueListResponse, QueueSummary};

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// The queues that have a LocalQueue in `namespace` or, if that is empty, all that the caller may see.
    pub async fn list_queues(&self, namespace: &str) -> Result<Vec<QueueSummary>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.QueueService/List");
        let response: QueueListResponse = self.call(path, QueueListRequest { namespace: namespace.to_owned() }).await?;
        Ok(response.queues)
    }

    /// The queue that `name` refers to: a LocalQueue in `namespace`, or else a ClusterQueue. It lists up to `limit`
    /// admitted and `limit` waiting Jobs; 0 means 20.
    pub async fn queue_details(&self, namespace: &str, name: &str, limit: u32) -> Result<QueueDetails, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.QueueService/Get");
        self.call(path, QueueGetRequest { namespace: namespace.to_owned(), name: name.to_owned(), limit }).await
    }
}
