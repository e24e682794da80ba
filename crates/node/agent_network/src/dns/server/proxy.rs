//! The TCP proxy behind the `kubernetes` Service. TLS passes through, so it holds no credentials.
//!
//! A connection goes to the first API server that responds to its TLS ClientHello. A server that hangs still completes TCP
//! handshakes, so connecting alone proves nothing. Nothing that follows the ClientHello is ever sent twice.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::net::sockopt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::accept;
use super::limits::Limit;
use super::shared::Shared;
use crate::dns::hedge;
use crate::dns::sockets::{LOOPBACK_PROXY_PORT, Socket, Transport};
use crate::dns::state::{ApiServer, LOOPBACK_PROXY};

const CONNECTIONS_EACH: usize = 256;
const CONNECTIONS_TOTAL: usize = 4096;
const HELLO_WITHIN: Duration = Duration::from_secs(10);
const CONNECT_WITHIN: Duration = Duration::from_secs(20);
const NEXT_SERVER_AFTER: Duration = Duration::from_millis(500);
/// A peer that has vanished is noticed after the idle time and three probes, so that a watch can move to another server.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

const TLS_HANDSHAKE: u8 = 22;
const TLS_RECORD_BYTES_MAX: usize = 1 << 14;

/// The server that responded when earlier ones did not, and the list in which it did.
type Preferred = Mutex<Option<(ApiServer, Vec<ApiServer>)>>;

/// Serves the socket until the server drains.
pub fn start(shared: &Arc<Shared>, socket: Socket) -> io::Result<()> {
    let (limit, preferred) = (Limit::new(CONNECTIONS_EACH, CONNECTIONS_TOTAL), Arc::new(Preferred::default()));
    accept::start(shared, socket, limit, "API connections over the limit", move |shared, client, _| {
        serve(shared, client, preferred.clone())
    })
}

/// Returns whether the proxy listens on the loopback address. While it does, nothing on the node can bind port 443 on all
/// addresses, so this is called only once a Pod has looked up the `kubernetes` Service.
pub fn listen_on_loopback(shared: &Arc<Shared>, ip: Ipv4Addr) -> bool {
    let address = SocketAddrV4::new(ip, LOOPBACK_PROXY_PORT);
    let mut sockets = shared.sockets.lock();
    if sockets.iter().any(|socket| socket.address == address) || shared.draining.is_cancelled() {
        return true;
    }
    let listen = || {
        let socket = Socket::bind(address, Transport::Tcp)?;
        start(shared, socket.try_clone()?).map(|()| socket)
    };
    let marker = shared.directory.join(LOOPBACK_PROXY);
    match listen() {
        Ok(socket) => {
            sockets.push(socket);
            // Without the file, the next server binds the port at its first lookup.
            std::fs::write(marker, "").ok();
            true
        }
        // With the file, the port is held by our predecessor, which is about to release it.
        Err(_) => marker.exists(),
    }
}

async fn serve(shared: Arc<Shared>, mut client: TcpStream, preferred: Arc<Preferred>) -> Option<()> {
    let hello = timeout(HELLO_WITHIN, read_hello(&mut client)).await.ok()??;
    let listed = shared.loaded().config.api_servers.clone();
    let mut servers = listed.clone();
    // The agent's own choice wins whenever it changes.
    if let Some((first, _)) = preferred.lock().as_ref().filter(|(_, list)| *list == listed) {
        servers.sort_by_key(|server| server != first);
    }
    let attempts: Vec<_> = servers.into_iter().map(|server| connect(server, &hello)).collect();
    let (server, mut upstream) =
        timeout(CONNECT_WITHIN, hedge::first_success(attempts, NEXT_SERVER_AFTER)).await.ok()??;
    *preferred.lock() = Some((server, listed));
    keep_alive(&client).and_then(|()| keep_alive(&upstream)).ok()?;
    tokio::io::copy_bidirectional(&mut client, &mut upstream).await.ok().map(drop)
}

/// Reads the TLS records that make up the ClientHello.
async fn read_hello(client: &mut TcpStream) -> Option<Vec<u8>> {
    let (mut records, mut message) = (Vec::new(), Vec::new());
    while records.len() < 2 * TLS_RECORD_BYTES_MAX {
        let mut header = [0; 5];
        client.read_exact(&mut header).await.ok()?;
        let length = usize::from(u16::from_be_bytes([header[3], header[4]]));
        if header[0] != TLS_HANDSHAKE || length > TLS_RECORD_BYTES_MAX {
            return None;
        }
        let mut body = vec![0; length];
        client.read_exact(&mut body).await.ok()?;
        records.extend(header.iter().chain(&body));
        message.append(&mut body);
        if let [_, high, middle, low, rest @ ..] = &message[..]
            && u64::from(u32::from_be_bytes([0, *high, *middle, *low])) <= rest.len() as u64
        {
            return Some(records);
        }
    }
    None
}

async fn connect(server: ApiServer, hello: &[u8]) -> Option<(ApiServer, TcpStream)> {
    let mut stream = TcpStream::connect((server.host.as_str(), server.port)).await.ok()?;
    stream.set_nodelay(true).ok()?;
    stream.write_all(hello).await.ok()?;
    (stream.peek(&mut [0]).await.ok()? > 0).then_some((server, stream))
}

fn keep_alive(stream: &TcpStream) -> rustix::io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEP_ALIVE)?;
    sockopt::set_tcp_keepintvl(stream, KEEP_ALIVE)?;
    sockopt::set_tcp_keepcnt(stream, 3)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::dns::state::{self, Config};

    #[tokio::test]
    async fn a_half_closed_connection_gets_its_response_after_every_timeout_has_passed() {
        const HELLO: [u8; 9] = [TLS_HANDSHAKE, 3, 1, 0, 4, 1, 0, 0, 0];
        let (directory, api) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let api_servers = vec![ApiServer { host: "127.0.0.1".to_owned(), port: api.local_addr().unwrap().port() }];
        state::write(directory.path(), state::CONFIG, &Config { api_servers, ..Config::default() }).unwrap();
        let socket = Socket::bind(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0), Transport::Tcp).unwrap();
        let socket = Socket::adopt(socket.fd).unwrap();
        let mut client = TcpStream::connect(socket.address).await.unwrap();
        start(&Arc::new(Shared::new(directory.path().to_owned(), Vec::new())), socket).unwrap();

        client.write_all(&HELLO).await.unwrap();
        client.shutdown().await.unwrap();
        let (mut server, mut request, mut response) = (api.accept().await.unwrap().0, Vec::new(), String::new());
        server.write_all(b"early ").await.unwrap();
        server.read_to_end(&mut request).await.unwrap();
        // In real time, because the keepalive timer is the kernel's.
        tokio::time::sleep(CONNECT_WITHIN.max(4 * KEEP_ALIVE) + Duration::from_secs(1)).await;
        server.write_all(b"late").await.unwrap();
        drop(server);
        client.read_to_string(&mut response).await.unwrap();
        assert_eq!((&request[..], &response[..]), (&HELLO[..], "early late"));
    }
}
