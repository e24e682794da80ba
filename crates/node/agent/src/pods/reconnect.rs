//! The delay before a watch is opened again.

use std::time::{Duration, Instant};

use pacing::Backoff;

const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));
/// The delay does not grow for this long, in which an election or the restart of a server ends.
const FAILOVER: Duration = Duration::from_secs(10);

/// One outage.
pub struct Reconnect {
    since: Instant,
    backoff: Backoff,
}

impl Reconnect {
    pub fn new(now: Instant) -> Reconnect {
        Reconnect { since: now, backoff: RETRY }
    }

    /// Counts a failure. `random` is from 0 to 1.
    pub fn delay(&mut self, now: Instant, random: f64) -> Duration {
        if now.saturating_duration_since(self.since) < FAILOVER {
            self.backoff.reset();
        }
        self.backoff.fail_with_jitter(random)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_grows_only_when_an_outage_outlasts_a_failover() {
        let start = Instant::now();
        let mut outage = Reconnect::new(start);
        let delays = [(0, 1.0), (1, 0.0), (9, 0.0), (10, 0.0), (11, 0.0), (13, 0.0), (17, 1.0)]
            .map(|(second, random)| outage.delay(start + Duration::from_secs(second), random).as_millis());
        assert_eq!(delays, [250, 500, 500, 1000, 2000, 4000, 2000]);
    }
}
