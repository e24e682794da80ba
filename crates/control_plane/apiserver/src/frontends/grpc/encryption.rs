//! `EncryptionService` and `StatusService`. The rules are in `encryption/` and `status.rs`.

use std::sync::Arc;

use proto::raftsman_v1 as pb;
use proto::raftsman_v1::encryption_service_server::EncryptionService;
use proto::raftsman_v1::status_service_server::StatusService;
use tonic::{Request, Response, Status};

use super::context;
use crate::frontends::grpc_status::grpc;
use crate::registry::Registry;
use crate::services::encryption::{manage, recovery};

pub(super) struct Service(pub Arc<Registry>);

#[tonic::async_trait]
impl EncryptionService for Service {
    async fn get(&self, _: Request<pb::GetEncryptionRequest>) -> Result<Response<pb::EncryptionState>, Status> {
        manage::get(&self.0).await.map(Response::new).map_err(grpc)
    }

    async fn enable(&self, _: Request<pb::EnableEncryptionRequest>) -> Result<Response<pb::EncryptionState>, Status> {
        manage::enable(&self.0).await.map(Response::new).map_err(grpc)
    }

    async fn rotate(&self, _: Request<pb::RotateEncryptionRequest>) -> Result<Response<pb::EncryptionState>, Status> {
        manage::rotate(&self.0).await.map(Response::new).map_err(grpc)
    }

    async fn confirm_recovery_key(
        &self,
        request: Request<pb::ConfirmRecoveryKeyRequest>,
    ) -> Result<Response<pb::RecoveryKeyState>, Status> {
        let ctx = context(request.extensions());
        recovery::confirm(&self.0, &ctx.identity.name, &request.get_ref().proof).await.map(Response::new).map_err(grpc)
    }
}

#[tonic::async_trait]
impl StatusService for Service {
    async fn get(&self, _: Request<pb::GetClusterStatusRequest>) -> Result<Response<pb::ClusterStatus>, Status> {
        crate::services::status::get(&self.0).await.map(Response::new).map_err(grpc)
    }

    async fn get_node_usage(
        &self,
        _: Request<pb::GetClusterStatusRequest>,
    ) -> Result<Response<pb::NodeUsages>, Status> {
        crate::services::status::node_usage(&self.0).await.map(Response::new).map_err(grpc)
    }
}
