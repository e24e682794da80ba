//! `QueueService`: queues with their usage, order and expected starts.

use std::sync::Arc;

use proto::raftsman_v1::queue_service_server::{QueueService, QueueServiceServer};
use proto::raftsman_v1::{QueueDetails, QueueGetRequest, QueueListRequest, QueueListResponse};
use tonic::{Request, Response, Status};

use super::{QUESTION, context};
use crate::frontends::grpc_status::grpc;
use crate::registry::Registry;
use crate::services::queues;

const LIMIT_DEFAULT: usize = 20;
const LIMIT_MAX: u32 = 1000;

pub(super) struct Service(Arc<Registry>);

pub(super) fn server(registry: &Arc<Registry>) -> QueueServiceServer<Service> {
    QueueServiceServer::new(Service(registry.clone())).max_decoding_message_size(QUESTION)
}

#[tonic::async_trait]
impl QueueService for Service {
    async fn list(&self, request: Request<QueueListRequest>) -> Result<Response<QueueListResponse>, Status> {
        let (registry, ctx) = (self.0.clone(), context(request.extensions()));
        let QueueListRequest { namespace } = request.into_inner();
        registry.caches.consistent().await.map_err(grpc)?;
        let queues = queues::compute(move || queues::list(&registry, &ctx, &namespace)).await.map_err(grpc)?;
        Ok(Response::new(QueueListResponse { queues }))
    }

    async fn get(&self, request: Request<QueueGetRequest>) -> Result<Response<QueueDetails>, Status> {
        let (registry, ctx) = (self.0.clone(), context(request.extensions()));
        let QueueGetRequest { namespace, name, limit } = request.into_inner();
        let limit = if limit == 0 { LIMIT_DEFAULT } else { limit.min(LIMIT_MAX) as usize };
        registry.caches.consistent().await.map_err(grpc)?;
        let details = queues::compute(move || queues::details(&registry, &ctx, &namespace, &name, limit)).await;
        details.map(Response::new).map_err(grpc)
    }
}
