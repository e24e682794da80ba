//! An upgraded connection that stays readable after a write has failed.
//!
//! A client may send its last input and disconnect at once. Our next write then fails, while that input still waits in the
//! receive buffer. The WebSocket library would stop reading at the first pong that it cannot send, so it never sees the error.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

/// Discards all writes from the first one that fails, and cancels `disconnected` then. Reading ends with an EOF only if the
/// client's FIN has arrived, and with it all of its data.
pub struct Socket<Io> {
    io: Io,
    /// Why a write has failed.
    failure: Option<io::ErrorKind>,
    disconnected: CancellationToken,
    /// Counts the reads that have returned data.
    pub reads: Arc<AtomicU64>,
}

impl<Io: Unpin> Socket<Io> {
    pub fn new(io: Io, disconnected: CancellationToken) -> Self {
        Socket { io, failure: None, disconnected, reads: Arc::default() }
    }

    fn write<T>(
        &mut self,
        discarded: T,
        write: impl FnOnce(Pin<&mut Io>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if self.failure.is_none() {
            match ready!(write(Pin::new(&mut self.io))) {
                Ok(written) => return Poll::Ready(Ok(written)),
                Err(error) => self.failure = Some(error.kind()),
            }
            self.disconnected.cancel();
        }
        Poll::Ready(Ok(discarded))
    }
}

impl<Io: AsyncRead + Unpin> AsyncRead for Socket<Io> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        match ready!(Pin::new(&mut self.io).poll_read(cx, buffer)) {
            Ok(()) if buffer.filled().len() > before => {
                self.reads.fetch_add(1, Ordering::Relaxed);
                return Poll::Ready(Ok(()));
            }
            // Few clients send TLS's close_notify.
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Poll::Ready(Err(error)),
            _ => {}
        }
        // The kernel reports a reset only once. If a write has got it, a read looks like an EOF. A reset that follows
        // the FIN is EPIPE.
        Poll::Ready(
            self.failure.filter(|kind| *kind != io::ErrorKind::BrokenPipe).map_or(Ok(()), |kind| Err(kind.into())),
        )
    }
}

impl<Io: AsyncWrite + Unpin> AsyncWrite for Socket<Io> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.write(bytes.len(), |io| io.poll_write(cx, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write((), |io| io.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write((), |io| io.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn input_is_readable_after_a_failed_write() {
        let (mut client, server) = tokio::io::duplex(64);
        let disconnected = CancellationToken::new();
        let mut socket = Socket::new(server, disconnected.clone());
        socket.write_all(b"output").await.expect("written");
        assert!(!disconnected.is_cancelled());
        client.write_all(b"input").await.expect("written");
        drop(client);
        socket.write_all(b"output").await.expect("discarded");
        assert!(disconnected.is_cancelled());
        let mut input = String::new();
        socket.read_to_string(&mut input).await.expect("read");
        assert_eq!(input, "input");
    }

    #[tokio::test]
    async fn a_reset_is_no_eof_even_if_a_write_has_seen_it_first() {
        for sends_fin in [true, false] {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
            let mut client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
            let disconnected = CancellationToken::new();
            let mut socket = Socket::new(listener.accept().await.expect("accepted").0, disconnected.clone());
            client.write_all(b"input").await.expect("written");
            if sends_fin {
                client.shutdown().await.expect("shut down");
            }
            // Closing with unread data sends a reset.
            socket.write_all(b"output").await.expect("written");
            client.peek(&mut [0]).await.expect("it arrives");
            drop(client);
            while !disconnected.is_cancelled() {
                socket.write_all(b"output").await.expect("written or discarded");
            }
            let mut input = Vec::new();
            let end = socket.read_to_end(&mut input).await.map(drop).map_err(|error| error.kind());
            assert_eq!(input, b"input");
            assert_eq!(end, if sends_fin { Ok(()) } else { Err(io::ErrorKind::ConnectionReset) });
        }
    }
}
