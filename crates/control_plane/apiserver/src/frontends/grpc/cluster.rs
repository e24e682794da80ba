//! `ClusterService`: the list of API servers.

use std::sync::Arc;

use apiserver_core::storage::api_servers;
use futures::StreamExt;
use futures::stream::BoxStream;
use prost::Message;
use proto::raftsman_v1::cluster_service_server::ClusterService;
use proto::raftsman_v1::{ServersRequest, ServersResponse};
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};

use super::unbuffered::detach;
use crate::registry::Registry;
use crate::services::advertiser::ApiServers;

pub(super) struct Service(pub Arc<Registry>, pub Arc<ApiServers>);

#[tonic::async_trait]
impl ClusterService for Service {
    type WatchServersStream = BoxStream<'static, Result<ServersResponse, Status>>;

    async fn servers(&self, _: Request<ServersRequest>) -> Result<Response<ServersResponse>, Status> {
        Ok(Response::new(ServersResponse { servers: api_servers::list(&self.0.caches) }))
    }

    async fn watch_servers(&self, _: Request<ServersRequest>) -> Result<Response<Self::WatchServersStream>, Status> {
        // The published list may be half a second old, and a command reads only the first message.
        let changes = WatchStream::from_changes(self.1.subscribe());
        let lists = futures::stream::iter([api_servers::list(&self.0.caches)]).chain(changes);
        let lists = lists.take_until(self.0.caches.draining.clone().cancelled_owned());
        let messages = lists.map(|servers| Ok(ServersResponse { servers }.encode_to_vec().into()));
        Ok(detach(Response::new(messages.boxed())))
    }
}
