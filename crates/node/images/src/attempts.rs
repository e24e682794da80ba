//! How often each Pod has tried to get its images: what fails is tried again after 10 seconds, 20, 40 and so on, to 5 minutes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use pacing::Backoff;
use tokio::time::Instant;

use crate::registry::{Progress, Stall};

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(300));
/// Who has not asked for so long has gone.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// Who asks, and for what.
pub type Question = (String, String);

#[derive(Default)]
pub struct Attempts {
    by_question: HashMap<Question, Attempt>,
}

struct Attempt {
    /// When it was asked for, unless that has failed.
    since: Option<Instant>,
    failures: u32,
    /// Of the last failure.
    problem: String,
    again: Instant,
    touched: Instant,
    progress: Option<Arc<Progress>>,
}

/// What somebody may do who needs an image.
#[derive(Debug, PartialEq)]
pub enum May {
    Begin,
    /// He has begun already, and comes back.
    GoOn,
    Wait {
        problem: String,
        left: Duration,
    },
}

impl Attempts {
    pub fn ask(&mut self, question: &Question, now: Instant) -> May {
        self.by_question.retain(|_, attempt| now - attempt.touched < FORGOTTEN_AFTER);
        let new =
            || Attempt { since: None, failures: 0, problem: String::new(), again: now, touched: now, progress: None };
        let attempt = self.by_question.entry(question.clone()).or_insert_with(new);
        attempt.touched = now;
        if now < attempt.again {
            return May::Wait { problem: attempt.problem.clone(), left: attempt.again - now };
        }
        match attempt.since {
            Some(_) => May::GoOn,
            None => {
                attempt.since = Some(now);
                May::Begin
            }
        }
    }

    pub fn follow(&mut self, question: &Question, progress: Arc<Progress>) {
        if let Some(attempt) = self.by_question.get_mut(question) {
            attempt.progress = Some(progress);
        }
    }

    pub fn stall(&self, question: &Question) -> Option<Stall> {
        self.by_question.get(question)?.progress.as_ref()?.stall()
    }

    pub fn failed(&mut self, question: &Question, problem: &str, now: Instant) {
        if let Some(attempt) = self.by_question.get_mut(question) {
            attempt.again = now + BACKOFF.delay(attempt.failures);
            attempt.failures += 1;
            problem.clone_into(&mut attempt.problem);
            (attempt.since, attempt.touched) = (None, now);
        }
    }

    /// How long it took since the first question.
    pub fn succeeded(&mut self, question: &Question, now: Instant) -> Duration {
        let since = self.by_question.remove(question).and_then(|attempt| attempt.since);
        since.map_or(Duration::ZERO, |since| now - since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_fails_is_tried_less_and_less_often() {
        let question = ("pod".to_owned(), "busybox".to_owned());
        let (mut attempts, mut now) = (Attempts::default(), Instant::now());
        let mut waits = Vec::new();
        for _ in 0..7 {
            assert_eq!(attempts.ask(&question, now), May::Begin);
            assert_eq!(attempts.ask(&question, now), May::GoOn);
            attempts.failed(&question, "no", now);
            let May::Wait { problem, left } = attempts.ask(&question, now) else { panic!() };
            assert_eq!(problem, "no");
            waits.push(left.as_secs());
            now += left;
        }
        assert_eq!(waits, [10, 20, 40, 80, 160, 300, 300]);
        assert_eq!(attempts.ask(&("other".into(), "busybox".into()), now), May::Begin, "each Pod counts by itself");
        assert_eq!(attempts.ask(&question, now), May::Begin);
        assert_eq!(attempts.succeeded(&question, now + BACKOFF.delay(0)), BACKOFF.delay(0));
        assert_eq!(attempts.ask(&question, now), May::Begin);
    }
}
