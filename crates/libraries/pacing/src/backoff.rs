//! Exponential backoff.

use std::time::Duration;

/// A delay that doubles with each failure, up to a maximum. A retry loop counts failures in its own copy.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, failures: 0 }
    }

    /// The exact delay after a failure that follows `earlier` others, for callers that keep the count themselves.
    pub fn delay(&self, earlier: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(earlier)).min(self.max)
    }

    /// Counts a failure and returns its exact delay.
    pub fn fail(&mut self) -> Duration {
        let delay = self.delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// Like [`Backoff::fail`], but up to half shorter, so that clients do not all retry at once. `random` is from 0 to 1.
    pub fn fail_with_jitter(&mut self, random: f64) -> Duration {
        let delay = self.fail();
        delay - (delay / 2).mul_f64(random)
    }

    /// Whether the next failure gets the maximum delay.
    pub fn is_at_max(&self) -> bool {
        self.delay(self.failures) == self.max
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_and_jitter_only_shortens_them() {
        let mut backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(12));
        assert_eq!([(); 4].map(|()| backoff.fail().as_secs()), [2, 4, 8, 12]);
        assert_eq!([0.0, 0.5, 1.0].map(|random| backoff.fail_with_jitter(random).as_secs()), [12, 9, 6]);
        assert!(backoff.is_at_max() && backoff.delay(u32::MAX).as_secs() == 12);
        backoff.reset();
        assert!(!backoff.is_at_max() && backoff.fail().as_secs() == 2);
    }
}
