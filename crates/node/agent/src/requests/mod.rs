//! The stream that this agent holds to each API server, over which that server asks for output, commands and ports.
//!
//! ```text
//!  API server ══ stream ══▶ Requests ──┬── log::answer       reads output files
//!                                      ├── log::pending      lists what the log spool has of a Job
//!                                      ├── command::exec     raftsman-runtime exec
//!                                      ├── command::attach   output files, and the container's stdin
//!                                      ├── files::list, read the directories of Pods, through raftsman-runtime pack
//!                                      ├── forward::answer   a TCP connection to a port of the Pod
//!                                      └── usage::answer     control groups
//! ```

mod command;
mod errors;
mod files;
mod forward;
mod listeners;
mod log;
mod session;
mod usage;

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::Client;
use client::servers::Server;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pacing::Backoff;
use proto::meta_v1::Status;
use proto::raftsman_v1::agent_message::Message as Answer;
use proto::raftsman_v1::agent_service_client::AgentServiceClient;
use proto::raftsman_v1::server_message::Message as Asked;
use proto::raftsman_v1::{AgentMessage, End, Hello};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;

use crate::log_spool::LogSpool;
use crate::runtime::Runtime;
use crate::sandbox::Sandboxes;
use session::{Feed, Inlet, Outlet, input};

const RETRY: Backoff = Backoff::new(Duration::from_millis(250), RETRY_LONGEST);
const RETRY_LONGEST: Duration = Duration::from_secs(5);
/// Messages on their way to one server.
const MESSAGES: usize = 16;

/// What requests act on.
#[derive(Clone)]
struct Backends {
    runtime: Arc<dyn Runtime>,
    sandboxes: Arc<Sandboxes>,
    spool: Arc<LogSpool>,
    reads: Arc<files::Reads>,
}

/// Serves every API server, including those that the client learns of later, until it is cancelled.
pub async fn serve(
    client: &Client,
    nodes: &[String],
    runtime: Arc<dyn Runtime>,
    sandboxes: Arc<Sandboxes>,
    spool: Arc<LogSpool>,
) {
    let pods = Backends { runtime, sandboxes, spool, reads: Arc::default() };
    let mut changes = client.server_changes();
    let (mut served, mut streams) = (Vec::<Server>::new(), FuturesUnordered::new());
    loop {
        let servers = client.each_server();
        for server in servers.iter().filter(|server| !served.iter().any(|known| known.is(server))) {
            streams.push(stay_connected(client, server.clone(), nodes, &pods));
        }
        served = servers;
        tokio::select! {
            Ok(()) = changes.changed() => {}
            Some(()) = streams.next() => {}
        }
    }
}

/// A stream on a superseded connection is not reopened, but it stays for the sessions that run on it.
async fn stay_connected(client: &Client, server: Server, nodes: &[String], pods: &Backends) {
    let mut backoff = RETRY;
    while !server.is_superseded() {
        let mut opened = None;
        match connect(client, &server, nodes, pods, &mut opened).await {
            Ok(()) => tracing::debug!(server = %server.url, "the API server closed the agent's stream"),
            Err(status) => tracing::debug!(server = %server.url, %status, "no stream to the API server"),
        }
        // An attempt that times out takes as long, and must not end the backoff.
        if opened.is_some_and(|at| at.elapsed() > RETRY_LONGEST) {
            backoff.reset();
        }
        tokio::time::sleep(backoff.fail_with_jitter(rand::random())).await;
    }
}

async fn connect(
    client: &Client,
    server: &Server,
    nodes: &[String],
    pods: &Backends,
    opened: &mut Option<Instant>,
) -> Result<(), tonic::Status> {
    let (sender, receiver) = mpsc::channel(MESSAGES);
    let pending_logs = !pods.runtime.is_simulated();
    let hello = Answer::Hello(Hello { nodes: nodes.to_vec(), output_chunks: true, pending_logs, pod_files: true });
    let _ = sender.send(AgentMessage { id: 0, message: Some(hello) }).await;
    let mut request = tonic::Request::new(ReceiverStream::new(receiver));
    server.authorize(&mut request);
    let mut asked = AgentServiceClient::new(server.line.clone()).connect(request).await?.into_inner();
    *opened = Some(Instant::now());
    let mut requests = Requests { client: client.clone(), pods: pods.clone(), sender, running: HashMap::new() };
    while let Some(message) = asked.message().await? {
        if let Some(asked) = message.message {
            requests.take(message.id, asked);
        }
    }
    Ok(())
}

/// The requests in progress on one stream; they end with it.
struct Requests {
    client: Client,
    pods: Backends,
    sender: mpsc::Sender<AgentMessage>,
    running: HashMap<u64, Running>,
}

struct Running {
    task: JoinHandle<()>,
    room: Arc<Semaphore>,
    input: Option<Feed>,
}

impl Requests {
    fn take(&mut self, id: u64, asked: Asked) {
        let Backends { runtime, sandboxes, spool, reads } = self.pods.clone();
        match asked {
            Asked::ReadOutput(request) => {
                let client = self.client.clone();
                self.begin(id, request.window, |outlet| async move {
                    log::answer(request, &*runtime, &spool, &client, &outlet).await
                });
            }
            Asked::PendingLogs(request) => {
                self.begin(id, 1, |outlet| async move { log::pending(&request, &spool, &outlet).await });
            }
            Asked::Exec(request) => self.session(id, request.window, |outlet, inlet| async move {
                command::exec(request, &*runtime, &outlet, inlet).await
            }),
            Asked::Attach(request) => self.session(id, request.window, |outlet, inlet| async move {
                command::attach(request, &*runtime, &outlet, inlet).await
            }),
            Asked::Forward(request) => self.session(id, request.window, |outlet, inlet| async move {
                forward::answer(request, &*runtime, &sandboxes, &outlet, inlet).await
            }),
            Asked::Usage(request) => {
                self.begin(id, 1, |outlet| async move { usage::answer(request, runtime, &outlet).await })
            }
            Asked::Input(piece) => {
                let input = self.running.get(&id).and_then(|request| request.input.as_ref());
                if input.is_some_and(|input| !input.piece(piece)) {
                    tracing::warn!(
                        "closing an exec, attach or port-forward session because the API server overflowed its input \
                         buffer"
                    );
                    self.cancel(id);
                }
            }
            Asked::Size(size) => {
                if let Some(Running { input: Some(input), .. }) = self.running.get(&id) {
                    let cells = |count| u16::try_from(count).unwrap_or(u16::MAX);
                    input.resize((cells(size.columns), cells(size.rows)));
                }
            }
            Asked::ListFiles(request) => {
                self.begin(
                    id,
                    1,
                    |outlet| async move { files::list(&request, &sandboxes.files, &reads, &outlet).await },
                );
            }
            Asked::ReadFiles(read) => self.begin(id, read.window, |outlet| async move {
                files::read(read.request.unwrap_or_default(), &sandboxes.files, &reads, &outlet).await
            }),
            Asked::Cancel(_) => self.cancel(id),
            Asked::Credit(credit) => {
                if let Some(request) = self.running.get(&id) {
                    request.room.add_permits(credit.pieces as usize);
                }
            }
        }
    }

    /// Answers a request in a task of its own.
    fn begin<F>(&mut self, id: u64, window: u32, answer: impl FnOnce(Outlet) -> F)
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        self.running.retain(|_, request| !request.task.is_finished());
        let room = Arc::new(Semaphore::new(window as usize));
        let outlet = Outlet { id, room: room.clone(), sender: self.sender.clone() };
        let answer = answer(outlet.clone());
        let task = threads::spawn(async move {
            let status = answer.await.err();
            // A stream that is gone has nobody to tell.
            outlet.tell(Answer::End(End { status })).await;
        });
        self.running.insert(id, Running { task, room, input: None });
    }

    /// The same for one that takes input.
    fn session<F>(&mut self, id: u64, window: u32, answer: impl FnOnce(Outlet, Inlet) -> F)
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let mut feed = None;
        self.begin(id, window, |outlet| {
            let (sender, inlet) = input(outlet.clone());
            feed = Some(sender);
            answer(outlet, inlet)
        });
        if let Some(request) = self.running.get_mut(&id) {
            request.input = feed;
        }
    }

    fn cancel(&mut self, id: u64) {
        if let Some(request) = self.running.remove(&id) {
            request.task.abort();
        }
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        self.running.values().for_each(|request| request.task.abort());
    }
}
