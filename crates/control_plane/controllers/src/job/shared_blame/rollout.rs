//! Paces the reconciles with which a creator's Jobs take over changed findings.
//!
//! When a period ends, the node has probably not recovered. So one waiting Job hears of it first, then two more, then four. If the
//! first fails, the rest of the backlog is neither lost nor written.

use std::collections::{BTreeSet, VecDeque};

use api::time::Instant;
use chrono::TimeDelta;

const BATCH_MAX: usize = 4096;
const PAUSE: TimeDelta = TimeDelta::seconds(3);

#[derive(Default)]
pub(super) struct Rollout {
    keys: VecDeque<String>,
    /// During a probe, the same keys.
    withheld: BTreeSet<String>,
    batch: usize,
    last_batch: Option<Instant>,
}

impl Rollout {
    /// `is_probe`: the only change is that a period has ended.
    pub(super) fn new(keys: VecDeque<String>, is_probe: bool) -> Rollout {
        let withheld = if is_probe { keys.iter().cloned().collect() } else { BTreeSet::new() };
        Rollout { keys, withheld, batch: if is_probe { 1 } else { BATCH_MAX }, last_batch: None }
    }

    /// The keys of the Jobs that are due.
    pub(super) fn take(&mut self, now: Instant) -> Vec<String> {
        if self.last_batch.is_some_and(|last| (now - last).abs() < PAUSE) {
            return Vec::new();
        }
        let count = self.batch.min(self.keys.len());
        self.batch = (self.batch * 2).min(BATCH_MAX);
        self.last_batch = Some(now);
        let due = Vec::from_iter(self.keys.drain(..count));
        for key in &due {
            self.withheld.remove(key);
        }
        due
    }

    /// Whether this Job must not yet hear that a period has ended, even if it is reconciled for another reason.
    pub(super) fn withholds(&self, key: &str) -> bool {
        self.withheld.contains(key)
    }

    pub(super) fn is_done(&self) -> bool {
        self.keys.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_withholds_the_change_from_the_jobs_that_it_has_not_reached() {
        let keys = ["oldest", "next"];
        let mut probe = Rollout::new(keys.map(String::from).into(), true);
        let start = Instant::default();
        assert_eq!(probe.take(start), ["oldest"]);
        assert_eq!(keys.map(|key| probe.withholds(key)), [false, true]);
        assert_eq!(probe.take(start + PAUSE), ["next"]);
        assert!(!probe.withholds("next"));
        assert!(!Rollout::new(keys.map(String::from).into(), false).withholds("next"));
    }
}
