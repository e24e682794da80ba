//! `FileService` and `FilePeerService`.

use std::sync::Arc;

use api::status::StatusError;
use apiserver_core::model::context::RequestContext;
use apiserver_files::files::Files;
use axum::Router;
use proto::raftsman_v1::file_peer_service_server::{FilePeerService, FilePeerServiceServer};
use proto::raftsman_v1::file_service_server::{FileService, FileServiceServer};
use proto::raftsman_v1::{
    BeginBundleRequest, BundleIndex, BundleProgress, BundleRef, CheckJobsRequest, CheckJobsResponse, ChunkData,
    DeleteFilesRequest, DeleteFilesResponse, ListFilesRequest, ListFilesResponse, ListResultsRequest,
    ListResultsResponse, PeerFileFetchRequest, PeerReplicateRequest, PutChunkRequest, PutChunkResponse,
    ReadChunkRequest, ReleaseResultsRequest, ReleaseResultsResponse, SkipCheckpointRequest, SkipCheckpointResponse,
};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{MESSAGE_MAX, SMALL_MAX, context};
use crate::frontends::grpc_status::grpc;

type Reply<T> = Result<Response<T>, Status>;

struct Service(Arc<Files>);

/// Both services. The gRPC frontend authorizes each call before it gets here.
pub(super) fn router(files: &Arc<Files>) -> Router {
    let public = FileServiceServer::new(Service(files.clone())).max_decoding_message_size(MESSAGE_MAX);
    let peers = FilePeerServiceServer::new(Service(files.clone())).max_decoding_message_size(SMALL_MAX);
    Routes::new(public).add_service(peers).into_axum_router().reset_fallback()
}

/// The caller, and the message with the default of its namespace.
fn split<T>(request: Request<T>, namespace: fn(&mut T) -> &mut String) -> (RequestContext, T) {
    let (ctx, mut message) = (context(request.extensions()), request.into_inner());
    if namespace(&mut message).is_empty() {
        namespace(&mut message).push_str("default");
    }
    (ctx, message)
}

fn reply<T>(outcome: Result<T, StatusError>) -> Reply<T> {
    outcome.map(Response::new).map_err(grpc)
}

#[tonic::async_trait]
impl FileService for Service {
    async fn begin(&self, request: Request<BeginBundleRequest>) -> Reply<BundleProgress> {
        let (ctx, request) = split(request, |it| &mut it.namespace);
        reply(self.0.begin(&ctx, request).await)
    }

    async fn put(&self, request: Request<PutChunkRequest>) -> Reply<PutChunkResponse> {
        let (ctx, PutChunkRequest { bundle, chunk, data, raw }) =
            split(request, |it| &mut it.bundle.get_or_insert_default().namespace);
        reply(self.0.put(&ctx, &bundle.unwrap_or_default(), chunk, data, raw).await.map(|()| PutChunkResponse {}))
    }

    async fn seal(&self, request: Request<BundleRef>) -> Reply<BundleProgress> {
        let (ctx, bundle) = split(request, |it| &mut it.namespace);
        reply(self.0.seal(&ctx, &bundle).await)
    }

    async fn get_index(&self, request: Request<BundleRef>) -> Reply<BundleIndex> {
        let (ctx, bundle) = split(request, |it| &mut it.namespace);
        reply(self.0.get_index(&ctx, &bundle).await.map(Arc::unwrap_or_clone))
    }

    async fn read(&self, request: Request<ReadChunkRequest>) -> Reply<ChunkData> {
        let (ctx, ReadChunkRequest { bundle, chunk, raw }) =
            split(request, |it| &mut it.bundle.get_or_insert_default().namespace);
        reply(self.0.read(&ctx, &bundle.unwrap_or_default(), chunk, raw).await.map(|data| ChunkData { data }))
    }

    async fn list_results(&self, request: Request<ListResultsRequest>) -> Reply<ListResultsResponse> {
        let (ctx, request) = split(request, |it| &mut it.namespace);
        reply(self.0.list_results(&ctx, &request).await)
    }

    async fn release(&self, request: Request<ReleaseResultsRequest>) -> Reply<ReleaseResultsResponse> {
        let (ctx, request) = split(request, |request| &mut request.namespace);
        reply(self.0.release(&ctx, &request).await.map(|()| ReleaseResultsResponse {}))
    }

    async fn skip_checkpoint(&self, request: Request<SkipCheckpointRequest>) -> Reply<SkipCheckpointResponse> {
        let (ctx, request) = split(request, |request| &mut request.namespace);
        reply(self.0.skip_checkpoint(&ctx, request).await.map(|()| SkipCheckpointResponse {}))
    }

    async fn check_jobs(&self, request: Request<CheckJobsRequest>) -> Reply<CheckJobsResponse> {
        let ctx = context(request.extensions());
        reply(self.0.gone_jobs(&ctx, request.into_inner().jobs).await.map(|gone_uids| CheckJobsResponse { gone_uids }))
    }

    async fn list(&self, request: Request<ListFilesRequest>) -> Reply<ListFilesResponse> {
        let (ctx, request) = split(request, |it| &mut it.namespace);
        reply(self.0.list(&ctx, &request).await)
    }

    async fn delete(&self, request: Request<DeleteFilesRequest>) -> Reply<DeleteFilesResponse> {
        let (ctx, request) = split(request, |it| &mut it.namespace);
        reply(self.0.delete(&ctx, &request).await.map(|bytes| DeleteFilesResponse { bytes }))
    }
}

#[tonic::async_trait]
impl FilePeerService for Service {
    async fn fetch(&self, request: Request<PeerFileFetchRequest>) -> Reply<ChunkData> {
        reply(self.0.serve_fetch(request.get_ref()).await.map(|data| ChunkData { data }))
    }

    async fn replicate(&self, request: Request<PeerReplicateRequest>) -> Reply<BundleProgress> {
        reply(
            self.0
                .serve_replicate(request.get_ref())
                .await
                .map(|sealed| BundleProgress { sealed, ..Default::default() }),
        )
    }
}
