//! Compressed and oversized requests, many streams on one connection, and who may send a manifest.

use std::io::Write;

use bytes::Bytes;
use futures::TryStreamExt;
use http_body_util::{BodyExt, Full};
use prost::Message;
use proto::core_v1::ConfigMap;
use proto::raftsman_v1 as pb;
use proto::raftsman_v1::config_map_service_client::ConfigMapServiceClient;
use proto::raftsman_v1::manifest_service_client::ManifestServiceClient;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tower::ServiceExt;

use super::call;
use crate::{face, plane};

const NODE: &str = "system:node:n1";
const USERS: [(&str, &str); 3] = [("admin", "system:masters"), (NODE, "system:nodes"), ("nobody", "guests")];

fn create(name: &str, bytes: usize) -> Vec<u8> {
    let data = [("k".to_owned(), "v".repeat(bytes))].into();
    let config_map = Some(ConfigMap { metadata: Some(plane::meta("", name)), data, ..ConfigMap::default() });
    pb::ConfigMapCreateRequest { config_map, ..Default::default() }.encode_to_vec()
}

/// Sends a Create whose message is flagged as gzip, and returns the call's code.
async fn compressed(channel: &Channel, message: &[u8]) -> Code {
    let length = u32::try_from(message.len()).expect("a small message").to_be_bytes();
    let body = Full::new(Bytes::from([&[1], &length[..], message].concat()));
    let request = http::Request::post("/raftsman.v1.ConfigMapService/Create")
        .header("content-type", "application/grpc")
        .header("grpc-encoding", "gzip")
        .body(tonic::body::Body::new(body));
    let (head, body) = channel.clone().oneshot(request.expect("a request")).await.expect("a response").into_parts();
    let body = body.collect().await.expect("a body");
    Status::from_header_map(body.trailers().unwrap_or(&head.headers)).expect("a status").code()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).expect("a Vec takes every byte");
    encoder.finish().expect("a Vec takes every byte")
}

fn sent_by<T>(user: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {user}").parse().expect("a header"));
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_may_be_compressed_and_are_bounded() {
    let plane = plane::start().await;
    assert_eq!(compressed(&plane.channel, &gzip(&create("packed", 100_000))).await, Code::Ok);
    let stored = face::get(plane.address, "/api/v1/namespaces/default/configmaps/packed").await.json();
    assert_eq!(stored["data"]["k"].as_str().map(str::len), Some(100_000));
    assert_eq!(compressed(&plane.channel, b"not gzip").await, Code::InvalidArgument);
    assert_eq!(compressed(&plane.channel, &gzip(&create("large", 5 << 20))).await, Code::ResourceExhausted);
    for bytes in [3 << 20, 5 << 20] {
        let error =
            call(&plane.channel, "ConfigMapService/Create", create("large", bytes)).await.expect_err("too large");
        assert_eq!(error.code(), Code::ResourceExhausted, "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_gets_many_streams_and_only_its_own_rights_in_a_manifest() {
    let mut plane = plane::start().await;
    let address = plane.guarded(&USERS).await;
    let channel =
        Endpoint::from_shared(format!("http://{address}")).expect("a URL").connect().await.expect("connected");
    let (mut maps, mut watches) = (ConfigMapServiceClient::new(channel.clone()), Vec::new());
    for number in 0..150 {
        let watch = maps.watch(sent_by("admin", pb::WatchRequest::default()));
        let opened = tokio::time::timeout(std::time::Duration::from_secs(30), watch).await;
        watches.push(opened.unwrap_or_else(|_| panic!("watch {number} waits for a stream")).expect("a watch"));
    }
    drop(watches);

    let mut manifests = ManifestServiceClient::new(channel);
    let manifest = "{apiVersion: v1, kind: Secret, metadata: {name: s}}\n---\n\
                    {apiVersion: v1, kind: Event, metadata: {generateName: e-}, source: {host: n1},\
                    \x20involvedObject: {kind: Node, name: n1}}";
    let request = pb::ApplyRequest { manifest: format!("---\n{manifest}"), ..Default::default() };
    // An invalid manifest shows that it was not read.
    let unread = pb::ApplyRequest { manifest: "{".to_owned(), ..Default::default() };
    for refused in [Request::new(unread.clone()), sent_by("nobody", unread)] {
        assert_eq!(manifests.apply(refused).await.expect_err("no rights").code(), Code::PermissionDenied);
    }
    let mut results = manifests.apply(sent_by(NODE, request)).await.expect("a node may create something").into_inner();
    let mut next = async || results.try_next().await.map(|result| result.expect("a result or an error"));
    assert_eq!(next().await.expect("the Secret").error.expect("forbidden").code, 403);
    let event = next().await.expect("the Event");
    assert_eq!(event.action, "created", "{event:?}");
    assert_eq!(next().await.expect_err("one failed").code(), Code::PermissionDenied);
    assert_eq!(face::get(plane.address, "/api/v1/namespaces/default/secrets/s").await.code, 404);
}
