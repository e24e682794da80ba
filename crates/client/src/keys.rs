//! `KeyService`: the cluster key and the service account key.

use http::uri::PathAndQuery;
use proto::raftsman_v1 as pb;

use crate::client::Client;
use crate::error::Error;

impl Client {
    pub async fn list_keys(&self) -> Result<pb::KeyList, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.KeyService/List"), pb::ListKeysRequest {}).await
    }

    pub async fn rotate_cluster_key(&self) -> Result<pb::RotateClusterKeyResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.KeyService/RotateClusterKey"), pb::RotateClusterKeyRequest {})
            .await
    }

    /// Returns what the step waits for; empty if it was taken.
    pub async fn step_signing_key(&self, step: &str, force: bool) -> Result<Vec<String>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.KeyService/StepSigningKey");
        let request = pb::StepSigningKeyRequest { step: step.to_owned(), force };
        self.read(path, request).await.map(|response: pb::StepSigningKeyResponse| response.waiting_for)
    }

    /// Records what has been published, for `raftsman status`.
    pub async fn record_publication(&self, publication: pb::KeyPublication) -> Result<(), Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.KeyService/RecordPublication");
        self.read(path, publication).await.map(|_: pb::RecordPublicationResponse| ())
    }

    /// The issuer of service account tokens, and its public keys.
    pub async fn token_issuer(&self) -> Result<pb::TokenIssuer, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.KeyService/GetIssuer"), pb::GetIssuerRequest {}).await
    }
}
