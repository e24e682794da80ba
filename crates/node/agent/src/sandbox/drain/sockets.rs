//! Reads the TCP sockets of the calling thread's network namespace, with `sock_diag`. All calls block.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::{fs, io};

use agent_network::netlink::Netlink;
use netlink_packet_core::NetlinkBuffer;
use netlink_sys::protocols::NETLINK_SOCK_DIAG;

// From linux/sock_diag.h, linux/inet_diag.h and net/tcp_states.h.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const TCP_DESTROY_GROUPS: [u32; 2] = [1, 3];
const ZERO_WINDOW_TIMER: u8 = 4;
const ESTABLISHED: u8 = 1;
const CLOSE_WAIT: u8 = 8;
/// ESTABLISHED, FIN_WAIT1, FIN_WAIT2, TIME_WAIT, CLOSE_WAIT, LAST_ACK and CLOSING.
const CONNECTED: u32 = 0b1011_0111_0010;
const ID_BYTES: usize = 48;

/// Holds the notifications of about 10,000 sockets.
const NOTIFICATION_BUFFER_BYTES: usize = 8 << 20;

/// A connection over IPv4, which is all that leaves a Pod. An IPv6 socket has one if its addresses are IPv4-mapped.
#[derive(Clone, Debug)]
pub struct Socket {
    /// Unique until the node reboots.
    pub cookie: u64,
    pub local: SocketAddrV4,
    pub peer: SocketAddrV4,
    /// Data that the peer has not acknowledged.
    pub bytes: u32,
    /// The peer has acknowledged everything, including a FIN.
    pub is_delivered: bool,
    /// The peer's receive window is full.
    pub is_blocked: bool,
    /// The request that selects this socket.
    pub selector: Vec<u8>,
}

impl Socket {
    /// From a `struct inet_diag_msg`.
    fn parse(message: &[u8]) -> Option<Socket> {
        let [family, state, timer] = field(message, 0)?;
        let end = |port, address| {
            let ip = match i32::from(family) {
                libc::AF_INET => Ipv4Addr::from(field::<4>(message, address)?),
                _ => Ipv6Addr::from(field::<16>(message, address)?).to_ipv4_mapped()?,
            };
            Some(SocketAddrV4::new(ip, u16::from_be_bytes(field(message, port)?)))
        };
        let queued = u32::from_ne_bytes(field(message, 60)?);
        let has_fin = !matches!(state, ESTABLISHED | CLOSE_WAIT);
        Some(Socket {
            cookie: u64::from_ne_bytes(field(message, 44)?),
            // A socket that has been destroyed may have lost its own address.
            local: end(4, 8).unwrap_or(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)),
            peer: end(6, 24)?,
            bytes: queued.saturating_sub(has_fin.into()),
            is_delivered: queued == 0,
            is_blocked: timer == ZERO_WINDOW_TIMER,
            selector: request(family, &field(message, 4)?),
        })
    }

    fn leaves_pod(&self) -> bool {
        !self.peer.ip().is_loopback() && self.peer.ip() != self.local.ip()
    }
}

pub fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// A `struct inet_diag_req_v2`.
fn request(family: u8, id: &[u8; ID_BYTES]) -> Vec<u8> {
    [&[family, libc::IPPROTO_TCP as u8, 0, 0][..], &CONNECTED.to_ne_bytes(), id].concat()
}

/// Whether any socket may have something to send. This reads two counters, while [`list`] walks the whole node's hash table.
pub fn any_in_use() -> bool {
    let is_idle = |file: &str, zero: &str| match fs::read_to_string(format!("/proc/thread-self/net/{file}")) {
        Ok(text) => text.contains(zero),
        // The kernel has no IPv6.
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    !(is_idle("sockstat", "TCP: inuse 0") && is_idle("sockstat6", "TCP6: inuse 0"))
}

/// The connections to peers outside the Pod.
pub fn list() -> io::Result<Vec<Socket>> {
    let (mut netlink, mut found) = (Netlink::open(NETLINK_SOCK_DIAG)?, Vec::new());
    for family in [libc::AF_INET, libc::AF_INET6] {
        netlink.dump(SOCK_DIAG_BY_FAMILY, &request(family as u8, &[0; ID_BYTES]), |message| {
            found.extend(Socket::parse(message).filter(Socket::leaves_pod));
        })?;
    }
    Ok(found)
}

/// Needs a kernel with `CONFIG_INET_DIAG_DESTROY`.
pub fn destroy(socket: &Socket) -> io::Result<()> {
    Netlink::open(NETLINK_SOCK_DIAG)?.request(SOCK_DESTROY, 0, &socket.selector, |_| {})
}

/// The kernel's notifications of destroyed sockets. Only they tell a socket that was reset from one that delivered its data.
pub struct Closures(netlink_sys::Socket);

impl Closures {
    pub fn subscribe() -> io::Result<Closures> {
        let mut socket = netlink_sys::Socket::new(NETLINK_SOCK_DIAG)?;
        socket.bind_auto()?;
        socket.set_no_enobufs(true)?;
        // In a user namespace this is not permitted, and the default has to do.
        let _ = rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, NOTIFICATION_BUFFER_BYTES);
        TCP_DESTROY_GROUPS.into_iter().try_for_each(|group| socket.add_membership(group))?;
        Ok(Closures(socket))
    }

    /// The final state of the sockets that were destroyed since the last call.
    pub fn take(&self) -> Vec<Socket> {
        let (mut buffer, mut closed) = (Vec::with_capacity(4096), Vec::new());
        while self.0.recv(&mut buffer, libc::MSG_DONTWAIT).is_ok() {
            closed.extend(NetlinkBuffer::new_checked(&buffer[..]).ok().and_then(|it| Socket::parse(it.payload())));
            buffer.clear();
        }
        closed
    }
}
