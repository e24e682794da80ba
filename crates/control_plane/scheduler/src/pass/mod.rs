//! What a scheduling pass has decided.

pub mod gang_state;
pub mod preempt_plan;
pub mod round;

use std::sync::Arc;

use api::cause::Diagnosis;
use chrono::{DateTime, Utc};

use crate::model::pod::earliest;
use crate::pass::preempt_plan::Preemption;
pub use crate::placement::trial::Placement;
use crate::state::pending::WaitingPod;

/// A pass ends after this many placements, and writes at most as many statuses: about half a MiB, which fits one Commit.
/// A gang is never split, so it may exceed this.
pub const PASS_LIMIT: usize = 256;

/// The status to write for a Pod that waits.
#[derive(Debug, Clone)]
pub struct Refusal {
    pub pod: WaitingPod,
    pub message: Arc<Diagnosis>,
    /// Its `status.nominatedNodeName`. Empty clears it.
    pub nominated_node: String,
}

/// What a pass has decided, for `act` to carry out.
#[derive(Debug, Default)]
pub struct Pass {
    pub placements: Vec<Placement>,
    pub refusals: Vec<Refusal>,
    pub gangs: Vec<Vec<Placement>>,
    pub preemptions: Vec<Preemption>,
    /// When the next pass is due, even if nothing changes.
    pub wake_at: Option<DateTime<Utc>>,
    /// The creation time of each Pod that was placed, alone or in a gang.
    pub created: Vec<DateTime<Utc>>,
    /// The number of queues that were tried.
    pub attempts: usize,
    /// The number of reservations that have yielded.
    pub yields: usize,
}

impl Pass {
    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.placements.is_empty() && self.refusals.is_empty() && self.gangs.is_empty() && self.preemptions.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.created.len() + self.preemptions.len() >= PASS_LIMIT
    }

    pub fn wake_by(&mut self, at: DateTime<Utc>) {
        self.wake_at = earliest(self.wake_at, Some(at));
    }
}
