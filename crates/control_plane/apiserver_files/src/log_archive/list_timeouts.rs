//! How long a listing waits for each other server.
//!
//! A server that is frozen, or that waits for a quorum at its start, accepts connections but does not respond. One command lists
//! the archive several times, and must not wait for that server in full each time.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

const FULL: Duration = Duration::from_secs(15);
/// A server that has recovered usually responds within this time.
const SHORT: Duration = Duration::from_secs(2);
/// A short attempt does not extend this, so a server that is only slow gets the full time again.
const SHORT_FOR: Duration = Duration::from_secs(30);

/// By URL, when a listing has last failed after a long wait.
#[derive(Default)]
pub(super) struct ListTimeouts(HashMap<String, Instant>);

impl ListTimeouts {
    pub(super) fn of(&mut self, url: &str, now: Instant) -> Duration {
        self.0.retain(|_, failed| now - *failed < SHORT_FOR);
        if self.0.contains_key(url) { SHORT } else { FULL }
    }

    pub(super) fn succeeded(&mut self, url: &str) {
        self.0.remove(url);
    }

    pub(super) fn failed(&mut self, url: &str, began: Instant, now: Instant) {
        if now - began > SHORT {
            self.0.entry(url.to_owned()).or_insert(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_long_wait_shortens_the_timeout() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut timeouts = ListTimeouts::default();
        timeouts.failed("refuses", at(10), at(10));
        timeouts.failed("hangs", at(0), at(10));
        timeouts.failed("recovers", at(0), at(10));
        timeouts.succeeded("recovers");
        assert_eq!(["refuses", "hangs", "recovers"].map(|url| timeouts.of(url, at(11))), [FULL, SHORT, FULL]);
        timeouts.failed("hangs", at(30), at(33));
        assert_eq!([39, 40].map(|second| timeouts.of("hangs", at(second))), [SHORT, FULL]);
    }
}
