//! `NetworkViewService/Watch`. The messages are encoded once for all agents, so this route bypasses the generated server.

use std::sync::Arc;

use apiserver_core::auth::{Attributes, Authorizer, Deed, OWN_GROUP};
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt, TryFutureExt};
use proto::BytesCodec;
use proto::raftsman_v1::NetworkViewRequest;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

use super::kinds::decoded;
use super::unbuffered::{Messages, detach};
use super::{QUESTION, context, watch};
use crate::frontends::backends::Backends;
use crate::frontends::grpc_status::{grpc, invalid_argument};
use crate::services::network_view::NetworkViews;

pub(super) fn router(backends: &Backends) -> Router {
    let (authorizer, views) = (backends.registry.authorizer.clone(), backends.network_views.clone());
    let handler = move |request: axum::extract::Request| async move {
        let service =
            tower::service_fn(move |request| serve(authorizer.clone(), views.clone(), request).map_ok(detach));
        let mut server = Grpc::new(BytesCodec).max_decoding_message_size(QUESTION);
        server.server_streaming(service, request).await.map(Body::new)
    };
    Router::new().route("/raftsman.v1.NetworkViewService/Watch", axum::routing::post(handler))
}

async fn serve(
    authorizer: Authorizer,
    views: Arc<NetworkViews>,
    request: Request<Bytes>,
) -> Result<Response<Messages>, Status> {
    let identity = context(request.extensions()).identity;
    let NetworkViewRequest { node, digest } = decoded(request.into_inner())?;
    if node.is_empty() {
        return Err(invalid_argument("`node` is required"));
    }
    apiserver_core::auth::audit::name(&node);
    let deed = Deed { name: Some(&node), ..Deed::cluster_wide("watch", OWN_GROUP, "networkviews") };
    authorizer.authorize(&identity, &Attributes::Resource(deed)).map_err(grpc)?;
    let updates = views.watch(&node, digest).await.map_err(grpc)?;
    Ok(Response::new(updates.map(Ok).chain(futures::stream::iter([Err(watch::stopping())])).boxed()))
}
