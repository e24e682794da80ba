//! Fair queueing of UDP queries, so that one client's flood delays nobody else.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use super::limits::client;

/// A client with more queries than this waiting is flooding.
const QUEUED_EACH: usize = 4096;
const QUEUED_TOTAL: usize = 16384;
const BLOCK_FOR: Duration = Duration::from_secs(1);
const BLOCKED_MAX: usize = 64;

type Query = (SocketAddr, Vec<u8>);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pushed {
    Queued,
    Dropped,
    /// Dropped, and its client is blocked from now on.
    Blocked,
}

#[derive(Default)]
pub struct Queue {
    /// None of them is empty.
    clients: HashMap<SocketAddr, VecDeque<Query>>,
    queued: usize,
    /// Flooding clients, and until when. The earliest comes first.
    blocked: VecDeque<(SocketAddr, Instant)>,
}

impl Queue {
    pub fn push(&mut self, query: Query, now: Instant) -> Pushed {
        let client = client(query.0);
        if self.blocked.iter().any(|(blocked, _)| *blocked == client) {
            return Pushed::Dropped;
        }
        if self.clients.get(&client).is_some_and(|queue| queue.len() >= QUEUED_EACH) {
            if self.blocked.len() == BLOCKED_MAX {
                return Pushed::Dropped;
            }
            self.blocked.push_back((client, now + BLOCK_FOR));
            return Pushed::Blocked;
        }
        // A client's first query always has room.
        if self.queued < QUEUED_TOTAL || !self.clients.contains_key(&client) {
            self.clients.entry(client).or_default().push_back(query);
            self.queued += 1;
            return Pushed::Queued;
        }
        Pushed::Dropped
    }

    /// Takes one query of each client.
    pub fn round(&mut self) -> Vec<Query> {
        let round: Vec<_> = self.clients.values_mut().filter_map(VecDeque::pop_front).collect();
        self.clients.retain(|_, queue| !queue.is_empty());
        self.queued -= round.len();
        round
    }

    pub fn is_empty(&self) -> bool {
        self.queued == 0
    }

    /// Returns whether a client's block has ended.
    pub fn unblock(&mut self, now: Instant) -> bool {
        let before = self.blocked.len();
        self.blocked.retain(|(_, until)| *until > now);
        self.blocked.len() < before
    }

    pub fn next_unblock(&self) -> Option<Instant> {
        self.blocked.front().map(|(_, until)| *until)
    }

    /// Has the kernel drop the packets of blocked clients. Otherwise they would fill the socket's buffer, which all clients share.
    pub fn attach_filter(&self, socket: &impl AsRawFd) -> io::Result<()> {
        use libc::{BPF_ABS, BPF_H, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
        // Offset 0 is the UDP header, which starts with the source port.
        const SOURCE_ADDRESS: u32 = (libc::SKF_NET_OFF + 12).cast_unsigned();
        let op =
            |code: u32, k: u32, skip_if_false: u8| libc::sock_filter { code: code as u16, jt: 0, jf: skip_if_false, k };
        let mut program = Vec::new();
        for (client, _) in &self.blocked {
            let SocketAddr::V4(client) = client else { continue };
            let same_port = [op(BPF_LD | BPF_H | BPF_ABS, 0, 0), op(BPF_JMP | BPF_JEQ, client.port().into(), 1)];
            let (same_port, skip) = if client.port() == 0 { (&[][..], 1) } else { (&same_port[..], 3) };
            program.push(op(BPF_LD | BPF_W | BPF_ABS, SOURCE_ADDRESS, 0));
            program.push(op(BPF_JMP | BPF_JEQ, client.ip().to_bits(), skip));
            program.extend(same_port);
            program.push(op(BPF_RET, 0, 0));
        }
        program.push(op(BPF_RET, u32::MAX, 0));
        let filter = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
        let (value, size) = ((&raw const filter).cast(), size_of_val(&filter) as libc::socklen_t);
        // SAFETY: `filter` and `program` outlive the call, in which the kernel copies them.
        let result =
            unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, value, size) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    fn flood(queue: &mut Queue, client: SocketAddr, now: Instant) -> usize {
        (0..2 * QUEUED_EACH).filter(|_| queue.push((client, Vec::new()), now) == Pushed::Blocked).count()
    }

    #[test]
    fn a_flood_is_cut_and_does_not_delay_others() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        assert_eq!(flood(&mut queue, ([10, 0, 0, 1], 1).into(), now), 1);
        queue.push((([10, 0, 0, 1], 2).into(), Vec::new()), now);
        queue.push((([10, 0, 0, 2], 1).into(), Vec::new()), now);
        assert_eq!((queue.queued, queue.round().len(), queue.round().len()), (QUEUED_EACH + 1, 2, 1));
        assert!(!queue.unblock(now) && queue.unblock(now + BLOCK_FOR));
    }

    #[test]
    fn the_kernel_drops_the_packets_of_a_blocked_client_only() {
        let [server, blocked, other] = [(); 3].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let mut queue = Queue::default();
        flood(&mut queue, ([10, 0, 0, 1], 1).into(), Instant::now());
        flood(&mut queue, blocked.local_addr().unwrap(), Instant::now());
        queue.attach_filter(&server).unwrap();
        server.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        for client in [&blocked, &other] {
            client.send_to(b"query", server.local_addr().unwrap()).unwrap();
        }
        assert_eq!(server.recv_from(&mut [0; 8]).unwrap().1, other.local_addr().unwrap());
    }
}
