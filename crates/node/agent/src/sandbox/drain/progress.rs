//! Decides which connections to wait for and which to reset, and describes what was lost. No I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddrV4;
use std::time::Duration;

use api::why::unsent_data::{DRAINING, LOST, UNCONFIRMED};
use serde::{Deserialize, Serialize};

use super::sockets::Socket;

/// How long a peer may acknowledge nothing.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for an idle connection, of which only the FIN is missing. It allows for three retransmissions.
const FIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The kernel notifies of a destroyed socket asynchronously, and a list may skip a socket while others close.
const MISSING_TIMEOUT: Duration = Duration::from_secs(5);
/// Peers that a message names.
const PEERS_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum State {
    Draining,
    Stalled,
    /// By the peer, or by the kernel for lack of memory.
    Aborted,
    Fenced,
    ShutDown,
    Unobserved,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Connection {
    peer: SocketAddrV4,
    bytes: u32,
    state: State,
    /// On the boot clock.
    reset_at: Duration,
    #[serde(skip)]
    missing_since: Option<Duration>,
}

/// What the kernel has said at one moment.
#[derive(Default)]
pub struct Observation {
    pub open: Vec<Socket>,
    /// Since the last observation. Read after `open`.
    pub closed: Vec<Socket>,
    pub is_namespace_gone: bool,
}

/// The connections that have not delivered everything, by socket cookie.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Progress(BTreeMap<u64, Connection>);

impl Progress {
    /// Returns the sockets to reset. `cut_off`: the state in which all end now. `now` is on the boot clock.
    pub fn update(&mut self, observed: Observation, cut_off: Option<State>, now: Duration) -> Vec<Socket> {
        observed.open.iter().for_each(|socket| self.observe(socket, now));
        for socket in &observed.closed {
            if let Some(connection) = self.draining(socket.cookie) {
                (connection.bytes, connection.state) = (socket.bytes, State::Aborted);
            }
        }
        let listed: HashSet<u64> = observed.open.iter().map(|socket| socket.cookie).collect();
        for (cookie, connection) in self.0.iter_mut().filter(|(_, it)| it.state == State::Draining) {
            if listed.contains(cookie) {
                connection.missing_since = None;
            } else if observed.is_namespace_gone {
                connection.state = State::ShutDown;
            } else if now >= *connection.missing_since.get_or_insert(now) + MISSING_TIMEOUT {
                connection.state = State::Unobserved;
            }
        }
        let mut reset = Vec::new();
        for socket in observed.open {
            if let Some(connection) = self.draining(socket.cookie).filter(|it| cut_off.is_some() || now >= it.reset_at)
            {
                connection.state = cut_off.unwrap_or(State::Stalled);
                reset.push(socket);
            }
        }
        reset
    }

    fn observe(&mut self, socket: &Socket, now: Duration) {
        let Socket { cookie, peer, bytes, .. } = *socket;
        if socket.is_delivered {
            self.0.remove(&cookie);
            return;
        }
        let reset_at = now + if bytes > 0 || socket.is_blocked { STALL_TIMEOUT } else { FIN_TIMEOUT };
        let new = Connection { peer, bytes, state: State::Draining, reset_at, missing_since: None };
        let connection = self.0.entry(cookie).or_insert(new);
        if bytes < connection.bytes {
            (connection.bytes, connection.reset_at) = (bytes, now + STALL_TIMEOUT);
        }
    }

    fn draining(&mut self, cookie: u64) -> Option<&mut Connection> {
        self.0.get_mut(&cookie).filter(|connection| connection.state == State::Draining)
    }

    pub fn is_draining(&self) -> bool {
        self.0.values().any(|connection| connection.state == State::Draining)
    }

    /// Whether a connection in this state has undelivered data.
    pub fn has(&self, state: State) -> bool {
        self.0.values().any(|connection| connection.state == state && connection.bytes > 0)
    }

    /// The reason and message of the Pod's condition. `None`: all data was delivered.
    pub fn describe(&self) -> Option<(&'static str, String)> {
        let mut peers: BTreeMap<(State, SocketAddrV4), u64> = BTreeMap::new();
        for connection in self.0.values().filter(|connection| connection.bytes > 0) {
            *peers.entry((connection.state, connection.peer)).or_default() += u64::from(connection.bytes);
        }
        let mut peers: Vec<_> = peers.into_iter().collect();
        peers.sort_by_key(|((state, _), bytes)| (*state, Reverse(*bytes)));
        let reason = match peers.first()? {
            ((State::Draining, _), _) => DRAINING,
            ((State::Unobserved, _), _) => UNCONFIRMED,
            _ => LOST,
        };
        let (named, others) = peers.split_at(peers.len().min(PEERS_MAX));
        let mut parts: Vec<String> = named.iter().map(|&((state, peer), bytes)| describe(state, peer, bytes)).collect();
        if !others.is_empty() {
            let bytes: u64 = others.iter().map(|(_, bytes)| bytes).sum();
            parts.push(format!("and {bytes} bytes to {} more", others.len()));
        }
        Some((reason, parts.join("; ")))
    }
}

fn describe(state: State, peer: SocketAddrV4, bytes: u64) -> String {
    let lost = |why: &str| format!("{bytes} bytes to {peer} were lost ({why})");
    match state {
        State::Draining => format!("up to {bytes} bytes to {peer}"),
        State::Stalled => lost(&format!("reset after the peer accepted nothing for {} s", STALL_TIMEOUT.as_secs())),
        State::Aborted => lost("the peer reset the connection, or the kernel dropped it"),
        State::Fenced => lost("reset because the node was cut off from the control plane"),
        State::ShutDown => format!("up to {}", lost("the node shut down")),
        State::Unobserved => {
            format!("up to {bytes} bytes to {peer} are unconfirmed (the agent did not see the connection end)")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its cookie is the peer's port.
    fn socket(port: u16, bytes: u32) -> Socket {
        Socket {
            cookie: port.into(),
            local: SocketAddrV4::new([10, 48, 0, 2].into(), 1),
            peer: SocketAddrV4::new([192, 0, 2, 1].into(), port),
            bytes,
            is_delivered: false,
            is_blocked: false,
            selector: Vec::new(),
        }
    }

    /// Returns the cookies to reset.
    fn at(second: u64, progress: &mut Progress, open: &[Socket], closed: &[Socket]) -> Vec<u64> {
        let observed = Observation { open: open.to_vec(), closed: closed.to_vec(), is_namespace_gone: false };
        progress.update(observed, None, Duration::from_secs(second)).iter().map(|socket| socket.cookie).collect()
    }

    #[test]
    fn each_connection_has_a_minute_from_its_last_progress_also_across_a_restart() {
        let mut progress = Progress::default();
        at(0, &mut progress, &[socket(1, 9), socket(2, 9)], &[]);
        let later = [socket(1, 9), socket(2, 8)];
        assert!(at(59, &mut progress, &later, &[]).is_empty());
        let mut progress = serde_json::from_slice(&serde_json::to_vec(&progress).unwrap()).unwrap();
        let reset = [60, 118, 119].map(|second| at(second, &mut progress, &later, &[]));
        assert_eq!(reset, [vec![1], vec![], vec![2]]);
        assert!(!progress.is_draining(), "a socket that survives its reset does not hold the Pod");
    }

    #[test]
    fn a_fin_alone_is_no_loss_and_waits_long_only_behind_data() {
        let (mut progress, blocked) = (Progress::default(), Socket { is_blocked: true, ..socket(3, 0) });
        at(0, &mut progress, &[socket(1, 0), socket(2, 9), blocked.clone()], &[]);
        let later = [socket(1, 0), socket(2, 0), blocked];
        let reset = [2, 59, 62].map(|second| at(second, &mut progress, &later, &[]));
        assert_eq!((reset, progress.describe()), ([vec![1], vec![], vec![2, 3]], None));
    }

    #[test]
    fn a_socket_that_vanishes_counts_as_delivered_only_with_proof() {
        let end = |open: &[Socket], closed: &[Socket]| {
            let mut progress = Progress::default();
            at(0, &mut progress, &[socket(1, 9)], &[]);
            at(100, &mut progress, &[], &[]);
            at(105, &mut progress, open, closed);
            assert!(!progress.is_draining());
            progress.describe().map(|(reason, message)| format!("{reason}: {message}"))
        };
        let delivered = [Socket { is_delivered: true, ..socket(1, 0) }];
        assert_eq!((end(&delivered, &[]), end(&[], &delivered)), (None, None));
        assert!(end(&[], &[socket(1, 4)]).unwrap().starts_with("DataLost: 4 bytes to 192.0.2.1:1 were lost"));
        assert!(end(&[], &[]).unwrap().starts_with("DeliveryUnconfirmed: up to 9 bytes to 192.0.2.1:1"));
    }

    #[test]
    fn fencing_resets_all_at_once_and_the_message_names_the_largest_losses() {
        let (mut progress, open) = (Progress::default(), (1..=5).map(|port| socket(port, port.into())).collect());
        let reset =
            progress.update(Observation { open, ..Observation::default() }, Some(State::Fenced), Duration::ZERO);
        let (reason, message) = progress.describe().unwrap();
        assert_eq!((reset.len(), reason), (5, LOST));
        assert!(message.starts_with("5 bytes to 192.0.2.1:5") && message.ends_with("and 3 bytes to 2 more"));
    }
}
