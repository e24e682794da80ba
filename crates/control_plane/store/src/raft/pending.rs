//! Proposals of this member that wait for their outcome.
//!
//! A proposal carries a number of its member's. Whichever way it got into the log, through this member or through
//! the leader, the member sees it come out of its own log and answers then: with the machine's reply, and with
//! its own state as new as the reply.
//!
//! A leader takes a proposal in its own term only, and terms only grow along the log. So if an entry of a later term
//! has been applied here and the proposal has not, it never will be. Then it may be proposed again.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::node::Unanswered;
use crate::machine::{Failure, Reply};

/// What became of a proposal.
#[derive(Debug)]
pub enum Outcome {
    /// Applied: the machine's reply, or why it refused.
    Applied(Result<Reply, Failure>),
    /// Certainly not in the log, now and ever.
    NotTaken,
}

/// The proposals that wait.
#[derive(Debug)]
pub struct Pending {
    member: u64,
    next: AtomicU64,
    proposals: Mutex<Proposals>,
}

#[derive(Debug, Default)]
struct Proposals {
    /// Term of the newest entry applied.
    settled: u64,
    /// By number: the term in which it was proposed, and who waits.
    waiting: HashMap<u64, (u64, oneshot::Sender<Outcome>)>,
}

/// A proposal that waits; given up when it is dropped.
pub struct Waiting {
    pending: Arc<Pending>,
    number: u64,
    outcome: oneshot::Receiver<Outcome>,
}

impl Waiting {
    /// Returns when it is known what became of the proposal, or that nobody can know it.
    pub async fn outcome(mut self) -> Result<Outcome, Unanswered> {
        (&mut self.outcome).await.map_err(|_| Unanswered::Unknown)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.pending.proposals.lock().waiting.remove(&self.number);
    }
}

impl Pending {
    /// Nothing waits. `start` must be drawn at random at each start of the member: numbers of an earlier start are
    /// still in the log.
    pub fn new(member: u64, start: u64) -> Arc<Self> {
        Arc::new(Self { member, next: AtomicU64::new(start), proposals: Mutex::default() })
    }

    /// The member whose proposals these are.
    pub fn member(&self) -> u64 {
        self.member
    }

    /// A number that was never used.
    pub fn number(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Waits for proposal `number`, which is about to be proposed in `term`.
    pub fn wait(self: &Arc<Self>, number: u64, term: u64) -> Waiting {
        let (done, outcome) = oneshot::channel();
        let mut proposals = self.proposals.lock();
        // In a term that is over nothing is taken any more.
        if proposals.settled > term {
            tell(done, Outcome::NotTaken);
        } else {
            proposals.waiting.insert(number, (term, done));
        }
        Waiting { pending: self.clone(), number, outcome }
    }

    /// Proposal `number` was applied.
    pub fn applied(&self, number: u64, reply: Result<Reply, Failure>) {
        let removed = self.proposals.lock().waiting.remove(&number);
        if let Some((_, done)) = removed {
            tell(done, Outcome::Applied(reply));
        }
    }

    /// Proposal `number` was refused in `term` before it got into a log. A refusal that comes late says nothing of a
    /// later term, in which it may have been taken since.
    pub fn not_taken(&self, number: u64, term: u64) {
        if let Entry::Occupied(waiting) = self.proposals.lock().waiting.entry(number)
            && waiting.get().0 == term
        {
            tell(waiting.remove().1, Outcome::NotTaken);
        }
    }

    /// An entry of `term` was applied, and everything before it.
    pub fn settle(&self, term: u64) {
        let mut proposals = self.proposals.lock();
        if proposals.settled >= term {
            return;
        }
        proposals.settled = term;
        for (_, (_, done)) in proposals.waiting.extract_if(|_, (proposed, _)| *proposed < term) {
            tell(done, Outcome::NotTaken);
        }
    }

    /// The state was replaced, by one of `term`: what waits may be in it or not.
    pub fn replaced(&self, term: u64) {
        let mut proposals = self.proposals.lock();
        proposals.settled = proposals.settled.max(term);
        proposals.waiting.clear();
    }
}

/// Tells who waits; one that has gone away needs no outcome.
fn tell(done: oneshot::Sender<Outcome>, outcome: Outcome) {
    drop(done.send(outcome));
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// What is known of a proposal now; `None` while it waits.
    fn known(waiting: Waiting) -> Option<Result<Outcome, Unanswered>> {
        waiting.outcome().now_or_never()
    }

    #[test]
    fn an_applied_proposal_is_answered_once() {
        let pending = Pending::new(1, 10);
        let number = pending.number();
        let waiting = pending.wait(number, 3);
        pending.applied(number, Ok(Reply::Done));
        pending.not_taken(number, 3);
        assert!(matches!(known(waiting), Some(Ok(Outcome::Applied(Ok(Reply::Done))))));
        assert_ne!(pending.number(), number);
    }

    #[test]
    fn a_later_term_settles_earlier_ones_only() {
        let pending = Pending::new(1, 0);
        let (old, same) = (pending.wait(0, 3), pending.wait(1, 4));
        pending.settle(4);
        assert!(matches!(known(old), Some(Ok(Outcome::NotTaken))));
        // Who comes too late with an old term is told at once.
        assert!(matches!(known(pending.wait(2, 3)), Some(Ok(Outcome::NotTaken))));
        pending.applied(1, Ok(Reply::Done));
        assert!(matches!(known(same), Some(Ok(Outcome::Applied(_)))));
    }

    #[test]
    fn a_late_refusal_does_not_end_a_later_attempt() {
        let pending = Pending::new(1, 0);
        let first = pending.wait(0, 3);
        pending.settle(4);
        assert!(matches!(known(first), Some(Ok(Outcome::NotTaken))));
        let second = pending.wait(0, 4);
        pending.not_taken(0, 3);
        pending.applied(0, Ok(Reply::Done));
        assert!(matches!(known(second), Some(Ok(Outcome::Applied(_)))));
        let third = pending.wait(1, 4);
        pending.not_taken(1, 4);
        assert!(matches!(known(third), Some(Ok(Outcome::NotTaken))));
    }

    #[test]
    fn after_a_snapshot_nobody_knows() {
        let pending = Pending::new(1, 0);
        let waiting = pending.wait(0, 3);
        pending.replaced(5);
        assert!(matches!(known(waiting), Some(Err(Unanswered::Unknown))));
    }

    #[test]
    fn who_gives_up_leaves_nothing() {
        let pending = Pending::new(1, 0);
        drop(pending.wait(0, 3));
        assert!(pending.proposals.lock().waiting.is_empty());
    }
}
