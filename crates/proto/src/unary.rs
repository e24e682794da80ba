//! Unary RPCs for the generated clients and servers (see `build/unary.rs`).
//!
//! tonic's framing, compression and status handling are generic over the message types, so each method would compile them
//! again. Here they handle bytes, and only the protobuf codec is compiled per method.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tonic::client::GrpcService;
use tonic::codec::EnabledCompressionEncodings;
use tonic::codegen::{Body, BoxFuture, StdError, http};
use tonic::server::UnaryService;
use tonic::{GrpcMethod, Request, Response, Status};

use crate::BytesCodec;

/// A generated server's settings.
pub(crate) struct Settings {
    pub accept_compression: EnabledCompressionEncodings,
    pub send_compression: EnabledCompressionEncodings,
    pub max_decoding_size: Option<usize>,
    pub max_encoding_size: Option<usize>,
}

macro_rules! settings {
    ($server:expr) => {
        $crate::unary::Settings {
            accept_compression: $server.accept_compression_encodings,
            send_compression: $server.send_compression_encodings,
            max_decoding_size: $server.max_decoding_message_size,
            max_encoding_size: $server.max_encoding_message_size,
        }
    };
}
pub(crate) use settings;

type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send + 'a>>;
type HttpReply = BoxFuture<http::Response<tonic::body::Body>, Infallible>;

/// Serves one request with a method of `service`.
pub(crate) fn serve<B, S, In, Out>(
    settings: Settings,
    request: http::Request<B>,
    service: Arc<S>,
    method: fn(&S, Request<In>) -> Reply<'_, Out>,
) -> HttpReply
where
    B: Body<Error: Into<StdError> + Send> + Send + 'static,
    S: Send + Sync + 'static,
    In: Message + Default + 'static,
    Out: Message + 'static,
{
    let handler = move |request: Request<Bytes>| -> Reply<'static, Bytes> {
        let service = service.clone();
        Box::pin(async move {
            let (metadata, extensions, bytes) = request.into_parts();
            let reply = method(&service, Request::from_parts(metadata, extensions, decode(bytes)?));
            Ok(reply.await?.map(encode))
        })
    };
    serve_bytes(settings, request, Handler(Box::new(handler)))
}

fn serve_bytes<B>(settings: Settings, request: http::Request<B>, handler: Handler) -> HttpReply
where
    B: Body<Error: Into<StdError> + Send> + Send + 'static,
{
    let mut grpc = tonic::server::Grpc::new(BytesCodec)
        .apply_compression_config(settings.accept_compression, settings.send_compression)
        .apply_max_message_size_config(settings.max_decoding_size, settings.max_encoding_size);
    Box::pin(async move { Ok(grpc.unary(handler, request).await) })
}

/// Calls the method at `path`, which is `/SERVICE/METHOD`.
pub(crate) async fn call<T, In: Message, Out: Message + Default>(
    client: &mut tonic::client::Grpc<T>,
    request: Request<In>,
    path: &'static str,
) -> Result<Response<Out>, Status>
where
    T: GrpcService<tonic::body::Body, ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static>,
{
    let (metadata, bytes, extensions) = call_bytes(client, request.map(encode), path).await?.into_parts();
    Ok(Response::from_parts(metadata, decode(bytes)?, extensions))
}

async fn call_bytes<T>(
    client: &mut tonic::client::Grpc<T>,
    mut request: Request<Bytes>,
    path: &'static str,
) -> Result<Response<Bytes>, Status>
where
    T: GrpcService<tonic::body::Body, ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static>,
{
    client.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {}", error.into())))?;
    if let Some((service, method)) = path[1..].split_once('/') {
        request.extensions_mut().insert(GrpcMethod::new(service, method));
    }
    client.unary(request, http::uri::PathAndQuery::from_static(path), BytesCodec).await
}

fn encode(message: impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// gRPC prescribes INTERNAL for a message that does not parse.
fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

struct Handler(Box<dyn Fn(Request<Bytes>) -> Reply<'static, Bytes> + Send>);

impl UnaryService<Bytes> for Handler {
    type Response = Bytes;
    type Future = Reply<'static, Bytes>;

    fn call(&mut self, request: Request<Bytes>) -> Reply<'static, Bytes> {
        (self.0)(request)
    }
}
