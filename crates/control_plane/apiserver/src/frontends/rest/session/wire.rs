//! An upgraded connection: WebSocket messages, or the bare bytes of SPDY.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::socket::Socket;
use super::spdy;

const READ_BYTES: usize = 32 << 10;
/// Frames on their way to the client.
const FRAMES: usize = 8;
/// The heartbeat interval. kubectl needs one at least once a minute, also while it waits to send.
const BEAT: Duration = Duration::from_secs(10);
/// Servers count in even numbers.
const OWN_PING: u32 = 2;
/// How long we keep reading from a client that has disconnected.
const LINGER: Duration = Duration::from_secs(2);
/// How long a client has to read our last frames and close. If we closed first, its next ping would reset the connection and
/// discard the output that is still in our socket.
const CLOSE_MAX: Duration = Duration::from_secs(600);
/// A client that sends nothing for so long sends no pings, so closing loses nothing.
const SILENCE: Duration = Duration::from_secs(30);

type Io = Socket<TokioIo<Upgraded>>;

/// How frames are written to the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// As they are, without a WebSocket.
    Bare,
    /// As binary messages.
    Binary,
    /// As text messages.
    Text,
    /// As text messages: the first byte, a channel number, as a digit, and the rest in base64.
    Base64Channels,
}

/// Why nothing more comes from the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It sent a WebSocket Close frame or SPDY's GOAWAY.
    Closed,
    /// It closed the socket without one, and everything that it wrote has arrived.
    Fin,
    /// The connection was reset, timed out, or ended within a frame.
    Lost,
    /// It sent a frame that is malformed or too large.
    Invalid,
}

impl End {
    /// Whether all that the client has written was received.
    pub fn is_orderly(self) -> bool {
        matches!(self, End::Closed | End::Fin)
    }
}

/// Both directions of a connection.
pub struct Wire {
    pub incoming: Incoming,
    /// Frames for the client.
    pub out: mpsc::Sender<Vec<u8>>,
    sending: AbortOnDropHandle<Outgoing>,
}

impl Wire {
    /// Starts sending frames and heartbeats. A WebSocket message of the client may have `message_max` bytes.
    pub async fn open(connection: Upgraded, framing: Framing, message_max: usize) -> Wire {
        let disconnected = CancellationToken::new();
        let io = Socket::new(TokioIo::new(connection), disconnected.clone());
        let reads = Reads { all: io.reads.clone(), at_last_frame: 0 };
        let (source, outgoing) = if framing == Framing::Bare {
            let (read, write) = tokio::io::split(io);
            (Source::Bytes(read), Outgoing::Bytes(write))
        } else {
            let config =
                WebSocketConfig::default().max_message_size(Some(message_max)).max_frame_size(Some(message_max));
            let config = config.read_buffer_size(READ_BYTES);
            let (sink, stream) = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await.split();
            (Source::Messages(stream, framing), Outgoing::Messages(sink, framing))
        };
        let (out, frames) = mpsc::channel(FRAMES);
        let sending = AbortOnDropHandle::new(threads::spawn(outgoing.send_all(frames)));
        Wire { incoming: Incoming { source, reads, end: None, disconnected }, out, sending }
    }

    /// Cancelled once the client receives nothing more. `incoming` may still have data then.
    pub fn disconnected(&self) -> CancellationToken {
        self.incoming.disconnected.clone()
    }

    /// Sends the remaining frames and closes normally. A Close frame of the client is not answered before this call.
    pub async fn close(self) {
        self.close_with(CloseFrame { code: CloseCode::Normal, reason: "".into() }).await;
    }

    /// The same with the close code 1011, which tells the client that the data is incomplete.
    pub async fn fail(self, reason: &'static str) {
        self.close_with(CloseFrame { code: CloseCode::Error, reason: reason.into() }).await;
    }

    async fn close_with(self, frame: CloseFrame) {
        let Wire { mut incoming, out, sending } = self;
        drop(out);
        let flush = async {
            if let Ok(outgoing) = sending.await {
                outgoing.close(frame).await;
            }
        };
        incoming.disconnected.run_until_cancelled(flush).await;
        // Reading also sends the reply to the client's Close frame.
        let Incoming { source, reads, disconnected, .. } = &mut incoming;
        let all = reads.all.clone();
        tokio::select! {
            () = async { while source.next(reads).await.is_ok() {} } => {}
            () = silence(&all) => {}
            () = linger(disconnected) => {}
            () = tokio::time::sleep(CLOSE_MAX) => {}
        }
    }
}

async fn linger(disconnected: &CancellationToken) {
    disconnected.cancelled().await;
    tokio::time::sleep(LINGER).await;
}

async fn silence(reads: &AtomicU64) {
    loop {
        let before = reads.load(Ordering::Relaxed);
        tokio::time::sleep(SILENCE).await;
        if reads.load(Ordering::Relaxed) == before {
            return;
        }
    }
}

/// The socket's reads. The WebSocket library reads only when it has no whole frame, so a read after the last frame shows a
/// partial one. It does not show one that came in the same read as the last frame.
struct Reads {
    all: Arc<AtomicU64>,
    at_last_frame: u64,
}

/// What comes from the client.
pub struct Incoming {
    source: Source,
    reads: Reads,
    end: Option<End>,
    disconnected: CancellationToken,
}

impl Incoming {
    /// The next message, or the next bytes as they come; `None`: see [`Incoming::end`].
    pub async fn next(&mut self) -> Option<Bytes> {
        if self.end.is_some() {
            return None;
        }
        let read = tokio::select! {
            biased;
            read = self.source.next(&mut self.reads) => read,
            // After a write timeout the socket may never report an end.
            () = linger(&self.disconnected) => Err(End::Lost),
        };
        read.map_err(|end| self.stop(end)).ok()
    }

    /// Records why nothing more is read. A client that has sent an invalid frame can still be told so.
    pub fn stop(&mut self, end: End) {
        self.end = Some(end);
        if end != End::Invalid {
            self.disconnected.cancel();
        }
    }

    /// Why [`Incoming::next`] has returned `None`.
    pub fn end(&self) -> End {
        self.end.unwrap_or(End::Lost)
    }
}

enum Source {
    Messages(SplitStream<WebSocketStream<Io>>, Framing),
    Bytes(ReadHalf<Io>),
}

impl Source {
    async fn next(&mut self, reads: &mut Reads) -> Result<Bytes, End> {
        match self {
            Source::Messages(stream, framing) => loop {
                let frame = stream.next().await.ok_or(End::Lost)?;
                let all = reads.all.load(Ordering::Relaxed);
                let has_read = std::mem::replace(&mut reads.at_last_frame, all) != all;
                let message: Bytes = match frame.map_err(|error| cause(&error, has_read))? {
                    Message::Binary(message) => message,
                    // Python's client sends what is text as text.
                    Message::Text(message) => message.into(),
                    // Pongs are sent by the library.
                    Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => continue,
                    Message::Close(_) => return Err(End::Closed),
                };
                return match framing {
                    Framing::Base64Channels => from_base64(&message).ok_or(End::Invalid),
                    _ => Ok(message),
                };
            },
            Source::Bytes(read) => {
                let mut bytes = Vec::with_capacity(READ_BYTES);
                match read.read_buf(&mut bytes).await {
                    Ok(1..) => Ok(bytes.into()),
                    Ok(0) => Err(End::Fin),
                    Err(_) => Err(End::Lost),
                }
            }
        }
    }
}

fn cause(error: &Error, within_frame: bool) -> End {
    match error {
        Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) if within_frame => End::Lost,
        Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => End::Fin,
        Error::Protocol(_) | Error::Capacity(_) | Error::Utf8(_) => End::Invalid,
        _ => End::Lost,
    }
}

fn from_base64(message: &[u8]) -> Option<Bytes> {
    let mut text = std::str::from_utf8(message).ok()?.chars();
    let Some(digit) = text.next() else { return Some(Bytes::new()) };
    let mut frame = vec![u8::try_from(u32::from(digit).checked_sub(u32::from(b'0'))?).ok()?];
    BASE64_STANDARD.decode_vec(text.as_str(), &mut frame).ok()?;
    Some(frame.into())
}

fn to_base64(frame: &[u8]) -> String {
    let Some((channel, data)) = frame.split_first() else { return String::new() };
    let mut text: String = char::from_u32(u32::from(b'0') + u32::from(*channel)).into_iter().collect();
    BASE64_STANDARD.encode_string(data, &mut text);
    text
}

enum Outgoing {
    Messages(SplitSink<WebSocketStream<Io>, Message>, Framing),
    Bytes(WriteHalf<Io>),
}

impl Outgoing {
    /// Sends frames until there are no more, or until the client has sent a Close frame.
    async fn send_all(mut self, mut frames: mpsc::Receiver<Vec<u8>>) -> Outgoing {
        let mut beat = tokio::time::interval_at(tokio::time::Instant::now() + BEAT, BEAT);
        loop {
            let sent = tokio::select! {
                frame = frames.recv() => match frame {
                    Some(frame) => self.send(frame).await,
                    None => false,
                },
                _ = beat.tick() => self.beat().await,
            };
            if !sent {
                return self;
            }
        }
    }

    async fn send(&mut self, frame: Vec<u8>) -> bool {
        match self {
            Outgoing::Messages(sink, framing) => {
                let message = match framing {
                    Framing::Bare | Framing::Binary => Message::Binary(frame.into()),
                    Framing::Text => Message::text(String::from_utf8_lossy(&frame).into_owned()),
                    Framing::Base64Channels => Message::text(to_base64(&frame)),
                };
                sink.send(message).await.is_ok()
            }
            Outgoing::Bytes(write) => write.write_all(&frame).await.is_ok(),
        }
    }

    /// The client's own pings are answered only when they are read, and we do not read on while a command takes no input.
    async fn beat(&mut self) -> bool {
        match self {
            Outgoing::Messages(sink, _) => sink.send(Message::Pong(Bytes::new())).await.is_ok(),
            Outgoing::Bytes(write) => write.write_all(&spdy::ping(OWN_PING)).await.is_ok(),
        }
    }

    /// A client that does not receive it has gone already.
    async fn close(self, frame: CloseFrame) {
        match self {
            Outgoing::Messages(mut sink, _) => {
                sink.send(Message::Close(Some(frame))).await.ok();
            }
            Outgoing::Bytes(mut write) => {
                write.shutdown().await.ok();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_channels_round_trip() {
        assert_eq!(to_base64(b"\x01hi"), "1aGk=");
        for channel in 0..=u8::MAX {
            let frame = [channel, 0, 255];
            assert_eq!(from_base64(to_base64(&frame).as_bytes()).as_deref(), Some(&frame[..]));
        }
        assert_eq!(from_base64(b"0not base64"), None);
        assert_eq!(from_base64(b"!aGk="), None);
    }
}
