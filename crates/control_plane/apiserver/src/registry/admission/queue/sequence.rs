//! `status.queue.sequence` is a Lamport clock.
//!
//! A workload is queued on a cache that is as new as the store, and gets a number above all that the cache has seen. So it follows
//! every workload that was stored before, on any server, whatever the clocks say, and also after a restore. The server's own last
//! number orders the writes of one Commit. Only concurrent requests to different servers can get the same number.

use parking_lot::Mutex;

/// The last number that this server has issued.
#[derive(Default)]
pub(crate) struct Sequence(Mutex<i64>);

impl Sequence {
    /// `stored` is the highest number in the cache.
    pub(super) fn next(&self, stored: i64) -> i64 {
        let mut last = self.0.lock();
        *last = stored.max(*last) + 1;
        *last
    }
}
