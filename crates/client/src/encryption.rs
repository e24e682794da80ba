//! Encryption at rest, the recovery key, and the cluster's status.

use http::uri::PathAndQuery;
use proto::raftsman_v1 as pb;

use crate::client::Client;
use crate::error::Error;

impl Client {
    pub async fn encryption(&self) -> Result<pb::EncryptionState, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.EncryptionService/Get"), pb::GetEncryptionRequest {}).await
    }

    /// Returns at once; the servers rewrite the existing Secrets in the background.
    pub async fn enable_encryption(&self) -> Result<pb::EncryptionState, Error> {
        // It is idempotent, so it may be tried on every server.
        let path = PathAndQuery::from_static("/raftsman.v1.EncryptionService/Enable");
        self.read(path, pb::EnableEncryptionRequest {}).await
    }

    /// Returns at once; the servers rewrite the existing Secrets in the background.
    pub async fn rotate_data_key(&self) -> Result<pb::EncryptionState, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.EncryptionService/Rotate");
        self.call(path, pb::RotateEncryptionRequest {}).await
    }

    pub async fn confirm_recovery_key(&self, proof: Vec<u8>) -> Result<pb::RecoveryKeyState, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.EncryptionService/ConfirmRecoveryKey");
        self.read(path, pb::ConfirmRecoveryKeyRequest { proof }).await
    }

    /// What the unfinished Pods of each node hold.
    pub async fn node_usage(&self) -> Result<pb::NodeUsages, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.StatusService/GetNodeUsage"), pb::GetClusterStatusRequest {})
            .await
    }

    /// Needs no quorum.
    pub async fn cluster_status(&self) -> Result<pb::ClusterStatus, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.StatusService/Get"), pb::GetClusterStatusRequest {}).await
    }
}
