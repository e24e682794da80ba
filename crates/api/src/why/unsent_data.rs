//! The condition `UnsentData`: TCP data that a Pod had sent but not delivered when its containers exited.
//!
//! The agent sets it on the Pod. The Job controller copies a loss to the Job, so that it is still known when the Pod is gone.

use proto::batch_v1::{Job, JobCondition, JobStatus};
use proto::core_v1::{PodCondition, PodStatus};

use crate::cause::{CauseType, Diagnosed, Diagnosis};
use crate::time::Instant;
use crate::{condition, text};

pub const CONDITION: &str = "raftsman.io/UnsentData";
/// The data is still being delivered. Also a reason in a Job's `status.waiting`.
pub const DRAINING: &str = crate::why::reason::DRAINING_CONNECTIONS;
pub const LOST: &str = crate::why::reason::DATA_LOST;
/// The agent did not see how the connection ended.
pub const UNCONFIRMED: &str = crate::why::reason::DELIVERY_UNCONFIRMED;
/// Bytes of a Job's encoded condition.
pub const ENCODED_MAX: usize = 672;

const MESSAGE_MAX: usize = 480;
/// Precedes the number of Pods at the end of a Job's message.
const PODS: &str = "; affected Pods: ";

pub(super) const DRAINING_STEP: &str =
    "The Pod ends when the peer has the data, or after 60 s without progress. Check that the peer is reading.";
pub(super) const LOST_STEP: &str = "Check what the peer has received, and send the data again. To make the Job fail in \
    this case, have the program wait for the peer's reply before it exits.";

/// What the Pod is still delivering.
pub fn draining(status: &PodStatus) -> Option<&PodCondition> {
    condition::find(&status.conditions, CONDITION).filter(|unsent| unsent.reason == DRAINING)
}

/// What the Pod has lost, or may have.
pub fn of_pod(status: &PodStatus) -> Option<&PodCondition> {
    condition::find(&status.conditions, CONDITION).filter(|unsent| [LOST, UNCONFIRMED].contains(&&*unsent.reason))
}

/// What the Job's Pods have lost, or may have.
pub fn of_job(job: &Job) -> Option<&JobCondition> {
    condition::find(&job.status.as_ref()?.conditions, CONDITION)
}

/// Adds a Pod's loss to its Job. The message describes the latest Pod, but a possible loss never hides a certain one.
pub fn record(status: &mut JobStatus, pod: &str, loss: &PodCondition, now: Instant) {
    let (mut reason, mut message) = (&loss.reason, text::line(&format!("Pod {pod}: {}", loss.message), MESSAGE_MAX));
    let known = condition::find(&status.conditions, CONDITION);
    let before = known.map_or(0, |known| known.diagnosis().count(CauseType::AffectedPods).unwrap_or(1));
    if let Some(known) = known {
        if known.reason == LOST && loss.reason != LOST {
            let earlier = known.message.strip_suffix(&format!("{PODS}{before}")).unwrap_or(&known.message);
            (reason, message) = (&known.reason, earlier.to_owned());
        }
        message += &format!("{PODS}{}", before.saturating_add(1));
    }
    let why = Diagnosis::new(message, CauseType::AffectedPods.counted(before.saturating_add(1)));
    let updated = condition::diagnosed(CONDITION, true, reason, &why, now);
    condition::set(&mut status.conditions, updated, now);
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    const NOW: Instant = Instant::UNIX_EPOCH;

    fn job_after(losses: &[(&str, &str)], end: &str) -> Job {
        let mut status = JobStatus::default();
        for (number, (reason, message)) in losses.iter().enumerate() {
            let loss = PodCondition { reason: reason.to_string(), message: message.to_string(), ..Default::default() };
            record(&mut status, &format!("p{number}"), &loss, NOW);
        }
        status.conditions.push(condition::job(end, true, "BackoffLimitExceeded", "it failed", NOW));
        Job { status: Some(status), ..Job::default() }
    }

    #[test]
    fn a_complete_job_names_its_latest_certain_loss_and_counts_the_pods() {
        let job = job_after(&[(UNCONFIRMED, "a"), (LOST, "b"), (UNCONFIRMED, "c")], "Complete");
        let why = crate::why::of(&job, NOW);
        assert_eq!((&*why.reason, &*why.line, &*why.next_step), (LOST, "Pod p1: b; affected Pods: 3", LOST_STEP));
    }

    #[test]
    fn a_failure_comes_before_the_loss() {
        let why = crate::why::of(&job_after(&[(LOST, "a")], "Failed"), NOW);
        assert_eq!((&*why.reason, &*why.line), ("BackoffLimitExceeded", "it failed; Pod p0: a"));
    }

    #[test]
    fn the_longest_condition_fits_into_a_record() {
        let job = job_after(&[(UNCONFIRMED, "ä".repeat(9000).as_str()); 11], "Complete");
        assert!(of_job(&job).unwrap().encoded_len() + 32 <= ENCODED_MAX);
    }
}
