//! `pods/portforward`: TCP connections of a client that end at a port of the Pod.
//!
//! kubectl opens two streams of SPDY for each connection, one for the data and one for an error. Other clients name the ports
//! in the request and get two numbered channels for each (see `streams.rs`), over which one connection can be made.
//! Since v5 they can end their half of it, as they end stdin.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::field::quote;
use api::status::{self, StatusError};
use apiserver_core::agents::{Answer, Input, Session};
use apiserver_core::auth::Permit;
use axum::response::Response;
use bytes::Bytes;
use futures::StreamExt;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::super::Call;
use super::super::query::Query;
use super::abandoned::GRACE;
use super::spdy::{self, Decoder, Frame, Replies};
use super::streams::{self, Sent};
use super::upgrade::{NO_PROTOCOL, Protocols, Upgrade};
use super::wire::{Incoming, Wire};
use crate::registry::{Ports, Registry};

const TUNNELED_SPDY: &str = "SPDY/3.1+portforward.k8s.io";
const SPDY: &str = "portforward.k8s.io";
const V5: &str = "v5.channel.k8s.io";
/// All but the two with SPDY use channels.
const PROTOCOLS: Protocols = Protocols::Only {
    websocket: &[TUNNELED_SPDY, SPDY, V5, "v4.channel.k8s.io", "v4.base64.channel.k8s.io", NO_PROTOCOL],
    spdy: &[TUNNELED_SPDY, SPDY],
};
/// How long the Pod has to read what a client has sent before it disconnected.
const DELIVER_MAX: Duration = Duration::from_secs(30);
/// Pieces of data on their way to one connection.
const PIECES: usize = 4;
/// A client may have so many connections open, over one session.
const CONNECTIONS_MAX: usize = 1000;

pub async fn forward(mut call: Call, permit: Permit<'_>) -> Result<Response, StatusError> {
    let upgrade = Upgrade::session(&mut call, PROTOCOLS)?;
    let ports = call.registry().ports(&call.ctx, permit).await?;
    let is_v5 = upgrade.protocol() == V5;
    if is_v5 {
        // An error in a channel is only text. After a 503, the client tries another server.
        call.registry().require_agent(&ports)?;
    }
    let pod = Arc::new(Pod { registry: call.face.registry.clone(), ports });
    let has_channels = ![TUNNELED_SPDY, SPDY].contains(&upgrade.protocol());
    let channel_ports = has_channels.then(|| named(&call.query)).transpose()?;
    let framing = upgrade.channel_framing();
    Ok(upgrade.accept(framing, move |wire| async move {
        let disconnected = wire.disconnected();
        let overdue = async {
            disconnected.cancelled().await;
            tokio::time::sleep(DELIVER_MAX).await;
        };
        tokio::select! {
            () = serve(pod, channel_ports, is_v5, wire) => {}
            () = overdue => tracing::warn!("the client disconnected before the Pod read all port-forwarded data"),
        }
    }))
}

async fn serve(pod: Arc<Pod>, channel_ports: Option<Vec<u16>>, is_v5: bool, mut wire: Wire) {
    let (mut connections, out) = (JoinSet::new(), wire.out.clone());
    let open = match channel_ports {
        Some(ports) => channels(&pod, &ports, &mut wire.incoming, out, &mut connections).await,
        None => {
            let mut tunnel =
                Tunnel { pod, out, replies: Replies::default(), waiting: HashMap::new(), open: HashMap::new() };
            tunnel.serve(&mut wire.incoming, &mut connections).await;
            tunnel.open.into_values().collect()
        }
    };
    // Otherwise the data may be cut short, and the Pod's connections are reset.
    let is_complete = wire.incoming.end().is_orderly();
    if is_v5 && !is_complete && wire.disconnected().is_cancelled() {
        // This client could have ended its input, so it has given up. An aborted download must not run on.
        return;
    }
    for connection in open.into_iter().filter(|_| is_complete) {
        connections.spawn(async move { connection.send(Bytes::new()).await.unwrap_or_default() });
    }
    if !connections.is_empty() {
        // They only deliver what the client has sent.
        wire.disconnected().cancel();
    }
    tokio::join!(wire.close(), async { while connections.join_next().await.is_some() {} });
}

/// The Pod whose ports are reached.
struct Pod {
    registry: Arc<Registry>,
    ports: Ports,
}

/// The ports that the request names.
fn named(query: &Query) -> Result<Vec<u16>, StatusError> {
    let named = query.all("ports");
    let ports = named.iter().flat_map(|ports| ports.split(',')).map(|port| match port.parse() {
        Ok(port @ 1..) => Ok(port),
        _ => Err(status::bad_request(format!("unable to parse {} as a port", quote(port)))),
    });
    let ports = ports.collect::<Result<Vec<u16>, _>>()?;
    match ports.len() {
        0 => Err(status::bad_request("query parameter \"ports\" is required")),
        // Each takes two of 256 numbers.
        1..=127 => Ok(ports),
        _ => Err(status::bad_request("at most 127 ports can be forwarded at once")),
    }
}

/// How a connection is told apart from others.
#[derive(Clone, Copy)]
enum Lane {
    /// By its two streams.
    Spdy { data: u32, error: u32 },
    /// By the number of its data; the next one is that of its error.
    Channel(u8),
}

impl Lane {
    fn data(self, data: &[u8]) -> Vec<u8> {
        match self {
            Lane::Spdy { data: stream, .. } => spdy::data(stream, data),
            Lane::Channel(number) => [&[number], data].concat(),
        }
    }

    /// The last frames of a connection; `error` is empty where it went well.
    fn end(self, error: &str) -> Vec<Vec<u8>> {
        match self {
            Lane::Spdy { data, error: stream } if error.is_empty() => vec![spdy::end(data), spdy::end(stream)],
            Lane::Spdy { data, error: stream } => {
                vec![spdy::end(data), spdy::data(stream, error.as_bytes()), spdy::end(stream)]
            }
            Lane::Channel(_) if error.is_empty() => Vec::new(),
            Lane::Channel(number) => vec![[&[number + 1], error.as_bytes()].concat()],
        }
    }
}

/// A connection that a client asks for.
struct Connection {
    port: u16,
    lane: Lane,
    /// What the client sends; an empty piece is its end. When this is closed the client wants nothing more, and without
    /// that piece its data is incomplete.
    data: mpsc::Receiver<Bytes>,
}

/// Carries a connection to its end.
async fn carry(pod: Arc<Pod>, connection: Connection, out: mpsc::Sender<Vec<u8>>) {
    let Connection { port, lane, data } = connection;
    let ended = match pod.registry.connect(&pod.ports, port).await {
        Ok(Session { answer, input }) => tokio::select! {
            ended = from_pod(answer, lane, &out) => ended,
            () = to_pod(input, data) => Ok(()),
        },
        Err(error) => Err(error),
    };
    let error = ended.err().map(|error| error.message().to_owned()).unwrap_or_default();
    for frame in lane.end(&error) {
        // A client that has gone needs no end.
        out.send(frame).await.ok();
    }
}

async fn from_pod(mut answer: Answer, lane: Lane, out: &mpsc::Sender<Vec<u8>>) -> Result<(), StatusError> {
    while let Some(piece) = answer.next().await {
        // A client that has gone needs no data, but what it has sent is still being delivered.
        out.send(lane.data(&piece?.data)).await.ok();
    }
    Ok(())
}

/// Returns when the client wants nothing more and the agent has passed on all its data.
async fn to_pod(input: Input, mut data: mpsc::Receiver<Bytes>) {
    let receipt = input.receipt();
    loop {
        match data.recv().await {
            Some(piece) if piece.is_empty() => break,
            // Where the Pod takes nothing more, its answer still counts.
            Some(piece) => input.send(&piece).await,
            // The agent confirms only complete input. It resets the connection when the session ends.
            None => return tokio::time::sleep(GRACE).await,
        };
    }
    input.end().await;
    while data.recv().await.is_some() {}
    tokio::time::timeout(DELIVER_MAX, receipt).await.ok();
}

/// The connections of a client that speaks SPDY.
struct Tunnel {
    pod: Arc<Pod>,
    out: mpsc::Sender<Vec<u8>>,
    replies: Replies,
    /// Streams for errors whose connection has no stream for data yet, by the client's number of the connection.
    waiting: HashMap<String, u32>,
    /// Connections by their stream for data.
    open: HashMap<u32, mpsc::Sender<Bytes>>,
}

impl Tunnel {
    /// Returns when the client has gone.
    async fn serve(&mut self, incoming: &mut Incoming, connections: &mut JoinSet<()>) {
        let mut decoder = Decoder::default();
        while let Some(frame) = decoder.read(incoming).await {
            let (answer, begun) = match frame {
                Frame::Open { stream, headers } => {
                    while connections.try_join_next().is_some() {}
                    match self.open(stream, &headers) {
                        Some(begun) => (self.replies.accept(stream), begun),
                        None => (spdy::reset(stream), None),
                    }
                }
                Frame::Ping { id } => (spdy::ping(id), None),
                Frame::Leave => return,
                Frame::Data { stream, data, is_last } => {
                    self.hand_on(stream, data, is_last).await;
                    continue;
                }
                Frame::Reset { stream } => {
                    self.open.remove(&stream);
                    continue;
                }
            };
            if self.out.send(answer).await.is_err() {
                return;
            }
            // Only now, for a client drops data of a stream that it does not know to be accepted.
            if let Some(connection) = begun {
                connections.spawn(carry(self.pod.clone(), connection, self.out.clone()));
            }
        }
    }

    async fn hand_on(&self, stream: u32, data: Bytes, is_last: bool) {
        let Some(connection) = self.open.get(&stream) else { return };
        let last = is_last.then(Bytes::new);
        for piece in Some(data).filter(|data| !data.is_empty()).into_iter().chain(last) {
            // A connection that has ended takes nothing more.
            connection.send(piece).await.ok();
        }
    }

    /// Takes a new stream; with the second one of a connection that can begin. `None`: the stream makes no sense.
    fn open(&mut self, stream: u32, headers: &HashMap<String, String>) -> Option<Option<Connection>> {
        self.open.retain(|_, data| !data.is_closed());
        let port = headers.get("port")?.parse().ok().filter(|port| *port > 0)?;
        let number = headers.get("requestid")?;
        if self.open.len() + self.waiting.len() >= CONNECTIONS_MAX {
            return None;
        }
        match headers.get("streamtype")?.as_str() {
            "error" => {
                self.waiting.insert(number.clone(), stream);
                Some(None)
            }
            "data" => {
                let lane = Lane::Spdy { data: stream, error: self.waiting.remove(number)? };
                let (sender, data) = mpsc::channel(PIECES);
                self.open.insert(stream, sender);
                Some(Some(Connection { port, lane, data }))
            }
            _ => None,
        }
    }
}

/// One connection to each port, over numbered channels. Each channel begins with its port. Returns the connections' inputs.
async fn channels(
    pod: &Arc<Pod>,
    ports: &[u16],
    incoming: &mut Incoming,
    out: mpsc::Sender<Vec<u8>>,
    connections: &mut JoinSet<()>,
) -> Vec<mpsc::Sender<Bytes>> {
    let mut open = Vec::new();
    for (number, port) in (0..).step_by(2).zip(ports.iter().copied()) {
        for channel in [number, number + 1] {
            let begin = [&[channel][..], &port.to_le_bytes()].concat();
            out.send(begin).await.ok();
        }
        let (sender, data) = mpsc::channel(PIECES);
        open.push(sender);
        let connection = Connection { port, lane: Lane::Channel(number), data };
        connections.spawn(carry(pod.clone(), connection, out.clone()));
    }
    let listen = async {
        while let Some(message) = incoming.next().await {
            let Some(Sent { stream, data, end }) = streams::message(message) else { continue };
            // An empty piece ends the connection's input.
            let is_piece = stream % 2 == 0 && (end.is_some() || !data.is_empty());
            if let Some(connection) = open.get(usize::from(stream / 2)).filter(|_| is_piece) {
                connection.send(data).await.ok();
            }
        }
    };
    tokio::select! {
        () = listen => {}
        () = async { while connections.join_next().await.is_some() {} } => {}
    }
    open
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_named_in_the_request() {
        let named = |text: &str| named(&Query::parse(text)).map_err(|error| error.message().to_owned());
        assert_eq!(named("ports=80&ports=81,82"), Ok(vec![80, 81, 82]));
        assert_eq!(named(""), Err("query parameter \"ports\" is required".to_owned()));
        assert_eq!(named("ports=0"), Err("unable to parse \"0\" as a port".to_owned()));
        assert_eq!(named("ports=65536"), Err("unable to parse \"65536\" as a port".to_owned()));
    }
}
