//! Why a queued Job has no quota, as far as the Job itself tells. The API server adds its position when it is asked.

use chrono::TimeDelta;
use proto::batch_v1::{Job, JobCondition, JobEviction, JobInterruption, JobQueueStatus};

use super::{Finding, RESUBMIT, commands, queue_text, reason};
use crate::advice::Command;
use crate::cause::{CauseType, Diagnosed, Diagnosis};
use crate::condition::QUOTA_RESERVED;
use crate::meta::Object;
use crate::{condition, duration, job_demand, job_gang, queue, time};

const KEEPS_PLACE: &str = "The Job keeps its place.";

/// The condition `QuotaReserved`, if it is false.
pub fn refusal(job: &Job) -> Option<&JobCondition> {
    condition::find(&job.status.as_ref()?.conditions, QUOTA_RESERVED).filter(|it| it.status == "False")
}

/// A Job that waits for nothing but its queue.
pub(super) fn held(job: &Job) -> Option<Finding> {
    let place = queue::of_job(job)?;
    if let Some(eviction) = place.eviction.as_ref().filter(|_| place.admission.is_some()) {
        return Some(stopping(place, eviction));
    }
    let refusal = refusal(job).map(|it| (it.reason.as_str(), it.diagnosis()));
    let (reason, why) = refusal.unwrap_or((reason::PENDING_EVALUATION, Diagnosis::default()));
    Some(waiting(job, place, reason, &why))
}

fn stopping(place: &JobQueueStatus, eviction: &JobEviction) -> Finding {
    Finding::new(
        &eviction.reason,
        format!("is being {} in the queue {}: {}", verb(eviction), place.name, eviction.message),
        "When its Pods have stopped, it waits in the queue again. This does not count towards its backoffLimit.",
    )
}

fn verb(eviction: &JobEviction) -> &'static str {
    if eviction.reason == reason::PREEMPTED { "preempted" } else { "evicted" }
}

/// Words a reason and message of the queue controller.
pub(super) fn waiting(job: &Job, place: &JobQueueStatus, reason: &str, why: &Diagnosis) -> Finding {
    let message = why.message.as_str();
    let mut line = match (reason, message) {
        (reason::WAITING_FOR_QUOTA, _) if why.has_any(&[CauseType::ReservedForOthers, CauseType::QuotaExceeded]) => {
            format!("waits for quota in the queue {}: {message}", place.name)
        }
        (reason::WAITING_FOR_QUOTA, _) => format!("waits for quota in the queue {}", place.name),
        (reason::WAITING_FOR_NODES, _) => {
            format!("waits for nodes in the queue {}: {}", place.name, message.trim_end_matches('.'))
        }
        (_, "") => format!("waits in the queue {}", place.name),
        (_, message) => format!("waits in the queue {}: {}", place.name, message.trim_end_matches('.')),
    };
    if let Some(hold) = place.hold.as_ref().filter(|hold| !hold.nodes.is_empty()) {
        let site = queue_text::site(&queue_text::flavors(&hold.flavors), &hold.nodes, hold.nodes.len());
        line += &format!("; room is {} for it {site}", if hold.preempting { "being freed" } else { "reserved" });
    }
    if let Some(eviction) = &place.eviction {
        let times =
            if place.evictions > 1 { format!(" ({} evictions so far)", place.evictions) } else { String::new() };
        line += &format!("; it was {}{times}: {}", verb(eviction), eviction.message);
    }
    let mut step = next_step(job, &place.name, reason, why);
    if [reason::WAITING_FOR_QUOTA, reason::WAITING_FOR_NODES].contains(&reason) && is_from_service_account(job) {
        step += " If a Job has submitted it and waits for it, that one may hold the room that this Job or an earlier one \
                 needs, and neither would end. Run such a driver in a queue of its own.";
    }
    Finding::new(reason, line, step).because(why)
}

fn is_from_service_account(job: &Job) -> bool {
    job.status.as_ref().is_some_and(|status| crate::names::is_service_account(&status.created_by))
}

fn next_step(job: &Job, queue: &str, reason: &str, why: &Diagnosis) -> String {
    let (name, namespace) = (job.name(), job.namespace());
    let show = Command::on("raftsman queue show", queue, namespace);
    let describe_quota = Command::within("kubectl describe quota", namespace);
    let relabel =
        Command::on("kubectl label job", name, namespace).flag("--overwrite", format!("{}=QUEUE", queue::QUEUE_LABEL));
    let is_requeued = job.status.as_ref().is_some_and(|status| condition::is_true(&status.conditions, "Requeued"));
    match reason {
        reason::WAITING_FOR_QUOTA | reason::WAITING_FOR_NODES if is_requeued => format!(
            "Its Pods did not start last time, so it preempts nothing and waits for free room; see {show}. Once that cause \
             is fixed, {} and then {} let it preempt again.", commands::steer(job, "suspend"), commands::steer(job, "resume")
        ),
        reason::WAITING_FOR_NODES if why.has(CauseType::UsedOutsideCohort) => format!(
            "The quota is free, but reclaims nodes only within its cohort. The Job starts when enough of those Pods have \
             ended; one with a higher PriorityClass preempts them. To prevent this, an administrator can put the queues that \
             share nodes in one cohort, and label the namespaces {}=true.{}",
            queue::REQUIRE_QUEUE, partial_start(job).unwrap_or_default()
        ),
        reason::WAITING_FOR_QUOTA | reason::WAITING_FOR_NODES if why.has(CauseType::ReservedForOthers) => format!(
            "It starts after the work that goes first. Except within a strict queue, a Job may pass if its time limit ends it \
             before that work can start. See {show}.{}",
            partial_start(job).unwrap_or_default()
        ),
        reason::WAITING_FOR_QUOTA if why.has(CauseType::QuotaExceeded) => format!(
            "It starts when its turn comes and other Pods of the namespace have ended, or when an administrator raises the \
             ResourceQuota. See {describe_quota}.{}", partial_start(job).unwrap_or_default()
        ),
        reason::WAITING_FOR_QUOTA => format!("It starts when its turn comes and enough quota is free. See {show}."),
        reason::WAITING_FOR_NODES => format!(
            "The quota is free. It starts when its turn comes and enough running Pods have ended; see {show}. To start it \
             sooner, add a node.{}", partial_start(job).unwrap_or_default()
        ),
        reason::WAITING_FOR_PREEMPTED if why.has(CauseType::NodeUnreachable) => {
            "Check that node's agent: `raftsman node list`. Otherwise its Pods are removed when their toleration expires, by \
             default after 5 minutes, unless `raftsman status` reports that eviction is paused.".to_owned()
        }
        reason::WAITING_FOR_PREEMPTED => "It starts when the Pods of the preempted Jobs have stopped.".to_owned(),
        reason::EXCEEDS_MAX_QUOTA if why.has(CauseType::QuotaExceeded) => format!(
            "Lower its minimum parallelism, or lower its requests {RESUBMIT}, or have an administrator raise the \
             ResourceQuota; see {describe_quota}. If that has scopes, another priority class or time limit may avoid it. \
             It blocks no other Job."
        ),
        reason::EXCEEDS_MAX_QUOTA => format!(
            "Lower its parallelism, or lower its requests {RESUBMIT}, or have an administrator raise the quota; see \
             {show}. It blocks no other Job."
        ),
        reason::NO_MATCHING_FLAVOR => format!(
            "Have an administrator add the resource or a matching flavor to the queue (see {show}), or move the Job to \
             another queue: {relabel}. It blocks no other Job."
        ),
        reason::QUEUE_STOPPED => format!(
            "The queue is held. An administrator can resume it: {}. {KEEPS_PLACE}",
            Command::on("raftsman queue resume", queue, namespace)
        ),
        reason::MISCONFIGURED if why.has(CauseType::FlavorMissing) => format!(
            "Have an administrator create the ResourceFlavor, or correct its name in the ClusterQueue; see {show}. \
             {KEEPS_PLACE}"
        ),
        reason::MISCONFIGURED if why.has(CauseType::NamespaceNotSelected) => format!(
            "Have an administrator extend the ClusterQueue's namespaceSelector to {namespace} ({{}} selects all), or \
             move the Job to another queue: {relabel}."
        ),
        reason::MISCONFIGURED => format!(
            "Have an administrator create or repair the queue (see `raftsman queue create --help`); the Job keeps its place. Or \
             move it to one that {} shows: {relabel}.",
            Command::within("raftsman queue list", namespace)
        ),
        reason::INADMISSIBLE => "It asks for quota when it has Pods to run. Check its parallelism.".to_owned(),
        _ => "If this lasts, check that the controllers run: `raftsman status`.".to_owned(),
    }
}

/// Advice for a Job that waits for room for several Pods although it is not a gang.
fn partial_start(job: &Job) -> Option<String> {
    let pods = job_demand::of(job)?.min_count;
    (pods > 1 && job_gang::min_count(job.spec.as_ref()?).is_none()).then(|| {
        let annotate = Command::on("kubectl annotate job", job.name(), job.namespace());
        let annotate = annotate.flag("--overwrite", format!("{}=1", queue::MIN_PARALLELISM));
        format!(" It needs room for {pods} Pods at once. If they need not run together: {annotate}.")
    })
}

/// An admitted array that would start more Pods.
pub(super) fn pending(job: &Job) -> Option<Finding> {
    let (queue, pods) = (&queue::of_job(job)?.name, job_demand::held(job).filter(|it| it.pending > 0)?.pending);
    let line = format!("waits in the queue {queue} for quota and nodes for another {}", queue_text::pods(pods));
    // Its status does not say which of the two it lacks.
    let step = next_step(job, queue, reason::WAITING_FOR_QUOTA, &Diagnosis::default())
        + " If the quota is free, a ResourceQuota is full or no node can take its Pods now: see `raftsman node list`.";
    Some(Finding::new(reason::WAITING_FOR_QUOTA, line, step))
}

/// What the queue does and has done to the Job, apart from its present cause.
pub(super) fn notes(job: &Job) -> Vec<String> {
    let Some(place) = queue::of_job(job) else { return Vec::new() };
    let limit = job_demand::held(job).and_then(|admission| {
        let subject = if admission.min_count > 0 { "each Pod" } else { "the Job" };
        Some(format!("the queue {} lets {subject} run for at most {}", place.name, human(admission.run_seconds?)))
    });
    let pending = pending(job).filter(|_| job.status.as_ref().is_some_and(|status| status.active > 0));
    let is_partial = usize::try_from(place.evictions).is_ok_and(|all| all > place.interruptions.len());
    let total = is_partial.then(|| format!("evictions so far: {}", place.evictions));
    [pending.map(|cause| cause.line), limit, total]
        .into_iter()
        .flatten()
        .chain(place.interruptions.iter().map(interruption))
        .collect()
}

fn interruption(it: &JobInterruption) -> String {
    let verb =
        if it.reason.starts_with("Preempt") { "preempted".to_owned() } else { format!("interrupted ({})", it.reason) };
    let at = time::opt(&it.time).map(time::rfc3339).unwrap_or_default();
    let pods = format!("{} {}", queue_text::pods(it.pods), queue_text::site(&[], &it.nodes, it.nodes.len()));
    format!("{verb} at {at}, losing {} after {}: {}", pods.trim_end(), human(it.run_seconds), it.message)
}

fn human(seconds: i64) -> String {
    duration::human(TimeDelta::try_seconds(seconds).unwrap_or_default())
}
