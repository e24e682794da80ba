//! The requests of an append stream that have no response yet.
//!
//! openraft matches responses to requests by log ID. So it also takes a response as confirming its leadership at the time
//! of a later request without entries, and a deposed leader could serve a stale read. Such a response is withheld here: the
//! one to the later request reports the same progress.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Poll, Waker};

use futures::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use crate::raft::types::{LogId, TypeConfig};

type Request = AppendEntriesRequest<TypeConfig>;

#[derive(Clone, Default)]
pub struct Inflight(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The last log ID of each request.
    ends: VecDeque<Option<LogId>>,
    is_paused: bool,
    sender: Option<Waker>,
}

/// While it exists, no request is taken from openraft, which could match it with the response that it is processing.
pub struct Pause(Inflight);

impl Inflight {
    pub fn track<S: Stream<Item = Request>>(self, requests: S) -> impl Stream<Item = Request> {
        let mut requests = Box::pin(requests);
        futures::stream::poll_fn(move |context| {
            let mut state = self.0.lock();
            if state.is_paused {
                state.sender = Some(context.waker().clone());
                return Poll::Pending;
            }
            // Under the lock, so that `acknowledge` sees every request that openraft has recorded.
            let next = requests.poll_next_unpin(context);
            if let Poll::Ready(Some(request)) = &next {
                state.ends.push_back(request.entries.last().map(RaftEntry::log_id).or(request.prev_log_id));
            }
            next
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().ends.is_empty()
    }

    /// Records the success of the oldest request. Returns `None` if its response must be withheld.
    pub fn acknowledge(&self, matching: Option<LogId>) -> Option<Pause> {
        let mut state = self.0.lock();
        state.ends.pop_front();
        state.is_paused = state.ends.front().is_none_or(|next| *next > matching);
        state.is_paused.then(|| Pause(self.clone()))
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.is_paused = false;
        if let Some(sender) = state.sender.take() {
            sender.wake();
        }
    }
}
