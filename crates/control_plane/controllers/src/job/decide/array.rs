//! An array takes and returns quota Pod by Pod.
//!
//! ```text
//!  a Pod ends --> count - 1, pending + 1 --> Grant --> count + 1, pending - 1, a new Pod
//! ```
//!
//! `pending` counts only Pods that nothing but quota holds back, because the queue may preempt for them.

use api::job_demand::{self, Work};
use api::proto::batch_v1::{JobAdmission, JobHold};

use super::fate::Pods;
use super::storing;
use super::turn::{Turn, count};
use crate::directives::Directive;

/// Bounds `admission.pending`, and with it the cost of a reconcile.
pub(super) const PENDING_MAX: usize = 100_000;

/// The new Pods of an array in one reconcile.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    /// How many it has quota for.
    pub allowed: usize,
    /// How many it would create with unlimited quota.
    pub due: usize,
    /// The count that stays charged between Pods.
    floor: i32,
}

/// Writes `minCount` of an admitted array, and returns its budget.
pub(super) fn budget(turn: &mut Turn<'_>, pods: &Pods<'_>, work: Work) -> Option<Budget> {
    let admission = turn.admission()?;
    // The run time limit means something else for an array, so an edit of the Job must not switch between the two.
    let minimum = match job_demand::array_minimum(&turn.snapshot.job) {
        minimum if admission.min_count > 0 => minimum.unwrap_or(admission.min_count),
        minimum => minimum.filter(|_| turn.is_newly_admitted || admission.run_seconds.is_none())?,
    };
    let stored = (turn.stored_pods() - admission.storing).max(0);
    let uncharged = count(storing::uncharged(turn));
    let alive = (count(pods.alive()) - uncharged).max(0);
    // The room of a preempted Pod goes to its preemptor, so the minimum needs other room.
    let preempted = count(turn.snapshot.pods.iter().filter(|pod| pod.preempted && pod.holds_resources()).count());
    let admission = turn.status.queue.as_mut()?.admission.as_mut()?;
    admission.min_count = minimum.min(work.runnable - uncharged).max(1);
    let floor = if admission.min_count > 1 { admission.min_count + preempted } else { 0 };
    let allowed = (admission.count - stored).max(floor - alive).min(admission.count - alive);
    Some(Budget { allowed: usize::try_from(allowed).unwrap_or_default(), due: 0, floor })
}

fn promise(turn: &Turn<'_>) -> Option<JobHold> {
    let hold = match &turn.snapshot.directive {
        Some(Directive::Wait(notice)) => &notice.hold,
        _ => &turn.status.queue.as_ref()?.hold,
    };
    hold.clone().filter(|hold| hold.preempting && turn.array.is_some())
}

/// The missing Pods for which the array has preempted. Its back-off does not delay them, or their room would go back to its
/// victims. They are the last ones, so that the failed indexes still wait.
pub(super) fn promised<'m>(turn: &Turn<'_>, missing: &'m [Option<i32>]) -> Option<&'m [Option<i32>]> {
    Some(&missing[missing.len().saturating_sub(usize::try_from(promise(turn)?.count).ok()?)..])
}

/// What stays promised beside the Pods that this reconcile has created.
pub(super) fn rest_of_promise(turn: &Turn<'_>) -> Option<JobHold> {
    promise(turn).map(|it| JobHold { count: it.count - turn.active_change.max(0), ..it }).filter(|it| it.count > 0)
}

impl Budget {
    /// Writes the numbers of Pods. `existing`: those that are charged, without those of this reconcile.
    pub(super) fn settle(self, admission: &mut JobAdmission, existing: usize, storing: usize) {
        admission.storing = count(storing);
        let needed = count(existing + self.due.min(self.allowed)).max(self.floor);
        admission.count = admission.count.min(needed);
        admission.pending = (count(existing + self.due) - admission.count).clamp(0, count(self.due));
    }
}
