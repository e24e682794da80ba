//! `etcdserverpb.Auth`. Who may use the store is decided by client certificates: there are no users, and authentication by
//! password is off. Calls return what an etcd without users and roles returns, except that none can be added.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use bytes::Bytes;
use prost::Message;
use proto::BytesCodec;
use proto::etcdserverpb::{AuthDisableResponse, AuthStatusResponse};
use tonic::Status;
use tonic::server::Grpc;

use super::Context;

/// Path of the service's calls.
pub const CALLS: &str = "/etcdserverpb.Auth/{method}";

/// Answers a call. etcd's clients know the refusal: who would log in goes on without.
pub async fn answer(State(context): State<Arc<Context>>, Path(method): Path<String>, request: Request) -> Response {
    let answer = match method.as_str() {
        "AuthStatus" => {
            let status = AuthStatusResponse { header: context.header_now(), enabled: false, auth_revision: 1 };
            Ok(Bytes::from(status.encode_to_vec()))
        }
        // With an empty list, the three responses have the same bytes.
        "AuthDisable" | "UserList" | "RoleList" => {
            Ok(Bytes::from(AuthDisableResponse { header: context.header_now() }.encode_to_vec()))
        }
        "AuthEnable" => Err(Status::failed_precondition("etcdserver: root user does not exist")),
        "UserGet" | "UserDelete" | "UserChangePassword" | "UserGrantRole" | "UserRevokeRole" => {
            Err(Status::failed_precondition("etcdserver: user name not found"))
        }
        "RoleGet" | "RoleDelete" | "RoleGrantPermission" | "RoleRevokePermission" => {
            Err(Status::failed_precondition("etcdserver: role name not found"))
        }
        _ => Err(Status::failed_precondition("etcdserver: authentication is not enabled")),
    };
    let service =
        tower::service_fn(|_: tonic::Request<Bytes>| std::future::ready(answer.clone().map(tonic::Response::new)));
    Grpc::new(BytesCodec).unary(service, request).await.map(axum::body::Body::new)
}
