//! `KeyService`. The rules are in `keys/`.

use proto::raftsman_v1 as pb;
use proto::raftsman_v1::key_service_server::KeyService;
use tonic::{Request, Response, Status};

use crate::frontends::grpc_status::grpc;
use crate::services::certificates::Manager;
use crate::services::keys::{self, cluster, signing, state};

pub(super) struct Service(pub Manager);

#[tonic::async_trait]
impl KeyService for Service {
    async fn list(&self, _: Request<pb::ListKeysRequest>) -> Result<Response<pb::KeyList>, Status> {
        keys::list(&self.0).await.map(Response::new).map_err(grpc)
    }

    async fn rotate_cluster_key(
        &self,
        _: Request<pb::RotateClusterKeyRequest>,
    ) -> Result<Response<pb::RotateClusterKeyResponse>, Status> {
        cluster::start(&self.0).await.map(Response::new).map_err(grpc)
    }

    async fn step_signing_key(
        &self,
        request: Request<pb::StepSigningKeyRequest>,
    ) -> Result<Response<pb::StepSigningKeyResponse>, Status> {
        let waiting_for = signing::step(&self.0, request.get_ref()).await.map_err(grpc)?;
        Ok(Response::new(pb::StepSigningKeyResponse { waiting_for }))
    }

    async fn record_publication(
        &self,
        request: Request<pb::KeyPublication>,
    ) -> Result<Response<pb::RecordPublicationResponse>, Status> {
        state::record(&self.0.registry, request.into_inner()).await.map_err(grpc)?;
        Ok(Response::new(pb::RecordPublicationResponse {}))
    }

    async fn get_issuer(&self, _: Request<pb::GetIssuerRequest>) -> Result<Response<pb::TokenIssuer>, Status> {
        Ok(Response::new(signing::issuer(&self.0.registry)))
    }
}
