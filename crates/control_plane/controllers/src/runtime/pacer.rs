//! Limits the rate of writes that only inform users, so that 30,000 Jobs that start to wait do not flood the store.

use std::time::Duration;

use pacing::{Rate, TokenBucket};
use tokio::time::Instant;

const RATE: Rate = Rate { per_second: 200.0, burst: 200.0 };
/// Postponed keys return at half the rate, so that a new key need not wait behind them. This many return together, and so
/// share a Commit and its disk sync.
const RETRY_KEYS: usize = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const DELAY_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(crate) struct Pacer {
    bucket: TokenBucket,
    /// When the latest postponed keys return, and how many they are.
    last_retry: Option<(Instant, usize)>,
}

impl Pacer {
    /// Takes a token, or returns when to try again.
    pub fn delay(&mut self, now: Instant) -> Option<Duration> {
        if self.bucket.take(RATE, 1.0, now.into_std()) {
            return None;
        }
        let (retry, keys) = match self.last_retry.filter(|(at, _)| *at > now) {
            Some((at, keys)) if keys < RETRY_KEYS => (at, keys + 1),
            last => ((last.map_or(now, |(at, _)| at) + RETRY_INTERVAL).min(now + DELAY_MAX), 1),
        };
        self.last_retry = Some((retry, keys));
        Some(retry - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_spread_out_and_leaves_room_for_newcomers() {
        let (mut pacer, start) = (Pacer::default(), Instant::now());
        let delays: Vec<Duration> = (0..30_000).filter_map(|_| pacer.delay(start)).collect();
        assert_eq!(delays.len(), 29_800);
        assert_eq!(delays.chunk_by(Duration::eq).count(), 1490, "they return in groups");
        for (number, delay) in delays.into_iter().enumerate() {
            assert_eq!(pacer.delay(start + delay), None, "each key is postponed once");
            if number % 100 == 99 {
                assert_eq!(pacer.delay(start + delay), None, "a new key passes");
            }
        }
    }
}
