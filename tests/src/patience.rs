//! Waiting for what must become true, with a limit and a last word about what was seen.

use std::io::Write;
use std::panic::Location;
use std::time::{Duration, Instant};

use crate::process::Ran;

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
            Ok(value) => {
                log_if_close(begun.elapsed(), limit);
                return value;
            }
            Err(seen) if begun.elapsed() > limit => panic!("after {limit:?} still: {seen}"),
            Err(_) => std::thread::sleep((begun.elapsed() / 10).clamp(LOOK_AFTER_MIN, LOOK_AFTER_MAX)),
        }
    }
}

/// A wait that used half of its limit may fail on a busier machine. `scripts/run_tests.py` lists these.
#[track_caller]
fn log_if_close(waited: Duration, limit: Duration) {
    let Some(path) = std::env::var_os("RAFTSMAN_WAIT_LOG").filter(|_| waited >= limit / 2) else { return };
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("-");
    let line = format!("{} of {} s  {test} at {}\n", waited.as_secs(), limit.as_secs(), Location::caller());
    let log = std::fs::File::options().append(true).open(path);
    log.and_then(|mut log| log.write_all(line.as_bytes())).expect("the log of waits can be written");
}

/// Multiplies a limit by `RAFTSMAN_TEST_SLOWDOWN`, which an emulated machine sets.
pub(crate) fn scaled(limit: Duration) -> Duration {
    limit * std::env::var("RAFTSMAN_TEST_SLOWDOWN").ok().and_then(|factor| factor.parse().ok()).unwrap_or(1)
}

pub fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(seconds(90), || if holds() { Ok(()) } else { Err(format!("still waiting until {what}")) });
}

/// Waits until `look` returns a text that contains all `parts`.
#[track_caller]
pub fn wait_for_text(parts: &[&str], look: impl Fn() -> String) {
    eventually(seconds(90), || {
        Some(look()).filter(|text| !parts.iter().all(|part| text.contains(part))).map_or(Ok(()), Err)
    });
}

/// Repeats a command until it succeeds, and returns its trimmed stdout.
#[track_caller]
pub fn until_ok(mut run: impl FnMut() -> Ran) -> String {
    eventually(seconds(90), || match run() {
        ran if ran.code == Some(0) => Ok(ran.stdout.trim().to_owned()),
        ran => Err(ran.to_string()),
    })
}
