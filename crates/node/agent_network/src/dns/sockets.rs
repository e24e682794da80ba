//! The server's listening sockets.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;

use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};

/// Resolvers and API clients expect these ports. On the Pod network, the firewall redirects them.
pub const LOOPBACK_DNS_PORT: u16 = 53;
pub const LOOPBACK_PROXY_PORT: u16 = 443;

/// Holds the queries of a burst, and those that arrive while the server is replaced.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
const BACKLOG: i32 = 1024;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// A bound, non-blocking socket.
#[derive(Debug)]
pub struct Socket {
    pub fd: OwnedFd,
    pub address: SocketAddrV4,
    pub transport: Transport,
}

impl Socket {
    /// The address need not exist yet.
    pub fn bind(address: SocketAddrV4, transport: Transport) -> io::Result<Socket> {
        let kind = if transport == Transport::Udp { SocketType::DGRAM } else { SocketType::STREAM };
        let fd = net::socket_with(AddressFamily::INET, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
        sockopt::set_ip_freebind(&fd, true)?;
        if transport == Transport::Udp {
            sockopt::set_socket_recv_buffer_size_force(&fd, RECEIVE_BUFFER_BYTES)
                .or_else(|_| sockopt::set_socket_recv_buffer_size(&fd, RECEIVE_BUFFER_BYTES))?;
            net::bind(&fd, &address)?;
        } else {
            sockopt::set_socket_reuseaddr(&fd, true)?;
            net::bind(&fd, &address)?;
            net::listen(&fd, BACKLOG)?;
        }
        Ok(Socket { fd, address, transport })
    }

    /// Describes a socket that another process has bound.
    pub fn adopt(fd: OwnedFd) -> io::Result<Socket> {
        let address = SocketAddrV4::try_from(net::getsockname(&fd)?)?;
        let transport = if sockopt::socket_type(&fd)? == SocketType::DGRAM { Transport::Udp } else { Transport::Tcp };
        Ok(Socket { fd, address, transport })
    }

    pub fn try_clone(&self) -> io::Result<Socket> {
        Ok(Socket { fd: self.fd.try_clone()?, address: self.address, transport: self.transport })
    }
}

/// Several agents may share a machine, so each has its own address. It avoids 127.0.0.0/16, where other resolvers listen.
pub fn loopback_address(random: [u8; 3]) -> Ipv4Addr {
    let [b, c, d] = random.map(|byte| 1 + byte % 254);
    Ipv4Addr::new(127, b, c, d)
}
