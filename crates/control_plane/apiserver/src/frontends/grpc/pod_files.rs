//! `PodFileService`.

use std::sync::Arc;

use apiserver_core::agents::Piece;
use apiserver_core::model::resource::pods;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use proto::raftsman_v1::pod_file_service_server::{PodFileService, PodFileServiceServer};
use proto::raftsman_v1::{ListPodDirectoriesRequest, PodDirectories, PodDirectoryChunk, ReadPodDirectoryRequest};
use tonic::{Request, Response, Status};

use super::{context, namespace};
use crate::frontends::grpc_status::grpc;
use crate::registry::Registry;
use crate::services::pod_files;

/// Enough for 64 paths of 1 KiB.
const REQUEST_MAX: usize = 128 << 10;

pub(super) struct Service(Arc<Registry>);

pub(super) fn server(registry: &Arc<Registry>) -> PodFileServiceServer<Service> {
    PodFileServiceServer::new(Service(registry.clone())).max_decoding_message_size(REQUEST_MAX)
}

#[tonic::async_trait]
impl PodFileService for Service {
    type ReadStream = BoxStream<'static, Result<PodDirectoryChunk, Status>>;

    async fn list(&self, request: Request<ListPodDirectoriesRequest>) -> Result<Response<PodDirectories>, Status> {
        let (ctx, mut request) = (context(request.extensions()), request.into_inner());
        request.namespace = namespace::of_object(pods(), &request.namespace).to_owned();
        pod_files::list(&self.0, &ctx, &request).await.map(Response::new).map_err(grpc)
    }

    async fn read(&self, request: Request<ReadPodDirectoryRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let (ctx, mut request) = (context(request.extensions()), request.into_inner());
        request.namespace = namespace::of_object(pods(), &request.namespace).to_owned();
        let chunk = |Piece { data, is_error }| match is_error {
            true => PodDirectoryChunk { warning: String::from_utf8_lossy(&data).into_owned(), data: Vec::new() },
            false => PodDirectoryChunk { data: data.into(), warning: String::new() },
        };
        let pieces = pod_files::read(&self.0, &ctx, request).await.map_err(grpc)?;
        Ok(Response::new(pieces.map_ok(chunk).map_err(grpc).boxed()))
    }
}
