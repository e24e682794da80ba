//! Exact limits across API servers, such as a ResourceQuota or the length of a queue.
//!
//! Usage is counted in the watch cache. Each limit has a guard key, and a Txn that adds to the usage compares and rewrites it:
//!
//! ```text
//!  read guard (rev 7), then count --> Txn [ group a: If guard==7 ... ] [ group b: If guard==7 ... ] [ If guard==7 Then Put guard ]
//! ```
//!
//! So no other addition can come between the count and the write. Removals need no guard, because a count that misses one is
//! only too high. The guard holds no usage, so a group that fails charges nothing. The writers of one server take turns
//! ([`Locks`]), and only different servers conflict.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};

use apiserver_core::storage::commit::{Change, Condition, PreparedGroup};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use super::StatusError;

/// The prefix of all guard keys of limits.
pub(super) const GUARDS: &str = "/registry/raftsman.io/limits/";

/// One place that a write takes of a limited number.
pub(super) struct Slot {
    /// A key under [`GUARDS`], with the revision that it had before the places were counted.
    pub guard: Condition,
    /// The places that are left, according to the cache.
    pub free: usize,
    /// The error if there is none for this write.
    pub full: StatusError,
}

/// The group that rewrites a guard. It must come after the groups that compare it.
pub(super) fn bump(guard: Condition) -> PreparedGroup {
    let put = Change::Put { key: guard.key.clone(), value: Bytes::new(), lease: 0 };
    PreparedGroup { conditions: vec![guard], changes: vec![put] }
}

/// A lock for each guard that is in use. They only prevent conflicts; correctness does not depend on them.
#[derive(Default)]
pub(crate) struct Locks(Mutex<HashMap<String, Weak<AsyncMutex<()>>>>);

impl Locks {
    fn get(&self, key: &str) -> Arc<AsyncMutex<()>> {
        let mut locks = self.0.lock();
        if let Some(lock) = locks.get(key).and_then(Weak::upgrade) {
            return lock;
        }
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = Arc::new(AsyncMutex::new(()));
        locks.insert(key.to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Waits for these locks. The fixed order prevents deadlocks.
    pub(super) async fn acquire(&self, keys: BTreeSet<String>) -> Held<'_> {
        let mut held = BTreeMap::new();
        for key in keys {
            let lock = self.get(&key).lock_owned().await;
            held.insert(key, lock);
        }
        Held { locks: self, held, wanted: BTreeSet::new() }
    }
}

/// The locks of one round of a Commit.
pub(super) struct Held<'a> {
    locks: &'a Locks,
    held: BTreeMap<String, OwnedMutexGuard<()>>,
    wanted: BTreeSet<String>,
}

impl Held<'_> {
    /// Takes the locks of a group without waiting, so that a busy guard does not delay the other groups of the round.
    pub fn try_take(&mut self, guards: &[Condition]) -> bool {
        for guard in guards {
            if self.held.contains_key(&guard.key) {
                continue;
            }
            let Ok(lock) = self.locks.get(&guard.key).try_lock_owned() else {
                self.wanted.extend(guards.iter().map(|guard| guard.key.clone()));
                return false;
            };
            self.held.insert(guard.key.clone(), lock);
        }
        true
    }

    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Releases the locks, and returns those that the next round must wait for.
    pub fn release(self) -> BTreeSet<String> {
        self.wanted
    }
}
