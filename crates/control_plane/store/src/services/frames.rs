//! The gRPC messages that clients are sending. One that is too big is refused as soon as its length is known, in etcd's
//! words, before any of it is kept. All that come in at a time share a bounded room, and none may take for ever.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;
use tonic::Status;

use super::status;

/// Bytes of a message that etcd takes at all: 1.5 MiB for a request, and half a MiB for what is around it.
const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// Bytes before each message: whether it is compressed, and its length.
const HEAD_BYTES: usize = 5;
/// KiB of all messages that are being received at a time.
const ROOM_KIB: usize = 256 << 10;
/// How long a message may take from its first byte to its last.
pub const MESSAGE_MAX: Duration = Duration::from_secs(30);

/// Room for what clients are sending, all of them together.
#[derive(Clone)]
pub struct Room(Arc<Semaphore>);

impl Default for Room {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(ROOM_KIB)))
    }
}

impl Room {
    /// Takes room for so many bytes, which is given back with the permit.
    pub fn take(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Status> {
        let kib = u32::try_from(bytes / 1024 + 1).unwrap_or(u32::MAX);
        self.0.clone().try_acquire_many_owned(kib).map_err(|_| status::too_many_requests())
    }
}

/// Whether a request or response is one of gRPC.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// The layer over the services' routes.
pub async fn limit(State(room): State<Room>, request: Request) -> Request {
    match is_grpc(request.headers()) {
        true => request.map(|body| Body::new(Limited { body, frames: Frames::new(room), late: None })),
        false => request,
    }
}

/// A body whose frames are watched.
struct Limited {
    body: Body,
    frames: Frames,
    /// Ends when a message that has begun must have come. Between messages a stream may rest for as long as it likes.
    late: Option<Pin<Box<Sleep>>>,
}

impl HttpBody for Limited {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(frame) => frame,
            Poll::Pending if self.frames.rest() => return Poll::Pending,
            Poll::Pending => {
                let late = self.late.get_or_insert_with(|| Box::pin(tokio::time::sleep(MESSAGE_MAX)));
                ready!(late.as_mut().poll(cx));
                let text = format!("raftsman: the request message did not arrive within {} s", MESSAGE_MAX.as_secs());
                return Poll::Ready(Some(Err(Status::deadline_exceeded(text).into())));
            }
        };
        let Some(frame) = frame.transpose()? else { return Poll::Ready(None) };
        if let Some(data) = frame.data_ref() {
            self.frames.pass(data)?;
        }
        if self.frames.rest() {
            self.late = None;
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Where in the sequence of heads and messages a body is.
struct Frames {
    head: [u8; HEAD_BYTES],
    /// Bytes of the head that have come.
    known: usize,
    /// Bytes of the message that are still to come.
    left: usize,
    room: Room,
    /// Room of the message that is coming.
    taken: Option<OwnedSemaphorePermit>,
}

impl Frames {
    fn new(room: Room) -> Self {
        Self { head: [0; HEAD_BYTES], known: 0, left: 0, room, taken: None }
    }

    /// Whether no message has begun that is not whole.
    fn rest(&self) -> bool {
        self.known == 0 && self.left == 0
    }

    /// Follows the next piece of the body, however it is cut.
    fn pass(&mut self, mut data: &[u8]) -> Result<(), Status> {
        while !data.is_empty() {
            if self.left > 0 {
                let passed = self.left.min(data.len());
                self.left -= passed;
                data = &data[passed..];
                continue;
            }
            let read = (HEAD_BYTES - self.known).min(data.len());
            self.head[self.known..self.known + read].copy_from_slice(&data[..read]);
            self.known += read;
            data = &data[read..];
            if self.known == HEAD_BYTES {
                let [_, length @ ..] = self.head;
                (self.known, self.left) = (0, u32::from_be_bytes(length) as usize);
                if self.left > MESSAGE_BYTES_MAX {
                    let text =
                        format!("grpc: received message larger than max ({} vs. {MESSAGE_BYTES_MAX})", self.left);
                    return Err(Status::resource_exhausted(text));
                }
                self.taken = Some(self.room.take(self.left)?);
            }
        }
        if self.rest() {
            self.taken = None;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(length: usize) -> Vec<u8> {
        let mut bytes = vec![0];
        bytes.extend((length as u32).to_be_bytes());
        bytes.resize(HEAD_BYTES + length, 7);
        bytes
    }

    #[test]
    fn messages_pass_however_they_are_cut() {
        let bytes = [message(0), message(3), message(MESSAGE_BYTES_MAX), message(1)].concat();
        for piece in [1, 2, 5, 7, 1 << 14, bytes.len()] {
            let mut frames = Frames::new(Room::default());
            assert!(bytes.chunks(piece).all(|data| frames.pass(data).is_ok()), "pieces of {piece}");
        }
    }

    #[test]
    fn a_message_too_big_is_refused_by_its_head() {
        let bytes = [message(3), message(MESSAGE_BYTES_MAX + 1)].concat();
        for piece in [1, 4, 13] {
            let mut frames = Frames::new(Room::default());
            let refused = bytes[..13].chunks(piece).find_map(|data| frames.pass(data).err()).expect("refused");
            assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
            assert_eq!(refused.message(), "grpc: received message larger than max (2097153 vs. 2097152)");
        }
    }
    #[test]
    fn messages_that_do_not_come_to_an_end_share_a_bounded_room() {
        let room = Room::default();
        let begin = || {
            let mut frames = Frames::new(room.clone());
            frames.pass(&message(MESSAGE_BYTES_MAX)[..100]).map(|()| frames)
        };
        let begun: Vec<Frames> = std::iter::from_fn(|| begin().ok()).collect();
        assert_eq!(begun.len(), ROOM_KIB / (MESSAGE_BYTES_MAX / 1024 + 1));
        let refused = begin().err().unwrap();
        assert_eq!(
            (refused.code(), refused.message()),
            (tonic::Code::ResourceExhausted, "etcdserver: too many requests")
        );
        drop(begun);
        assert!(begin().is_ok());
    }
}
