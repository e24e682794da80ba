//! When a failed request is repeated, and how long each attempt waits for the response.

use std::time::{Duration, SystemTime};

use pacing::Backoff;

use super::http::{Cause, Problem};

const RETRIES_MAX: u32 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));
/// All delays of one request together. After that the Pod's own back-off takes over.
const DELAYS_MAX: Duration = Duration::from_secs(300);

/// A cache or a virus scanner may fetch the whole blob before it sends the first byte.
const LAYER_TIMEOUTS: [Duration; 3] = [Duration::from_secs(120), Duration::from_secs(240), Duration::from_secs(480)];
const DOCUMENT_TIMEOUTS: [Duration; 2] = [Duration::from_secs(30), Duration::from_secs(120)];

/// The attempts of one request.
#[derive(Debug)]
pub struct Retry {
    /// That of the next attempt first.
    timeouts: &'static [Duration],
    retries_unreachable: bool,
    retries: u32,
    delays: Duration,
}

impl Retry {
    /// A host that cannot be reached fails at once, so that the next mirror is asked.
    pub fn document() -> Retry {
        Retry { timeouts: &DOCUMENT_TIMEOUTS, retries_unreachable: false, retries: 0, delays: Duration::ZERO }
    }

    pub fn layer() -> Retry {
        Retry { timeouts: &LAYER_TIMEOUTS, retries_unreachable: true, ..Retry::document() }
    }

    /// For the beginning of the response.
    pub fn timeout(&self) -> Duration {
        self.timeouts[0]
    }

    /// The delay before the next attempt, or the final error.
    pub fn after(&mut self, problem: &Problem) -> Result<Duration, Problem> {
        let give_up = |why: String| Err(Problem::lasting(format!("{}{why}", problem.message)));
        let backoff = BACKOFF.delay(self.retries);
        let delay = match problem.cause {
            Cause::Lasting => return give_up(String::new()),
            Cause::Unreachable if !self.retries_unreachable => return give_up(String::new()),
            Cause::Timeout if self.timeouts.len() == 1 => return give_up(String::new()),
            _ if self.retries == RETRIES_MAX => return give_up(format!(" (tried {} times)", RETRIES_MAX + 1)),
            Cause::Timeout => {
                self.timeouts = &self.timeouts[1..];
                backoff
            }
            Cause::Throttled(Some(asked)) if self.delays.saturating_add(asked) > DELAYS_MAX => {
                return give_up(format!("; the registry asks to retry after {} s", asked.as_secs()));
            }
            Cause::Throttled(asked) => backoff.max(asked.unwrap_or_default()),
            Cause::Unreachable | Cause::Transient => backoff,
        };
        self.retries += 1;
        self.delays += delay;
        Ok(delay)
    }
}

/// The value of a `Retry-After` header: seconds, or a date.
pub fn retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let until = || Some(httpdate::parse_http_date(value).ok()?.duration_since(now).unwrap_or_default());
    value.trim().parse().ok().map(Duration::from_secs).or_else(until)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Timeout and delay, in seconds, of each attempt that is followed by another.
    fn attempts(mut retry: Retry, cause: Cause) -> Vec<(u64, f64)> {
        let problem = Problem { message: String::new(), cause };
        std::iter::from_fn(|| Some((retry.timeout().as_secs(), retry.after(&problem).ok()?.as_secs_f64()))).collect()
    }

    #[test]
    fn retries_are_bounded() {
        let after = |seconds| Cause::Throttled(Some(Duration::from_secs(seconds)));
        assert_eq!(attempts(Retry::document(), Cause::Transient), [0.5, 1.0, 2.0, 4.0, 8.0].map(|delay| (30, delay)));
        assert_eq!(attempts(Retry::document(), after(3)), [3.0, 3.0, 3.0, 4.0, 8.0].map(|delay| (30, delay)));
        assert_eq!(attempts(Retry::document(), after(120)).len(), 2);
        assert_eq!(attempts(Retry::layer(), Cause::Timeout), [(120, 0.5), (240, 1.0)]);
        assert_eq!(attempts(Retry::layer(), Cause::Unreachable).len(), 5);
        for cause in [Cause::Lasting, Cause::Unreachable, after(u64::MAX)] {
            assert!(attempts(Retry::document(), cause).is_empty());
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(10);
        let seconds = |value| retry_after(value, now).map(|delay| delay.as_secs());
        let values = ["7", "Thu, 01 Jan 1970 00:01:00 GMT", "Thu, 01 Jan 1970 00:00:01 GMT", "-1", "soon"];
        assert_eq!(values.map(seconds), [Some(7), Some(50), Some(0), None, None]);
    }
}
