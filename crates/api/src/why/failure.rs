//! The groups of `status.failures`: how they are kept, worded and remedied.

use std::cmp::Reverse;

use proto::batch_v1::{Job, JobCondition, JobFailure};

use super::{Cause, command, describe_pods, pod_spec, reason, waiting};
use crate::job_state::JobState;
use crate::meta::Object;
use crate::silence::NODE_LOST;
use crate::time;

/// Groups in `status.failures`, apart from the one with the reason `Other`.
pub const GROUPS_MAX: usize = 8;
/// Bytes of a group's message.
pub const MESSAGE_MAX: usize = 256;

/// Linux's signals from 1, which x86-64 and aarch64 number alike.
const SIGNALS: &str = "SIGHUP SIGINT SIGQUIT SIGILL SIGTRAP SIGABRT SIGBUS SIGFPE SIGKILL SIGUSR1 SIGSEGV SIGUSR2 SIGPIPE \
    SIGALRM SIGTERM SIGSTKFLT SIGCHLD SIGCONT SIGSTOP SIGTSTP SIGTTIN SIGTTOU SIGURG SIGXCPU SIGXFSZ SIGVTALRM SIGPROF \
    SIGWINCH SIGIO SIGPWR SIGSYS";

/// The signal that an exit code of 128 + N stands for.
pub fn signal_name(exit_code: i32) -> Option<&'static str> {
    SIGNALS.split(' ').nth(usize::try_from(exit_code.checked_sub(129)?).ok()?)
}

/// Adds failed Pods to their group. If a new group has no room, the smallest one moves into `Other`, so the latest cause
/// is always there and the Pods still add up.
pub fn record(groups: &mut Vec<JobFailure>, new: JobFailure) {
    let is_same = |group: &&mut JobFailure| {
        (&group.reason, &group.container, group.exit_code, group.ignored)
            == (&new.reason, &new.container, new.exit_code, new.ignored)
    };
    if let Some(group) = groups.iter_mut().find(is_same) {
        let pods = group.pods.saturating_add(new.pods);
        let messages_differ = group.messages_differ || group.message != new.message;
        if time::opt(&new.last_time) >= time::opt(&group.last_time) {
            *group = new;
        }
        (group.pods, group.messages_differ) = (pods, messages_differ);
        return;
    }
    // More than one moves if another writer has filled the list. One group too many would make every later status invalid.
    while new.reason != reason::OTHER
        && let Some(at) = smallest_if_full(groups)
    {
        let JobFailure { pods, last_pod, last_node, last_time, .. } = groups.remove(at);
        let other = JobFailure { reason: reason::OTHER.to_owned(), ..JobFailure::default() };
        record(groups, JobFailure { pods, last_pod, last_node, last_time, ..other });
    }
    groups.push(new);
}

/// The position of the group that must make room for a new one.
fn smallest_if_full(groups: &[JobFailure]) -> Option<usize> {
    let named = || groups.iter().enumerate().filter(|(_, group)| group.reason != reason::OTHER);
    let (at, _) = named().min_by_key(|(_, group)| (group.pods, time::opt(&group.last_time)))?;
    (named().count() >= GROUPS_MAX).then_some(at)
}

/// The Pods were stopped because the Job had failed, so they do not explain why it did.
pub(super) fn is_consequence(failure: &JobFailure) -> bool {
    failure.reason == reason::STOPPED || (failure.reason == reason::DEADLINE_EXCEEDED && failure.message.is_empty())
}

/// The Job's groups, the most relevant first.
pub(super) fn ranked(job: &Job) -> Vec<&JobFailure> {
    let mut groups: Vec<&JobFailure> = job.status.iter().flat_map(|status| &status.failures).collect();
    groups.sort_by_key(|group| rank(job, group));
    groups
}

/// The condition that says why the Job fails. A record has only Failed, and a Job that still stops its Pods only FailureTarget.
pub(super) fn failing_condition(job: &Job) -> Option<&JobCondition> {
    let status = job.status.as_ref()?;
    JobState::Failed.condition(status).or_else(|| JobState::Failing.condition(status))
}

pub(super) fn rank(job: &Job, group: &JobFailure) -> impl Ord + use<> {
    let policy = failing_condition(job).filter(|condition| condition.reason == "PodFailurePolicy");
    let fails_job = policy.is_some_and(|policy| {
        let has_code = |code| policy.message.contains(&format!(" exit code {code} "));
        group.exit_code.is_some_and(has_code) || policy.message.contains(&format!("/{} ", group.last_pod))
    });
    let is_vague = (group.reason == reason::STOPPED, group.reason == reason::OTHER, group.ignored);
    (!fails_job, is_vague, Reverse((group.pods, time::opt(&group.last_time))))
}

/// The number of the Job's Pods that have ended.
pub(super) fn total(job: &Job) -> i32 {
    let Some(status) = &job.status else { return 0 };
    let grouped = status.failures.iter().map(|group| group.pods).fold(0, i32::saturating_add);
    grouped.max(status.failed).saturating_add(status.succeeded)
}

/// A failure in a few words, such as `exit 139 (SIGSEGV)`.
pub fn describe(failure: &JobFailure) -> String {
    let (what, separator) = match failure.reason.as_str() {
        reason::ERROR | "Completed" => (exit(failure.exit_code), ", "),
        reason::OOM_KILLED => ("out of memory (OOMKilled)".to_owned(), ", "),
        reason::START_ERROR => ("the command could not start".to_owned(), ": "),
        reason::EVICTED => ("evicted".to_owned(), ": "),
        reason::DELETED => ("deleted before it finished".to_owned(), ": "),
        reason::STOPPED => ("stopped because the Job failed".to_owned(), ": "),
        reason::OTHER => ("other causes".to_owned(), ": "),
        reason::DEADLINE_EXCEEDED if failure.message.is_empty() => return "stopped at the Job's deadline".to_owned(),
        reason::DEADLINE_EXCEEDED => return "exceeded the Pod's deadline (activeDeadlineSeconds)".to_owned(),
        "Unhealthy" => ("stopped after a failed probe or postStart hook".to_owned(), ": "),
        other => (other.to_owned(), ": "),
    };
    let init = if failure.init { format!("init container {}: ", failure.container) } else { String::new() };
    match failure.message.as_str() {
        "" => format!("{init}{what}"),
        message if failure.messages_differ => format!("{init}{what} (most recently: {message})"),
        message => format!("{init}{what}{separator}{message}"),
    }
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

pub(super) fn cause(job: &Job, group: &JobFailure, line: String) -> Cause {
    Cause::new(&group.reason, line, next_step(job, group))
}

/// A sentence that says how to remove the cause.
pub(super) fn next_step(job: &Job, group: &JobFailure) -> String {
    let container = if group.init { format!(" -c {}", group.container) } else { String::new() };
    let logs = format!("`raftsman job logs {}{container} -n {}`", job.name(), job.namespace());
    let node = if group.last_node.is_empty() { "NODE" } else { &group.last_node };
    let tolerate = "To keep such failures from counting, add a podFailurePolicy rule that ignores DisruptionTarget.";
    match (group.reason.as_str(), group.exit_code.and_then(signal_name)) {
        (reason::OOM_KILLED, _) if group.message.is_empty() => {
            "Set resources.requests.memory to what the program needs, so that the node reserves it.".to_owned()
        }
        (reason::OOM_KILLED, _) => format!(
            "Raise resources.limits.memory of container {} (`--memory` for `job run`), or make it use less memory.",
            group.container
        ),
        (reason::START_ERROR, _) => {
            "Correct the container's command: it must exist in the image and be executable.".to_owned()
        }
        (reason::DEADLINE_EXCEEDED, _) if group.message.is_empty() => {
            format!("Raise spec.activeDeadlineSeconds (`--timeout` for `job run`), or see where it hung: {logs}.")
        }
        (reason::DEADLINE_EXCEEDED, _) => {
            format!("Raise activeDeadlineSeconds in the Pod template, or see where it hung: {logs}.")
        }
        ("StartDeadlineExceeded", _) => waiting::container_step(job, &group.message),
        (reason::EVICTED, _) if group.message.to_lowercase().contains("preempt") => {
            format!("A Pod of higher priority needed the node. Give the Job a higher priorityClassName. {tolerate}")
        }
        (reason::EVICTED, _) if group.message.contains("limit") => {
            "Raise the storage limit that the message names, or write less data.".to_owned()
        }
        (reason::EVICTED, _) => format!("See why the node evicted the Pod: `kubectl describe node {node}`. {tolerate}"),
        (NODE_LOST | reason::NODE_UNREACHABLE | "NodeShutdown" | "ContainerStatusUnknown" | "Unknown", _) => {
            format!("Check the node and its agent: `kubectl describe node {node}`. {tolerate}")
        }
        (reason::DELETED, _) => {
            format!("A deleted Pod counts as failed. To stop Pods without that, use {}.", command(job, "suspend"))
        }
        (reason::STOPPED, _) => String::new(),
        ("Unhealthy", _) => format!("Check the container's probes and hooks, and read its logs: {logs}."),
        (reason::ERROR, Some("SIGKILL" | "SIGTERM")) => format!(
            "Find what sent the signal: the program itself, a failed probe, or a process on the node. See {} and {logs}.",
            describe_pods(job)
        ),
        (reason::ERROR, Some(_)) => format!("The program crashed or was signaled. Read its logs: {logs}."),
        (reason::ERROR, None) if matches!(group.exit_code, Some(126 | 127)) => format!(
            "A shell exits with 127 if a command is not found, and with 126 if it is not executable. See which: {logs}."
        ),
        (reason::ERROR | reason::OTHER, None) => format!("Read the logs and fix the cause: {logs}."),
        _ => format!("See the events of the Pods: {}.", describe_pods(job)),
    }
}
