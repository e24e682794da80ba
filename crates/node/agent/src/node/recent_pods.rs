//! How the node's latest Pods ended. The agent counts them, because failed Pods may be deleted at once.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use proto::core_v1::RecentPods;

const PODS_MAX: usize = 20;
const WINDOW: Duration = Duration::from_secs(3600);
/// Limits the writes of Nodes while a Job fails on all of them.
const REPORT_EVERY: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Outcomes {
    /// When each Pod ended, and whether it failed.
    ends: VecDeque<(Instant, bool)>,
    reported: Option<RecentPods>,
    reported_at: Option<Instant>,
}

impl Outcomes {
    pub fn add(&mut self, has_failed: bool, now: Instant) {
        self.ends.truncate(PODS_MAX - 1);
        self.ends.push_front((now, has_failed));
    }

    /// What the Node's status should say. Pods that all succeed never change it.
    pub fn report(&mut self, now: Instant) -> Option<RecentPods> {
        let mut counts = RecentPods::default();
        for (_, has_failed) in self.ends.iter().filter(|(at, _)| now.duration_since(*at) < WINDOW) {
            counts.finished += 1;
            counts.failed += i32::from(*has_failed);
        }
        let counts = (counts.failed > 0).then_some(counts);
        if counts != self.reported && self.reported_at.is_none_or(|at| now.duration_since(at) >= REPORT_EVERY) {
            (self.reported, self.reported_at) = (counts, Some(now));
        }
        self.reported
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_are_bounded_rate_limited_and_expire() {
        let (mut outcomes, now) = (Outcomes::default(), Instant::now());
        outcomes.add(false, now);
        assert_eq!(outcomes.report(now), None);
        outcomes.add(true, now);
        assert_eq!(outcomes.report(now), Some(RecentPods { finished: 2, failed: 1 }));
        (0..100).for_each(|_| outcomes.add(true, now));
        assert_eq!(outcomes.report(now), Some(RecentPods { finished: 2, failed: 1 }));
        assert_eq!(outcomes.report(now + REPORT_EVERY), Some(RecentPods { finished: 20, failed: 20 }));
        assert_eq!(outcomes.report(now + WINDOW), None);
    }
}
