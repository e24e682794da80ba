//! How long a Job waits before it replaces a failed Pod.
//!
//! The wait is 10 s after the first failure. It doubles with each further one since the last success, up to 10 minutes, and it
//! begins when the last failed Pod ended. Kubernetes keeps this in memory. Here the Job's status has it, so that a new leader
//! goes on with it, and deleting the failed Pods changes nothing. With a limit by index each index waits for itself.

use std::time::Duration;

use api::proto::batch_v1::{JobBackOff, JobStatus};
use api::time::{self, Instant};
use chrono::TimeDelta;

const DELAY_MAX: Duration = Duration::from_secs(api::own_limit::RETRY_DELAY_MAX_SECONDS.unsigned_abs());
const DELAYS: pacing::Backoff = pacing::Backoff::new(Duration::from_secs(10), DELAY_MAX);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BackOff {
    failures: i32,
    until: Option<Instant>,
}

impl BackOff {
    pub(super) fn of(status: &JobStatus) -> BackOff {
        let known = status.back_off.unwrap_or_default();
        BackOff { failures: known.failures, until: known.until.as_ref().and_then(time::from_micro_time) }
    }

    /// One more Pod has failed, at this moment.
    pub(super) fn fail(&mut self, at: Option<Instant>) {
        self.failures = self.failures.saturating_add(1);
        let earlier = self.until.filter(|until| at.is_none_or(|at| is_possible(*until, at)));
        self.until = earlier.max(at.and_then(|at| end(self.failures, at)));
    }

    /// Waits as after a first failure at this moment, however often that is repeated.
    pub(super) fn pause(&mut self, at: Option<Instant>) {
        self.failures = self.failures.max(1);
        self.until = self.until.max(at.and_then(|at| end(1, at)));
    }

    pub(super) fn write(&self, status: &mut JobStatus) {
        let until = self.until.map(time::to_micro_time);
        status.back_off = (self.failures > 0).then_some(JobBackOff { failures: self.failures, until });
    }

    /// What is left of the wait; `None`: replace now.
    pub(super) fn left(&self, now: Instant) -> Option<Duration> {
        left(self.until?, now)
    }
}

/// What is left of the wait of a single index, whose latest Pod was its nth to fail.
pub(super) fn of_index(failures: i32, failed_at: Option<Instant>, now: Instant) -> Option<Duration> {
    left(end(failures, failed_at?)?, now)
}

fn end(failures: i32, failed_at: Instant) -> Option<Instant> {
    let delay = DELAYS.delay(u32::try_from(failures - 1).unwrap_or_default());
    failed_at.checked_add_signed(TimeDelta::from_std(delay).ok()?)
}

fn left(until: Instant, now: Instant) -> Option<Duration> {
    (until - now).to_std().ok().filter(|left| !left.is_zero() && is_possible(until, now))
}

/// False for a wait that began before the clock was set back.
fn is_possible(until: Instant, now: Instant) -> bool {
    !api::clock::is_future(until, now + DELAY_MAX)
}

#[cfg(test)]
mod tests {
    use chrono::DateTime;

    use super::*;

    const EPOCH: Instant = DateTime::UNIX_EPOCH;

    #[test]
    fn doubles_from_ten_seconds_to_ten_minutes() {
        let mut back_off = BackOff::default();
        assert_eq!(back_off.left(EPOCH), None);
        let mut seconds = Vec::new();
        for _ in 0..8 {
            back_off.fail(Some(EPOCH));
            seconds.push(back_off.left(EPOCH).unwrap().as_secs());
        }
        assert_eq!(seconds, [10, 20, 40, 80, 160, 320, 600, 600]);
        assert_eq!(of_index(i32::MAX, Some(EPOCH), EPOCH), Some(Duration::from_secs(600)));
    }

    #[test]
    fn counts_from_the_end_of_the_last_failure() {
        let at = |seconds| EPOCH + TimeDelta::seconds(seconds);
        let mut back_off = BackOff::default();
        back_off.fail(Some(at(0)));
        assert_eq!(back_off.left(at(4)), Some(Duration::from_secs(6)));
        assert_eq!(back_off.left(at(10)), None);
        back_off.fail(Some(at(11)));
        assert_eq!(back_off.left(at(11)), Some(Duration::from_secs(20)));
    }

    #[test]
    fn it_goes_on_from_the_status() {
        let (mut status, mut back_off) = (JobStatus::default(), BackOff::default());
        back_off.fail(Some(EPOCH));
        back_off.write(&mut status);
        assert_eq!(BackOff::of(&status), back_off);
        BackOff::default().write(&mut status);
        assert_eq!(status.back_off, None);
    }

    #[test]
    fn a_wait_from_before_the_clock_was_set_back_is_over() {
        let (mut back_off, now) = (BackOff::default(), Instant::UNIX_EPOCH);
        back_off.fail(Some(now + TimeDelta::days(1)));
        assert_eq!(back_off.left(now), None);
        back_off.fail(Some(now));
        assert_eq!(back_off.left(now), Some(Duration::from_secs(20)));
    }
}
