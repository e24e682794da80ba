//! Commit: the one write path to the store.
//!
//! ```text
//!  Commit of three groups                     one etcd Txn, one raft entry, one revision
//!    group 1: pod a, pod b, job x    -->      Then: [ Txn{ If a==0, b==0, x==41, claim==7  Then Put a, Put b, Put x  Else Range ... }
//!    group 2: pod c (stale)                           Txn{ If c==12                        Then Put c                Else Range c   }
//!    group 3: delete pod d                            Txn{ If d==30                        Then Delete d             Else Range d   } ]
//! ```
//!
//! Groups are independent: group 2 fails alone, its `Else` tells which key was found at which revision. What all groups
//! depend on moves to the outer Txn, as far as that has room.
//!
//! This module knows keys and bytes only; what is written, and under which condition, the registry has decided before.

mod txn;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use proto::etcd;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;

use crate::metrics::Store;
use crate::storage::client::Storage;

/// Writes and preconditions of one group, the fence not counted. On a stock etcd it is 99.
pub const MAX_GROUP_OPERATIONS: usize = 400;
/// Groups of one Commit.
pub const MAX_GROUPS: usize = 100;
/// Bytes of all values of one Commit, unless it is a single write.
pub const MAX_BYTES: usize = 1 << 20;

/// What our own store takes in one Txn: groups and the widest group's compares or operations together.
const OWN_TXN: usize = 512;
/// The same of a stock etcd (`--max-txn-ops`).
const ETCD_TXN: usize = 128;

/// So many Commits that were held back go to the store at once. Measured: 2 to 16 are equally fast.
const TURNS: usize = 4;
/// The answer to one of them waits for the others no longer than this. The store may hang.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// One compare: the key's mod_revision must be this; 0 means that there is no such key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The key in the store.
    pub key: String,
    /// Its mod_revision.
    pub revision: i64,
}

/// One write to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Stores the value, under a store lease unless 0.
    Put {
        /// The key in the store.
        key: String,
        /// The stored value, envelope included.
        value: Bytes,
        /// The store lease it hangs on.
        lease: i64,
    },
    /// Removes the key.
    Delete {
        /// The key in the store.
        key: String,
    },
    /// Removes all keys with this prefix, which ends in `/`.
    DeleteUnder {
        /// The prefix in the store.
        prefix: String,
    },
}

impl Change {
    /// The key that it writes.
    pub fn key(&self) -> &str {
        match self {
            Change::Put { key, .. } | Change::Delete { key } | Change::DeleteUnder { prefix: key } => key,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Change::Put { key, value, .. } => key.len() + value.len(),
            Change::Delete { key } | Change::DeleteUnder { prefix: key } => key.len(),
        }
    }
}

/// A group, ready to be sent: all of it happens, or nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreparedGroup {
    /// All must hold.
    pub conditions: Vec<Condition>,
    /// Then all of these are done; keys are distinct.
    pub changes: Vec<Change>,
}

impl PreparedGroup {
    /// Its compares or its operations, whichever are more.
    pub fn width(&self) -> usize {
        self.conditions.len().max(self.changes.len())
    }

    /// Bytes that this group adds to the Txn, about.
    pub fn bytes(&self) -> usize {
        self.changes.iter().map(Change::bytes).sum()
    }
}

/// What became of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Written, at this revision.
    Done {
        /// The revision of every object of the group.
        revision: i64,
    },
    /// Nothing was written: these conditions found another mod_revision (0: no such key).
    Conflict {
        /// Index of the condition and the mod_revision found.
        found: Vec<(usize, i64)>,
        /// The store's revision when it looked.
        revision: i64,
    },
}

/// The Txn of these groups, as it is sent.
pub fn encode(groups: &[PreparedGroup]) -> Bytes {
    txn::request(groups).encode_to_vec().into()
}

/// Sends Commits to the store.
#[derive(Clone)]
pub struct Committer {
    storage: Arc<Storage>,
    metrics: Store,
    /// What the store takes in one Txn. It is asked for as much as ours takes; a stock etcd refuses that, once.
    room: Arc<AtomicUsize>,
    /// For Commits that were held back.
    turns: Arc<Semaphore>,
}

impl Committer {
    /// A committer on this store.
    pub fn new(storage: Arc<Storage>, metrics: Store) -> Self {
        Committer {
            storage,
            metrics,
            room: Arc::new(AtomicUsize::new(OWN_TXN)),
            turns: Arc::new(Semaphore::new(TURNS)),
        }
    }

    /// Waits for the turn of a Commit that was held back. If thousands with the same time went at once, all would be late.
    pub async fn turn(&self) -> SemaphorePermit<'_> {
        self.turns.acquire().await.expect("the semaphore is never closed")
    }

    /// Waits until all that wait for their turn now are done. A Commit's answer gives the caller work, and what was read for it is
    /// cleared away. That would make the others late.
    pub async fn others_first(&self) {
        let _all_turns = tokio::time::timeout(ANSWER_WITHIN, self.turns.acquire_many(TURNS as u32)).await;
        // Answers leave one by one. Between them, watchers are told what was written.
        tokio::task::yield_now().await;
    }

    /// Groups and the widest group's compares or operations that go into one Txn together.
    pub fn room(&self) -> usize {
        self.room.load(Ordering::Relaxed)
    }

    /// Whether the store refused these groups only because it takes less in one Txn than ours. From now on it gets no more.
    pub fn was_too_much(&self, groups: &[PreparedGroup], failure: &Status) -> bool {
        let widest = groups.iter().map(PreparedGroup::width).max().unwrap_or_default();
        let is_why = etcd::Error::of(failure) == Some(etcd::Error::TooManyOps) && groups.len() + widest > ETCD_TXN;
        if is_why {
            self.room.store(ETCD_TXN, Ordering::Relaxed);
        }
        is_why
    }

    /// The store, for reads beside Commits.
    pub fn storage(&self) -> &Arc<Storage> {
        &self.storage
    }

    /// Sends the API server's own writes as one essential Txn, which no alarm rejects; one outcome a group, in order.
    ///
    /// # Errors
    /// The store's. After `Unavailable` or `DeadlineExceeded` the outcome is unknown.
    pub async fn commit(&self, groups: &[PreparedGroup]) -> Result<Vec<Outcome>, Status> {
        self.send(groups, encode(groups), true).await
    }

    /// The same where [`encode`] has made the Txn before, and it need not be `essential`.
    ///
    /// # Errors
    /// As [`Committer::commit`].
    pub fn send<'a>(
        &'a self,
        groups: &'a [PreparedGroup],
        txn: Bytes,
        essential: bool,
    ) -> BoxFuture<'a, Result<Vec<Outcome>, Status>> {
        Box::pin(async move {
            let answer = self.storage.txn(txn, essential).await?;
            let outcomes = txn::outcomes(groups, answer)?;
            let done = outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Done { .. })).count();
            self.metrics.committed(done, outcomes.len() - done);
            Ok(outcomes)
        })
    }
}
