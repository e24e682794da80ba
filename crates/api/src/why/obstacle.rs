//! Whether a Job waits for something that only a person can change. Alerts and the lists of CronJobs share this rule.

use proto::batch_v1::Job;

use super::reason;
use crate::cause::{CauseType, Diagnosed};
use crate::job_state::JobState;
use crate::meta::Object;
use crate::time::{self, Instant};
use crate::{condition, why};

/// Reasons for waiting that end by themselves, or that somebody has asked for.
const HARMLESS: [&str; 15] = [
    reason::BACK_OFF,
    reason::CRASH_LOOP,
    reason::CONTAINER_CREATING,
    reason::NODE_UNREACHABLE,
    reason::SCHEDULING_GATED,
    reason::WAITING_FOR_QUOTA,
    reason::WAITING_FOR_NODES,
    reason::WAITING_FOR_PREEMPTED,
    reason::PENDING_EVALUATION,
    reason::QUEUE_STOPPED,
    reason::INADMISSIBLE,
    reason::PREEMPTED,
    "WaitingForResources",
    why::unsent_data::DRAINING,
    "",
];
/// With one of these, some nodes are only busy.
const BUSY: [CauseType; 6] = [
    CauseType::Insufficient,
    CauseType::TooManyPods,
    CauseType::PortsInUse,
    CauseType::PodAffinity,
    CauseType::ReservedForOthers,
    CauseType::Nominated,
];

/// Since when no Pod of the Job can start, for a reason that will not pass by itself.
pub fn since(job: &Job, now: Instant) -> Option<Instant> {
    let is_open = matches!(JobState::of(job), JobState::Waiting | JobState::Running);
    let status = job.status.as_ref().filter(|_| is_open && why::state(job, now) == JobState::Waiting)?;
    let reserved = condition::find(&status.conditions, condition::QUOTA_RESERVED).filter(|it| it.status == "False");
    let (reason, why, since) = match (&status.waiting, reserved) {
        (Some(waiting), _) => (&waiting.reason, waiting.diagnosis(), &waiting.since),
        (None, Some(queued)) => (&queued.reason, queued.diagnosis(), &queued.last_transition_time),
        (None, None) => return None,
    };
    let is_harmless = match reason.as_str() {
        // A queue has another reason for busy nodes.
        reason::UNSCHEDULABLE => reserved.is_none() && why.has_any(&BUSY) && !why.has(CauseType::NeverFits),
        reason::FAILED_CREATE => {
            why.has(CauseType::QuotaExceeded)
                && !why.has_any(&[CauseType::QuotaTooSmall, CauseType::QuotaTooSmallForGang])
        }
        crate::files::FETCHING | crate::files::STORING => !why.has(CauseType::TransferRetrying),
        other => HARMLESS.contains(&other),
    };
    // Each requeue replaces the Pods, but the obstacle stays the same.
    let requeued = condition::find(&status.conditions, condition::REQUEUED).filter(|_| reason != reason::FAILED_CREATE);
    time::opt(requeued.map_or(since, |first| &first.last_transition_time)).or(job.created_at()).filter(|_| !is_harmless)
}
