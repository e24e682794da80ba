//! Spaces out new connections to servers that are slow. The TLS handshakes of thousands of nodes would keep them overloaded.

use std::time::Duration;

/// A client spends about one part in this many on slow attempts.
const FACTOR: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Derives a pause from the durations of the last two attempts. One slow attempt causes none, because its server may be down.
#[derive(Debug, Default)]
pub struct Congestion {
    previous: Duration,
}

impl Congestion {
    /// Notes how long an attempt took to succeed or fail, and returns the pause before the next. `random` is from 0 to 1.
    pub fn pause(&mut self, took: Duration, random: f64) -> Duration {
        let both = std::mem::replace(&mut self.previous, took).min(took);
        both.saturating_mul(FACTOR).min(PAUSE_MAX).mul_f64(1.0 - random / 2.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_slow_attempts_cause_a_long_pause() {
        let mut congestion = Congestion::default();
        let pauses = [(10, 0.0), (2000, 0.0), (2000, 0.0), (8000, 1.0), (8000, 0.0), (10, 0.0)]
            .map(|(took, random)| congestion.pause(Duration::from_millis(took), random).as_millis());
        assert_eq!(pauses, [0, 200, 40_000, 20_000, 60_000, 200]);
    }
}
