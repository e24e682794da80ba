//! Spaces out periodic work. The time is an argument, so that tests can simulate it.

use chrono::{DateTime, TimeDelta, Utc};

/// Lets something run at most once in `MILLIS` milliseconds.
#[derive(Debug, Default)]
pub struct Pace<const MILLIS: i64> {
    last: Option<DateTime<Utc>>,
}

impl<const MILLIS: i64> Pace<MILLIS> {
    const INTERVAL: TimeDelta = TimeDelta::milliseconds(MILLIS);

    /// When the next run is due. It is due at once if the clock has been set back.
    pub fn due(&self, now: DateTime<Utc>) -> DateTime<Utc> {
        self.last.filter(|last| *last <= now).map_or(now, |last| now.max(last + Self::INTERVAL))
    }

    /// Records a run if one is due, and returns whether it is.
    pub fn begin(&mut self, now: DateTime<Utc>) -> bool {
        let is_due = self.due(now) == now;
        if is_due {
            self.restart(now);
        }
        is_due
    }

    pub fn restart(&mut self, now: DateTime<Utc>) {
        self.last = Some(now);
    }
}
