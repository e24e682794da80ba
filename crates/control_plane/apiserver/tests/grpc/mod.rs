//! The gRPC frontend, for cases that grpcurl cannot send. The others are in the `grpc` suite of `tests/`.

mod objects;
mod parity;
mod transport;

use bytes::Bytes;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// Calls a unary method with an encoded request.
async fn call(channel: &Channel, method: &str, request: Vec<u8>) -> Result<Response<Bytes>, Status> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await.expect("connected");
    let path = format!("/raftsman.v1.{method}").parse().expect("a path");
    client.unary(Request::new(Bytes::from(request)), path, proto::BytesCodec).await
}
