//! Why a queued Job has no quota, as far as the Job itself tells. The API server adds its position when it is asked.

use proto::batch_v1::{Job, JobCondition, JobEviction, JobQueueStatus};

use super::{Cause, RESUBMIT, reason};
use crate::condition::QUOTA_RESERVED;
use crate::meta::Object;
use crate::{condition, queue};

const KEEPS_PLACE: &str = "The Job keeps its place.";

/// The condition `QuotaReserved`, if it is false.
fn refusal(job: &Job) -> Option<&JobCondition> {
    condition::find(&job.status.as_ref()?.conditions, QUOTA_RESERVED).filter(|it| it.status == "False")
}

/// A Job that waits for nothing but its queue.
pub(super) fn held(job: &Job) -> Option<Cause> {
    let place = queue::of_job(job)?;
    if let Some(eviction) = place.eviction.as_ref().filter(|_| place.admission.is_some()) {
        return Some(stopping(place, eviction));
    }
    let refusal = refusal(job).map(|it| (it.reason.as_str(), it.message.as_str()));
    let (reason, message) = refusal.unwrap_or((reason::PENDING_EVALUATION, ""));
    Some(waiting(job, place, reason, message))
}

fn stopping(place: &JobQueueStatus, eviction: &JobEviction) -> Cause {
    Cause::new(
        &eviction.reason,
        format!("is being {} in the queue {}: {}", verb(eviction), place.name, eviction.message),
        "When its Pods have stopped, it waits in the queue again. This does not count towards its backoffLimit.",
    )
}

fn verb(eviction: &JobEviction) -> &'static str {
    if eviction.reason == reason::PREEMPTED { "preempted" } else { "evicted" }
}

/// Words a reason and message of the queue controller.
pub(super) fn waiting(job: &Job, place: &JobQueueStatus, reason: &str, message: &str) -> Cause {
    let mut line = match (reason, message) {
        (reason::WAITING_FOR_QUOTA, _) => format!("waits for quota in the queue {}", place.name),
        (_, "") => format!("waits in the queue {}", place.name),
        (_, message) => format!("waits in the queue {}: {}", place.name, message.trim_end_matches('.')),
    };
    if let Some(eviction) = &place.eviction {
        let times =
            if place.evictions > 1 { format!(" ({} evictions so far)", place.evictions) } else { String::new() };
        line += &format!("; it was {}{times}: {}", verb(eviction), eviction.message);
    }
    Cause::new(reason, line, next_step(job, &place.name, reason, message))
}

fn next_step(job: &Job, queue: &str, reason: &str, message: &str) -> String {
    let (name, namespace) = (job.name(), job.namespace());
    let show = format!("`raftsman queue show {queue} -n {namespace}`");
    let relabel = format!("`kubectl label job {name} -n {namespace} --overwrite {}=QUEUE`", queue::QUEUE_LABEL);
    match reason {
        reason::WAITING_FOR_QUOTA => format!("It starts when its turn comes and enough quota is free. See {show}."),
        reason::WAITING_FOR_PREEMPTED => "It starts when the Pods of the preempted Jobs have stopped.".to_owned(),
        reason::EXCEEDS_MAX_QUOTA => format!(
            "Lower its parallelism, or lower its requests {RESUBMIT}, or have an administrator raise the quota; see \
             {show}. It blocks no other Job."
        ),
        reason::NO_MATCHING_FLAVOR => format!(
            "Have an administrator add the resource or a matching flavor to the queue (see {show}), or move the Job to \
             another queue: {relabel}. It blocks no other Job."
        ),
        reason::QUEUE_STOPPED => format!(
            "The queue is held. An administrator can resume it: `raftsman queue resume {queue} -n {namespace}`. \
             {KEEPS_PLACE}"
        ),
        reason::MISCONFIGURED if message.contains("ResourceFlavor") => format!(
            "Have an administrator create the ResourceFlavor, or correct its name in the ClusterQueue; see {show}. \
             {KEEPS_PLACE}"
        ),
        reason::MISCONFIGURED if message.contains("namespace") && message.contains("elector") => format!(
            "Have an administrator extend the ClusterQueue's namespaceSelector to {namespace} ({{}} selects all), or \
             move the Job to another queue: {relabel}."
        ),
        reason::MISCONFIGURED => format!(
            "Have an administrator create or repair the queue (see `raftsman queue create --help`); the Job keeps its place. Or \
             move it to one that `raftsman queue list -n {namespace}` shows: {relabel}."
        ),
        reason::INADMISSIBLE => "It asks for quota when it has Pods to run. Check its parallelism.".to_owned(),
        _ => "If this lasts, check that the controllers run: `raftsman status`.".to_owned(),
    }
}
