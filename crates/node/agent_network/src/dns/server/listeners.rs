//! DNS over UDP and TCP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{sleep_until, timeout};

use super::accept;
use super::limits::Limit;
use super::queue::{Pushed, Queue};
use super::resolver::{Resolver, Response};
use super::shared::Shared;
use crate::dns::message::{self, QUERY_BYTES_MAX};
use crate::dns::sockets::{Socket, Transport};

/// UDP queries that are read before the next round is answered.
const READ_AT_ONCE: usize = 1024;
const CONNECTIONS_EACH: usize = 512;
const CONNECTIONS_TOTAL: usize = 2048;
/// For a client to send a query, or to take the response.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves the socket until the server drains.
pub fn start(shared: &Arc<Shared>, socket: Socket) -> io::Result<()> {
    let resolver = Arc::new(Resolver::new(shared.clone(), *socket.address.ip(), socket.transport));
    if socket.transport == Transport::Udp {
        let socket = Arc::new(UdpSocket::from_std(socket.fd.into())?);
        shared.tasks.spawn(serve_udp(shared.clone(), socket, resolver));
        return Ok(());
    }
    let limit = Limit::new(CONNECTIONS_EACH, CONNECTIONS_TOTAL);
    accept::start(shared, socket, limit, "TCP connections over the limit", move |shared, stream, client| {
        serve_tcp(shared, stream, client, resolver.clone())
    })
}

async fn serve_udp(shared: Arc<Shared>, socket: Arc<UdpSocket>, resolver: Arc<Resolver>) {
    let (mut buffer, mut queue) = ([0; QUERY_BYTES_MAX as usize], Queue::default());
    // The previous server may have left a filter. Without one, the queue still drops a flood, only more slowly.
    queue.attach_filter(&*socket).ok();
    while !(shared.draining.is_cancelled() && queue.is_empty()) {
        if queue.is_empty() {
            let unblock_at = queue.next_unblock();
            tokio::select! {
                _ = socket.readable() => {}
                () = async { sleep_until(unblock_at.unwrap_or_else(Instant::now).into()).await }, if unblock_at.is_some() => {}
                () = shared.draining.cancelled() => {}
            }
        }
        let now = Instant::now();
        if queue.unblock(now) {
            queue.attach_filter(&*socket).ok();
        }
        for _ in 0..if shared.draining.is_cancelled() { 0 } else { READ_AT_ONCE } {
            let Ok((length, client)) = socket.try_recv_from(&mut buffer) else { break };
            if !shared.admits(client) {
                continue;
            }
            let pushed = queue.push((client, buffer[..length].to_vec()), now);
            if pushed != Pushed::Queued {
                shared.drops.count("queries over the queue limit", client);
            }
            if pushed == Pushed::Blocked {
                queue.attach_filter(&*socket).ok();
            }
        }
        for (client, query) in queue.round() {
            match resolver.respond(query, client) {
                Response::Ready(response) => send(&shared, &socket, response, client),
                Response::Pending(response) => {
                    let (tasks, shared, socket) = (&shared.tasks, shared.clone(), socket.clone());
                    tasks.spawn(async move { send(&shared, &socket, response.await, client) });
                }
            }
        }
        // Lets the runtime notice new packets, and run the other tasks.
        tokio::task::yield_now().await;
    }
    Queue::default().attach_filter(&*socket).ok();
}

/// Never waits: a response that cannot be sent is lost, and the client retries.
fn send(shared: &Shared, socket: &UdpSocket, response: Option<Vec<u8>>, client: SocketAddr) {
    if let Some(response) = response
        && rustix::net::sendto(socket, &response, rustix::net::SendFlags::DONTWAIT, &client).is_err()
    {
        shared.drops.count("responses that could not be sent", client);
    }
}

async fn serve_tcp(
    shared: Arc<Shared>,
    mut stream: TcpStream,
    client: SocketAddr,
    resolver: Arc<Resolver>,
) -> Option<()> {
    // A draining server's zone is no longer updated, but a connection that it has accepted gets its first response.
    let mut is_first = true;
    loop {
        let query = timeout(TCP_TIMEOUT, message::read_frame(&mut stream, QUERY_BYTES_MAX));
        let query = if is_first { query.await } else { shared.draining.run_until_cancelled(query).await? };
        let response = match resolver.respond(query.ok()?.ok()?, client) {
            Response::Ready(response) => response,
            Response::Pending(response) => response.await,
        };
        timeout(TCP_TIMEOUT, message::write_frame(&mut stream, &response?)).await.ok()?.ok()?;
        is_first = false;
        tokio::task::yield_now().await;
    }
}
