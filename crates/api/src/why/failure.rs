//! The groups of `status.failures`: how they are kept, worded and remedied.

use std::cmp::Reverse;

use proto::batch_v1::{Job, JobCondition, JobFailure, JobStatus};

use super::{Finding, commands, files, pod_spec, reason, remedy, rootless};
use crate::advice::Command;
use crate::cause::{CauseType, Diagnosed};
use crate::checkpoint;
use crate::files::{COLLECT_FAILED, UNAVAILABLE};
use crate::job_changes::defaults;
use crate::job_state::JobState;
use crate::meta::Object;
use crate::relocation::NODE_UNHEALTHY;
use crate::resources::is_sidecar;
use crate::silence::NODE_LOST;
use crate::time;

/// Groups in `status.failures`, apart from the one with the reason `Other`.
pub const GROUPS_MAX: usize = 8;
/// Bytes of a group's message.
pub const MESSAGE_MAX: usize = 256;
/// The label of the Jobs of the Python executor.
pub const EXECUTOR_LABEL: &str = "python.raftsman.io/id";
/// The exit code of an executor's task that gives up on a call that was killed in its earlier Pods.
pub const EXIT_AFTER_KILL: i32 = 247;

/// Linux's signals from 1, which x86-64 and aarch64 number alike.
const SIGNALS: &str = "SIGHUP SIGINT SIGQUIT SIGILL SIGTRAP SIGABRT SIGBUS SIGFPE SIGKILL SIGUSR1 SIGSEGV SIGUSR2 SIGPIPE \
    SIGALRM SIGTERM SIGSTKFLT SIGCHLD SIGCONT SIGSTOP SIGTSTP SIGTTIN SIGTTOU SIGURG SIGXCPU SIGXFSZ SIGVTALRM SIGPROF \
    SIGWINCH SIGIO SIGPWR SIGSYS";

/// The signal that an exit code of 128 + N stands for.
pub fn signal_name(exit_code: i32) -> Option<&'static str> {
    SIGNALS.split(' ').nth(usize::try_from(exit_code.checked_sub(129)?).ok()?)
}

/// Turns [`EXIT_AFTER_KILL`] into an OOM kill, if OOM kills explain all continuations of the Job.
pub fn attribute_to_oom_kill(job: &Job, status: &JobStatus, cause: JobFailure) -> JobFailure {
    let has_given_up = job.label(EXECUTOR_LABEL).is_some()
        && cause.reason == reason::ERROR
        && cause.exit_code == Some(EXIT_AFTER_KILL);
    let continued = status.incidents.iter().find(|it| it.reason == checkpoint::CONTINUED);
    let kill = status.incidents.iter().find(|it| it.reason == reason::OOM_KILLED && it.container == cause.container);
    match kill.filter(|kill| has_given_up && continued.is_some_and(|it| it.pods <= kill.pods)).cloned() {
        Some(JobFailure { reason, message, causes, .. }) => JobFailure { reason, message, causes, ..cause },
        None => cause,
    }
}

/// Adds failed Pods to their group. If a new group has no room, the smallest one moves into `Other`, so the latest cause
/// is always there and the Pods still add up.
pub fn record(groups: &mut Vec<JobFailure>, new: JobFailure) {
    if let Some(group) = groups.iter_mut().find(|group| is_same(group, &new) && group.ignored == new.ignored) {
        let decisive_pods = group.decisive_pods.saturating_add(new.decisive_pods);
        let pods = group.pods.saturating_add(new.pods);
        let messages_differ = group.messages_differ || group.message != new.message;
        let order = |it: &JobFailure| (it.decisive_pods > 0, time::opt(&it.last_time));
        if order(&new) >= order(group) {
            *group = new;
        }
        (group.pods, group.decisive_pods, group.messages_differ) = (pods, decisive_pods, messages_differ);
        return;
    }
    // More than one moves if another writer has filled the list. One group too many would make every later status invalid.
    while new.reason != reason::OTHER
        && let Some(at) = smallest_if_full(groups)
    {
        let JobFailure { pods, decisive_pods, last_pod, last_node, last_time, .. } = groups.remove(at);
        let other = JobFailure { reason: reason::OTHER.to_owned(), ..JobFailure::default() };
        record(groups, JobFailure { pods, decisive_pods, last_pod, last_node, last_time, ..other });
    }
    groups.push(new);
}

/// On rootless nodes, the remedies for the failures that decided a Job's result.
pub fn rootless_hints(job: &Job) -> impl Iterator<Item = String> {
    let decisive = causes(job).enumerate().filter(|(rank, group)| *rank == 0 || group.decisive_pods > 0);
    decisive.filter_map(|(_, group)| Some(format!("Pod {}: {}", group.last_pod, rootless::remedy(group)?)))
}

/// Whether the two have the same reason, container and exit code, and need the same remedy on a rootless node.
pub fn is_same(one: &JobFailure, other: &JobFailure) -> bool {
    (&one.reason, &one.container, one.exit_code) == (&other.reason, &other.container, other.exit_code)
        && rootless::step_of(one) == rootless::step_of(other)
}

/// The position of the group that must make room for a new one.
fn smallest_if_full(groups: &[JobFailure]) -> Option<usize> {
    let named = || groups.iter().enumerate().filter(|(_, group)| group.reason != reason::OTHER);
    let (at, _) = named().min_by_key(|(_, group)| (group.decisive_pods, group.pods, time::opt(&group.last_time)))?;
    (named().count() >= GROUPS_MAX).then_some(at)
}

/// The Pods were stopped because the Job had failed, so they do not explain why it did.
pub fn is_consequence(failure: &JobFailure) -> bool {
    failure.reason == reason::STOPPED || is_at_job_deadline(failure)
}

fn is_at_job_deadline(failure: &JobFailure) -> bool {
    failure.reason == reason::DEADLINE_EXCEEDED && failure.diagnosis().has(CauseType::JobDeadline)
}

/// The Job's groups, the most relevant first.
pub(super) fn ranked(job: &Job) -> Vec<&JobFailure> {
    let mut groups: Vec<&JobFailure> = job.status.iter().flat_map(|status| &status.failures).collect();
    groups.sort_by_key(|group| rank(job, group));
    groups
}

/// The groups that can explain a failure, the most relevant first.
pub fn causes(job: &Job) -> impl Iterator<Item = &JobFailure> {
    ranked(job).into_iter().filter(|group| !is_consequence(group))
}

/// The condition that says why the Job fails. A record has only Failed, and a Job that still stops its Pods only FailureTarget.
pub(super) fn failing_condition(job: &Job) -> Option<&JobCondition> {
    let status = job.status.as_ref()?;
    JobState::Failed.condition(status).or_else(|| JobState::Failing.condition(status))
}

pub(super) fn rank(job: &Job, group: &JobFailure) -> impl Ord + use<> {
    let policy = failing_condition(job).filter(|condition| condition.reason == reason::POD_FAILURE_POLICY);
    let fails_job = policy.map(Diagnosed::diagnosis).is_some_and(|why| {
        group.exit_code.is_some_and(|code| why.count(CauseType::ExitCode) == Some(code.into()))
            || why.name(CauseType::Pod) == Some(&group.last_pod)
    });
    let is_vague = (group.reason == reason::STOPPED, group.reason == reason::OTHER, group.ignored);
    // If no group is marked, restarts have exceeded the limit, or an older controller has counted them. The latest did it.
    let is_limit = failing_condition(job).is_some_and(|condition| condition.reason == "BackoffLimitExceeded");
    let at = time::opt(&group.last_time);
    (!fails_job, is_vague, Reverse((group.decisive_pods, at.filter(|_| is_limit), group.pods, at)))
}

/// The number of the Job's Pods that have ended.
pub(super) fn total(job: &Job) -> i32 {
    let Some(status) = &job.status else { return 0 };
    let grouped = status.failures.iter().map(|group| group.pods).fold(0, i32::saturating_add);
    grouped.max(status.failed).saturating_add(status.succeeded)
}

/// A failure in a few words, such as `exit 139 (SIGSEGV)`.
pub fn describe(failure: &JobFailure) -> String {
    let init = if failure.init { format!("init container {}: ", failure.container) } else { String::new() };
    init + &without_container(failure)
}

fn without_container(failure: &JobFailure) -> String {
    let (what, separator) = match failure.reason.as_str() {
        reason::ERROR | "Completed" => (exit(failure.exit_code), ", "),
        reason::OOM_KILLED => ("out of memory (OOMKilled)".to_owned(), ", "),
        reason::START_ERROR => ("the command could not start".to_owned(), ": "),
        reason::EVICTED => ("evicted".to_owned(), ": "),
        reason::DELETED => ("deleted before it finished".to_owned(), ": "),
        reason::STOPPED => ("stopped because the Job failed".to_owned(), ": "),
        reason::OTHER => ("other causes".to_owned(), ": "),
        reason::RUN_DEADLINE_EXCEEDED => return "exceeded the task timeout (runDeadlineSeconds)".to_owned(),
        reason::STALLED => ("stalled".to_owned(), ": "),
        reason::DEADLINE_EXCEEDED if is_at_job_deadline(failure) => return "stopped at the Job's deadline".to_owned(),
        reason::DEADLINE_EXCEEDED => return "exceeded the Pod's deadline (activeDeadlineSeconds)".to_owned(),
        reason::UNHEALTHY if failure.diagnosis().has(CauseType::FailedCheck) => {
            ("stopped as unhealthy".to_owned(), ": ")
        }
        reason::UNHEALTHY => ("stopped after a failed probe or postStart hook".to_owned(), ": "),
        NODE_UNHEALTHY if !failure.message.is_empty() => return failure.message.clone(),
        reason::PREEMPTED => ("preempted".to_owned(), " "),
        UNAVAILABLE => (format!("could not get its files ({UNAVAILABLE})"), ": "),
        COLLECT_FAILED => (format!("could not store its results ({COLLECT_FAILED})"), ": "),
        checkpoint::CONTINUED => return "stored a checkpoint to be continued".to_owned(),
        reason::PAUSED_BY_RESTORE => return failure.message.clone(),
        checkpoint::BAD => ("may have had a bad checkpoint".to_owned(), ": "),
        checkpoint::NOT_CONTINUED => ("was not continued".to_owned(), ": "),
        checkpoint::FAILED => (format!("could not store its checkpoint ({})", checkpoint::FAILED), ": "),
        other => (other.to_owned(), ": "),
    };
    match failure.message.as_str() {
        "" => what,
        message if failure.messages_differ => format!("{what} (most recently: {message})"),
        message => format!("{what}{separator}{message}"),
    }
}

/// The memory limit of an OOM kill, in bytes.
pub(super) fn memory_limit(oom_kill: &impl Diagnosed) -> Option<i64> {
    oom_kill.diagnosis().count(CauseType::MemoryLimit).filter(|bytes| *bytes > 0)
}

pub(super) fn is_preemption(group: &JobFailure) -> bool {
    group.reason == reason::EVICTED && group.diagnosis().has(CauseType::Preemption)
}

fn exit(code: Option<i32>) -> String {
    match code.map(|code| (code, signal_name(code))) {
        Some((code, Some(signal))) => format!("exit {code} ({signal})"),
        Some((code, None)) => format!("exit {code}"),
        None => "failed".to_owned(),
    }
}

/// A group in one line, such as `37 of 40 Pods: exit 1`.
pub(super) fn summary(job: &Job, group: &JobFailure, total: i32) -> String {
    let total = total.max(group.pods);
    let count = if total > 1 { format!("{} of {total} Pods: ", group.pods) } else { String::new() };
    let is_ambiguous = pod_spec(job).is_some_and(|spec| spec.containers.len() > 1);
    let names_container = is_ambiguous && !group.init && !group.container.is_empty();
    let container = if names_container { format!("container {}: ", group.container) } else { String::new() };
    format!("{count}{container}{}", describe(group))
}

/// A group beside the leading one, or an incident, such as `sidecar proxy: exit 2 (3 Pods)`.
pub(super) fn note(job: &Job, group: &JobFailure) -> String {
    let mut init_containers = pod_spec(job).into_iter().flat_map(|spec| &spec.init_containers);
    let is_sidecar = init_containers.any(|init| init.name == group.container && is_sidecar(init));
    let container = match commands::container(job, group) {
        Some(name) if is_sidecar => format!("sidecar {name}: "),
        Some(name) => format!("container {name}: "),
        None => String::new(),
    };
    let unit = if group.reason == reason::PREEMPTED { "times" } else { "Pods" };
    let count = if group.pods > 1 { format!(" ({} {unit})", group.pods) } else { String::new() };
    format!("{container}{}{count}", without_container(group))
}

pub(super) fn finding(job: &Job, group: &JobFailure, line: String) -> Finding {
    Finding::new(&group.reason, line, next_step(job, group)).because(&group.diagnosis())
}

fn is_work_queue(job: &Job) -> bool {
    job.spec.as_ref().is_some_and(|spec| spec.completions.is_none() && spec.parallelism > Some(1))
}

/// Whether the deadline that stopped these Pods came from the Job's queue.
pub(super) fn is_at_queue_limit(job: &Job, group: &JobFailure) -> bool {
    if is_at_job_deadline(group) {
        return failing_condition(job).is_some_and(|it| it.diagnosis().has(CauseType::QueueRunLimit));
    }
    let limit = crate::queue::of_job(job).and_then(|queue| queue.admission.as_ref()?.run_seconds);
    let own = pod_spec(job).and_then(|pod| pod.active_deadline_seconds);
    limit.is_some_and(|limit| own.is_none_or(|own| limit < own))
}

/// Outside a queue, any podFailurePolicy lets the exit code of a Pod decide that is deleted without a disruption.
fn tolerate(job: &Job) -> String {
    let rule = "To keep such failures from counting, add a podFailurePolicy rule that ignores DisruptionTarget";
    let exit = ", and make the program exit with a non-zero code on SIGTERM";
    format!("{rule}{}.", if crate::queue::of_job(job).is_some() { "" } else { exit })
}

/// A sentence with a leading space. `job retry` cannot add the setting.
fn requeue(job: &Job) -> &'static str {
    match crate::requeue::limit(job) {
        None => " To survive node failures and drains, create new Jobs with --requeue (spec.requeueLimit).",
        Some(_) => "",
    }
}

/// A sentence that says how to remove the cause.
pub(super) fn next_step(job: &Job, group: &JobFailure) -> String {
    let (logs, why) = (commands::logs_of(job, group), group.diagnosis());
    let node = match group.last_node.as_str() {
        "" => Command::new("kubectl describe nodes"),
        node => Command::new("kubectl describe node").arg(node),
    };
    let mut incidents = job.status.iter().flat_map(|status| &status.incidents);
    if incidents.any(|incident| incident.reason == NODE_UNHEALTHY && incident.last_pod == group.last_pod) {
        return format!("Its node was unhealthy, so the program may not be at fault: see {node}.{}", requeue(job));
    }
    let tolerate = tolerate(job);
    match group.reason.as_str() {
        reason::OOM_KILLED if !why.has(CauseType::MemoryLimit) => {
            "Set resources.requests.memory to what the program needs, so that the node reserves it.".to_owned()
        }
        reason::OOM_KILLED if why.has(CauseType::MemoryUnavailable) => {
            "Have an administrator add a larger node or raise the quota, or make the task use less memory.".to_owned()
        }
        reason::OOM_KILLED if super::memory::covers(job, group) => {
            "Raise memoryRetry.max, or make the task use less memory.".to_owned()
        }
        reason::OOM_KILLED => {
            format!("Raise resources.limits.memory of container {}, or make it use less memory.", group.container)
        }
        reason::START_ERROR if why.has_any(&[CauseType::CommandNotFound, CauseType::CommandNotExecutable]) => {
            "Correct the container's command: it must exist in the image and be executable.".to_owned()
        }
        reason::START_ERROR => "Correct the cause that the message names.".to_owned(),
        reason::DEADLINE_EXCEEDED if is_at_queue_limit(job, group) => format!(
            "It reached its queue's run time limit. Set a longer limit of its own if the queue allows that, or see where it hung: {logs}."
        ),
        reason::DEADLINE_EXCEEDED if is_at_job_deadline(group) => {
            format!("Raise spec.activeDeadlineSeconds, or see where it hung: {logs}.")
        }
        reason::DEADLINE_EXCEEDED => {
            format!("Raise activeDeadlineSeconds in the Pod template, or see where it hung: {logs}.")
        }
        reason::RUN_DEADLINE_EXCEEDED => format!("See how far it got: {logs}."),
        reason::STALLED if why.has(CauseType::NoOutput) => format!(
            "It printed nothing at all, so it may only buffer its output. Make it flush, for example with stdbuf -oL. Logs: {logs}."
        ),
        reason::STALLED => format!("See where it hung: {logs}."),
        crate::deadline_signal::SIGNALED => format!("Give it more time, or let a retry resume its work: {logs}."),
        short if short.starts_with("OutOf") => {
            format!("Use nodeSelector, not nodeName, to wait for room. See {node}.")
        }
        UNAVAILABLE => files::unavailable_step(job, &why),
        COLLECT_FAILED => files::collect_step(job, &why),
        checkpoint::FAILED => files::checkpoint_step(job, &why),
        checkpoint::CONTINUED => String::new(),
        reason::START_DEADLINE_EXCEEDED => remedy::container(job, &why),
        reason::EVICTED if is_preemption(group) => {
            format!(
                "A Pod of higher priority needed the node. Give the Job a higher priorityClassName, or run it with \
                 --checkpoint DIR, so that it continues by itself. {tolerate}"
            )
        }
        reason::EVICTED if why.has(CauseType::StorageLimit) => {
            "Raise the storage limit that the message names, or write less data.".to_owned()
        }
        reason::EVICTED => format!("See why the node evicted the Pod: {node}. {tolerate}{}", requeue(job)),
        crate::requeue::LIMIT_EXCEEDED => {
            format!("Check whether the program brings its nodes down: {node}. A retry gets new requeues.")
        }
        NODE_LOST | reason::NODE_UNREACHABLE | "NodeShutdown" | "ContainerStatusUnknown" | "Unknown" => {
            format!("Check the node and its agent: {node}.{}", requeue(job))
        }
        // Suspending a work queue after its first success can complete it.
        reason::DELETED if JobState::of(job).is_finished() || is_work_queue(job) => {
            "A deleted Pod counts as failed.".to_owned()
        }
        reason::DELETED => {
            format!(
                "A deleted Pod counts as failed. To stop Pods without that, use {}.",
                commands::steer(job, "suspend")
            )
        }
        reason::STOPPED => String::new(),
        reason::UNHEALTHY => format!("Check the container's probes and hooks, and read its logs: {logs}."),
        _ => exit_step(job, group),
    }
}

/// How the container gets a larger `/dev/shm`.
fn shm_step(job: &Job, group: &JobFailure) -> &'static str {
    let mut containers = pod_spec(job).into_iter().flat_map(|pod| pod.containers.iter().chain(&pod.init_containers));
    let mount = containers.find(|container| container.name == group.container).and_then(defaults::shm_mount);
    if mount.is_some_and(|mount| mount.name != defaults::SHM_VOLUME) {
        "Check the size of the volume that is mounted there."
    } else if defaults::are_enabled(job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.metadata.as_ref())) {
        "It is as large as the memory limit, so set or raise --memory in the retry."
    } else {
        "For more than 64 MiB, create the Job again with an emptyDir of medium Memory there, which `job run --memory` adds."
    }
}

/// The remedy for a container that has exited by itself.
fn exit_step(job: &Job, group: &JobFailure) -> String {
    let logs = commands::logs_of(job, group);
    if let Some(remedy) = rootless::remedy(group) {
        return format!("{remedy} Read the logs: {logs}.");
    }
    let warning = job.spec.as_ref().and_then(|spec| spec.deadline_signal.as_ref());
    match (group.reason.as_str(), group.exit_code.and_then(signal_name)) {
        (reason::ERROR, Some(signal)) if warning.is_some_and(|it| it.signal == signal) => format!(
            "{signal} announces its time limit (--signal), and killed it. Handle the signal, and in a shell start the program \
             with exec. See how far it got: {logs}."
        ),
        (reason::ERROR, Some("SIGKILL" | "SIGTERM")) => format!(
            "Find what sent the signal: the program itself, a failed probe, or a process on the node. Read the logs: {logs}.{}",
            commands::see_events(job)
        ),
        (reason::ERROR, Some("SIGBUS")) => {
            format!("SIGBUS often means that /dev/shm is full. {} Read the logs: {logs}.", shm_step(job, group))
        }
        (reason::ERROR, Some(_)) => format!("The program crashed or was signaled. Read its logs: {logs}."),
        (reason::ERROR, None) if matches!(group.exit_code, Some(126 | 127)) => format!(
            "A shell exits with 127 if a command is not found, and with 126 if it is not executable. See which: {logs}."
        ),
        (reason::ERROR | reason::OTHER, None) => format!("Read the logs and fix the cause: {logs}."),
        _ => format!("Read the logs: {logs}.{}", commands::see_events(job)),
    }
}
