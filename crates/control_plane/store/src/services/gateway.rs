//! The services as JSON over plain HTTP, as etcd's gRPC gateway has them: `POST /v3/kv/put` with a request in
//! protobuf's JSON (bytes in base64, numbers of 64 bits as text) is the call `etcdserverpb.KV/Put`.
//!
//! A stream of responses is one line `{"result":...}` each; a refusal is `{"code":...,"message":...}` under the HTTP
//! status that goes with its code, within a stream a line `{"error":...}`. Each request goes through the gRPC routes
//! with all their layers, so what holds for them holds here.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::any;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use hyper::body::Body as HttpBody;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor};
use prost_reflect::{DeserializeOptions, SerializeOptions};
use proto::BytesCodec;
use tonic::client::Grpc;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

use super::frames::{MESSAGE_MAX, Room};

/// Bytes of a body; base64 and JSON make a message of 2 MiB larger.
const BODY_BYTES_MAX: usize = 4 << 20;
/// Headers that begin so go along as metadata.
const METADATA: &str = "grpc-metadata-";
/// What is unknown is passed over.
const READ: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
/// Fields have the names of the `.proto` files.
const WRITE: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// Path behind `/v3/`, and the method that it calls.
#[rustfmt::skip]
const PATHS: &[(&str, &str)] = &[
    ("auth/authenticate", "etcdserverpb.Auth.Authenticate"),
    ("auth/disable", "etcdserverpb.Auth.AuthDisable"),
    ("auth/enable", "etcdserverpb.Auth.AuthEnable"),
    ("auth/role/add", "etcdserverpb.Auth.RoleAdd"),
    ("auth/role/delete", "etcdserverpb.Auth.RoleDelete"),
    ("auth/role/get", "etcdserverpb.Auth.RoleGet"),
    ("auth/role/grant", "etcdserverpb.Auth.RoleGrantPermission"),
    ("auth/role/list", "etcdserverpb.Auth.RoleList"),
    ("auth/role/revoke", "etcdserverpb.Auth.RoleRevokePermission"),
    ("auth/status", "etcdserverpb.Auth.AuthStatus"),
    ("auth/user/add", "etcdserverpb.Auth.UserAdd"),
    ("auth/user/changepw", "etcdserverpb.Auth.UserChangePassword"),
    ("auth/user/delete", "etcdserverpb.Auth.UserDelete"),
    ("auth/user/get", "etcdserverpb.Auth.UserGet"),
    ("auth/user/grant", "etcdserverpb.Auth.UserGrantRole"),
    ("auth/user/list", "etcdserverpb.Auth.UserList"),
    ("auth/user/revoke", "etcdserverpb.Auth.UserRevokeRole"),
    ("cluster/member/add", "etcdserverpb.Cluster.MemberAdd"),
    ("cluster/member/list", "etcdserverpb.Cluster.MemberList"),
    ("cluster/member/promote", "etcdserverpb.Cluster.MemberPromote"),
    ("cluster/member/remove", "etcdserverpb.Cluster.MemberRemove"),
    ("cluster/member/update", "etcdserverpb.Cluster.MemberUpdate"),
    ("election/campaign", "v3electionpb.Election.Campaign"),
    ("election/leader", "v3electionpb.Election.Leader"),
    ("election/observe", "v3electionpb.Election.Observe"),
    ("election/proclaim", "v3electionpb.Election.Proclaim"),
    ("election/resign", "v3electionpb.Election.Resign"),
    ("kv/compaction", "etcdserverpb.KV.Compact"),
    ("kv/deleterange", "etcdserverpb.KV.DeleteRange"),
    ("kv/lease/leases", "etcdserverpb.Lease.LeaseLeases"),
    ("kv/lease/revoke", "etcdserverpb.Lease.LeaseRevoke"),
    ("kv/lease/timetolive", "etcdserverpb.Lease.LeaseTimeToLive"),
    ("kv/put", "etcdserverpb.KV.Put"),
    ("kv/range", "etcdserverpb.KV.Range"),
    ("kv/txn", "etcdserverpb.KV.Txn"),
    ("lease/grant", "etcdserverpb.Lease.LeaseGrant"),
    ("lease/keepalive", "etcdserverpb.Lease.LeaseKeepAlive"),
    ("lease/leases", "etcdserverpb.Lease.LeaseLeases"),
    ("lease/revoke", "etcdserverpb.Lease.LeaseRevoke"),
    ("lease/timetolive", "etcdserverpb.Lease.LeaseTimeToLive"),
    ("lock/lock", "v3lockpb.Lock.Lock"),
    ("lock/unlock", "v3lockpb.Lock.Unlock"),
    ("maintenance/alarm", "etcdserverpb.Maintenance.Alarm"),
    ("maintenance/defragment", "etcdserverpb.Maintenance.Defragment"),
    ("maintenance/downgrade", "etcdserverpb.Maintenance.Downgrade"),
    ("maintenance/hash", "etcdserverpb.Maintenance.Hash"),
    ("maintenance/hashkv", "etcdserverpb.Maintenance.HashKV"),
    ("maintenance/snapshot", "etcdserverpb.Maintenance.Snapshot"),
    ("maintenance/status", "etcdserverpb.Maintenance.Status"),
    ("maintenance/transfer-leadership", "etcdserverpb.Maintenance.MoveLeader"),
    ("watch", "etcdserverpb.Watch.Watch"),
];

struct Gateway {
    grpc: Router,
    room: Room,
}

/// By their paths. They know all messages and take 6 MB, so they are read when somebody comes this way, which few do.
static METHODS: LazyLock<HashMap<&str, MethodDescriptor>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).expect("it is part of the program");
    let all: Vec<_> = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()).collect();
    let method = |name: &str| all.iter().find(|method| method.full_name() == name).cloned();
    PATHS.iter().filter_map(|(path, name)| Some((*path, method(name)?))).collect()
});

/// The paths, over the routes of the gRPC services. Bodies share their `room` with gRPC's.
pub fn routes(grpc: Router, room: Room) -> Router {
    Router::new()
        .route("/v3", any(|| async { Redirect::temporary("/v3/") }))
        .route("/v3/", any(|| async { not_found() }))
        .route("/v3/{*path}", any(answer))
        .route("/v3beta/{*path}", any(answer))
        .with_state(Arc::new(Gateway { grpc, room }))
}

fn not_found() -> Response {
    refusal(&Status::not_found("Not Found"))
}

async fn answer(State(gateway): State<Arc<Gateway>>, Path(path): Path<String>, request: Request) -> Response {
    let Some(method) = METHODS.get(path.as_str()) else { return not_found() };
    // Sent by browsers only, whose pages have no business here: with --insecure nothing else would keep them out.
    if request.headers().contains_key(header::ORIGIN) {
        return refusal(&Status::permission_denied("requests from web browsers are not allowed"));
    }
    if request.method() != Method::POST {
        return refusal(&Status::unimplemented("Method Not Allowed"));
    }
    let (head, body) = request.into_parts();
    let outcome = match gateway.read(body).await {
        Ok(body) => gateway.call(method, &head.headers, &body).await,
        Err(status) => Err(status),
    };
    outcome.unwrap_or_else(|status| refusal(&status))
}

impl Gateway {
    async fn read(&self, body: Body) -> Result<Bytes, Status> {
        let size = body.size_hint().upper().and_then(|size| size.try_into().ok());
        let _room = self.room.take(size.unwrap_or(BODY_BYTES_MAX).min(BODY_BYTES_MAX))?;
        let read = tokio::time::timeout(MESSAGE_MAX, axum::body::to_bytes(body, BODY_BYTES_MAX)).await;
        let late = |_| {
            Status::deadline_exceeded(format!("the request body did not arrive within {} s", MESSAGE_MAX.as_secs()))
        };
        let cut = |error| {
            Status::resource_exhausted(format!(
                "the request body is larger than {BODY_BYTES_MAX} bytes or is truncated: {error}"
            ))
        };
        read.map_err(late)?.map_err(cut)
    }

    async fn call(&self, method: &MethodDescriptor, headers: &HeaderMap, body: &[u8]) -> Result<Response, Status> {
        let requests = requests(&method.input(), body, method.is_client_streaming())?;
        let mut request = tonic::Request::new(futures::stream::iter(requests));
        let metadata = headers.iter().filter_map(|(name, value)| {
            let name = name.as_str().strip_prefix(METADATA)?;
            Some((header::HeaderName::try_from(name).ok()?, value.clone()))
        });
        *request.metadata_mut() = MetadataMap::from_headers(metadata.collect());
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let path = PathAndQuery::try_from(path).map_err(|error| Status::internal(error.to_string()))?;
        let mut grpc = Grpc::with_origin(self.grpc.clone(), Uri::from_static("http://gateway"))
            .max_decoding_message_size(usize::MAX);
        let answered = grpc.streaming(request, path, BytesCodec).await;
        if method.is_server_streaming() {
            // Also where the call itself is refused.
            return Ok(lines(method.output(), answered.map(tonic::Response::into_inner)).await);
        }
        let message = answered?.into_inner().message().await?;
        let text = text(&method.output(), message.ok_or_else(|| Status::internal("no response"))?)?;
        Ok((JSON, METADATA_CONTENT, text).into_response())
    }
}

const JSON: [(header::HeaderName, &str); 1] = [(header::CONTENT_TYPE, "application/json")];
const METADATA_CONTENT: [(&str, &str); 1] = [("grpc-metadata-content-type", "application/grpc")];

/// The messages of a body: the first one, or all of a stream's. No body at all is a message without anything in it.
fn requests(input: &MessageDescriptor, body: &[u8], all: bool) -> Result<Vec<Bytes>, Status> {
    let mut messages = Vec::new();
    let mut json = serde_json::Deserializer::from_slice(body);
    loop {
        match DynamicMessage::deserialize_with_options(input.clone(), &mut json, &READ) {
            Ok(message) => messages.push(message.encode_to_vec().into()),
            // As etcd: a stream's requests end there, and those before are answered.
            Err(_) if all => return Ok(messages),
            Err(_) if body.trim_ascii().is_empty() => messages.push(Bytes::new()),
            Err(error) => return Err(Status::invalid_argument(format!("invalid JSON: {error}"))),
        }
        if !all {
            return Ok(messages);
        }
    }
}

/// A response in JSON.
fn text(output: &MessageDescriptor, message: Bytes) -> Result<String, Status> {
    let internal = |error: &dyn std::fmt::Display| Status::internal(error.to_string());
    let message = DynamicMessage::decode(output.clone(), message).map_err(|error| internal(&error))?;
    let mut text = Vec::new();
    let written = message.serialize_with_options(&mut serde_json::Serializer::new(&mut text), &WRITE);
    written.map_err(|error| internal(&error))?;
    String::from_utf8(text).map_err(|error| internal(&error))
}

fn status_text(status: &Status) -> String {
    let message = serde_json::Value::from(status.message());
    format!(r#"{{"code":{},"message":{message}}}"#, status.code() as i32)
}

fn refusal(status: &Status) -> Response {
    (http_status(status.code()), JSON, status_text(status)).into_response()
}

/// A stream's responses as lines. The HTTP status waits for the first.
async fn lines(output: MessageDescriptor, answered: Result<Streaming<Bytes>, Status>) -> Response {
    let error_line = |status: &Status| format!("{{\"error\":{}}}\n", status_text(status));
    let refused = |status: Status| (http_status(status.code()), JSON, error_line(&status)).into_response();
    let mut stream = match answered {
        Ok(stream) => stream,
        Err(status) => return refused(status),
    };
    let first = match stream.message().await {
        Ok(first) => first,
        Err(status) => return refused(status),
    };
    let messages = futures::stream::iter(first).map(Ok).chain(stream.into_stream());
    let lines = messages.map(move |message| {
        let line = message.and_then(|message| text(&output, message));
        Ok::<_, Infallible>(match line {
            Ok(text) => format!("{{\"result\":{text}}}\n"),
            Err(status) => error_line(&status),
        })
    });
    (JSON, METADATA_CONTENT, Body::from_stream(lines)).into_response()
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        // nginx's, for a client that has gone away.
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_calls_a_method() {
        let lost = PATHS.iter().find(|(path, _)| !METHODS.contains_key(path));
        assert_eq!(lost, None);
    }

    fn message(name: &str) -> MessageDescriptor {
        DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap().get_message_by_name(name).unwrap()
    }

    #[test]
    fn messages_are_read_in_every_form_and_written_in_one() {
        let txn = message("etcdserverpb.TxnRequest");
        let json = r#"{
            "compare": [{"target": "VALUE", "key": "Zm9v", "value": "YmF_"}, {"target": 2, "mod_revision": "7"}],
            "success": [{"requestRange": {"key": "Zg", "limit": 1e1, "sortOrder": "NONE", "serializable": true}}],
            "failure": null,
            "unknown": 1
        }"#;
        let written = r#"{"compare":[{"target":"VALUE","key":"Zm9v","value":"YmF/"},{"target":"MOD","mod_revision":"7"}],"success":[{"request_range":{"key":"Zg==","limit":"10","serializable":true}}]}"#;
        let read = requests(&txn, json.as_bytes(), false).unwrap().remove(0);
        assert_eq!(text(&txn, read).unwrap(), written);
    }

    #[test]
    fn what_does_not_fit_its_field_is_refused() {
        let range = message("etcdserverpb.RangeRequest");
        for json in ["null", "[]", r#"{"key": 5}"#, r#"{"key": "Z"}"#, r#"{"limit": 1.5}"#, r#"{"limit": "x"}"#, "{"] {
            assert!(requests(&range, json.as_bytes(), false).is_err(), "{json}");
        }
        // Deeper than a stack would bear.
        let deep = r#"{"success":[{"requestTxn":"#.repeat(100_000);
        assert!(requests(&message("etcdserverpb.TxnRequest"), deep.as_bytes(), false).is_err());
        assert!(requests(&range, format!(r#"{{"x":{}"#, "[".repeat(1_000_000)).as_bytes(), false).is_err());
    }
}
