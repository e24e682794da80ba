//! `UserService`. The rules are in `users/`.

use std::sync::Arc;

use proto::raftsman_v1 as pb;
use proto::raftsman_v1::user_service_server::UserService;
use tonic::{Request, Response, Status};

use crate::registry::Registry;

// SKELETON
pub(super) struct Service(#[allow(dead_code)] pub Arc<Registry>);

#[tonic::async_trait]
impl UserService for Service {
    async fn create_token(
        &self,
        _: Request<pb::CreateUserTokenRequest>,
    ) -> Result<Response<pb::CreateUserTokenResponse>, Status> {
        Err(Status::unimplemented("CreateToken"))
    }

    async fn list_tokens(
        &self,
        _: Request<pb::ListUserTokensRequest>,
    ) -> Result<Response<pb::ListUserTokensResponse>, Status> {
        Err(Status::unimplemented("ListTokens"))
    }

    async fn revoke_tokens(
        &self,
        _: Request<pb::RevokeUserTokensRequest>,
    ) -> Result<Response<pb::RevokeUserTokensResponse>, Status> {
        Err(Status::unimplemented("RevokeTokens"))
    }

    async fn tenancy(&self, _: Request<pb::TenancyRequest>) -> Result<Response<pb::TenancyResponse>, Status> {
        Err(Status::unimplemented("Tenancy"))
    }
}
