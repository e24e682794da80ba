//! Waiting for what must become true, with a limit and a last word about what was seen.

use std::time::{Duration, Instant};

/// The first looks follow each other fast. Each is a program that is started, often, so who waits long looks seldom:
/// other tests need the machine.
const LOOK_AFTER_MIN: Duration = Duration::from_millis(100);
const LOOK_AFTER_MAX: Duration = Duration::from_secs(1);

/// Looks until `look` answers Ok, and returns that. After `limit`, panics with what was last seen.
/// For API objects, use a watch instead (`Client::wait_for`).
#[track_caller]
pub fn eventually<T>(limit: Duration, mut look: impl FnMut() -> Result<T, String>) -> T {
    let limit = scaled(limit);
    let begun = Instant::now();
    loop {
        match look() {
            Ok(value) => return value,
            Err(seen) if begun.elapsed() > limit => panic!("after {limit:?} still: {seen}"),
            Err(_) => std::thread::sleep((begun.elapsed() / 10).clamp(LOOK_AFTER_MIN, LOOK_AFTER_MAX)),
        }
    }
}

/// Multiplies a limit by `RAFTSMAN_TEST_SLOWDOWN`, which an emulated machine sets.
pub(crate) fn scaled(limit: Duration) -> Duration {
    limit * std::env::var("RAFTSMAN_TEST_SLOWDOWN").ok().and_then(|factor| factor.parse().ok()).unwrap_or(1)
}

pub fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
