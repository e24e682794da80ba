//! The two ways of a request to an agent: what the agent answers, and the input that a session takes.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use api::status::StatusError;
use bytes::Bytes;
use futures::Stream;
use proto::raftsman_v1::{Cancel, Credit, TerminalSize, server_message};
use tokio::sync::Semaphore;
use tokio_stream::wrappers::ReceiverStream;

use super::{Agent, WINDOW};

/// So many taken pieces are told to the agent together.
pub(super) const CREDIT_EACH: u32 = WINDOW / 4;
/// Input is sent in pieces of at most so many bytes, for an agent gives room for pieces.
const PIECE_BYTES: usize = 64 << 10;

/// A piece of an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    pub data: Bytes,
    /// Whether a program wrote it to its stderr.
    pub is_error: bool,
}

/// What an agent answers. Dropped before its end, it tells the agent to stop.
pub struct Answer {
    pub(super) pieces: ReceiverStream<Result<Piece, StatusError>>,
    pub(super) agent: Weak<Agent>,
    pub(super) id: u64,
    /// Pieces that were taken and not told yet.
    pub(super) taken: u32,
}

impl Stream for Answer {
    type Item = Result<Piece, StatusError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let piece = ready!(Pin::new(&mut self.pieces).poll_next(cx));
        self.taken += u32::from(piece.is_some());
        if self.taken >= CREDIT_EACH
            && let Some(agent) = self.agent.upgrade()
        {
            let credit = Credit { pieces: std::mem::take(&mut self.taken) };
            agent.tell(self.id, server_message::Message::Credit(credit));
        }
        Poll::Ready(piece)
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        let Some(agent) = self.agent.upgrade() else { return };
        if agent.asked.lock().remove(&self.id).is_some() {
            agent.tell(self.id, server_message::Message::Cancel(Cancel {}));
        }
    }
}

/// A request that takes input while it is answered.
pub struct Session {
    pub answer: Answer,
    pub input: Input,
}

/// The way of the input. The agent says how many pieces it has room for, so a program that reads nothing holds up nobody else
/// on the stream.
pub struct Input {
    pub(super) agent: Weak<Agent>,
    pub(super) id: u64,
    /// Closed when the session has ended.
    pub(super) room: Arc<Semaphore>,
}

impl Input {
    /// Sends all of it, as the agent has room; false: the session has ended.
    pub async fn send(&self, data: &[u8]) -> bool {
        for piece in data.chunks(PIECE_BYTES) {
            if !self.piece(piece).await {
                return false;
            }
        }
        true
    }

    /// Says that no more will come.
    pub async fn end(&self) {
        self.piece(&[]).await;
    }

    /// A future that completes when the agent has passed on all input and its end, or when the session has ended. Create it
    /// before the first piece is sent, and await it after [`Input::end`].
    pub fn receipt(&self) -> impl Future<Output = ()> {
        let window = u32::try_from(self.room.available_permits()).unwrap_or(u32::MAX);
        async move { drop(self.room.acquire_many(window).await) }
    }

    async fn piece(&self, data: &[u8]) -> bool {
        match self.room.acquire().await {
            Ok(place) => place.forget(),
            Err(_) => return false,
        }
        let Some(agent) = self.agent.upgrade() else { return false };
        agent.send(self.id, server_message::Message::Input(data.to_vec())).await
    }

    /// Says how large the client's terminal is now.
    pub fn resize(&self, columns: u16, rows: u16) {
        if let Some(agent) = self.agent.upgrade() {
            let size = TerminalSize { columns: columns.into(), rows: rows.into() };
            agent.tell(self.id, server_message::Message::Size(size));
        }
    }
}
