//! How much the spool may hold.

use super::entry::Entry;

/// Bounds the agent's memory.
const RUNS_MAX: u64 = 32_768;
/// With a size limit, a run counts as at least this much, so that the limit also bounds their number.
const BYTES_MIN: u64 = 32 << 10;

/// The limit on the logs that only the spool still has.
#[derive(Clone, Copy)]
pub(super) enum Bound {
    Bytes(u64),
    /// Their size is limited only by the disk.
    Runs,
}

impl Bound {
    pub fn limit(self) -> u64 {
        match self {
            Bound::Bytes(bytes) => bytes,
            Bound::Runs => RUNS_MAX,
        }
    }

    /// What an entry counts toward the limit.
    pub fn weight(self, entry: &Entry) -> u64 {
        match self {
            Bound::Bytes(_) => bytes(entry),
            Bound::Runs => 1,
        }
    }
}

pub(super) fn bytes(entry: &Entry) -> u64 {
    entry.size.bytes.max(BYTES_MIN)
}
