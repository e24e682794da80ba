//! The stream of a node's network view.

use http::uri::PathAndQuery;
use proto::raftsman_v1::{NetworkViewRequest, NetworkViewUpdate};

use crate::client::{Client, Stream};
use crate::error::Error;

/// A snapshot of the view, and then its changes.
pub struct NetworkViewStream {
    stream: Stream<NetworkViewUpdate>,
}

impl Client {
    /// The stream begins with a snapshot.
    pub async fn network_view(&self, node: &str) -> Result<NetworkViewStream, Error> {
        self.network_view_after(node, Vec::new()).await
    }

    /// For a caller that has the view with this digest. The stream begins with a snapshot only if the server does not know it.
    pub async fn network_view_after(&self, node: &str, digest: Vec<u8>) -> Result<NetworkViewStream, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.NetworkViewService/Watch");
        let stream = self.stream(path, NetworkViewRequest { node: node.to_owned(), digest }).await?;
        Ok(NetworkViewStream { stream })
    }
}

impl NetworkViewStream {
    /// The next message. `None` means that the caller should subscribe again: the stream has ended, or its connection
    /// has been replaced.
    pub async fn next(&mut self) -> Result<Option<NetworkViewUpdate>, Error> {
        let server = self.stream.server().clone();
        tokio::select! {
            next = self.stream.next() => next,
            () = server.superseded() => Ok(None),
        }
    }
}
