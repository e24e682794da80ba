//! The two ways of a request: what this agent answers, and the input that a session takes. Each side says how many pieces it has
//! room for, so that a session that stands still holds up its own bytes only.

use std::sync::Arc;

use proto::raftsman_v1::agent_message::Message as Answer;
use proto::raftsman_v1::{AgentMessage, Credit};
use tokio::sync::{Semaphore, mpsc, watch};

/// Pieces of input on their way to one session.
const WINDOW: u32 = 16;
/// So many taken pieces are told to the server together.
const CREDIT_EACH: u32 = WINDOW / 4;

/// The way of one answer to the server.
#[derive(Clone)]
pub struct Outlet {
    pub id: u64,
    /// How many pieces the server's reader has room for.
    pub room: Arc<Semaphore>,
    pub sender: mpsc::Sender<AgentMessage>,
}

impl Outlet {
    /// Sends a piece of output, or of errors, when the reader has room for it; false: the stream is gone.
    pub async fn send(&self, piece: Answer) -> bool {
        match self.room.acquire().await {
            Ok(permit) => permit.forget(),
            Err(_) => return false,
        }
        self.tell(piece).await
    }

    /// Sends what is no piece of the answer.
    pub async fn tell(&self, message: Answer) -> bool {
        self.sender.send(AgentMessage { id: self.id, message: Some(message) }).await.is_ok()
    }
}

/// Columns and rows of a terminal.
pub type Size = (u16, u16);

/// Where the input of a session comes in.
pub struct Inlet {
    pieces: mpsc::Receiver<Vec<u8>>,
    pub sizes: watch::Receiver<Size>,
    outlet: Outlet,
    /// Pieces that were taken and not told yet.
    taken: u32,
}

/// The other end of an [`Inlet`].
pub struct Feed {
    pieces: mpsc::Sender<Vec<u8>>,
    sizes: watch::Sender<Size>,
}

/// The input of the request that `outlet` answers.
pub fn input(outlet: Outlet) -> (Feed, Inlet) {
    // One place more, for the end.
    let (sender, pieces) = mpsc::channel(WINDOW as usize + 1);
    let (size_sender, sizes) = watch::channel((0, 0));
    (Feed { pieces: sender, sizes: size_sender }, Inlet { pieces, sizes, outlet, taken: 0 })
}

impl Feed {
    /// False: the server has sent more than it may.
    pub fn piece(&self, piece: Vec<u8>) -> bool {
        !matches!(self.pieces.try_send(piece), Err(mpsc::error::TrySendError::Full(_)))
    }

    pub fn resize(&self, size: Size) {
        self.sizes.send_replace(size);
    }
}

impl Inlet {
    /// Says that the session has begun, and that input may come.
    pub async fn begin(&self) {
        self.outlet.tell(Answer::Credit(Credit { pieces: WINDOW })).await;
    }

    /// The next piece; `None`: the input is complete. Call it when the previous piece has been passed on: at the end all credit is
    /// returned, which tells the server that cancelling the session loses no input.
    pub async fn next(&mut self) -> Option<Vec<u8>> {
        if self.taken >= CREDIT_EACH {
            self.credit().await;
        }
        // The session is being cancelled, which must not look like the end of its input.
        let Some(piece) = self.pieces.recv().await else { return std::future::pending().await };
        self.taken += 1;
        if piece.is_empty() {
            self.credit().await;
            return None;
        }
        Some(piece)
    }

    async fn credit(&mut self) {
        let credit = Credit { pieces: std::mem::take(&mut self.taken) };
        self.outlet.tell(Answer::Credit(credit)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outlet(window: usize) -> (Outlet, mpsc::Receiver<AgentMessage>) {
        let (sender, sent) = mpsc::channel(64);
        (Outlet { id: 7, room: Arc::new(Semaphore::new(window)), sender }, sent)
    }

    #[tokio::test]
    async fn no_more_is_sent_than_the_reader_has_room_for() {
        let (outlet, mut sent) = outlet(2);
        let room = outlet.room.clone();
        let task = tokio::spawn(async move {
            for number in 0..4 {
                outlet.send(Answer::Output(vec![number])).await;
            }
        });
        let mut next = async || sent.recv().await.and_then(|message| message.message);
        assert_eq!(next().await, Some(Answer::Output(vec![0])));
        assert_eq!(next().await, Some(Answer::Output(vec![1])));
        tokio::task::yield_now().await;
        assert!(!task.is_finished(), "it waits for its reader");
        room.add_permits(1);
        assert_eq!(next().await, Some(Answer::Output(vec![2])));
        room.add_permits(5);
        assert_eq!(next().await, Some(Answer::Output(vec![3])));
        assert_eq!(next().await, None);
    }

    #[tokio::test]
    async fn the_input_of_a_cancelled_session_has_no_end() {
        let (outlet, _sent) = outlet(1);
        let (feed, mut inlet) = input(outlet);
        assert!(feed.piece(vec![1]));
        drop(feed);
        assert_eq!(inlet.next().await, Some(vec![1]));
        assert_eq!(futures::FutureExt::now_or_never(inlet.next()), None);
    }

    #[tokio::test]
    async fn input_is_credited_as_it_is_taken() {
        let (outlet, mut sent) = outlet(1);
        let (feed, mut inlet) = input(outlet);
        let mut credit = async || match sent.recv().await.and_then(|message| message.message) {
            Some(Answer::Credit(credit)) => credit.pieces,
            other => panic!("{other:?}"),
        };
        inlet.begin().await;
        assert_eq!(credit().await, WINDOW);
        for number in 0..WINDOW {
            assert!(feed.piece(vec![1, 2, u8::try_from(number).unwrap()]));
        }
        assert!(feed.piece(Vec::new()), "the end has a place");
        assert!(!feed.piece(vec![1]), "more than there is room for");
        for _ in 0..WINDOW {
            assert!(inlet.next().await.is_some());
        }
        assert_eq!(inlet.next().await, None);
        for _ in 0..WINDOW / CREDIT_EACH {
            assert_eq!(credit().await, CREDIT_EACH);
        }
        assert_eq!(credit().await, 1, "the end is confirmed");
    }
}
