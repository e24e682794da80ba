//! Lists and reads the directories of Pods through their agents.

use std::collections::HashMap;
use std::time::Duration;

use api::status::{self, StatusError};
use futures::{StreamExt, future};
use prost::Message as _;
use proto::raftsman_v1::server_message::Message;
use proto::raftsman_v1::{AgentListFilesRequest, AgentReadFilesRequest, PodDirectories, ReadPodDirectoryRequest};

use super::{Agents, Answer, WINDOW};

const LIST_TIMEOUT: Duration = Duration::from_secs(10);

impl Agents {
    /// The response of each node that gave one.
    pub async fn list_files(&self, request: &AgentListFilesRequest) -> HashMap<String, PodDirectories> {
        let nodes: Vec<String> = self.nodes.lock().keys().cloned().collect();
        let list = |node: String| async move {
            let mut response = self.request_files(&node, Message::ListFiles(request.clone())).await.ok()?;
            Some((node, PodDirectories::decode(response.next().await?.ok()?.data).ok()?))
        };
        let responses = future::join_all(nodes.into_iter().map(|node| tokio::time::timeout(LIST_TIMEOUT, list(node))));
        responses.await.into_iter().flatten().flatten().collect()
    }

    /// The output is a tar archive, and each piece of stderr is a warning.
    ///
    /// # Errors
    /// 503 if the agent is not connected, or is too old.
    pub async fn read_files(&self, node: &str, request: ReadPodDirectoryRequest) -> Result<Answer, StatusError> {
        self.request_files(node, Message::ReadFiles(AgentReadFilesRequest { request: Some(request), window: WINDOW }))
            .await
    }

    async fn request_files(&self, node: &str, message: Message) -> Result<Answer, StatusError> {
        let agent = self.agent(node)?;
        if !agent.pod_files {
            return Err(status::service_unavailable(format!("the agent of node {node} cannot send files; upgrade it")));
        }
        Ok(Agents::ask_agent(agent, node, message).await?.answer)
    }
}
