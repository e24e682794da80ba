//! The streams of a command. Each has a number, which is the first byte of a WebSocket's message; in SPDY they are streams.
//!
//! | number | holds | from |
//! |---|---|---|
//! | 0 | stdin | the client |
//! | 1, 2 | stdout and stderr | us |
//! | 3 | how it ended: a Status, or before v4 the text of an error | us |
//! | 4 | the size of the terminal, `{"Width":80,"Height":24}` | the client |
//! | 255 | the number of a stream that ends (since v5) | the client |

use std::collections::VecDeque;
use std::time::Duration;

use api::status::StatusError;
use bytes::Bytes;
use proto::meta_v1::{ListMeta, Status};
use tokio::sync::mpsc;

use super::super::answer::status_json;
use super::spdy::{self, Decoder, Frame, Replies};
use super::wire::Incoming;

pub const STDIN: u8 = 0;
pub const STDOUT: u8 = 1;
pub const STDERR: u8 = 2;
pub const STATUS: u8 = 3;
pub const SIZE: u8 = 4;
const END: u8 = 255;

/// A client has this long to open all streams of SPDY.
const OPEN_MAX: Duration = Duration::from_secs(30);
/// How many frames of data it may send before that.
const EARLY_MAX: usize = 32;

/// What a client sends.
#[derive(Debug, PartialEq, Eq)]
pub struct Sent {
    pub stream: u8,
    pub data: Bytes,
    pub end: Option<StreamEnd>,
}

/// How a client ends one of its streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamEnd {
    Complete,
    /// SPDY's RST_STREAM, which client-go sends when it is cancelled.
    Reset,
}

/// The client's side of the streams.
pub enum Reader {
    Channels,
    /// With the frames that came before all streams were open.
    Spdy(Box<Decoder>, Streams, VecDeque<Frame>),
}

/// Ours.
pub enum Writer {
    Channels { has_status: bool },
    Spdy(Streams),
}

/// Numbers of streams, ours and SPDY's.
type Streams = Vec<(u8, u32)>;

/// Waits until a client of SPDY has opened the streams that `wanted` names; `None`: it has not.
pub async fn opened(wanted: &[u8], incoming: &mut Incoming, out: &mpsc::Sender<Vec<u8>>) -> Option<(Reader, Writer)> {
    let open = async {
        let (mut decoder, mut replies, mut streams) = (Decoder::default(), Replies::default(), Streams::new());
        let mut early = VecDeque::new();
        while !wanted.iter().all(|number| streams.iter().any(|(known, _)| known == number)) {
            match decoder.read(incoming).await? {
                Frame::Open { stream, headers } => {
                    let number = match headers.get("streamtype")?.as_str() {
                        "stdin" => STDIN,
                        "stdout" => STDOUT,
                        "stderr" => STDERR,
                        "error" => STATUS,
                        "resize" => SIZE,
                        _ => return None,
                    };
                    streams.push((number, stream));
                    out.send(replies.accept(stream)).await.ok()?;
                }
                Frame::Ping { id } => out.send(spdy::ping(id)).await.ok()?,
                frame if early.len() < EARLY_MAX => early.push_back(frame),
                _ => return None,
            }
        }
        Some((Reader::Spdy(Box::new(decoder), streams.clone(), early), Writer::Spdy(streams)))
    };
    tokio::time::timeout(OPEN_MAX, open).await.ok()?
}

impl Reader {
    /// What comes next; `None`: the client has gone.
    pub async fn next(&mut self, incoming: &mut Incoming, out: &mpsc::Sender<Vec<u8>>) -> Option<Sent> {
        match self {
            Reader::Channels => loop {
                if let Some(sent) = message(incoming.next().await?) {
                    return Some(sent);
                }
            },
            Reader::Spdy(decoder, streams, early) => loop {
                let frame = match early.pop_front() {
                    Some(frame) => frame,
                    None => decoder.read(incoming).await?,
                };
                let (stream, data, end) = match frame {
                    Frame::Data { stream, data, is_last } => (stream, data, is_last.then_some(StreamEnd::Complete)),
                    Frame::Reset { stream } => (stream, Bytes::new(), Some(StreamEnd::Reset)),
                    Frame::Ping { id } => {
                        // Waiting for a client that does not read would hold up its input.
                        out.try_send(spdy::ping(id)).ok();
                        continue;
                    }
                    Frame::Leave => return None,
                    Frame::Open { stream, .. } => {
                        out.send(spdy::reset(stream)).await.ok();
                        continue;
                    }
                };
                if let Some((stream, _)) = streams.iter().find(|(_, known)| *known == stream) {
                    return Some(Sent { stream: *stream, data, end });
                }
            },
        }
    }
}

/// Takes a message apart; `None` for an empty one.
pub fn message(mut message: Bytes) -> Option<Sent> {
    let stream = *message.first()?;
    let data = message.split_off(1);
    match (stream, data.first()) {
        (END, Some(stream)) => Some(Sent { stream: *stream, data: Bytes::new(), end: Some(StreamEnd::Complete) }),
        _ => Some(Sent { stream, data, end: None }),
    }
}

impl Writer {
    /// A piece of one of our streams; `None`: the client did not open it.
    pub fn data(&self, stream: u8, data: &[u8]) -> Option<Vec<u8>> {
        match self {
            Writer::Channels { .. } => Some([&[stream], data].concat()),
            Writer::Spdy(streams) => {
                let (_, stream) = streams.iter().find(|(known, _)| *known == stream)?;
                Some(spdy::data(*stream, data))
            }
        }
    }

    /// The last frames: how the program ended, and the ends of all streams. Those of a WebSocket end with the connection.
    pub fn exit(&self, ended: Result<(), StatusError>) -> Vec<Vec<u8>> {
        let success = || Status { metadata: Some(ListMeta::default()), status: "Success".into(), ..Status::default() };
        let status = match self {
            Writer::Channels { has_status: false } => ended.err().map(|error| error.message().as_bytes().to_vec()),
            _ => Some(status_json(&ended.map_or_else(StatusError::into_status, |()| success()))),
        };
        let mut frames: Vec<Vec<u8>> = status.and_then(|status| self.data(STATUS, &status)).into_iter().collect();
        if let Writer::Spdy(streams) = self {
            frames.extend(streams.iter().map(|(_, stream)| spdy::end(*stream)));
        }
        frames
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_byte_names_the_stream() {
        let sent = |stream, data: &'static [u8], end| Some(Sent { stream, data: Bytes::from_static(data), end });
        assert_eq!(message(Bytes::from_static(b"\x00hello")), sent(STDIN, b"hello", None));
        assert_eq!(message(Bytes::from_static(b"\x00")), sent(STDIN, b"", None));
        assert_eq!(message(Bytes::from_static(b"\xff\x00")), sent(STDIN, b"", Some(StreamEnd::Complete)));
        assert_eq!(message(Bytes::new()), None);
        assert_eq!(Writer::Channels { has_status: true }.data(STDOUT, b"hi"), Some(b"\x01hi".to_vec()));
        let spdy = Writer::Spdy(vec![(STATUS, 1), (STDOUT, 3)]);
        assert_eq!(spdy.data(STDOUT, b"hi"), Some(spdy::data(3, b"hi")));
        assert_eq!(spdy.data(STDERR, b"hi"), None);
    }
}
