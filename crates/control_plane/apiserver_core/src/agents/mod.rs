//! The agents whose streams end at this API server, and what is asked through them: output, commands, ports, and what is in use.
//!
//! ```text
//!  asker --read_output, begin--> Agents --ServerMessage{id, read_output | exec | ..}--> agent's stream
//!  Answer <-------pieces-------- Agents <------AgentMessage{id, output | end}---------- agent's stream
//!         --------taken--------> Agents --ServerMessage{id, credit}-------------------> agent's stream
//!  Input  --------pieces-------> Agents --ServerMessage{id, input}--------------------> agent's stream
//!         <--------room--------- Agents <------AgentMessage{id, credit}---------------- agent's stream
//! ```
//!
//! Agents dial out; the server only writes into streams that they hold open. One stream may speak for many (simulated)
//! nodes. An asker that goes away sends a Cancel. Either side sends as many pieces as the other has room for, so one that
//! stands still (`kubectl logs -f | less`) holds up nobody else on the stream.

mod files;
pub mod log_request;
mod logs;
mod pending;
mod session;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use api::status::{self, StatusError};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::raftsman_v1::{
    AgentMessage, Cancel, Hello, NodeUsage, ServerMessage, UsageRequest, agent_message, server_message,
};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

pub use logs::{Archive, LaterWarnings, Logs};
pub use session::{Answer, Input, Piece, Session};

/// Pieces of an answer on their way to one reader.
pub const WINDOW: u32 = 16;
/// How long an agent may take to begin a session.
const BEGIN_MAX: Duration = Duration::from_secs(15);
/// How long one may take to measure what is in use.
const USAGE_MAX: Duration = Duration::from_secs(5);

type Reader = mpsc::Sender<Result<Piece, StatusError>>;

/// All connected agents.
#[derive(Default)]
pub struct Agents {
    /// The stream that speaks for a node: the newest wins.
    nodes: Mutex<HashMap<String, Weak<Agent>>>,
    /// Has the logs that nodes have lost.
    archive: OnceLock<Weak<dyn Archive>>,
}

/// One agent's stream.
pub struct Agent {
    /// Boxed, because even an empty channel has room for 32 messages.
    to_agent: mpsc::Sender<Box<ServerMessage>>,
    asked: Mutex<HashMap<u64, Asked>>,
    next: AtomicU64,
    /// Whether it supports `AgentOutputRequest.chunks`.
    output_chunks: bool,
    /// Whether it supports `ServerMessage.pending_logs`.
    pending_logs: bool,
    /// Whether it supports `ServerMessage.list_files` and `read_files`.
    pod_files: bool,
}

/// A request that is not answered to its end.
struct Asked {
    reader: Reader,
    /// How many pieces of input the agent has room for.
    room: Arc<Semaphore>,
}

impl Drop for Asked {
    fn drop(&mut self) {
        self.room.close();
    }
}

impl Agents {
    /// A new stream that speaks for the nodes in `hello` until the returned agent is dropped.
    pub fn connect(&self, hello: &Hello, to_agent: mpsc::Sender<Box<ServerMessage>>) -> Arc<Agent> {
        let &Hello { ref nodes, output_chunks, pending_logs, pod_files } = hello;
        let next = AtomicU64::new(1);
        let agent = Arc::new(Agent { to_agent, asked: Mutex::default(), next, output_chunks, pending_logs, pod_files });
        let mut table = self.nodes.lock();
        // Only before the table grows, so that the reconnection of all nodes takes linear time.
        if table.len() + nodes.len() > table.capacity() {
            table.retain(|_, agent| agent.strong_count() > 0);
        }
        for node in nodes {
            table.insert(node.clone(), Arc::downgrade(&agent));
        }
        agent
    }

    /// For how many nodes some agent speaks.
    pub fn connected(&self) -> usize {
        self.nodes.lock().values().filter(|agent| agent.strong_count() > 0).count()
    }

    /// Begins a session: `asked` is one of exec, attach and forward.
    ///
    /// # Errors
    /// 503 when no agent of that node is connected here, 504 when it does not answer, and what it says against it.
    pub async fn begin(&self, node: &str, asked: server_message::Message) -> Result<Session, StatusError> {
        use futures::StreamExt;
        let mut session = self.ask(node, asked).await?;
        let begun = tokio::time::timeout(BEGIN_MAX, session.input.room.acquire()).await.map(|room| room.is_ok());
        match begun {
            // One that has ended at once has begun too, if its agent had room for input.
            Ok(is_open) if is_open || session.input.room.available_permits() > 0 => Ok(session),
            Ok(_) => Err(match session.answer.next().await {
                // The agent was lost and may have started the command. After a 503, a client would send it again.
                Some(Err(error)) if error.code() == 503 => status::timeout(error.message().to_owned(), 0),
                Some(Err(error)) => error,
                _ => status::internal_error(format!(
                    "the agent of node {node} closed the session before it was established"
                )),
            }),
            Err(_) => Err(status::timeout(format!("the agent of node {node} did not respond"), 0)),
        }
    }

    /// What a node and its containers use now; `None`: its agent does not tell.
    pub async fn usage(&self, node: &str, request: UsageRequest) -> Option<NodeUsage> {
        use futures::StreamExt;
        let mut answer = self.ask(node, server_message::Message::Usage(request)).await.ok()?.answer;
        let piece = tokio::time::timeout(USAGE_MAX, answer.next()).await.ok()??.ok()?;
        NodeUsage::decode(piece.data).ok()
    }

    /// Checks that a session could begin.
    ///
    /// # Errors
    /// 503 when no agent of that node is connected here.
    pub fn require(&self, node: &str) -> Result<(), StatusError> {
        self.agent(node).map(drop)
    }

    fn agent(&self, node: &str) -> Result<Arc<Agent>, StatusError> {
        self.nodes.lock().get(node).and_then(Weak::upgrade).ok_or_else(|| not_connected(node))
    }

    async fn ask(&self, node: &str, message: server_message::Message) -> Result<Session, StatusError> {
        Self::ask_agent(self.agent(node)?, node, message).await
    }

    async fn ask_agent(
        agent: Arc<Agent>,
        node: &str,
        message: server_message::Message,
    ) -> Result<Session, StatusError> {
        // One place more, so that an error can always be told.
        let (reader, pieces) = mpsc::channel(WINDOW as usize + 1);
        let room = Arc::new(Semaphore::new(0));
        let id = agent.next.fetch_add(1, Ordering::Relaxed);
        agent.asked.lock().insert(id, Asked { reader, room: room.clone() });
        let (pieces, weak) = (ReceiverStream::new(pieces), Arc::downgrade(&agent));
        let answer = Answer { pieces, agent: weak.clone(), id, taken: 0 };
        match agent.send(id, message).await {
            true => Ok(Session { answer, input: Input { agent: weak, id, room } }),
            false => Err(not_connected(node)),
        }
    }
}

fn not_connected(node: &str) -> StatusError {
    status::service_unavailable(format!("the agent of node {node} is not connected to this API server"))
}

impl Agent {
    /// Hands a message of the agent to its reader.
    pub fn receive(&self, message: AgentMessage) {
        let id = message.id;
        match message.message {
            Some(agent_message::Message::Output(data)) => self.hand_on(id, data, false),
            Some(agent_message::Message::Errors(data)) => self.hand_on(id, data, true),
            Some(agent_message::Message::Credit(credit)) => {
                if let Some(asked) = self.asked.lock().get(&id) {
                    // Nobody needs more, and a sum that is too large would panic.
                    let pieces = credit.pieces.min(WINDOW * 64) as usize;
                    asked.room.add_permits(pieces.min(Semaphore::MAX_PERMITS - asked.room.available_permits()));
                }
            }
            Some(agent_message::Message::End(end)) => {
                let asked = self.asked.lock().remove(&id);
                if let (Some(status), Some(asked)) = (end.status, asked) {
                    asked.reader.try_send(Err(StatusError::from_status(status))).ok();
                }
            }
            Some(agent_message::Message::Hello(_)) | None => {}
        }
    }

    fn hand_on(&self, id: u64, data: Vec<u8>, is_error: bool) {
        let Some(reader) = self.asked.lock().get(&id).map(|asked| asked.reader.clone()) else { return };
        match reader.try_reserve_many(2) {
            // The second place stays free for an error.
            Ok(mut places) => {
                if let Some(place) = places.next() {
                    place.send(Ok(Piece { data: Bytes::from(data), is_error }));
                }
            }
            // A reader that has gone has sent its cancel.
            Err(TrySendError::Closed(())) => {}
            Err(TrySendError::Full(())) => {
                self.asked.lock().remove(&id);
                reader.try_send(Err(status::internal_error("the agent exceeded the flow control window"))).ok();
                self.tell(id, server_message::Message::Cancel(Cancel {}));
            }
        }
    }

    /// Waits until the message is on its way; false: the agent is gone.
    async fn send(&self, id: u64, message: server_message::Message) -> bool {
        self.to_agent.send(Box::new(ServerMessage { id, message: Some(message) })).await.is_ok()
    }

    /// Sends the agent a word that must not be lost, also when its queue is full.
    fn tell(&self, id: u64, message: server_message::Message) {
        let message = Box::new(ServerMessage { id, message: Some(message) });
        if let Err(TrySendError::Full(message)) = self.to_agent.try_send(message) {
            let to_agent = self.to_agent.clone();
            // An agent that goes away meanwhile needs no word any more.
            threads::spawn(async move { to_agent.send(message).await.ok() });
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        for (_, asked) in self.asked.get_mut().drain() {
            asked.reader.try_send(Err(status::service_unavailable("the connection to the agent was lost"))).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use proto::raftsman_v1::{AgentOutputRequest, Credit, ExecRequest};

    use super::session::CREDIT_EACH;
    use super::*;

    const PIECE: &[u8] = b"line\n";

    fn piece(id: u64) -> AgentMessage {
        AgentMessage { id, message: Some(agent_message::Message::Output(PIECE.to_vec())) }
    }

    pub(super) fn hello() -> Hello {
        Hello { nodes: vec!["n".to_owned()], output_chunks: true, ..Hello::default() }
    }

    async fn read_output(agents: &Agents) -> Answer {
        let request = AgentOutputRequest { window: WINDOW, ..AgentOutputRequest::default() };
        agents.ask("n", server_message::Message::ReadOutput(request)).await.expect("connected").answer
    }

    async fn asked(outbox: &mut mpsc::Receiver<Box<ServerMessage>>) -> (u64, server_message::Message) {
        let message = tokio::time::timeout(BEGIN_MAX, outbox.recv()).await.expect("in time");
        let message = message.expect("the stream is open");
        (message.id, message.message.expect("it says something"))
    }

    #[tokio::test]
    async fn a_reader_that_stands_still_holds_up_nobody_else() {
        let agents = Agents::default();
        let (to_agent, mut outbox) = mpsc::channel(64);
        let agent = agents.connect(&hello(), to_agent);
        let _still = read_output(&agents).await;
        let mut other = read_output(&agents).await;
        let (first, server_message::Message::ReadOutput(request)) = asked(&mut outbox).await else { panic!() };
        let (second, _) = asked(&mut outbox).await;
        for _ in 0..request.window {
            agent.receive(piece(first));
        }
        agent.receive(piece(second));
        assert_eq!(other.next().await.expect("a piece").expect("no error").data, PIECE);
    }

    #[tokio::test]
    async fn what_is_taken_is_credited_also_through_a_full_queue() {
        let agents = Agents::default();
        let (to_agent, mut outbox) = mpsc::channel(1);
        let agent = agents.connect(&hello(), to_agent);
        // The request itself fills the queue.
        let mut output = read_output(&agents).await;
        for _ in 0..CREDIT_EACH {
            agent.receive(piece(1));
            output.next().await.expect("a piece").expect("no error");
        }
        let (_, server_message::Message::ReadOutput(_)) = asked(&mut outbox).await else { panic!() };
        let credit = server_message::Message::Credit(Credit { pieces: CREDIT_EACH });
        assert_eq!(asked(&mut outbox).await, (1, credit));
        drop(output);
        assert_eq!(asked(&mut outbox).await, (1, server_message::Message::Cancel(Cancel {})));
    }

    #[tokio::test]
    async fn an_answer_ends_that_is_more_than_there_is_room_for() {
        let agents = Agents::default();
        let (to_agent, mut outbox) = mpsc::channel(64);
        let agent = agents.connect(&hello(), to_agent);
        let still = read_output(&agents).await;
        for _ in 0..100 {
            agent.receive(piece(1));
        }
        let (_, server_message::Message::ReadOutput(_)) = asked(&mut outbox).await else { panic!() };
        assert_eq!(asked(&mut outbox).await, (1, server_message::Message::Cancel(Cancel {})));
        let got: Vec<_> = still.collect().await;
        assert_eq!(got.len(), WINDOW as usize + 1);
        let error = got.last().expect("an end").as_ref().expect_err("it is cut, and says so");
        assert_eq!(error.status().code, 500);
    }

    #[tokio::test]
    async fn only_a_command_that_was_not_sent_gets_a_503() {
        let agents = Agents::default();
        let (to_agent, mut outbox) = mpsc::channel(64);
        let agent = agents.connect(&hello(), to_agent);
        let begin = async || {
            let begun = agents.begin("n", server_message::Message::Exec(ExecRequest::default())).await;
            begun.err().map(|error| error.code())
        };
        let lose_agent = async {
            asked(&mut outbox).await;
            drop(agent);
        };
        assert_eq!(tokio::join!(begin(), lose_agent).0, Some(504));
        assert_eq!(begin().await, Some(503));
    }

    #[tokio::test]
    async fn a_session_begins_when_the_agent_says_so_and_takes_what_it_has_room_for() {
        let agents = Arc::new(Agents::default());
        let (to_agent, mut outbox) = mpsc::channel(64);
        let agent = agents.connect(&hello(), to_agent);
        let begin = || {
            let agents = agents.clone();
            tokio::spawn(async move { agents.begin("n", server_message::Message::Exec(ExecRequest::default())).await })
        };
        let refused = begin();
        let (id, _) = asked(&mut outbox).await;
        let end = proto::raftsman_v1::End { status: Some(status::bad_request("no such thing").into_status()) };
        agent.receive(AgentMessage { id, message: Some(agent_message::Message::End(end)) });
        assert_eq!(refused.await.expect("no panic").err().expect("refused").message(), "no such thing");

        let short = begin();
        let (id, _) = asked(&mut outbox).await;
        let room = |id, pieces| AgentMessage { id, message: Some(agent_message::Message::Credit(Credit { pieces })) };
        let end = agent_message::Message::End(proto::raftsman_v1::End::default());
        for message in [room(id, 1), piece(id), AgentMessage { id, message: Some(end) }] {
            agent.receive(message);
        }
        let short = short.await.expect("no panic").expect("begun, though it has ended since");
        assert_eq!(short.answer.map(|piece| piece.expect("no error").data).collect::<Vec<_>>().await, [PIECE]);

        let begun = begin();
        let (id, _) = asked(&mut outbox).await;
        agent.receive(room(id, 1));
        let session = begun.await.expect("no panic").expect("begun");
        assert!(session.input.send(b"one").await);
        let second = session.input.send(b"two");
        tokio::pin!(second);
        assert!(futures::poll!(&mut second).is_pending(), "the agent has no room");
        agent.receive(room(id, 1));
        assert!(second.await);
        for word in [b"one", b"two"] {
            assert_eq!(asked(&mut outbox).await, (id, server_message::Message::Input(word.to_vec())));
        }
        drop(agent);
        assert!(!session.input.send(b"three").await, "it has ended with its agent");
    }
}
