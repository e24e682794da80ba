//! Which renewal of a node's Lease proves that its Pods were still running.
//!
//! After a reboot or a partition, an agent renews its Lease before it reports the Pods that have ended, and may do so several
//! times in quick succession. So the renewals after a gap count only once it has had time to report.

use chrono::TimeDelta;

use super::decide::Heartbeat;

/// An agent renews its Lease every 10 seconds, and not within 15 of a reboot.
const GAP_MAX: TimeDelta = TimeDelta::seconds(13);
/// A little less than the interval, so that the next regular renewal counts.
const REPORTS_WITHIN: TimeDelta = TimeDelta::seconds(8);

#[derive(Clone, Copy, Debug)]
pub(super) struct Renewals {
    /// The latest renewal that vouches for the node's Pods.
    pub vouching: Heartbeat,
    latest: Heartbeat,
    /// How much longer the agent must renew without a gap before that counts.
    probation: TimeDelta,
}

impl Default for Renewals {
    /// The first renewal that a leader sees may have followed a reboot.
    fn default() -> Self {
        Renewals { vouching: Heartbeat::default(), latest: Heartbeat::default(), probation: REPORTS_WITHIN }
    }
}

impl Renewals {
    /// `gap` is the time since the previous renewal, by the agent's clock.
    pub fn record(&mut self, renewal: Heartbeat, gap: TimeDelta) {
        if gap.is_zero() {
            return;
        }
        if gap > GAP_MAX {
            // Otherwise an agent that is always late would never prove anything.
            self.vouching = self.latest;
            self.probation = REPORTS_WITHIN;
        } else {
            self.probation = (self.probation - gap).max(TimeDelta::zero());
            if self.probation.is_zero() {
                self.vouching = renewal;
            }
        }
        self.latest = renewal;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of the renewal that vouches after these gaps in milliseconds, counted from 1.
    fn vouching(gaps: &[i64]) -> u64 {
        let mut renewals = Renewals::default();
        for (revision, gap) in (1..).zip(gaps) {
            renewals.record(Heartbeat { revision, ..Heartbeat::default() }, TimeDelta::milliseconds(*gap));
        }
        renewals.vouching.revision
    }

    #[test]
    fn regular_renewals_count_at_once() {
        assert_eq!(vouching(&[10_000, 10_000]), 2);
        assert_eq!(vouching(&[10_000, 5]), 2);
        assert_eq!(vouching(&[10_000, 0]), 1);
    }

    #[test]
    fn the_quick_renewals_of_a_rebooted_agent_do_not_count() {
        assert_eq!(vouching(&[5]), 0);
        assert_eq!(vouching(&[10_000, 25_000]), 1);
        assert_eq!(vouching(&[10_000, 25_000, 5, 1000]), 1);
        assert_eq!(vouching(&[10_000, 25_000, 5, 10_000]), 4);
    }

    #[test]
    fn an_agent_that_is_always_late_proves_its_previous_renewal() {
        assert_eq!(vouching(&[20_000, 20_000, 20_000]), 2);
    }
}
