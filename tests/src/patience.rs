//! Waiting for what must become true, with a limit and a last word about what was seen.

use std::time::{Duration, Instant};

/// The first looks follow each other fast. Each is a program that is started, often, so who waits long looks seldom:
/// other tests need the machine.
const LOOK_AFTER_MIN: Duration = Duration::from_millis(100);
const LOOK_AFTER_MAX: Duration = Duration::from_secs(1);

/// Looks until `look` answers Ok, and returns that. After `limit`, panics with what was last seen.
/// `RAFTSMAN_TEST_SLOWDOWN` multiplies the limit, for an emulated machine.
#[track_caller]
pub fn eventually<T>(limit: Duration, mut look: impl FnMut() -> Result<T, String>) -> T {
    let limit =
        limit * std::env::var("RAFTSMAN_TEST_SLOWDOWN").ok().and_then(|factor| factor.parse().ok()).unwrap_or(1);
    let begun = Instant::now();
    loop {
        match look() {
            Ok(value) => return value,
            Err(seen) if begun.elapsed() > limit => panic!("after {limit:?} still: {seen}"),
            Err(_) => std::thread::sleep((begun.elapsed() / 10).clamp(LOOK_AFTER_MIN, LOOK_AFTER_MAX)),
        }
    }
}

pub fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
