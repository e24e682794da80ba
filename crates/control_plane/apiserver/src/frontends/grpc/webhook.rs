//! `WebhookService`. Its methods are authorized in `methods.rs`, and the rules are in `webhooks/`.

use std::sync::Arc;

use apiserver_webhooks::manage;
use proto::raftsman_v1 as pb;
use proto::raftsman_v1::webhook_service_server::{WebhookService, WebhookServiceServer};
use tonic::{Request, Response, Status};

use super::{SMALL_MAX, context};
use crate::frontends::grpc_status::grpc;
use crate::registry::Registry;

pub(super) struct Service(Arc<Registry>);

pub(super) fn server(registry: &Arc<Registry>) -> WebhookServiceServer<Service> {
    WebhookServiceServer::new(Service(registry.clone())).max_decoding_message_size(SMALL_MAX)
}

#[tonic::async_trait]
impl WebhookService for Service {
    async fn create(
        &self,
        request: Request<pb::CreateWebhookRequest>,
    ) -> Result<Response<pb::WebhookResponse>, Status> {
        let ctx = context(request.extensions());
        manage::create(&self.0, &ctx, request.into_inner()).await.map(Response::new).map_err(grpc)
    }

    async fn update(
        &self,
        request: Request<pb::UpdateWebhookRequest>,
    ) -> Result<Response<pb::WebhookResponse>, Status> {
        let ctx = context(request.extensions());
        manage::update(&self.0, &ctx, request.into_inner()).await.map(Response::new).map_err(grpc)
    }

    async fn list(&self, _: Request<pb::ListWebhooksRequest>) -> Result<Response<pb::ListWebhooksResponse>, Status> {
        let webhooks = manage::list(&self.0).await.map_err(grpc)?;
        Ok(Response::new(pb::ListWebhooksResponse { webhooks }))
    }

    async fn delete(
        &self,
        request: Request<pb::DeleteWebhookRequest>,
    ) -> Result<Response<pb::DeleteWebhookResponse>, Status> {
        manage::delete(&self.0, &request.get_ref().name).await.map(Response::new).map_err(grpc)
    }

    async fn test(
        &self,
        request: Request<pb::TestWebhookRequest>,
    ) -> Result<Response<pb::TestWebhookResponse>, Status> {
        manage::test(&self.0, &request.get_ref().name).await.map(Response::new).map_err(grpc)
    }
}
