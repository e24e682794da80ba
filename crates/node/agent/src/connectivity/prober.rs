//! Sends the probes, and answers those of other nodes.
//!
//! They use TCP and UDP like Pods, because firewalls treat ICMP differently, and TCP copes with nodes of different MTUs.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use agent_network::cluster_view::ClusterView;
use agent_network::network::{self, ProbeLink};
use api::network::{PROBE_PORT, probe_address};
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::verdict::{LocalFailure, PeerFailure};
use crate::types::NodeNetwork;

/// For each exchange. It covers two retransmissions of a SYN.
pub const TIMEOUT: Duration = Duration::from_secs(4);
/// A header and one question, for an A record that the node answers by itself.
const DNS_QUERY: &[u8] = b"rm\0\0\0\x01\0\0\0\0\0\0\x0akubernetes\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
/// No TCP segment is larger.
const SEGMENT_BYTES_MAX: usize = 1 << 16;

/// Why the node cannot probe. That says nothing about the network of its Pods.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Link(#[from] network::Error),
    #[error("cannot listen for probes: {0}")]
    Listen(#[from] io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

pub struct Prober {
    pub link: Arc<ProbeLink>,
    _server: AbortOnDropHandle<()>,
}

impl Prober {
    pub async fn start(node: NodeNetwork, view: ClusterView) -> Result<Prober, Error> {
        let create = move || ProbeLink::create(node).and_then(|link| Ok((link.sockets(tcp_socket)?, link)));
        let (socket, link) = threads::blocking(create).await??;
        socket.bind((Ipv4Addr::UNSPECIFIED, PROBE_PORT).into())?;
        let server = threads::spawn(serve(socket.listen(1024)?, node.gateway, view));
        Ok(Prober { link: Arc::new(link), _server: AbortOnDropHandle::new(server) })
    }

    /// Whether the link is usable. If not, a new prober must replace this one.
    pub async fn repair(&self) -> Result<bool, Error> {
        let link = self.link.clone();
        Ok(threads::blocking(move || link.repair()).await??)
    }

    /// Probes the paths within the node and those to `peers`, all at once.
    pub async fn round(&self, peers: &[Ipv4Addr]) -> Result<(Option<LocalFailure>, Vec<Option<PeerFailure>>), Error> {
        let (link, count, settings) = (self.link.clone(), peers.len(), self.link.node.settings);
        let open = move || {
            let remote = (0..count).map(|_| tcp_socket()).collect::<io::Result<Vec<_>>>()?;
            Ok((std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?, tcp_socket()?, tcp_socket()?, remote))
        };
        let (dns, api, service, remote) = threads::blocking(move || link.sockets(open)).await??;
        let (dns, api, service, remote) = tokio::join!(
            in_time(resolve(dns, settings.dns_address())),
            // The node's proxy accepts the connection, so no API server is involved.
            in_time(api.connect((settings.api_address(), 443).into())),
            // The firewall translates this port to the probe's own listener, as for a Pod behind a Service.
            echo(service, settings.dns_address()),
            join_all(remote.into_iter().zip(peers).map(|(socket, peer)| echo(socket, *peer))),
        );
        let local = LocalFailure { dns: dns.is_none(), api: api.is_none(), service: service.is_some() };
        Ok(((local != LocalFailure::default()).then_some(local), remote))
    }
}

/// A socket that lingered with unsent data would keep the namespace after the agent has exited.
fn tcp_socket() -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_zero_linger()?;
    Ok(socket)
}

async fn in_time<T>(exchange: impl Future<Output = io::Result<T>>) -> Option<T> {
    timeout(TIMEOUT, exchange).await.ok()?.ok()
}

async fn resolve(socket: std::net::UdpSocket, server: Ipv4Addr) -> io::Result<usize> {
    socket.set_nonblocking(true)?;
    socket.connect((server, 53))?;
    socket.send(DNS_QUERY)?;
    UdpSocket::from_std(socket)?.recv(&mut [0; 512]).await
}

/// Has one byte sent back, and then one full segment.
async fn echo(socket: TcpSocket, address: Ipv4Addr) -> Option<PeerFailure> {
    let small = async { exchange(socket.connect(SocketAddr::from((address, PROBE_PORT))).await?, 1).await };
    let Some(stream) = in_time(small).await else { return Some(PeerFailure::Silent) };
    let bytes = segment_bytes(&stream);
    in_time(exchange(stream, bytes)).await.is_none().then_some(PeerFailure::LargePackets)
}

async fn exchange(mut stream: TcpStream, bytes: usize) -> io::Result<TcpStream> {
    let mut data = vec![0; bytes];
    stream.write_all(&data).await?;
    stream.read_exact(&mut data).await?;
    Ok(stream)
}

/// More than this would be sent with segmentation offload, to which virtual links do not apply their MTU.
fn segment_bytes(stream: &TcpStream) -> usize {
    let (mut bytes, mut length): (u32, libc::socklen_t) = (1, 4);
    // SAFETY: both pointers are valid during the call, and `length` is the size of `bytes`, which a failure leaves unchanged.
    unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_MAXSEG,
            (&raw mut bytes).cast(),
            &raw mut length,
        );
    }
    bytes as usize
}

/// Echoes for probes only, so that no Pod can occupy the agent. The node's own Service probe comes from the gateway.
async fn serve(listener: TcpListener, gateway: Ipv4Addr, view: ClusterView) {
    let is_probe = |client: IpAddr| {
        client == gateway
            || view.current().is_some_and(|view| view.nodes.values().any(|node| probe_address(node.pod_cidr) == client))
    };
    loop {
        match listener.accept().await {
            Ok((stream, client)) if is_probe(client.ip()) => drop(threads::spawn(timeout(2 * TIMEOUT, reply(stream)))),
            Ok(_) => {}
            // The agent is out of file descriptors.
            Err(_) => sleep(TIMEOUT).await,
        }
    }
}

async fn reply(mut stream: TcpStream) -> io::Result<()> {
    let mut data = Vec::with_capacity(SEGMENT_BYTES_MAX);
    while stream.read_buf(&mut data).await? > 0 {
        stream.write_all(&data).await?;
        data.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_query_is_for_the_kubernetes_service() {
        let query = hickory_proto::op::Message::from_vec(super::DNS_QUERY).unwrap();
        assert_eq!(query.queries[0].name.to_string(), format!("kubernetes.default.svc.{}.", api::cluster_dns::DOMAIN));
    }
}
