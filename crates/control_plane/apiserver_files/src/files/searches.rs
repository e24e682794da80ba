//! What the latest searches for victims have found. A search reads every record of a namespace, and holds up all others.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const OLD_BYTES_VALID: Duration = Duration::from_secs(60);
/// A search that is faster is always repeated.
const COSTLY: Duration = Duration::from_millis(200);
/// After a costly one that has failed, its namespace has none for this many times as long.
const PAUSE_FACTOR: u32 = 10;

#[derive(Default)]
pub(super) struct Searches {
    /// By namespace UID, or for the cluster by an empty one: the size of the old results, and when it was found.
    old_bytes: Mutex<HashMap<String, (u64, Instant)>>,
    /// By namespace UID.
    paused_until: Mutex<HashMap<String, Instant>>,
}

impl Searches {
    pub fn old_bytes(&self, owner: &str) -> Option<u64> {
        let mut all = self.old_bytes.lock();
        all.retain(|_, (_, found)| found.elapsed() < OLD_BYTES_VALID);
        all.get(owner).map(|(bytes, _)| *bytes)
    }

    pub fn note_old_bytes(&self, owner: &str, bytes: u64) {
        self.old_bytes.lock().insert(owner.to_owned(), (bytes, Instant::now()));
    }

    /// Tasks that wait for room keep asking.
    pub fn is_paused(&self, namespace_uid: &str) -> bool {
        let mut all = self.paused_until.lock();
        all.retain(|_, until| Instant::now() < *until);
        all.contains_key(namespace_uid)
    }

    pub fn note_failure(&self, namespace_uid: &str, took: Duration) {
        if took >= COSTLY {
            self.paused_until.lock().insert(namespace_uid.to_owned(), Instant::now() + took * PAUSE_FACTOR);
        }
    }
}
