//! Accepts TCP connections, for DNS and for the proxy.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

use super::limits::Limit;
use super::shared::Shared;
use crate::dns::sockets::Socket;

/// After `accept` has failed, which it does when file descriptors run out.
const RETRY: Duration = Duration::from_millis(50);

/// Accepts until the server drains. Connections from other machines, or over the limit, are closed at once.
/// `excess` describes the latter in the log.
pub fn start<F: Future<Output = Option<()>> + Send + 'static>(
    shared: &Arc<Shared>,
    socket: Socket,
    limit: Arc<Limit>,
    excess: &'static str,
    serve: impl Fn(Arc<Shared>, TcpStream, SocketAddr) -> F + Send + 'static,
) -> io::Result<()> {
    let listener = TcpListener::from_std(socket.fd.into())?;
    let (tasks, shared) = (&shared.tasks, shared.clone());
    tasks.spawn(async move {
        while let Some(accepted) = shared.draining.run_until_cancelled(listener.accept()).await {
            let Ok((stream, client)) = accepted else {
                tokio::time::sleep(RETRY).await;
                continue;
            };
            if !shared.admits(client) {
                continue;
            }
            let Some(permit) = limit.try_acquire(client) else {
                shared.drops.count(excess, client);
                continue;
            };
            stream.set_nodelay(true).ok();
            let connection = serve(shared.clone(), stream, client);
            shared.tasks.spawn(async move {
                connection.await;
                drop(permit);
            });
        }
    });
    Ok(())
}
