//! `LogArchiveService` and `LogPeerService`.

use std::sync::Arc;

use api::status;
use apiserver_core::agents::LaterWarnings;
use apiserver_core::model::context::RequestContext;
use apiserver_files::log_archive::LogArchive;
use apiserver_files::log_archive::list::{LIMIT_MAX, Runs};
use axum::Router;
use container_log::packed::UPLOAD_BYTES_MAX;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use proto::raftsman_v1::log_archive_service_server::{LogArchiveService, LogArchiveServiceServer};
use proto::raftsman_v1::log_peer_service_server::{LogPeerService, LogPeerServiceServer};
use proto::raftsman_v1::{
    ConfirmPodLogsRequest, ConfirmPodLogsResponse, ListLogRunsRequest, ListLogRunsResponse, OutputChunk,
    PeerLogCheckRequest, PeerLogCheckResponse, PeerLogCopyRequest, PeerLogCopyResponse, PeerLogFetchRequest,
    PeerLogListRequest, PeerLogListResponse, ReadLogRunRequest, UploadLogsRequest, UploadLogsResponse,
};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::frontends::grpc_status::grpc;

/// The second copies of one upload, and their names.
const PEER_REQUEST_BYTES_MAX: usize = UPLOAD_BYTES_MAX + (1 << 20);
const PEER_CHUNK_BYTES: usize = 256 << 10;

type Chunks = BoxStream<'static, Result<OutputChunk, Status>>;

struct Service(Arc<LogArchive>);

/// Both services. The gRPC frontend authorizes each call before it gets here.
pub(super) fn router(archive: &Arc<LogArchive>) -> Router {
    let public = LogArchiveServiceServer::new(Service(archive.clone())).max_decoding_message_size(UPLOAD_BYTES_MAX);
    let peers = LogPeerServiceServer::new(Service(archive.clone())).max_decoding_message_size(PEER_REQUEST_BYTES_MAX);
    Routes::new(public).add_service(peers).into_axum_router().reset_fallback()
}

fn split<T>(request: Request<T>) -> Result<(RequestContext, T), Status> {
    let ctx = request.extensions().get().cloned().ok_or_else(|| grpc(status::unauthorized()))?;
    Ok((ctx, request.into_inner()))
}

#[tonic::async_trait]
impl LogArchiveService for Service {
    type ReadRunStream = Chunks;

    async fn list_runs(&self, request: Request<ListLogRunsRequest>) -> Result<Response<ListLogRunsResponse>, Status> {
        let (ctx, ListLogRunsRequest { namespace, job, uid, filter, limit, page }) = split(request)?;
        let (namespace, filter) =
            (if namespace.is_empty() { "default" } else { &namespace }, filter.unwrap_or_default());
        self.0.authorize(&ctx, namespace, &filter.pod).map_err(grpc)?;
        let found = self.0.find_job(&ctx, namespace, &job, &uid).await.map_err(grpc)?;
        self.0.list(&ctx, &found, Runs { filter, limit, page }).await.map(Response::new).map_err(grpc)
    }

    async fn read_run(&self, request: Request<ReadLogRunRequest>) -> Result<Response<Chunks>, Status> {
        let (ctx, ReadLogRunRequest { run, options }) = split(request)?;
        let (run, options) = (run.unwrap_or_default(), options.unwrap_or_default());
        let logs = self.0.read(&ctx, &run, options, LaterWarnings::Separate).await.map_err(grpc)?;
        let opening = Some(logs.opening).filter(|chunk| *chunk != OutputChunk::default());
        Ok(Response::new(stream::iter(opening.map(Ok)).chain(logs.chunks.map_err(grpc)).boxed()))
    }

    async fn upload(&self, request: Request<UploadLogsRequest>) -> Result<Response<UploadLogsResponse>, Status> {
        let (ctx, request) = split(request)?;
        let results = self.0.upload(&ctx, request).await.map_err(grpc)?;
        Ok(Response::new(UploadLogsResponse { results }))
    }
}

#[tonic::async_trait]
impl LogPeerService for Service {
    type FetchStream = Chunks;

    async fn list(&self, request: Request<PeerLogListRequest>) -> Result<Response<PeerLogListResponse>, Status> {
        let mut request = request.into_inner();
        request.limit = request.limit.min(LIMIT_MAX);
        self.0.list_own(&request).await.map(Response::new).map_err(grpc)
    }

    async fn check(&self, request: Request<PeerLogCheckRequest>) -> Result<Response<PeerLogCheckResponse>, Status> {
        let PeerLogCheckRequest { runs, objects } = request.into_inner();
        let stored =
            if objects.is_empty() { self.0.check_own(&runs).await } else { self.0.check_objects(&objects).await };
        Ok(Response::new(PeerLogCheckResponse { stored: stored.map_err(grpc)? }))
    }

    async fn copy(&self, request: Request<PeerLogCopyRequest>) -> Result<Response<PeerLogCopyResponse>, Status> {
        self.0.copy_from_peer(request.into_inner()).await.map(Response::new).map_err(grpc)
    }

    async fn confirm_pods(
        &self,
        request: Request<ConfirmPodLogsRequest>,
    ) -> Result<Response<ConfirmPodLogsResponse>, Status> {
        let uids = self.0.confirm_pods(&request.get_ref().pods).await.map_err(grpc)?;
        Ok(Response::new(ConfirmPodLogsResponse { uids }))
    }

    async fn fetch(&self, request: Request<PeerLogFetchRequest>) -> Result<Response<Chunks>, Status> {
        let object = self.0.fetch_own(request.get_ref()).await.map_err(grpc)?;
        let object =
            object.ok_or_else(|| grpc(status::failure(404, "NotFound", "this server does not store the run")))?;
        let chunks = (0..object.len()).step_by(PEER_CHUNK_BYTES).map(move |start| {
            let data = object[start..object.len().min(start + PEER_CHUNK_BYTES)].to_vec();
            Ok(OutputChunk { data, ..OutputChunk::default() })
        });
        Ok(Response::new(stream::iter(chunks).boxed()))
    }
}
