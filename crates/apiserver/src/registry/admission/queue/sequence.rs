//! `status.queue.sequence`: a store revision in the high bits, and a counter in the low 16.
//!
//! A workload is queued on a cache that is as new as the store, and its write raises the revision. So whatever is submitted
//! afterwards gets a higher number, on any server and whatever the clocks say. The counter orders the writes of one Commit. A
//! snapshot contains its revision, so the order also holds after a restore. Numbers stay below 2^53, which JavaScript reads
//! exactly, for the first 2^37 revisions.

use parking_lot::Mutex;

const COUNTER_BITS: u32 = 16;

/// The last number that this server has issued.
#[derive(Default)]
pub(crate) struct Sequence(Mutex<i64>);

impl Sequence {
    /// `revision` reads the cache's revision. It is called under the lock, so that the numbers of one server never fall.
    pub(super) fn next(&self, revision: impl FnOnce() -> i64) -> i64 {
        let mut last = self.0.lock();
        let first = revision() << COUNTER_BITS;
        // Dry runs raise no revision, and must not push the counter into the next one.
        *last = (*last + 1).clamp(first, first + (1 << COUNTER_BITS) - 1);
        *last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_revision_wins_on_any_server() {
        let (busy, idle) = (Sequence::default(), Sequence::default());
        let numbers: Vec<i64> = (0..70_000).map(|_| busy.next(|| 7)).collect();
        assert!(numbers[..40_000].is_sorted_by(|a, b| a < b), "the largest Commit is ordered");
        assert!(numbers.iter().all(|number| *number < idle.next(|| 8)));
    }
}
