//! `OutputService/Read`: what a container printed.

use std::sync::Arc;

use apiserver_core::agents::LaterWarnings;
use apiserver_core::model::resource::{Target, pods};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use proto::raftsman_v1::output_service_server::OutputService;
use proto::raftsman_v1::{OutputChunk, OutputRequest};
use tonic::{Request, Response, Status};

use super::{context, namespace};
use crate::frontends::grpc_status::grpc;
use crate::registry::Registry;

pub(super) struct Service(pub Arc<Registry>);

#[tonic::async_trait]
impl OutputService for Service {
    type ReadStream = BoxStream<'static, Result<OutputChunk, Status>>;

    async fn read(&self, request: Request<OutputRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let ctx = context(request.extensions());
        let mut asked = request.into_inner();
        asked.namespace = namespace::of_object(pods(), &asked.namespace).to_owned();
        let (namespace, name) = (asked.namespace.clone(), asked.pod.clone());
        let target = Target { resource: pods(), namespace: &namespace, name: &name };
        let permit = self.0.permit(&ctx, "get", target, "log").map_err(grpc)?;
        let logs = self.0.read_output(&ctx, permit, asked, LaterWarnings::Separate).await.map_err(grpc)?;
        let opening = Some(logs.opening).filter(|chunk| *chunk != OutputChunk::default());
        let chunks = futures::stream::iter(opening.map(Ok)).chain(logs.chunks.map_err(grpc));
        Ok(Response::new(chunks.boxed()))
    }
}
