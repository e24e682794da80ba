//! Paces the reconciles with which a creator's Jobs take over changed findings.
//!
//! When a period ends, the node has probably not recovered. So one waiting Job hears of it first, then two more, then four. If the
//! first fails, the rest of the backlog is neither lost nor written.

use std::collections::VecDeque;

use api::time::Instant;
use chrono::TimeDelta;

const BATCH_MAX: usize = 4096;
const PAUSE: TimeDelta = TimeDelta::seconds(3);

#[derive(Default)]
pub(super) struct Rollout {
    keys: VecDeque<String>,
    batch: usize,
    last_batch: Option<Instant>,
}

impl Rollout {
    /// `is_probe`: the only change is that a period has ended.
    pub(super) fn new(keys: VecDeque<String>, is_probe: bool) -> Rollout {
        Rollout { keys, batch: if is_probe { 1 } else { BATCH_MAX }, last_batch: None }
    }

    /// The keys of the Jobs that are due.
    pub(super) fn take(&mut self, now: Instant) -> Vec<String> {
        if self.last_batch.is_some_and(|last| (now - last).abs() < PAUSE) {
            return Vec::new();
        }
        let count = self.batch.min(self.keys.len());
        self.batch = (self.batch * 2).min(BATCH_MAX);
        self.last_batch = Some(now);
        self.keys.drain(..count).collect()
    }

    pub(super) fn is_done(&self) -> bool {
        self.keys.is_empty()
    }
}
