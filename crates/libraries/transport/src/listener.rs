//! A port: HTTP/1.1 and HTTP/2, in TLS or (where the configuration allows it) in plaintext.

use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use hyper_util::service::TowerToHyperService;
use nix::sys::resource::{Resource, getrlimit};
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::tls::ServerTls;

/// How long a client may take for the TLS handshake, and for the headers of an HTTP/1.1 request.
const GREETING_MAX: Duration = Duration::from_secs(10);
/// Connections at a time, where the process may open files enough.
const CONNECTIONS_MAX: usize = 20_000;
/// Requests at a time on one connection.
const STREAMS_MAX: u32 = 4096;
/// Bytes that a client may send ahead, per stream and per connection.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// Pings of idle connections, and how long their answer may take.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause after a failed accept, as when file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long requests may take to end after the stop.
const DRAIN_MAX: Duration = Duration::from_secs(3);

/// How a port is encrypted, and whom it lets in.
#[derive(Clone)]
pub struct Encryption {
    pub config: ServerTls,
    /// Looks at the certificates that a client has shown, which the port's authority has signed.
    pub admits: fn(Option<&[CertificateDer<'_>]>) -> Result<(), String>,
}

/// Serves `router` until `stop`, then lets requests end. No connection outlives this: what is still open when it
/// returns or is dropped is cut off, and lets go of what its requests held.
pub async fn serve(
    listener: TcpListener,
    encryption: Option<Encryption>,
    router: axum::Router,
    stop: impl Future<Output = ()>,
) {
    // The databases, the other port and the API server of the same process need files, too.
    let (files, _) = getrlimit(Resource::RLIMIT_NOFILE).unwrap_or((1024, 1024));
    let connections_max = (files as usize / 8).min(CONNECTIONS_MAX);
    serve_some(connections_max, listener, encryption, router, stop).await;
}

/// Serves at most `connections_max` connections at a time. Others are closed at once.
async fn serve_some(
    connections_max: usize,
    listener: TcpListener,
    encryption: Option<Encryption>,
    router: axum::Router,
    stop: impl Future<Output = ()>,
) {
    let graceful = GracefulShutdown::new();
    let mut stop = std::pin::pin!(stop);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut stop => break,
        };
        // Those that have ended need not be remembered; a panic was logged by the runtime.
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok(_) if connections.len() >= connections_max => {
                tracing::debug!("rejected a connection: the limit of {connections_max} connections is reached");
            }
            Ok((socket, _)) => {
                connections.spawn(connection(socket, encryption.clone(), router.clone(), graceful.watcher()));
            }
            Err(error) => {
                tracing::warn!("cannot accept a connection: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    if tokio::time::timeout(DRAIN_MAX, graceful.shutdown()).await.is_err() {
        tracing::info!("aborting the remaining open requests at shutdown");
    }
}

async fn connection(socket: TcpStream, encryption: Option<Encryption>, router: axum::Router, graceful: Watcher) {
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!("cannot set TCP_NODELAY: {error}");
    }
    let Some(Encryption { config, admits }) = encryption else {
        return http(socket, router, graceful).await;
    };
    match tokio::time::timeout(GREETING_MAX, TlsAcceptor::from(config.current()).accept(socket)).await {
        Ok(Ok(stream)) => match admits(stream.get_ref().1.peer_certificates()) {
            Ok(()) => http(stream, router, graceful).await,
            Err(reason) => tracing::debug!("rejected a connection: {reason}"),
        },
        Ok(Err(error)) => tracing::debug!("TLS handshake failed: {error}"),
        Err(_) => tracing::debug!("TLS handshake timed out"),
    }
}

async fn http(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, router: axum::Router, graceful: Watcher) {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT);
    builder.http1().timer(TokioTimer::new()).header_read_timeout(GREETING_MAX);
    let serving = builder.serve_connection_with_upgrades(TokioIo::new(stream), TowerToHyperService::new(router));
    let serving = graceful.watch(serving.into_owned());
    if let Err(error) = serving.await {
        tracing::debug!("connection closed with an error: {error}");
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Whether a request on a new connection is answered; and the connection, which stays open.
    async fn answered(port: u16) -> (bool, TcpStream) {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let sent = socket.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
        let read = socket.read(&mut [0; 100]).await;
        (sent.is_ok() && read.is_ok_and(|read| read > 0), socket)
    }

    #[tokio::test]
    async fn connections_beyond_the_maximum_are_closed_until_one_leaves() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let serving = tokio::spawn(serve_some(2, listener, None, axum::Router::new(), std::future::pending()));
        let (first, second) = (answered(port).await, answered(port).await);
        assert!(first.0 && second.0);
        assert!(!answered(port).await.0, "a third one");
        drop(first);
        // The server may take a moment to notice.
        while !answered(port).await.0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        serving.abort();
    }
}
