//! An upgraded connection that stays readable after a write has failed.
//!
//! A client may send its last input and disconnect at once. Our next write then fails, while that input still waits in the
//! receive buffer. The WebSocket library would stop reading at the first pong that it cannot send, so it never sees the error.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

/// Discards all writes from the first one that fails, and cancels `disconnected` then.
pub struct Socket<Io> {
    io: Io,
    is_broken: bool,
    disconnected: CancellationToken,
}

impl<Io: Unpin> Socket<Io> {
    pub fn new(io: Io, disconnected: CancellationToken) -> Self {
        Socket { io, is_broken: false, disconnected }
    }

    fn write<T>(
        &mut self,
        discarded: T,
        write: impl FnOnce(Pin<&mut Io>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if !self.is_broken {
            if let Ok(written) = ready!(write(Pin::new(&mut self.io))) {
                return Poll::Ready(Ok(written));
            }
            self.is_broken = true;
            self.disconnected.cancel();
        }
        Poll::Ready(Ok(discarded))
    }
}

impl<Io: AsyncRead + Unpin> AsyncRead for Socket<Io> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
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
}
