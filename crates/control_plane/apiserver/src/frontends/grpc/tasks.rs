//! `TaskService`: the tasks of a Job.

use apiserver_core::model::resource::pods;
use axum::Router;
use proto::raftsman_v1::task_service_server::{TaskService, TaskServiceServer};
use proto::raftsman_v1::{GetTaskPaceRequest, ListTasksRequest, ListTasksResponse, TaskPace};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{context, namespace};
use crate::frontends::grpc_status::grpc;
use crate::services::tasks::Tasks;

/// A list of indexes can be long.
const REQUEST_BYTES_MAX: usize = 256 << 10;

struct Service(Tasks);

pub(crate) fn router(tasks: Tasks) -> Router {
    let service = TaskServiceServer::new(Service(tasks)).max_decoding_message_size(REQUEST_BYTES_MAX);
    Routes::new(service).into_axum_router().reset_fallback()
}

#[tonic::async_trait]
impl TaskService for Service {
    async fn list(&self, request: Request<ListTasksRequest>) -> Result<Response<ListTasksResponse>, Status> {
        let ctx = context(request.extensions());
        let request = request.into_inner();
        let namespace = namespace::of_object(pods(), &request.namespace);
        self.0.list(&ctx, namespace, &request).await.map(Response::new).map_err(grpc)
    }

    async fn get_pace(&self, request: Request<GetTaskPaceRequest>) -> Result<Response<TaskPace>, Status> {
        let ctx = context(request.extensions());
        let GetTaskPaceRequest { namespace, job, uid } = request.into_inner();
        let namespace = namespace::of_object(pods(), &namespace);
        self.0.get_pace(&ctx, namespace, &job, &uid).await.map(Response::new).map_err(grpc)
    }
}
