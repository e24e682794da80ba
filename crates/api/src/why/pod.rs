//! What one Pod contributes to the status of its Job: why it waits and how it failed.

use chrono::TimeDelta;
use proto::batch_v1::JobFailure;
use proto::core_v1::{Container, ContainerStateTerminated, ContainerStatus, PodCondition, PodSpec, PodStatus};

use super::{REASON_MAX, failure, files, reason, unsent_data, verdict};
use crate::cause::{self, Cause, CauseType, Diagnosed, Diagnosis};
use crate::quantity::Quantity;
use crate::resources::is_sidecar;
use crate::time::{self, Instant};
use crate::{checkpoint, condition, job_gang, text};

/// Replaces the scheduler's message for a Pod whose node is chosen, mostly by preemption.
const NOMINATED: &str = "the scheduler has chosen a node, and is making room there";
/// Bytes of `status.waiting.message`.
pub const WAIT_MESSAGE_MAX: usize = 512;
/// How long a Pod may meet an obstacle before its Job reports that. Most pass by themselves.
pub const OBSTACLE_GRACE: TimeDelta = TimeDelta::seconds(2);
/// The same for an ordinary step, such as an image pull.
const STEP_GRACE: TimeDelta = TimeDelta::seconds(10);

/// Why a Pod does not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    pub reason: String,
    pub why: Diagnosis,
    /// How long it must last to be worth reporting.
    pub grace: TimeDelta,
}

impl Pending {
    pub fn obstacle(reason: &str, why: impl Into<Diagnosis>) -> Pending {
        let why = why.into().reworded(|message| text::line(message, WAIT_MESSAGE_MAX));
        Pending { reason: text::line(reason, REASON_MAX), why, grace: OBSTACLE_GRACE }
    }

    fn step(reason: &str, why: impl Into<Diagnosis>) -> Pending {
        Pending { grace: STEP_GRACE, ..Pending::obstacle(reason, why) }
    }
}

/// [`Pending`] without its causes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    pub reason: String,
    pub message: String,
    pub grace: TimeDelta,
}

impl Wait {
    pub fn obstacle(reason: &str, message: &str) -> Wait {
        Pending::obstacle(reason, message).into()
    }
}

impl From<Pending> for Wait {
    fn from(Pending { reason, why, grace }: Pending) -> Wait {
        Wait { reason, message: why.message, grace }
    }
}

/// How a Pod has failed.
#[derive(Clone, Debug, PartialEq)]
pub struct Failure {
    /// Only the fields that describe the cause are set, and the time at which its container exited.
    pub cause: JobFailure,
    /// The container has been restarted since, or is a sidecar. So this may not be why the Pod ends.
    pub is_past: bool,
}

/// [`pending`] without its causes.
pub fn wait(spec: &PodSpec, status: &PodStatus) -> Option<(Wait, Option<Instant>)> {
    pending(spec, status).map(|(pending, since)| (pending.into(), since))
}

/// Why a Pod that has not ended does not run, and since when. Without a time, it has waited since its creation.
pub fn pending(spec: &PodSpec, status: &PodStatus) -> Option<(Pending, Option<Instant>)> {
    let scheduled = condition::find(&status.conditions, "PodScheduled");
    if spec.node_name.is_empty() {
        let gates: Vec<&str> = spec.scheduling_gates.iter().map(|gate| gate.name.as_str()).collect();
        let refusal = scheduled.filter(|it| it.status == "False" && it.reason != reason::SCHEDULING_GATED);
        let wait = match (refusal.map(as_unschedulable), spec.scheduler_name.as_str()) {
            _ if !gates.is_empty() => Pending::obstacle(reason::SCHEDULING_GATED, gates.join(", ")),
            (Some(why), _) if !status.nominated_node_name.is_empty() && !why.has(CauseType::Reservation) => {
                Pending::obstacle(reason::UNSCHEDULABLE, Diagnosis::new(NOMINATED, CauseType::Nominated))
            }
            (Some(why), _) => Pending::obstacle(reason::UNSCHEDULABLE, why),
            (None, "" | "default-scheduler") => Pending::step(reason::NOT_SCHEDULED, ""),
            (None, scheduler) => Pending::obstacle(reason::OTHER_SCHEDULER, scheduler),
        };
        return Some((wait, None));
    }
    let bound = scheduled.and_then(|scheduled| time::opt(&scheduled.last_transition_time));
    if status.container_statuses.is_empty() {
        let why = || Diagnosis::new(&spec.node_name, CauseType::Node.named(&spec.node_name));
        return (status.phase != "Running").then(|| (Pending::step(reason::NOT_STARTED, why()), bound));
    }
    if let Some(held) = unsent_data::draining(status).or_else(|| files::storing(status)) {
        return Some((Pending::obstacle(&held.reason, held.diagnosis()), time::opt(&held.last_transition_time)));
    }
    let sandbox = condition::find(&status.conditions, "PodReadyToStartContainers");
    if let Some(sandbox) = sandbox.filter(|it| !it.reason.is_empty()) {
        return Some((Pending::obstacle(&sandbox.reason, sandbox.diagnosis()), bound));
    }
    if let Some(wait) = containers(status).find_map(|container| obstacle(spec, container)) {
        return Some((wait, bound));
    }
    let is_running = containers(status).any(|it| it.state.as_ref().is_some_and(|state| state.running.is_some()));
    let next = containers(status).find(|it| it.state.as_ref().is_some_and(|state| state.waiting.is_some()));
    let next = next.filter(|_| !is_running)?;
    let last_exit = containers(status).filter_map(|container| time::opt(&ended(container)?.finished_at)).max();
    Some((Pending::step(reason::CONTAINER_CREATING, format!("image {:?}", next.image)), last_exit.or(bound)))
}

/// Another scheduler may give another reason.
fn as_unschedulable(refusal: &PodCondition) -> Diagnosis {
    match refusal.reason.as_str() {
        reason::UNSCHEDULABLE => refusal.diagnosis(),
        _ => PodCondition { reason: reason::UNSCHEDULABLE.to_owned(), ..refusal.clone() }.diagnosis(),
    }
}

/// What has kept a container from starting.
fn obstacle(spec: &PodSpec, container: &ContainerStatus) -> Option<Pending> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    let message = waiting.message.as_str();
    Some(match waiting.reason.as_str() {
        reason::CONTAINER_CREATING | reason::POD_INITIALIZING | "" => return None,
        // These two alternate, and the second repeats the message of the first.
        reason::IMAGE_PULL_ERROR | reason::IMAGE_PULL => {
            let problem = message.split_once("ErrImagePull: ").map_or(message, |(_, problem)| problem);
            let cause = CauseType::ImageUnavailable.named(&container.image);
            let mut why = Diagnosis::new(format!("{:?}: {problem}", container.image), cause);
            let implied = [CauseType::ImageUnavailable, CauseType::Other].map(CauseType::word);
            why.causes.extend(waiting.causes.iter().filter(|cause| !implied.contains(&&*cause.r#type)).cloned());
            Pending::obstacle(reason::IMAGE_PULL, why)
        }
        reason::CRASH_LOOP => {
            // With restartPolicy Always, a container that has succeeded is restarted too.
            Pending::obstacle(
                reason::CRASH_LOOP,
                failure::describe(&of_container(spec, container, previous(container)?)),
            )
        }
        reason::WAITING_FOR_RANK_0 => Pending::step(reason::WAITING_FOR_RANK_0, waiting.diagnosis()),
        reason => Pending::obstacle(reason, waiting.diagnosis()),
    })
}

/// How a Pod has failed, if it has. `interrupted`: it was deleted before it had finished.
///
/// The Pod's own reason comes first: a container that is killed at a deadline or by an eviction exits with 137 too.
pub fn failure(spec: &PodSpec, status: &PodStatus, interrupted: bool) -> Option<Failure> {
    let of_pod = |reason: &str, message: &str, causes: Vec<Cause>| {
        let (reason, message) = (text::line(reason, REASON_MAX), text::line(message, failure::MESSAGE_MAX));
        Some(Failure { cause: JobFailure { reason, message, causes, ..JobFailure::default() }, is_past: false })
    };
    if let Some(cause) = files::checkpoint_incident(status).filter(|it| it.reason == checkpoint::CONTINUED) {
        return Some(Failure { cause, is_past: false });
    }
    match status.reason.as_str() {
        "" => {}
        // Its message repeats that of a container, which may end with log text.
        reason::VOLUME_SYNC_FAILED if spec.containers.iter().chain(&spec.init_containers).any(falls_back_to_logs) => {
            return of_pod(&status.reason, "", Vec::new());
        }
        reason::DEADLINE_EXCEEDED => {
            return of_pod(&status.reason, &status.message, vec![CauseType::PodDeadline.into()]);
        }
        reason => return of_pod(reason, &status.message, stored(&status.diagnosis())),
    }
    if interrupted {
        let Some(disruption) = condition::find(&status.conditions, "DisruptionTarget").filter(|it| it.status == "True")
        else {
            return of_pod(reason::DELETED, "", Vec::new());
        };
        if disruption.reason == crate::requeue::RUN_TIME_LIMIT {
            return of_pod(reason::DEADLINE_EXCEEDED, "", vec![CauseType::JobDeadline.into()]);
        }
        if disruption.reason == crate::drain::EVICTION {
            return of_pod(reason::EVICTED, "its node was drained", Vec::new());
        }
        // The scheduler has the same reason for stopping an incomplete gang.
        let (message, causes) = (disruption.message.clone(), disruption.causes.clone());
        let evicted = JobFailure { reason: reason::EVICTED.to_owned(), message, causes, ..JobFailure::default() };
        let why = if disruption.reason == job_gang::PREEMPTED { evicted.diagnosis() } else { Diagnosis::default() };
        return of_pod(reason::EVICTED, &disruption.message, stored(&why));
    }
    let exits = containers(status).filter_map(|container| {
        let exit = ended(container).or_else(|| previous(container)).filter(|exit| is_failure(exit))?;
        let runs = container.state.as_ref().is_some_and(|state| state.running.is_some());
        Some((container, exit, runs || is_sidecar_of(spec, container)))
    });
    let (container, exit, is_past) = exits
        .min_by_key(|(_, exit, is_past)| (*is_past, exit.reason != reason::OOM_KILLED, time::opt(&exit.finished_at)))?;
    Some(Failure { cause: of_container(spec, container, exit), is_past })
}

/// Each way in which the Pod's containers have failed by themselves, also before a restart. `interrupted`: it was deleted.
pub fn incidents(spec: &PodSpec, status: &PodStatus, interrupted: bool) -> Vec<JobFailure> {
    // `None` while a main container runs.
    let ends = status.container_statuses.iter().map(|container| time::opt(&ended(container)?.finished_at));
    let end = ends.collect::<Option<Vec<Instant>>>().and_then(|ends| ends.into_iter().max());
    let mut all = Vec::from_iter(files::checkpoint_incident(status));
    let is_continued = all.iter().any(|it| it.reason == checkpoint::CONTINUED);
    for container in containers(status) {
        let was_told_to_stop =
            interrupted || is_continued || !status.reason.is_empty() || is_sidecar_of(spec, container);
        let is_own = |exit: &&ContainerStateTerminated| {
            let is_early = end.is_none_or(|end| time::opt(&exit.finished_at).is_some_and(|at| at < end));
            let is_crash = exit.reason == reason::ERROR && ![137, 143].contains(&exit.exit_code) && is_early;
            !was_told_to_stop || is_crash || exit.reason == reason::OOM_KILLED || !exit.failed_check.is_empty()
        };
        // The status has only the last two exits.
        let oom_kill = container.ended_runs.filter(|runs| runs.oom_kills > 0).map(|_| ContainerStateTerminated {
            exit_code: 137,
            reason: reason::OOM_KILLED.to_owned(),
            ..ContainerStateTerminated::default()
        });
        let exits = [ended(container).filter(is_own), previous(container), oom_kill.as_ref()];
        for exit in exits.into_iter().flatten().filter(|exit| is_failure(exit)) {
            let incident = of_container(spec, container, exit);
            if !all.iter().any(|known| failure::is_same(known, &incident)) {
                all.push(incident);
            }
        }
    }
    all
}

fn is_sidecar_of(spec: &PodSpec, container: &ContainerStatus) -> bool {
    spec.init_containers.iter().any(|init| init.name == container.name && is_sidecar(init))
}

fn of_container(spec: &PodSpec, status: &ContainerStatus, exit: &ContainerStateTerminated) -> JobFailure {
    let init = spec.init_containers.iter().find(|container| container.name == status.name);
    let container = init.or_else(|| spec.containers.iter().find(|container| container.name == status.name));
    let reason = match exit.reason.as_str() {
        "" | "Completed" | reason::ERROR if !exit.failed_check.is_empty() => reason::UNHEALTHY,
        "" => reason::ERROR,
        reason => reason,
    };
    let why = match reason {
        reason::UNHEALTHY => {
            let message = match exit.failed_check.as_str() {
                reason::LIVENESS_PROBE => Some("its liveness probe failed"),
                reason::STARTUP_PROBE => Some("its startup probe failed"),
                reason::POST_START_HOOK => Some("its postStart hook failed"),
                _ => None,
            };
            message.map(|message| Diagnosis::new(message, CauseType::FailedCheck.named(&exit.failed_check)))
        }
        reason::OOM_KILLED => {
            let limit = container.and_then(|container| container.resources.as_ref()?.limits.get("memory"));
            limit.map(|limit| {
                let bytes = Quantity::try_from(limit).map_or(0, |limit| limit.value());
                Diagnosis::new(format!("limit {}", limit.string), CauseType::MemoryLimit.counted(bytes))
            })
        }
        // For the Pod's own deadline, the Pod has that reason too.
        reason::DEADLINE_EXCEEDED => Some(Diagnosis::new("", CauseType::JobDeadline)),
        // The container never ran, so it has no log.
        reason::START_ERROR => Some(exit.diagnosis()),
        _ if container.is_none_or(falls_back_to_logs) => None,
        _ => exit.message.trim_end().lines().next_back().map(Diagnosis::from),
    };
    let has_causes =
        [reason::UNHEALTHY, reason::OOM_KILLED, reason::START_ERROR, reason::DEADLINE_EXCEEDED].contains(&reason);
    let why = why.unwrap_or_default();
    JobFailure {
        reason: text::line(reason, REASON_MAX),
        container: text::line(&status.name, REASON_MAX),
        init: init.is_some(),
        exit_code: Some(exit.exit_code),
        last_time: exit.finished_at,
        message: text::line(&why.message, failure::MESSAGE_MAX),
        causes: if has_causes { stored(&why) } else { cause::bounded(&exit.causes, verdict::CAUSES_MAX) },
        ..JobFailure::default()
    }
}

/// A Job has many groups, so each has less room than other messages.
fn stored(why: &Diagnosis) -> Vec<Cause> {
    cause::bounded(&why.stored(), verdict::CAUSES_MAX)
}

fn falls_back_to_logs(container: &Container) -> bool {
    container.termination_message_policy == "FallbackToLogsOnError"
}

/// A container that the node has stopped can exit with 0. Its reason tells.
fn is_failure(exit: &ContainerStateTerminated) -> bool {
    exit.exit_code != 0 || !matches!(exit.reason.as_str(), "" | "Completed") || !exit.failed_check.is_empty()
}

pub(super) fn containers(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    status.init_container_statuses.iter().chain(&status.container_statuses)
}

pub(super) fn ended(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    container.state.as_ref()?.terminated.as_ref()
}

pub(super) fn previous(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    container.last_state.as_ref()?.terminated.as_ref()
}
