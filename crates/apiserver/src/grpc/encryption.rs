//! `EncryptionService` and `StatusService`.
// SKELETON

use std::sync::Arc;

use proto::raftsman_v1 as pb;
use proto::raftsman_v1::encryption_service_server::EncryptionService;
use proto::raftsman_v1::status_service_server::StatusService;
use tonic::{Request, Response, Status};

use crate::registry::Registry;

pub(super) struct Service(#[allow(dead_code)] pub Arc<Registry>);

#[tonic::async_trait]
impl EncryptionService for Service {
    async fn get(&self, _: Request<pb::GetEncryptionRequest>) -> Result<Response<pb::EncryptionState>, Status> {
        Err(Status::unimplemented("Get"))
    }

    async fn enable(&self, _: Request<pb::EnableEncryptionRequest>) -> Result<Response<pb::EncryptionState>, Status> {
        Err(Status::unimplemented("Enable"))
    }

    async fn rotate(&self, _: Request<pb::RotateEncryptionRequest>) -> Result<Response<pb::EncryptionState>, Status> {
        Err(Status::unimplemented("Rotate"))
    }

    async fn confirm_recovery_key(
        &self,
        _: Request<pb::ConfirmRecoveryKeyRequest>,
    ) -> Result<Response<pb::RecoveryKeyState>, Status> {
        Err(Status::unimplemented("ConfirmRecoveryKey"))
    }
}

#[tonic::async_trait]
impl StatusService for Service {
    async fn get(&self, _: Request<pb::GetClusterStatusRequest>) -> Result<Response<pb::ClusterStatus>, Status> {
        Err(Status::unimplemented("Get"))
    }
}
