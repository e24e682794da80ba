//! A token bucket that may go into debt, so that an item larger than the burst can pass too.

use std::time::Instant;

#[derive(Debug)]
pub(crate) struct TokenBucket {
    per_second: f64,
    burst: f64,
    tokens: f64,
    filled_at: Instant,
}

impl TokenBucket {
    /// A full bucket.
    pub fn new(per_second: u32, burst: u32, now: Instant) -> TokenBucket {
        TokenBucket { per_second: per_second.into(), burst: burst.into(), tokens: burst.into(), filled_at: now }
    }

    /// Takes `tokens` if the bucket holds at least one.
    pub fn take(&mut self, tokens: usize, now: Instant) -> bool {
        let elapsed = now.saturating_duration_since(self.filled_at);
        self.tokens = (self.tokens + self.per_second * elapsed.as_secs_f64()).min(self.burst);
        self.filled_at += elapsed;
        let allowed = self.tokens >= 1.0;
        if allowed {
            self.tokens -= tokens as f64;
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_burst_passes_then_the_rate_and_debt_is_paid_off() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut bucket = TokenBucket::new(50, 100, start);
        let mut passing = |seconds| (0..1000).filter(|_| bucket.take(1, at(seconds))).count();
        assert_eq!([passing(0), passing(1), passing(60)], [100, 50, 100]);
        assert!(bucket.take(600, at(100)));
        assert!(!bucket.take(1, at(110)) && bucket.take(1, at(111)));
    }
}
