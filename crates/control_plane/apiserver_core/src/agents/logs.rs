//! Opens a container's log at its agent. The response to the client starts only once the agent has accepted the request, so that
//! a refusal is an error with a status code.

use std::sync::{Arc, Weak};
use std::time::Duration;

use api::meta::Object;
use api::status::{self, StatusError};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use prost::Message;
use proto::core_v1::Pod;
use proto::raftsman_v1::{AgentOutputRequest, LogRun, OutputChunk, OutputRequest, server_message};

use super::log_request::{self, Source};
use super::{Agents, BEGIN_MAX, WINDOW};

/// How often a request that waits for the archive checks whether the node's agent has connected.
const AGENT_POLL: Duration = Duration::from_millis(250);

/// How a client learns of a gap that appears after the log was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaterWarnings {
    /// From `OutputChunk.warning`.
    Separate,
    /// From a line in the log.
    Inline,
}

/// An open log.
pub struct Logs {
    /// Has no data. Its warning says what is known to be missing.
    pub opening: OutputChunk,
    /// Ends with an error if the log is cut off.
    pub chunks: BoxStream<'static, Result<OutputChunk, StatusError>>,
}

/// Where the logs of a Job's Pods remain after their node has lost them.
pub trait Archive: Send + Sync {
    /// `None`: it does not have the run.
    fn open<'a>(
        &'a self,
        run: &'a LogRun,
        request: OutputRequest,
        warnings: LaterWarnings,
    ) -> BoxFuture<'a, Result<Option<Logs>, StatusError>>;
}

impl Agents {
    /// Makes [`Agents::read_logs`] fall back to `archive`. Only the first call has an effect.
    pub fn fall_back_to(&self, archive: &Arc<impl Archive + 'static>) {
        let archive = Arc::downgrade(archive);
        self.archive.set(archive).ok();
    }

    /// Opens the log of a container of `pod`, on its node or else in the archive.
    ///
    /// # Errors
    /// 400 for a run that has not started, 410 for a deleted log, 503 when the node's agent is not connected here, and 504 when
    /// it does not respond.
    pub async fn read_logs(
        &self,
        node: &str,
        pod: &Pod,
        mut request: OutputRequest,
        warnings: LaterWarnings,
    ) -> Result<Logs, StatusError> {
        let is_resumed = request.resume.as_ref().is_some_and(|position| !position.is_empty());
        match log_request::source(pod, &request) {
            Ok(Source::Latest) => {}
            Ok(Source::Run(number)) => request.run = Some(number),
            _ if is_resumed => {}
            Ok(Source::Empty) => return Ok(Logs { opening: OutputChunk::default(), chunks: stream::empty().boxed() }),
            Err(error) => return self.read_archived(pod, request, warnings, error).await,
        }
        let wants_latest = !is_resumed && !request.previous && request.run.is_none();
        let was_connected = self.agent(node).is_ok();
        let from_node = || self.open_logs(node, pod.uid(), request.clone(), warnings);
        match from_node().await {
            Ok(logs) => Ok(logs),
            // An agent rejects a valid request for the latest run only if there is none. The status knows why.
            Err(error) if error.code() == 400 && wants_latest => Err(log_request::not_started(pod, &request)),
            // The archive may wait long for a server that hangs, and a node that reboots can be back sooner.
            Err(error) => tokio::select! {
                biased;
                archived = self.read_archived(pod, request.clone(), warnings, error) => archived,
                Ok(logs) = self.until_connected(node).then(|()| from_node()), if !was_connected => Ok(logs),
            },
        }
    }

    async fn until_connected(&self, node: &str) {
        loop {
            tokio::time::sleep(AGENT_POLL).await;
            if self.agent(node).is_ok() {
                return;
            }
        }
    }

    /// Returns `error`, which is why the node did not serve the log, unless the archive has it.
    async fn read_archived(
        &self,
        pod: &Pod,
        request: OutputRequest,
        warnings: LaterWarnings,
        error: StatusError,
    ) -> Result<Logs, StatusError> {
        let archive = self.archive.get().and_then(Weak::upgrade).filter(|_| matches!(error.code(), 410 | 500..));
        let number = log_request::run_number(pod, &request);
        let run = number.and_then(|number| api::log_run::of(pod, &request.container, number));
        let Some((archive, run)) = archive.zip(run) else { return Err(error) };
        // A node that has just failed to respond is not asked again.
        let run = LogRun { archived: error.code() != 410, ..run };
        match archive.open(&run, OutputRequest { run: number, ..request }, warnings).await {
            Ok(logs) => logs.ok_or(error),
            Err(cause) => Err(status::failure(cause.code(), cause.reason(), format!("{error}, and {cause}"))),
        }
    }

    /// Opens a log on a node. The caller has made sure that the Pod of this UID may be read.
    pub async fn open_logs(
        &self,
        node: &str,
        pod_uid: &str,
        request: OutputRequest,
        warnings: LaterWarnings,
    ) -> Result<Logs, StatusError> {
        let agent = self.agent(node)?;
        if !agent.output_chunks {
            return Err(status::service_unavailable(format!("the agent of node {node} cannot send logs; upgrade it")));
        }
        let message = server_message::Message::ReadOutput(AgentOutputRequest {
            node: node.to_owned(),
            pod_uid: pod_uid.to_owned(),
            request: Some(request),
            window: WINDOW,
            chunks: true,
            inline_warnings: warnings == LaterWarnings::Inline,
        });
        let answer = Self::ask_agent(agent, node, message).await?.answer;
        let mut chunks = answer.map(|piece| OutputChunk::decode(piece?.data).map_err(status::internal_error)).fuse();
        let Ok(first) = tokio::time::timeout(BEGIN_MAX, chunks.next()).await else {
            return Err(status::timeout(format!("the agent of node {node} did not respond"), 0));
        };
        Ok(Logs { opening: first.transpose()?.unwrap_or_default(), chunks: chunks.boxed() })
    }
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::{AgentMessage, End, Hello, agent_message};
    use tokio::sync::mpsc;

    use super::super::tests::hello;
    use super::*;

    fn output(data: &[u8]) -> agent_message::Message {
        agent_message::Message::Output(OutputChunk { data: data.to_vec(), ..OutputChunk::default() }.encode_to_vec())
    }

    /// Follows a log at an agent that sends `replies`, and then disconnects.
    async fn follow(replies: Vec<agent_message::Message>) -> Result<Vec<Result<Vec<u8>, u16>>, StatusError> {
        let (agents, pod) = (Agents::default(), Pod::default());
        let (to_agent, mut outbox) = mpsc::channel(4);
        let agent = agents.connect(&hello(), to_agent);
        let request = OutputRequest { follow: true, ..OutputRequest::default() };
        let (logs, ()) = tokio::join!(agents.read_logs("n", &pod, request, LaterWarnings::Inline), async move {
            let id = outbox.recv().await.expect("a request").id;
            for reply in replies {
                agent.receive(AgentMessage { id, message: Some(reply) });
            }
        });
        Ok(logs?.chunks.map(|chunk| chunk.map(|chunk| chunk.data).map_err(|error| error.code())).collect().await)
    }

    struct HungArchive;

    impl Archive for HungArchive {
        fn open<'a>(
            &'a self,
            _: &'a LogRun,
            _: OutputRequest,
            _: LaterWarnings,
        ) -> BoxFuture<'a, Result<Option<Logs>, StatusError>> {
            Box::pin(tokio::time::sleep(BEGIN_MAX).map(|()| Err(status::service_unavailable("a server hangs"))))
        }
    }

    #[tokio::test]
    async fn an_agent_that_returns_answers_while_the_archive_hangs() {
        let (agents, archive) = (Agents::default(), Arc::new(HungArchive));
        agents.fall_back_to(&archive);
        let pod = r#"{"metadata": {"ownerReferences": [{"apiVersion": "batch/v1", "kind": "Job", "controller": true}]},
            "spec": {}, "status": {"containerStatuses": [{"name": "c", "containerID": "process://u/c/0"}]}}"#;
        let pod = proto::json::decode::<Pod>(pod.as_bytes()).unwrap().value;
        let request = OutputRequest { container: "c".to_owned(), ..OutputRequest::default() };
        let returns = async {
            let (to_agent, mut outbox) = mpsc::channel(4);
            let agent = agents.connect(&hello(), to_agent);
            let id = outbox.recv().await.expect("a request").id;
            for reply in [output(b""), output(b"line\n")] {
                agent.receive(AgentMessage { id, message: Some(reply) });
            }
            std::future::pending().await
        };
        let logs = tokio::select! {
            biased;
            logs = agents.read_logs("n", &pod, request, LaterWarnings::Inline) => logs,
            never = returns => never,
        };
        assert_eq!(logs.unwrap().chunks.next().await.unwrap().unwrap().data, b"line\n");
    }

    #[tokio::test]
    async fn a_lost_agent_and_a_refusal_are_errors() {
        let text = follow(vec![output(b""), output(b"line\n")]).await;
        assert_eq!(text.expect("accepted"), [Ok(b"line\n".to_vec()), Err(503)]);
        let end = End { status: Some(status::bad_request("no").into_status()) };
        let refused = follow(vec![agent_message::Message::End(end)]).await.expect_err("refused");
        assert_eq!(refused, log_request::not_started(&Pod::default(), &OutputRequest::default()));
    }

    #[tokio::test]
    async fn an_agent_that_would_send_plain_text_is_not_asked() {
        let agents = Agents::default();
        let (to_agent, mut outbox) = mpsc::channel(4);
        let _agent = agents.connect(&Hello { output_chunks: false, ..hello() }, to_agent);
        let opened = agents.open_logs("n", "uid", OutputRequest::default(), LaterWarnings::Inline).await;
        assert_eq!(opened.err().map(|error| error.code()), Some(503));
        assert!(outbox.try_recv().is_err());
    }
}
