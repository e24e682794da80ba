//! Why a Job that has not finished makes no progress.

use proto::batch_v1::{Job, JobWaiting};

use super::remedy::{self, gang_size};
use super::{Finding, RESUBMIT, commands, files, lost_pod, pod_spec, queue, reason, running, unsent_data};
use crate::advice::Command;
use crate::cause::{CauseType, Diagnosed, Diagnosis};
use crate::dependency::{self, STATE_PARTIAL, STATE_WAITING};
use crate::files::{FETCHING, STORING};
use crate::job_state::{self, JobState};
use crate::meta::Object;
use crate::time::{self, Instant};
use crate::{condition, cron_slot, job_demand, placement, relocation};

/// What holds up a Job that Kubernetes calls Running.
pub(super) enum Obstacle<'a> {
    /// The Job controller has written it to `status.waiting`. The others can be read from the Job as it is.
    Reported(&'a JobWaiting),
    Suspended,
    Manager(&'a str),
    ZeroParallelism,
    BackOff(Instant),
    /// The Job replaces Pods only when they have terminated.
    TerminatingPods,
    /// Its remaining indexes depend on those of this Job.
    Indexes(&'a str),
    /// An admitted array has no quota for its next Pods.
    Quota,
}

impl<'a> Obstacle<'a> {
    pub(super) fn of(job: &'a Job, now: Instant) -> Option<Obstacle<'a>> {
        let (spec, status) = (job.spec.as_ref()?, job.status.as_ref());
        if let Some(waiting) = status.and_then(|status| status.waiting.as_ref()) {
            return Some(Obstacle::Reported(waiting));
        }
        if status.is_some_and(|status| status.active > 0) {
            return None;
        }
        if spec.suspend == Some(true) {
            return Some(Obstacle::Suspended);
        }
        if let Some(manager) = job_state::other_manager(spec) {
            return Some(Obstacle::Manager(manager));
        }
        if spec.parallelism == Some(0) {
            return Some(Obstacle::ZeroParallelism);
        }
        let status = status?;
        let until = status.back_off.and_then(|back_off| time::from_micro_time(&back_off.until?));
        if let Some(until) = until.filter(|until| now < *until) {
            return Some(Obstacle::BackOff(until));
        }
        if job_demand::held(job).is_some_and(|admission| admission.pending > 0) {
            return Some(Obstacle::Quota);
        }
        if status.terminating > Some(0) {
            return Some(Obstacle::TerminatingPods);
        }
        let partial = status.dependencies.iter().find(|known| known.state == STATE_PARTIAL);
        partial.map(|known| Obstacle::Indexes(&known.name))
    }

    /// `lead`: the most relevant failure of the Job's Pods.
    pub(super) fn finding(&self, job: &Job, lead: Option<Finding>) -> Finding {
        let (name, namespace) = (job.name(), job.namespace());
        match self {
            Obstacle::Reported(waiting) => {
                let (mut found, running) = (reported(job, waiting, lead), running(job));
                if running > 0 && waiting.pods > 0 {
                    found.line = format!("{} of {} Pods: {}", waiting.pods, running + waiting.pods, found.line);
                }
                // A gang must also fit as a whole.
                let is_gang =
                    waiting.reason == reason::UNSCHEDULABLE && running == 0 && remedy::gang_size(job).is_some();
                if remedy::is_creation(&waiting.diagnosis()) && !is_gang {
                    found.next_step += " The Job then continues by itself.";
                }
                found
            }
            Obstacle::Suspended => suspended(job),
            Obstacle::Manager(manager) => Finding::new(
                reason::MANAGED_EXTERNALLY,
                format!("waits for the controller {manager} (spec.managedBy)"),
                format!("Start that controller, or remove spec.managedBy {RESUBMIT}."),
            ),
            Obstacle::ZeroParallelism => Finding::new(
                reason::ZERO_PARALLELISM,
                "starts no Pods because its parallelism is 0",
                format!(
                    "Raise it: {}.",
                    Command::on("kubectl patch job", name, namespace).flag("-p", r#"{"spec":{"parallelism":1}}"#)
                ),
            ),
            Obstacle::Quota => queue::pending(job).unwrap_or_default(),
            Obstacle::BackOff(until) => back_off(job, Some(*until), lead),
            Obstacle::TerminatingPods => Finding::new(
                reason::PODS_TERMINATING,
                "waits for deleted Pods to terminate",
                format!("If they outlast their grace period, check their nodes.{}", commands::see_events(job)),
            ),
            Obstacle::Indexes(other) => Finding::new(
                reason::WAITING_FOR_DEPENDENCIES,
                format!("waits for more indexes of {other}"),
                follow(job, other),
            ),
        }
    }
}

pub(super) fn suspended(job: &Job) -> Finding {
    let condition = job.status.as_ref().and_then(|status| JobState::Suspended.condition(status));
    let line = condition.map_or("Job suspended", |condition| &condition.message);
    Finding::new("Suspended", line, format!("Resume it: {}.", commands::steer(job, "resume")))
}

/// A Job that waits for its dependencies, for a slot of its CronJob, or in its queue.
pub(super) fn not_started(job: &Job) -> Finding {
    let Some(status) = &job.status else { return Finding::default() };
    if job_state::status_word(job) == "Queued" {
        let partial = status.dependencies.iter().find(|known| known.state == STATE_PARTIAL);
        return match (parked(job).or_else(|| queue::held(job)).unwrap_or_default(), partial) {
            (cause, Some(on)) if cause.reason == reason::INADMISSIBLE => Obstacle::Indexes(&on.name).finding(job, None),
            (cause, _) => cause,
        };
    }
    let (line, namespace) = (job_state::waits_for(job, status), job.namespace());
    if let Some(held) = cron_slot::request(job).filter(|held| held.reason == crate::retry::WAITING_FOR_ATTEMPT) {
        return Finding::new(
            &held.reason,
            line,
            "It starts when that attempt has finished, or is deleted and has stopped.",
        );
    }
    let Some(awaited) = status.dependencies.iter().find(|known| known.state == STATE_WAITING) else {
        let step = format!(
            "It starts when a running Job of the CronJob finishes; see {}. To allow more at once, raise \
             maxConcurrentRuns: {}.",
            Command::within("raftsman job list", namespace),
            Command::on("kubectl edit cronjob", cron_slot::needed_from(job).unwrap_or_default(), namespace)
        );
        return Finding::new(reason::WAITING_FOR_SLOT, line, step);
    };
    let why = condition::find(&status.conditions, dependency::CONDITION).map(Diagnosed::diagnosis).unwrap_or_default();
    let command = |verb, name| commands::command(verb, namespace, (name, ""));
    let step = match (why.name(CauseType::DependencyMissing), why.name(CauseType::DependencyFailed)) {
        (Some(name), _) => suspended_upstream(job, &why).unwrap_or_else(|| format!(
            "Create the Job {name}, or correct spec.dependsOn if the name is misspelled. If it failed and was deleted, \
             run {}.",
            command("retry", name)
        )),
        (None, Some(name)) => format!(
            "Retry the failed dependency: {}. If it was blocked itself, {} names the Job to retry.",
            command("retry", name),
            command("why", name)
        ),
        (None, None) => follow(job, why.name(CauseType::AncestorRunning).unwrap_or(&awaited.name)),
    };
    Finding::new(reason::WAITING_FOR_DEPENDENCIES, line, step).because(&why)
}

/// The next step of a Job that waits for a run of a suspended CronJob.
fn suspended_upstream(job: &Job, why: &Diagnosis) -> Option<String> {
    let (cron_job, namespace) = (why.name(CauseType::DependencySuspended)?, job.namespace());
    let on = dependency::of(job).into_iter().find(|on| on.cron_job == cron_job)?;
    let at = time::rfc3339(crate::cron_run::time_in(&on.name)?);
    Some(format!(
        "Resume the CronJob {cron_job}: {}. If that drops this time, run it with {}.",
        Command::on("raftsman cron resume", cron_job, namespace),
        Command::backfill(cron_job, namespace, &at, &at)
    ))
}

/// A queued Job whose Pods cannot be created, placed or started.
fn parked(job: &Job) -> Option<Finding> {
    let parked = job_demand::parked(job).or(queue::refusal(job).filter(|it| it.reason == reason::UNSCHEDULABLE))?;
    Some(unstartable(job, &parked.reason, &parked.diagnosis()))
}

pub(super) fn unstartable(job: &Job, reason: &str, why: &Diagnosis) -> Finding {
    let mut found = obstructed(job, reason, why);
    let may_block = reason == reason::UNSCHEDULABLE && placement::lacks_usable_nodes(why);
    let unless = if may_block { ", unless the queue is strict" } else { "" };
    found.next_step += &format!(" Meanwhile it holds no quota of its queue and blocks no other Job{unless}.");
    found
}

fn follow(job: &Job, other: &str) -> String {
    format!("See what that Job is doing: {}.", commands::command("why", job.namespace(), (other, "")))
}

fn back_off(job: &Job, until: Option<Instant>, lead: Option<Finding>) -> Finding {
    let until = until.map(|until| format!(" until {}", time::rfc3339(until))).unwrap_or_default();
    let lead = lead.unwrap_or_else(|| Finding::new("", "a failure", read_logs(job)));
    let line = format!("waits to retry (back-off{until}) after {}", lead.line);
    Finding { reason: reason::BACK_OFF.to_owned(), line, ..lead }
}

fn read_logs(job: &Job) -> String {
    format!("Read the logs and fix the cause: {}.", commands::logs(job))
}

/// Words `status.waiting`.
pub(super) fn reported(job: &Job, waiting: &JobWaiting, lead: Option<Finding>) -> Finding {
    let why = waiting.diagnosis();
    if waiting.reason != reason::BACK_OFF {
        let mut found = obstructed(job, &waiting.reason, &why);
        if let Some(ranks) = why.count(CauseType::Rank0Awaited) {
            found.line += &format!("; {ranks} other rank(s) are prepared, and wait to start together");
        }
        return found;
    }
    let latest = why.has(CauseType::IndexBackOff).then(|| Finding::new("", &why.message, read_logs(job)));
    back_off(job, time::opt(&waiting.until), latest.or(lead))
}

fn obstructed(job: &Job, reason: &str, why: &Diagnosis) -> Finding {
    let (message, node) = (why.message.as_str(), why.name(CauseType::Node).unwrap_or_default());
    let agent = format!("Check that the agent on {node} runs and reaches a server: `raftsman node list`.");
    let (line, step) = match reason {
        reason::UNSCHEDULABLE => (unschedulable(job, message), remedy::placement(job, why)),
        reason::SCHEDULING_GATED => {
            (format!("waits for its scheduling gates to be removed: {message}"), remedy::gates(job))
        }
        reason::OTHER_SCHEDULER => (
            format!("waits for the scheduler {message} (schedulerName)"),
            format!("Start that scheduler, or remove schedulerName from the Pod template {RESUBMIT}."),
        ),
        reason::NOT_SCHEDULED => (
            "waits for the scheduler, which has not considered the Pod yet".to_owned(),
            "If this lasts, check that a scheduler runs: `raftsman status`.".to_owned(),
        ),
        reason::NODE_NOT_FOUND if pod_spec(job).is_some_and(|spec| spec.node_name.is_empty()) => (
            format!("waits for node {node}, which has been deleted"),
            format!("{} Their replacements need another node: see `raftsman node list`.", lost_pod::step(job, node)),
        ),
        reason::NODE_NOT_FOUND => (
            format!("waits for node {node}, which does not exist"),
            format!("Join that node, or correct nodeName in the Pod template {RESUBMIT}. See `raftsman node list`."),
        ),
        reason::NODE_UNREACHABLE => {
            (format!("waits for node {node}, which is unreachable"), format!("{agent} {}", lost_pod::step(job, node)))
        }
        reason::NOT_STARTED => (format!("waits for node {node} to start the Pod"), agent),
        reason::CONTAINER_CREATING => (
            format!("waits for its container to be created ({message})"),
            format!("A large image takes time to pull.{}", commands::see_events(job)),
        ),
        reason::FAILED_CREATE => (format!("cannot create Pods: {message}"), remedy::creation(job, why)),
        reason::IMAGE_PULL => (format!("cannot pull the image {message} (ImagePullBackOff)"), remedy::image()),
        reason::IMAGE_NEVER_PULL | reason::INVALID_IMAGE_NAME => {
            (format!("cannot get the image: {message}"), remedy::image())
        }
        reason::FAILED_MOUNT => (format!("cannot mount a volume: {message}"), remedy::container(job, why)),
        reason::FAILED_SANDBOX => (message.to_owned(), remedy::container(job, why)),
        reason::PODS_READY_TIMEOUT => timed_out(job, why),
        reason::WAITING_FOR_RESOURCES if !relocation::is_node_specific(why) => (
            format!("waits for room on its node: {message}"),
            "It starts when other Pods on that node have stopped, and any health check of the node passes.".to_owned(),
        ),
        reason::WAITING_FOR_RANK_0 => (
            "waits for the address of rank 0".to_owned(),
            format!("The ranks start when each has its node, its image and its files.{}", commands::see_events(job)),
        ),
        reason::CRASH_LOOP => (format!("waits to restart (CrashLoopBackOff) after {message}"), read_logs(job)),
        unsent_data::DRAINING => (
            format!("has exited, and waits for its data to be delivered: {message}"),
            unsent_data::DRAINING_STEP.to_owned(),
        ),
        FETCHING => (format!("waits for its node to fetch files: {message}"), files::transfer_step(job, why)),
        STORING => (files::storing_line(message), files::storing_step(job, why)),
        _ => (format!("cannot start a container: {message}"), remedy::container(job, why)),
    };
    let found = Finding::new(reason, line, step).because(why);
    // `timed_out` has worded the wait that it wraps.
    if relocation::is_node_specific(why) && reason != reason::PODS_READY_TIMEOUT {
        on_one_node(found, why)
    } else {
        found
    }
}

/// Adds the node, and its remedy, to a wait that another node might not have.
fn on_one_node(mut found: Finding, why: &Diagnosis) -> Finding {
    let node = why.name(CauseType::Node).map_or_else(|| "its node".to_owned(), |name| format!("node {name}"));
    found.line += &format!(", on {node}");
    if let Some(registry) = why.name(CauseType::RegistryRateLimit) {
        found.next_step = format!(
            "The registry {registry} limits the pulls of {node}. Sign in with imagePullSecrets, or start the agents with \
             --registry-mirror."
        );
    } else if let Some(registry) = why.name(CauseType::RegistryUnreachable) {
        found.next_step = format!(
            "Check that {node} reaches the registry {registry}, or start its agent with --registry-mirror. {}",
            found.next_step
        );
    } else if let Some(path) = why.name(CauseType::NodeDisk) {
        found.next_step = format!("Repair the disk that holds {path} on {node}; see `raftsman node list`.");
    }
    if why.has(CauseType::Relocating) {
        found.next_step = format!("The Pod will move to another node, which uses no retry. {}", found.next_step);
    }
    found
}

/// The line and next step of a queued Job whose Pods did not start in time.
fn timed_out(job: &Job, why: &Diagnosis) -> (String, String) {
    let reason = why.name(CauseType::Unstarted).filter(|it| *it != reason::PODS_READY_TIMEOUT).unwrap_or_default();
    let inner = why.clone().reworded(|text| text.strip_prefix(&format!("{reason}: ")).unwrap_or(text).to_owned());
    let cause = obstructed(job, reason, &inner);
    let until = job.status.as_ref().and_then(|status| time::opt(&status.waiting.as_ref()?.until));
    let again = until
        .filter(|_| !JobState::of(job).is_finished())
        .map(|at| format!(" It asks for quota again at {}.", time::rfc3339(at)));
    (format!("returned quota because Pods did not start: {}", cause.line), cause.next_step + &again.unwrap_or_default())
}

fn unschedulable(job: &Job, message: &str) -> String {
    match gang_size(job).filter(|_| running(job) == 0) {
        Some(pods) => format!("waits for nodes for its gang of {pods} Pods: {message}"),
        None => format!("waits for a node: {message}"),
    }
}
