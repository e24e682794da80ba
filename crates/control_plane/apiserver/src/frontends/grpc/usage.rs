//! `UsageService`: accounting.

use std::sync::Arc;

use apiserver_core::storage::usage::cursor;
use proto::raftsman_v1::usage_service_server::UsageService;
use proto::raftsman_v1::{
    UsageAddRequest, UsageAddResponse, UsageCursor, UsageCursorRequest, UsageReport, UsageReportRequest,
};
use tonic::{Request, Response, Status};

use super::context;
use crate::frontends::grpc_status::grpc;
use crate::registry::Registry;
use crate::services::usage;

pub(super) struct Service(pub Arc<Registry>);

#[tonic::async_trait]
impl UsageService for Service {
    async fn get(&self, request: Request<UsageReportRequest>) -> Result<Response<UsageReport>, Status> {
        usage::report(&self.0, &context(request.extensions()), request.get_ref()).await.map(Response::new).map_err(grpc)
    }

    async fn get_cursor(&self, _: Request<UsageCursorRequest>) -> Result<Response<UsageCursor>, Status> {
        cursor(&self.0.committer).await.map(|(cursor, _)| Response::new(cursor)).map_err(grpc)
    }

    async fn add(&self, request: Request<UsageAddRequest>) -> Result<Response<UsageAddResponse>, Status> {
        usage::add(&self.0, request.into_inner()).await.map(|()| Response::new(UsageAddResponse {})).map_err(grpc)
    }
}
