//! The stream of a node's network view.

use std::time::Duration;

use http::uri::PathAndQuery;
use proto::raftsman_v1::{NetworkViewRequest, NetworkViewUpdate};

use crate::client::{Client, Stream};
use crate::error::Error;

/// How often an idle stream checks that the client still uses its server.
const SERVER_CHECK: Duration = Duration::from_millis(500);

/// A snapshot of the view, and then its changes.
pub struct NetworkViewStream {
    client: Client,
    stream: Stream<NetworkViewUpdate>,
}

impl Client {
    /// For a server of release 0.1, [`Error::is_unimplemented`] is true.
    pub async fn network_view(&self, node: &str) -> Result<NetworkViewStream, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.NetworkViewService/Watch");
        let stream = self.stream(path, NetworkViewRequest { node: node.to_owned() }).await?;
        Ok(NetworkViewStream { client: self.clone(), stream })
    }
}

impl NetworkViewStream {
    /// The next message. `None` means that the caller should subscribe again: the stream has ended, or the client has failed
    /// over. A server that has lost its quorum keeps the stream open and sends nothing.
    pub async fn next(&mut self) -> Result<Option<NetworkViewUpdate>, Error> {
        while self.client.server().is(self.stream.server()) && !self.stream.server().is_superseded() {
            if let Ok(next) = tokio::time::timeout(SERVER_CHECK, self.stream.next()).await {
                return next;
            }
        }
        Ok(None)
    }
}
