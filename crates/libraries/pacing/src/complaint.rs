//! What goes wrong again and again is told once. Otherwise a disk that is full would soon be full of logs that say so.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The problem that was told last.
#[derive(Debug, Default)]
pub struct Complaint(String);

impl Complaint {
    /// Whether this problem has still to be told.
    pub fn is_new(&mut self, problem: &impl Display) -> bool {
        let problem = problem.to_string();
        let is_new = problem != self.0;
        self.0 = problem;
        is_new
    }
}

/// Limits a retry loop to one log line a minute. [`Complaint`] cannot, because the error names another server each time.
#[derive(Debug, Default)]
pub struct Throttle(Option<Instant>);

impl Throttle {
    const EVERY: Duration = Duration::from_secs(60);

    /// Whether a failure at `now` is to be logged.
    pub fn allows(&mut self, now: Instant) -> bool {
        let is_due = self.0.is_none_or(|last| now.duration_since(last) >= Self::EVERY);
        if is_due {
            self.0 = Some(now);
        }
        is_due
    }

    /// Notes a success, and returns whether a failure was logged since the last one.
    pub fn reset(&mut self) -> bool {
        self.0.take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn six_minutes_of_failures_are_six_lines() {
        let (mut throttle, begun) = (Throttle::default(), Instant::now());
        assert_eq!((0..360).filter(|second| throttle.allows(begun + Duration::from_secs(*second))).count(), 6);
        assert!(throttle.reset() && !throttle.reset());
    }

    #[test]
    fn only_what_changes_is_new() {
        let mut complaint = Complaint::default();
        let told = ["full", "full", "gone", "full"].map(|problem| complaint.is_new(&problem));
        assert_eq!(told, [true, false, true, true]);
    }
}
