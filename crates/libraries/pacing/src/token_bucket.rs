//! A token bucket.

use std::time::{Duration, Instant, SystemTime};

#[derive(Clone, Copy, Debug)]
pub struct Rate {
    pub per_second: f64,
    pub burst: f64,
}

/// A reading of the monotonic clock or of the wall clock.
pub trait Timestamp: Copy {
    /// Zero if the clock went back.
    fn since(self, earlier: Self) -> Duration;
}

impl Timestamp for Instant {
    fn since(self, earlier: Self) -> Duration {
        self.saturating_duration_since(earlier)
    }
}

impl Timestamp for SystemTime {
    fn since(self, earlier: Self) -> Duration {
        self.duration_since(earlier).unwrap_or_default()
    }
}

/// Starts full. The rate is an argument, so that it can vary and many buckets can share it.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket<T = Instant> {
    spent: f64,
    updated: Option<T>,
}

impl<T> Default for TokenBucket<T> {
    fn default() -> Self {
        TokenBucket { spent: 0.0, updated: None }
    }
}

impl<T: Timestamp> TokenBucket<T> {
    /// The time since tokens were last requested.
    pub fn idle(&self, now: T) -> Duration {
        self.updated.map_or(Duration::ZERO, |updated| now.since(updated))
    }

    /// Negative while the bucket is in debt.
    pub fn available(&self, rate: Rate, now: T) -> f64 {
        rate.burst - (self.spent - rate.per_second * self.idle(now).as_secs_f64()).max(0.0)
    }

    /// Takes `tokens` unconditionally.
    pub fn charge(&mut self, rate: Rate, tokens: f64, now: T) {
        *self = TokenBucket { spent: rate.burst - self.available(rate, now) + tokens, updated: Some(now) };
    }

    /// Takes `tokens` if all of them are available.
    pub fn take(&mut self, rate: Rate, tokens: f64, now: T) -> bool {
        let is_allowed = self.available(rate, now) >= tokens;
        self.charge(rate, if is_allowed { tokens } else { 0.0 }, now);
        is_allowed
    }

    /// Takes `tokens` if at least one is available, so that an item larger than the burst can pass too.
    pub fn take_on_credit(&mut self, rate: Rate, tokens: f64, now: T) -> bool {
        let is_allowed = self.available(rate, now) >= 1.0;
        self.charge(rate, if is_allowed { tokens } else { 0.0 }, now);
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_then_the_rate_and_debt_is_paid_off() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let (rate, mut bucket) = (Rate { per_second: 50.0, burst: 100.0 }, TokenBucket::default());
        let passing = |seconds| (0..1000).filter(|_| bucket.take(rate, 1.0, at(seconds))).count();
        assert_eq!([0, 1, 60, 30, 31].map(passing), [100, 50, 100, 0, 50], "the clock goes back once");
        assert!(!bucket.take(rate, 600.0, at(100)) && bucket.take_on_credit(rate, 600.0, at(100)));
        assert!(!bucket.take_on_credit(rate, 1.0, at(110)) && bucket.take(rate, 50.0, at(111)));
    }
}
