//! `UserService`. Its methods are authorized in `methods.rs`, and the rules are in `users/` and `credentials/`.

use std::sync::Arc;

use proto::raftsman_v1 as pb;
use proto::raftsman_v1::user_service_server::UserService;
use tonic::{Request, Response, Status};

use super::context;
use crate::frontends::grpc_status::grpc;
use crate::registry::Registry;
use crate::services::credentials::Credentials;
use crate::services::users;

pub(super) struct Service(pub Arc<Registry>, pub Credentials);

#[tonic::async_trait]
impl UserService for Service {
    async fn create_token(
        &self,
        request: Request<pb::CreateUserTokenRequest>,
    ) -> Result<Response<pb::CreateUserTokenResponse>, Status> {
        let ctx = context(request.extensions());
        let dry_run = super::dry_run(&request.get_ref().dry_run)?;
        users::create_token(&self.0, &ctx, request.into_inner(), dry_run).await.map(Response::new).map_err(grpc)
    }

    async fn list_tokens(
        &self,
        request: Request<pb::ListUserTokensRequest>,
    ) -> Result<Response<pb::ListUserTokensResponse>, Status> {
        let tokens = users::list_tokens(&self.0, request.get_ref()).await.map_err(grpc)?;
        Ok(Response::new(pb::ListUserTokensResponse { tokens }))
    }

    async fn revoke_tokens(
        &self,
        request: Request<pb::RevokeUserTokensRequest>,
    ) -> Result<Response<pb::RevokeUserTokensResponse>, Status> {
        let tokens = users::revoke_tokens(&self.0, request.get_ref()).await.map_err(grpc)?;
        Ok(Response::new(pb::RevokeUserTokensResponse { tokens }))
    }

    async fn block(&self, request: Request<pb::BlockUserRequest>) -> Result<Response<pb::BlockUserResponse>, Status> {
        let ctx = context(request.extensions());
        let warnings = self.1.block(&ctx.identity, request.into_inner()).await.map_err(grpc)?;
        Ok(Response::new(pb::BlockUserResponse { warnings }))
    }

    async fn unblock(
        &self,
        request: Request<pb::UnblockUserRequest>,
    ) -> Result<Response<pb::UnblockUserResponse>, Status> {
        let credential_ids = self.1.unblock(&request.get_ref().user).await.map_err(grpc)?;
        Ok(Response::new(pb::UnblockUserResponse { credential_ids }))
    }

    async fn list_blocks(
        &self,
        _: Request<pb::ListUserBlocksRequest>,
    ) -> Result<Response<pb::ListUserBlocksResponse>, Status> {
        Ok(Response::new(pb::ListUserBlocksResponse { blocks: self.1.blocks().await.map_err(grpc)? }))
    }

    async fn tenancy(&self, request: Request<pb::TenancyRequest>) -> Result<Response<pb::TenancyResponse>, Status> {
        let warnings = users::tenancy_warnings(&self.0, &request.get_ref().namespace).map_err(grpc)?;
        Ok(Response::new(pb::TenancyResponse { warnings }))
    }
}
