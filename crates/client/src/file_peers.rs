//! The calls by which servers copy bundles from each other. They are not retried, because the caller has other servers to ask.

use http::uri::PathAndQuery;
use proto::raftsman_v1::{BundleProgress, ChunkData, PeerFileFetchRequest, PeerReplicateRequest};

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// For servers: a stored object of a bundle; empty if the client's server does not have it.
    pub async fn fetch_peer_file(&self, request: PeerFileFetchRequest) -> Result<ChunkData, Error> {
        self.call_on(&self.server(), PathAndQuery::from_static("/raftsman.v1.FilePeerService/Fetch"), request).await
    }

    /// For servers: makes the client's server copy a bundle.
    pub async fn replicate_bundle(&self, request: PeerReplicateRequest) -> Result<BundleProgress, Error> {
        self.call_on(&self.server(), PathAndQuery::from_static("/raftsman.v1.FilePeerService/Replicate"), request).await
    }
}
