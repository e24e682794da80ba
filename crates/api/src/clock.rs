//! A clock that goes by what others say.
//!
//! Machines' clocks differ, and a CronJob must start by those of most. So an answer may say the time in the header
//! [`proto::TIME_HEADER`]. Nobody knows when between question and answer that was. So it gives a range for the difference of the
//! clocks. If the difference that we know lies in that range, we keep it. Else we take the nearest end.
//!
//! ```text
//!  asked 12:00:00.000      heard 12:00:00.100      told 12:00:03.040
//!  the other clock is ahead by 2.940 s to 3.040 s
//!  we thought 3 s: we keep it          we thought 0 s: now we think 2.940 s
//! ```

use std::sync::atomic::{AtomicI64, Ordering};

use chrono::{TimeDelta, Utc};

use crate::time::Instant;

/// The annotation of a node's Lease that says by how many seconds the node's clock is ahead of the cluster's.
pub const OFFSET_ANNOTATION: &str = "raftsman.io/clock-offset-seconds";
/// A recorded time that is further ahead than this comes from another clock than the present one.
pub const SKEW_MAX: TimeDelta = TimeDelta::minutes(5);

/// Whether something that has already happened is dated so far ahead that a clock is or was wrong.
pub fn is_future(recorded: Instant, now: Instant) -> bool {
    recorded - now > SKEW_MAX
}

pub struct Clock {
    /// This machine's time when the process began, and since when it counts. Who sets the machine's clock later changes nothing here.
    begun: (Instant, std::time::Instant),
    /// How many microseconds the others are ahead.
    ahead: AtomicI64,
}

impl Default for Clock {
    fn default() -> Clock {
        Clock { begun: (Utc::now(), std::time::Instant::now()), ahead: AtomicI64::new(0) }
    }
}

impl Clock {
    pub fn now(&self) -> Instant {
        self.own() + TimeDelta::microseconds(self.ahead.load(Ordering::Relaxed))
    }

    /// The time without what others say.
    pub fn own(&self) -> Instant {
        self.begun.0 + self.begun.1.elapsed()
    }

    /// From now on it is so many microseconds ahead of its own time.
    pub fn set(&self, ahead: i64) {
        self.ahead.store(ahead, Ordering::Relaxed);
    }

    /// Goes by the clock of who told this time when he was asked at `asked`.
    pub fn follow(&self, told: i64, asked: Instant) {
        self.set(ahead(self.ahead.load(Ordering::Relaxed), told, asked, self.own()));
    }
}

/// By how many microseconds another clock is ahead. It told a time, in microseconds since 1970, between `asked` and `heard`; `believed` is
/// what was thought until now.
pub fn ahead(believed: i64, told: i64, asked: Instant, heard: Instant) -> i64 {
    believed.clamp(told - heard.timestamp_micros(), told - asked.timestamp_micros())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_little_as_possible_is_concluded() {
        let at = |micros| Instant::from_timestamp_micros(micros).unwrap();
        let conclude = |believed, told| ahead(believed, told, at(1_000), at(1_100));
        assert_eq!([conclude(0, 1_000), conclude(0, 1_100), conclude(40, 1_050)], [0, 0, 40]);
        assert_eq!([conclude(0, 4_040), conclude(3_000, 4_040), conclude(0, 500)], [2_940, 3_000, -500]);
        let clock = Clock::default();
        clock.set(3_600_000_000);
        assert!((clock.now() - clock.own() - TimeDelta::hours(1)).abs() < TimeDelta::seconds(1));
    }
}
