//! `JoinService`, `JoinTokenService` and `MemberService`. The rules are in `crate::join`.

use std::sync::Arc;

use proto::raftsman_v1::join_service_server::{JoinService, JoinServiceServer};
use proto::raftsman_v1::join_token_service_server::{JoinTokenService, JoinTokenServiceServer};
use proto::raftsman_v1::member_service_server::{MemberService, MemberServiceServer};
use proto::raftsman_v1::{
    CheckNodeRequest, CheckNodeResponse, CreateJoinTokenRequest, CreateJoinTokenResponse, JoinNodeRequest,
    JoinNodeResponse, JoinServerRequest, JoinServerResponse, ListJoinTokensRequest, ListJoinTokensResponse,
    ListMembersRequest, ListMembersResponse, RemoveMemberRequest, RemoveMemberResponse, RevokeJoinTokenRequest,
    RevokeJoinTokenResponse,
};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::context;
use crate::frontends::grpc_status::grpc;
use crate::services::join::{Joins, REQUEST_MAX};

/// Bytes of a request that creates a token, with the most labels and taints.
const TOKEN_MAX: usize = 64 << 10;

#[derive(Clone)]
struct Service(Arc<Joins>);

pub(super) fn add_to(routes: Routes, joins: Joins) -> Routes {
    let service = Service(Arc::new(joins));
    routes
        .add_service(JoinServiceServer::new(service.clone()).max_decoding_message_size(REQUEST_MAX))
        .add_service(JoinTokenServiceServer::new(service.clone()).max_decoding_message_size(TOKEN_MAX))
        .add_service(MemberServiceServer::new(service).max_decoding_message_size(REQUEST_MAX))
}

#[tonic::async_trait]
impl JoinService for Service {
    async fn join_node(&self, request: Request<JoinNodeRequest>) -> Result<Response<JoinNodeResponse>, Status> {
        self.0.join_node(request.get_ref()).await.map(Response::new).map_err(grpc)
    }

    async fn join_server(&self, request: Request<JoinServerRequest>) -> Result<Response<JoinServerResponse>, Status> {
        self.0.join_server(request.get_ref()).await.map(Response::new).map_err(grpc)
    }

    async fn check_node(&self, request: Request<CheckNodeRequest>) -> Result<Response<CheckNodeResponse>, Status> {
        let registered = self.0.is_registered(request.get_ref()).await.map_err(grpc)?;
        Ok(Response::new(CheckNodeResponse { registered }))
    }
}

#[tonic::async_trait]
impl JoinTokenService for Service {
    async fn create(
        &self,
        request: Request<CreateJoinTokenRequest>,
    ) -> Result<Response<CreateJoinTokenResponse>, Status> {
        let ctx = context(request.extensions());
        self.0.create_token(&ctx, request.into_inner()).await.map(Response::new).map_err(grpc)
    }

    async fn list(&self, request: Request<ListJoinTokensRequest>) -> Result<Response<ListJoinTokensResponse>, Status> {
        let tokens = self.0.list_tokens(&context(request.extensions())).await.map_err(grpc)?;
        Ok(Response::new(ListJoinTokensResponse { tokens }))
    }

    async fn revoke(
        &self,
        request: Request<RevokeJoinTokenRequest>,
    ) -> Result<Response<RevokeJoinTokenResponse>, Status> {
        self.0.revoke_token(&request.get_ref().id).await.map_err(grpc)?;
        Ok(Response::new(RevokeJoinTokenResponse {}))
    }
}

#[tonic::async_trait]
impl MemberService for Service {
    async fn list(&self, _request: Request<ListMembersRequest>) -> Result<Response<ListMembersResponse>, Status> {
        Ok(Response::new(ListMembersResponse { members: self.0.list_members().await.map_err(grpc)? }))
    }

    async fn remove(&self, request: Request<RemoveMemberRequest>) -> Result<Response<RemoveMemberResponse>, Status> {
        let removed = self.0.remove_member(&request.get_ref().member, request.get_ref().force).await.map_err(grpc)?;
        super::warnings::attach(Ok(RemoveMemberResponse { member: Some(removed.member) }), &removed.warnings)
    }
}
