//! `UserService`. Its methods are authorized in `methods.rs`, and the rules are in `users/`.

use std::sync::Arc;

use proto::raftsman_v1 as pb;
use proto::raftsman_v1::user_service_server::UserService;
use tonic::{Request, Response, Status};

use super::context;
use crate::frontends::grpc_status::grpc;
use crate::registry::Registry;
use crate::services::users;

pub(super) struct Service(pub Arc<Registry>);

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

    async fn tenancy(&self, request: Request<pb::TenancyRequest>) -> Result<Response<pb::TenancyResponse>, Status> {
        let warnings = users::tenancy_warnings(&self.0, &request.get_ref().namespace).map_err(grpc)?;
        Ok(Response::new(pb::TenancyResponse { warnings }))
    }
}
