//! `HistoryService`: the records of finished and deleted Jobs.

use std::sync::Arc;

use apiserver_core::model::resource::resource_of;
use proto::batch_v1::Job;
use proto::raftsman_v1::history_service_server::HistoryService;
use proto::raftsman_v1::{
    HistoryGetRequest, HistoryListRequest, HistoryListResponse, JobRecord, Pipeline, PipelineRequest,
};
use tonic::{Request, Response, Status};

use super::{context, namespace};
use crate::frontends::grpc_status::grpc;
use crate::registry::Registry;
use crate::services::{history, pipeline};

pub(super) struct Service(pub Arc<Registry>);

#[tonic::async_trait]
impl HistoryService for Service {
    async fn list(&self, request: Request<HistoryListRequest>) -> Result<Response<HistoryListResponse>, Status> {
        let ctx = context(request.extensions());
        history::list(&self.0, &ctx, request.get_ref()).await.map(Response::new).map_err(grpc)
    }

    async fn get(&self, request: Request<HistoryGetRequest>) -> Result<Response<JobRecord>, Status> {
        let ctx = context(request.extensions());
        let HistoryGetRequest { namespace, name, uid } = request.get_ref();
        let namespace = namespace::of_object(resource_of::<Job>(), namespace);
        history::get(&self.0, &ctx, namespace, name, uid).await.map(Response::new).map_err(grpc)
    }

    async fn get_pipeline(&self, request: Request<PipelineRequest>) -> Result<Response<Pipeline>, Status> {
        let ctx = context(request.extensions());
        pipeline::get(&self.0, &ctx, request.get_ref()).await.map(Response::new).map_err(grpc)
    }
}
