//! Whether a Job waits for something that only a person can change. Alerts, the lists of CronJobs and all clients that wait
//! for a Job share this rule.

use proto::batch_v1::Job;
use proto::core_v1::ContainerStateWaiting;

use super::{REASON_MAX, STEP_MAX, TEXT_MAX, reason, waiting};
use crate::cause::{CauseType, Diagnosed};
use crate::job_state::JobState;
use crate::meta::Object;
use crate::time::{self, Instant};
use crate::{condition, relocation, text, why};

/// With one of these, some nodes are only busy.
const BUSY: [CauseType; 6] = [
    CauseType::Insufficient,
    CauseType::TooManyPods,
    CauseType::PortsInUse,
    CauseType::PodAffinity,
    CauseType::ReservedForOthers,
    CauseType::Nominated,
];

/// What a client that waits for a Job tells its user. The texts contain no control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Notice {
    pub reason: String,
    /// It has no count of Pods, so it stays the same while other Pods come and go.
    pub line: String,
    /// With commands in backticks.
    pub next_step: String,
}

/// Why some or all Pods of the Job cannot start, if that will not pass by itself.
pub fn notice(job: &Job) -> Option<Notice> {
    affects_any_pod_since(job)?;
    let found = match JobState::of(job) {
        JobState::Running => waiting::reported(job, job.status.as_ref()?.waiting.as_ref()?, None),
        _ => waiting::not_started(job),
    };
    Some(Notice {
        reason: text::line(&found.reason, REASON_MAX),
        line: text::line(&found.line, TEXT_MAX),
        next_step: text::line(&found.next_step, STEP_MAX),
    })
}

/// Whether a node has tried to start the container, and has failed. A reason of a later release does not count.
pub fn is_failed_start(container: &ContainerStateWaiting) -> bool {
    reason::ALL.contains(&&*container.reason) && !reason::of(&container.reason).passes_by_itself
}

/// Whether the Job may still move the Pod of this container to another node. Until its status reports the wait, that is undecided.
pub fn may_move(job: &Job, container: &ContainerStateWaiting) -> bool {
    let reported = job.status.as_ref().and_then(|status| status.waiting.as_ref()).map(Diagnosed::diagnosis);
    let stays = reported.is_some_and(|wait| relocation::is_node_specific(&wait) && !wait.has(CauseType::Relocating));
    relocation::is_node_specific(&container.diagnosis()) && !stays
}

/// Since when no Pod of the Job can start, for a reason that will not pass by itself.
pub fn since(job: &Job, now: Instant) -> Option<Instant> {
    affects_any_pod_since(job).filter(|_| why::state(job, now) == JobState::Waiting)
}

/// Since when a Pod of the Job cannot store its files. It waits until somebody helps, also while other Pods run or the Job is
/// suspended.
pub fn storing_since(job: &Job) -> Option<Instant> {
    let is_open = matches!(JobState::of(job), JobState::Waiting | JobState::Running | JobState::Suspended);
    let waiting = job.status.as_ref()?.waiting.as_ref().filter(|waiting| waiting.reason == reason::STORING_FILES)?;
    time::opt(&waiting.since).filter(|_| is_open && waiting.diagnosis().has(CauseType::TransferRetrying))
}

fn affects_any_pod_since(job: &Job) -> Option<Instant> {
    let is_open = matches!(JobState::of(job), JobState::Waiting | JobState::Running);
    let status = job.status.as_ref().filter(|_| is_open)?;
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
        reason::FETCHING_FILES | reason::STORING_FILES => !why.has(CauseType::TransferRetrying),
        _ if relocation::is_node_specific(&why) => false,
        "" => true,
        other => reason::of(other).passes_by_itself,
    };
    // Each requeue replaces the Pods, but the obstacle stays the same.
    let requeued = condition::find(&status.conditions, condition::REQUEUED).filter(|_| reason != reason::FAILED_CREATE);
    time::opt(requeued.map_or(since, |first| &first.last_transition_time)).or(job.created_at()).filter(|_| !is_harmless)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A Job with three active Pods, of which `pods` wait.
    fn job(pods: i32, reason: &str, causes: Value) -> Job {
        let waiting =
            json!({"pods": pods, "reason": reason, "message": "m", "causes": causes, "since": "2027-01-01T00:00:00Z"});
        let job = json!({"metadata": {"name": "j"}, "spec": {}, "status": {"active": 3, "waiting": waiting}});
        proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value
    }

    fn container(reason: &str, cause: CauseType) -> ContainerStateWaiting {
        ContainerStateWaiting { reason: reason.to_owned(), causes: vec![cause.into()], ..Default::default() }
    }

    #[test]
    fn clients_learn_of_stuck_pods_while_others_run() {
        let causes = json!([{"type": "RegistryRateLimit", "name": "docker.io"}, {"type": "Node", "name": "n2"}]);
        let some = job(1, reason::IMAGE_PULL, causes.clone());
        let all = job(3, reason::IMAGE_PULL, causes);
        assert_eq!(since(&some, Instant::UNIX_EPOCH), None);
        assert!(since(&all, Instant::UNIX_EPOCH).is_some());
        assert_eq!(notice(&some), notice(&all));

        let notice = notice(&some).unwrap();
        assert!(notice.line.contains("node n2"), "{notice:?}");
        assert!(notice.next_step.contains("docker.io limits") && notice.next_step.contains("--registry-mirror"));
        assert!(!notice.next_step.contains("tag"), "{notice:?}");
    }

    #[test]
    fn a_wait_that_passes_needs_no_notice() {
        assert_eq!(notice(&job(3, reason::UNSCHEDULABLE, json!([{"type": "Insufficient"}]))), None);
        assert_eq!(notice(&job(3, reason::WAITING_FOR_RESOURCES, json!([{"type": "Other"}]))), None);
        assert!(notice(&job(3, reason::UNSCHEDULABLE, json!([{"type": "NodeUnhealthy"}]))).is_some());
        assert!(notice(&job(3, reason::WAITING_FOR_RESOURCES, json!([{"type": "NodeDisk"}]))).is_some());
    }

    #[test]
    fn a_pod_may_move_until_the_job_reports_that_it_stays() {
        let limited = container(reason::IMAGE_PULL, CauseType::RegistryRateLimit);
        let earlier_wait = job(3, reason::UNSCHEDULABLE, json!([{"type": "Insufficient"}]));
        let moving = job(3, reason::IMAGE_PULL, json!([{"type": "RegistryRateLimit"}, {"type": "Relocating"}]));
        let staying = job(3, reason::IMAGE_PULL, json!([{"type": "RegistryRateLimit"}]));
        let jobs = [Job::default(), earlier_wait, moving, staying];
        assert_eq!(jobs.map(|job| may_move(&job, &limited)), [true, true, true, false]);
        assert!(!may_move(&Job::default(), &container(reason::IMAGE_PULL, CauseType::Other)));
    }

    #[test]
    fn only_known_obstacles_are_failed_starts() {
        let reasons = ["ErrImagePull", "CreateContainerConfigError", "PodInitializing", "FetchingFiles", "Later", ""];
        let failed = reasons.map(|reason| is_failed_start(&container(reason, CauseType::Other)));
        assert_eq!(failed, [true, true, false, false, false, false]);
    }
}
