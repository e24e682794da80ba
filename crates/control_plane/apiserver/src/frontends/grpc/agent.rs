//! `AgentService/Connect`: an agent's stream, over which this server asks it for output, commands and ports.

use std::sync::Arc;

use apiserver_core::auth::{Attributes, Authorizer, Deed, OWN_GROUP};
use apiserver_core::model::context::Identity;
use futures::StreamExt;
use futures::stream::BoxStream;
use prost::Message;
use proto::raftsman_v1::agent_service_server::AgentService;
use proto::raftsman_v1::{AgentMessage, ServerMessage, agent_message};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::context;
use super::unbuffered::detach;
use crate::registry::Registry;

/// Requests on their way to one agent.
const AGENT_QUEUE: usize = 64;

pub(super) struct Service(pub Arc<Registry>);

#[tonic::async_trait]
impl AgentService for Service {
    type ConnectStream = BoxStream<'static, Result<ServerMessage, Status>>;

    async fn connect(
        &self,
        request: Request<Streaming<AgentMessage>>,
    ) -> Result<Response<Self::ConnectStream>, Status> {
        let identity = context(request.extensions()).identity;
        let agents = self.0.agents.clone();
        let authorizer = self.0.authorizer.clone();
        let draining = self.0.caches.draining.clone();
        let mut messages = request.into_inner();
        let (to_agent, outbox) = mpsc::channel::<Box<ServerMessage>>(AGENT_QUEUE);
        // The answer's headers must not wait for the agent's first message, so the greeting is read in the task.
        threads::spawn(async move {
            let hello = match messages.message().await {
                Ok(Some(AgentMessage { message: Some(agent_message::Message::Hello(hello)), .. })) => hello,
                _ => return,
            };
            if let Some(node) = hello.nodes.iter().find(|node| !speaks_for(&authorizer, &identity, node)) {
                tracing::warn!(user = identity.name, node, "rejected an agent that is not authorized for this node");
                return;
            }
            let agent = agents.connect(&hello, to_agent);
            while let Some(Ok(Some(message))) = draining.run_until_cancelled(messages.message()).await {
                agent.receive(message);
            }
        });
        let requests = ReceiverStream::new(outbox).map(|request| Ok(request.encode_to_vec().into()));
        Ok(detach(Response::new(requests.boxed())))
    }
}

/// Whether this identity may answer for the node.
fn speaks_for(authorizer: &Authorizer, identity: &Identity, node: &str) -> bool {
    let deed = Deed { name: Some(node), ..Deed::cluster_wide("create", OWN_GROUP, "agents") };
    !node.is_empty() && authorizer.authorize(identity, &Attributes::Resource(deed)).is_ok()
}
