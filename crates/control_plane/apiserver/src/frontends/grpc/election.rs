//! `ElectionService`: fenced leadership, for the control plane alone. The rules are in `election.rs`.

use std::sync::Arc;

use apiserver_core::storage::election::{Elections, RenewError};
use futures::StreamExt;
use futures::stream::BoxStream;
use proto::raftsman_v1::election_service_server::ElectionService;
use proto::raftsman_v1::{
    ClaimRequest, ClaimResponse, ElectionWatchRequest, ElectionWatchResponse, ReleaseRequest, ReleaseResponse,
    RenewRequest, RenewResponse,
};
use tonic::{Request, Response, Status};

use crate::frontends::grpc_status::grpc;
use crate::registry::Registry;

pub(super) struct Service(Elections);

impl Service {
    pub(super) fn new(registry: &Arc<Registry>) -> Self {
        Service(Elections::new(registry.caches.clone(), registry.committer.clone()))
    }
}

#[tonic::async_trait]
impl ElectionService for Service {
    type WatchStream = BoxStream<'static, Result<ElectionWatchResponse, Status>>;

    async fn claim(&self, request: Request<ClaimRequest>) -> Result<Response<ClaimResponse>, Status> {
        self.0.claim(request.get_ref()).await.map(Response::new).map_err(grpc)
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewResponse>, Status> {
        match self.0.renew(request.get_ref()).await {
            Ok(answer) => Ok(Response::new(answer)),
            Err(RenewError::Read(error)) => Err(grpc(error)),
            Err(RenewError::Lease(status)) => Err(status),
        }
    }

    async fn release(&self, request: Request<ReleaseRequest>) -> Result<Response<ReleaseResponse>, Status> {
        self.0.release(request.get_ref()).await.map(Response::new).map_err(grpc)
    }

    async fn watch(&self, request: Request<ElectionWatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Ok(Response::new(self.0.watch(&request.get_ref().claim).map(Ok).boxed()))
    }
}
