//! Raft's timing. One setting, the heartbeat interval, scales every timeout between members.

use std::ops::RangeInclusive;
use std::time::Duration;

const DEFAULT_HEARTBEAT: Duration = Duration::from_millis(100);

/// The timing of one member. All members of a cluster should have the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    heartbeat: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self { heartbeat: DEFAULT_HEARTBEAT }
    }
}

impl Timing {
    /// The accepted heartbeat intervals. Above one second, an election takes longer than a request may wait.
    pub const HEARTBEATS: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(1);

    /// `None` if the interval is outside [`Self::HEARTBEATS`].
    pub fn with_heartbeat(heartbeat: Duration) -> Option<Self> {
        Self::HEARTBEATS.contains(&heartbeat).then_some(Self { heartbeat })
    }

    /// The interval between heartbeats. The leader waits three intervals for the response to one.
    pub fn heartbeat(self) -> Duration {
        self.heartbeat
    }

    /// Stretches a timeout that was chosen for the default interval. A shorter interval does not shorten it.
    pub(crate) fn scale(self, timeout: Duration) -> Duration {
        timeout.mul_f64(self.heartbeat.div_duration_f64(DEFAULT_HEARTBEAT).max(1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_grow_with_the_heartbeat_interval_and_never_shrink() {
        let scaled = |ms| Timing::with_heartbeat(Duration::from_millis(ms)).map(|t| t.scale(Duration::from_secs(2)));
        let seconds = [19, 20, 100, 500, 1000, 1001].map(|ms| scaled(ms).map(|timeout| timeout.as_secs()));
        assert_eq!(seconds, [None, Some(2), Some(2), Some(10), Some(20), None]);
    }
}
