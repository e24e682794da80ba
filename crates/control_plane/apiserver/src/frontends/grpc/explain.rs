//! `ExplainService/Explain`: why a Job waits or why it failed.

use apiserver_core::model::resource::pods;
use axum::Router;
use proto::raftsman_v1::explain_service_server::{ExplainService, ExplainServiceServer};
use proto::raftsman_v1::{ExplainRequest, JobExplanation};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{QUESTION, context, namespace};
use crate::frontends::grpc_status::grpc;
use crate::services::explain::Explainer;

struct Service(Explainer);

pub(crate) fn router(explainer: Explainer) -> Router {
    let service = ExplainServiceServer::new(Service(explainer)).max_decoding_message_size(QUESTION);
    Routes::new(service).into_axum_router().reset_fallback()
}

#[tonic::async_trait]
impl ExplainService for Service {
    async fn explain(&self, request: Request<ExplainRequest>) -> Result<Response<JobExplanation>, Status> {
        let ctx = context(request.extensions());
        let ExplainRequest { namespace, name, uid } = request.into_inner();
        let namespace = namespace::of_object(pods(), &namespace);
        self.0.explain(&ctx, namespace, &name, &uid).await.map(Response::new).map_err(grpc)
    }
}
