//! The two clocks of the records.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Nanoseconds since 1970, by the clock on the wall.
pub fn wall_ns() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// [`boot_ns`] as a duration.
pub fn boot() -> Duration {
    Duration::from_nanos(boot_ns())
}

/// Nanoseconds since the machine booted, suspended time included: the only clock that a deadline
/// may be held on, since neither an administrator nor a sleeping laptop stretches it.
pub fn boot_ns() -> u64 {
    let mut ts = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `ts` is a valid timespec; the clock exists on every kernel since 2.6.39.
    unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &mut ts) };
    u64::try_from(ts.tv_sec * 1_000_000_000 + ts.tv_nsec).unwrap_or(0)
}
