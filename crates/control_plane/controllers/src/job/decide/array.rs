//! An array takes and returns quota Pod by Pod.
//!
//! ```text
//!  a Pod ends --> count - 1, pending + 1 --> Grant --> count + 1, pending - 1, a new Pod
//! ```
//!
//! `pending` counts only Pods that nothing but quota holds back, because the queue may preempt for them.

use std::time::Duration;

use api::job_demand::{self, Work};
use api::meta::Object;
use api::proto::batch_v1::{JobAdmission, JobHold};
use chrono::TimeDelta;

use super::fate::{Ended, Pods};
use super::liveness::revision;
use super::room;
use super::turn::{Turn, count};
use crate::directives::Directive;

/// Bounds `admission.pending`, and with it the cost of a reconcile.
pub(super) const PENDING_MAX: usize = 100_000;
/// How long after a Pod's end an array waits for the status of a ResourceQuota. Stored times are rounded down to seconds.
const QUOTA_LAG_MAX: TimeDelta = TimeDelta::seconds(2);
const QUOTA_POLL: Duration = Duration::from_millis(20);

/// The new Pods of an array in one reconcile.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    /// How many it has quota for.
    pub allowed: usize,
    /// How many it would create with unlimited quota.
    pub due: usize,
}

/// Writes `minCount` of an admitted array, and returns its budget.
pub(super) fn budget(turn: &mut Turn<'_>, pods: &Pods<'_>, work: Work) -> Option<Budget> {
    let admission = turn.admission().filter(|_| turn.has_queue_policies())?;
    // The run time limit means something else for an array, so an edit of the Job must not switch between the two.
    let minimum = match job_demand::array_minimum(&turn.snapshot.job) {
        minimum if admission.min_count > 0 => minimum.unwrap_or(admission.min_count),
        minimum => minimum.filter(|_| turn.is_newly_admitted || admission.run_seconds.is_none())?,
    };
    let (stored, alive) = (turn.stored_pods(), count(pods.alive()));
    let admission = turn.status.queue.as_mut()?.admission.as_mut()?;
    admission.min_count = minimum.min(work.runnable).max(1);
    let allowed = (admission.count - stored).max(floor(admission) - alive).min(admission.count - alive);
    Some(Budget { allowed: usize::try_from(allowed).unwrap_or_default(), due: 0 })
}

/// Whether a full ResourceQuota is older than the ends of the uncounted Pods. If the array counted them now, it would return their
/// quota without asking for more. A later Job would take its turn, and could then be preempted for nothing.
pub(super) fn awaits_resource_quota(turn: &mut Turn<'_>, pods: &Pods<'_>) -> bool {
    if pods.ended.is_empty() || turn.admission().is_none_or(|admission| admission.min_count == 0) {
        return false;
    }
    let Some(shortage) = room::shortage(turn, 1) else { return false };
    let Some(quota) = turn.snapshot.limits.quotas.iter().find(|it| it.name() == &*shortage.quota) else { return false };
    let is_unreported = |it: &Ended<'_>| {
        let is_recent = it.finished.is_some_and(|at| (turn.snapshot.now - at).abs() < QUOTA_LAG_MAX);
        it.pod.is_terminal() && is_recent && revision(&it.pod.resource_version) > revision(quota.resource_version())
    };
    let waits = pods.ended.iter().all(is_unreported);
    if waits {
        turn.look_again(QUOTA_POLL);
    }
    waits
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

/// The count that stays charged between Pods.
fn floor(admission: &JobAdmission) -> i32 {
    if admission.min_count > 1 { admission.min_count } else { 0 }
}

impl Budget {
    /// Writes `count` and `pending`. `existing`: the Pods that have not ended, without those of this reconcile.
    pub(super) fn settle(self, admission: &mut JobAdmission, existing: usize) {
        let needed = count(existing + self.due.min(self.allowed)).max(floor(admission));
        admission.count = admission.count.min(needed);
        admission.pending = (count(existing + self.due) - admission.count).clamp(0, count(self.due));
    }
}
