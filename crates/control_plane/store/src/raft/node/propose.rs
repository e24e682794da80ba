//! Proposals, on the leader and on the way to it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use prost::Message;
use proto::raftsman_store_v1 as pb;
use proto::raftsman_store_v1::command::Action;
use tokio::time::Instant;

use super::{Leadership, Node, Unanswered};
use crate::machine::Reply;
use crate::raft::pending::Outcome;
use crate::raft::types::{Proposal, TypeConfig};

/// How long a proposal may take before its outcome counts as unknown: etcd's five seconds and two elections.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(7);
/// Pause before a proposal that was not taken is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Entries that may wait to be applied here. With more, nothing new is proposed; etcd's number.
const UNAPPLIED_MAX: u64 = 5_000;

type Written = tokio::sync::oneshot::Receiver<ClientWriteResult<TypeConfig>>;

impl Node {
    /// Proposes an action and waits until it is applied here.
    pub async fn propose(&self, action: Action) -> Result<Reply, Unanswered> {
        let counted = self.metrics.proposed();
        let outcome = self.propose_uncounted(action).await;
        if matches!(outcome, Ok(_) | Err(Unanswered::Refused(_))) {
            counted.settled();
        }
        outcome
    }

    async fn propose_uncounted(&self, action: Action) -> Result<Reply, Unanswered> {
        if self.unapplied() > UNAPPLIED_MAX {
            return Err(Unanswered::TooManyRequests);
        }
        let (number, command) = self.command(action);
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        loop {
            let attempt = tokio::time::timeout_at(deadline, self.attempt(number, &command)).await;
            match attempt.map_err(|_| Unanswered::TimedOut)?? {
                Outcome::Applied(reply) => return Ok(reply?),
                Outcome::NotTaken if Instant::now() + RETRY_PAUSE >= deadline => return Err(Unanswered::NoLeader),
                Outcome::NotTaken => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Proposes an action that this member decided as leader of `term`: in no other term, and through nobody else.
    pub async fn propose_in(&self, term: u64, action: Action) -> Result<Reply, Unanswered> {
        let (number, command) = self.command(action);
        let attempt = tokio::time::timeout(PROPOSAL_TIMEOUT, self.attempt_here(term, number, &command)).await;
        match attempt.map_err(|_| Unanswered::TimedOut)?? {
            Outcome::Applied(reply) => Ok(reply?),
            Outcome::NotTaken => Err(Unanswered::NoLeader),
        }
    }

    /// Committed entries that are not applied here yet.
    fn unapplied(&self) -> u64 {
        let metrics = self.reach.raft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.local_committed.map_or(0, |id| id.index);
        committed.saturating_sub(metrics.last_applied.map_or(0, |id| id.index))
    }

    /// The action with a number by which this member knows it when it comes out of the log.
    fn command(&self, action: Action) -> (u64, Arc<pb::Command>) {
        let number = self.pending.number();
        let origin = pb::Origin { member_id: self.id(), number };
        (number, Arc::new(pb::Command { origin: Some(origin), action: Some(action) }))
    }

    /// Proposes to whoever leads now.
    async fn attempt(&self, number: u64, command: &Arc<pb::Command>) -> Result<Outcome, Unanswered> {
        let Leadership { term, leader: Some(leader) } = self.reach.leadership_now() else {
            return Ok(Outcome::NotTaken);
        };
        if leader == self.id() {
            return self.attempt_here(term, number, command).await;
        }
        let mut outcome = std::pin::pin!(self.pending.wait(number, term).outcome());
        tokio::select! {
            biased;
            () = self.forward.send((leader, term), || self.reach.calls(leader), number, command) => outcome.await,
            // The queue to a leader that is gone may be full.
            outcome = &mut outcome => outcome,
        }
    }

    /// Proposes on this member, as the leader of `term`.
    async fn attempt_here(&self, term: u64, number: u64, command: &Arc<pb::Command>) -> Result<Outcome, Unanswered> {
        let waiting = self.pending.wait(number, term);
        let written = self.append(term, command.clone()).await.ok_or(Unanswered::Stopped)?;
        match written.await {
            Ok(Err(ClientWriteError::ForwardToLeader(_))) => Ok(Outcome::NotTaken),
            // Applied; or out of this member's log, and yet it may be in another's.
            Ok(_) => waiting.outcome().await,
            Err(_) => Err(Unanswered::Stopped),
        }
    }

    /// Appends a command if this member leads in `term` and in no other; `None` when raft has stopped.
    async fn append(&self, term: u64, command: Arc<pb::Command>) -> Option<Written> {
        let (responder, written) = ProgressResponder::complete_only();
        let write = self.reach.raft.write(Proposal::new(command)).with_leader(term).responder(responder);
        write.await.ok().map(|()| written)
    }

    /// Takes commands of a follower that knows this member as leader of `term`, in order. The future answers the
    /// numbers of those that were certainly not taken; `None` where bytes are no command with an origin.
    pub async fn take(&self, term: u64, commands: Vec<Bytes>) -> Option<impl Future<Output = Vec<u64>> + Send + use<>> {
        let mut taken = Vec::with_capacity(commands.len());
        for bytes in commands {
            let command = pb::Command::decode(bytes).ok()?;
            let number = command.origin.as_ref()?.number;
            taken.push((number, self.append(term, Arc::new(command)).await));
        }
        Some(async move {
            let mut refused = Vec::new();
            for (number, written) in taken {
                let not_taken = match written {
                    None => true,
                    Some(written) => matches!(written.await, Ok(Err(ClientWriteError::ForwardToLeader(_)))),
                };
                if not_taken {
                    refused.push(number);
                }
            }
            refused
        })
    }
}
