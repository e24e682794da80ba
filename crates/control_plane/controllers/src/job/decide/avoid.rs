//! Decides what the Job's new Pods avoid, and for how long. The scheduler decides whether other nodes could fit them.
//!
//! | The node | First attempts | Retries |
//! |---|---|---|
//! | has a failure | use it last | exclude it while `strict` |
//! | has three in a row, and another node works | exclude it until `avoidedUntil` | the same, and then while `strict` |
//!
//! Three bad inputs in a row look like a broken node, so the periods are short until the node has failed a later task too.

use std::time::Duration;

use api::avoidance::{self, DEVICES_MAX, STREAK, broken_devices, is_suspect, overlap};
use api::indexes::Indexes;
use api::job_state::JobState;
use api::proto::batch_v1::{JobAvoidance, JobNode, JobStatus};
use api::proto::core_v1::{AvoidedDevice, PodSpec};
use api::time::{self, Instant, to_time};
use api::{job_demand, job_gang};
use chrono::TimeDelta;

use super::backoff;
use super::blame;
use super::fate::{Ended, Pods};
use super::ledger::Ledger;
use super::slots::{self, Slots};
use super::turn::Turn;
use crate::cache::pod_view::PodView;

const PERIOD_MAX: Duration = Duration::from_secs(86_400);
/// How long all Pods avoid a node, by the number of earlier periods, if no task's input can be the cause.
const PERIODS: pacing::Backoff = pacing::Backoff::new(Duration::from_secs(600), PERIOD_MAX);
/// The same if a run of bad inputs can be.
const UNCONFIRMED_PERIODS: pacing::Backoff = pacing::Backoff::new(Duration::from_secs(60), PERIOD_MAX);
/// The same once the node has failed again after later tasks had worked elsewhere. It has had one period by then.
const CONFIRMED_PERIODS: pacing::Backoff = pacing::Backoff::new(Duration::from_secs(150), PERIOD_MAX);
/// How long a retry waits for another node.
const RETRY_WAIT: TimeDelta = TimeDelta::minutes(10);
/// The same for all retries together, if the Job is not queued and may just as well have a bug.
const UNPROVEN_WAIT: TimeDelta = TimeDelta::minutes(2);

/// Updates `status.avoidance`. `state` is what the Job would be without a queue.
pub(super) fn update(turn: &mut Turn<'_>, state: JobState, pods: &Pods<'_>, all: &Ledger) {
    blame::record(turn, pods);
    let Some(mut memory) = turn.status.avoidance.take() else { return };
    let (now, is_enabled) = (turn.snapshot.now, avoidance::is_enabled(turn.spec));
    // A task that fails by itself on a healthy node must not reopen the broken one.
    let is_used = |node: &JobNode| pods.active.iter().any(|pod| pod.node == node.name && blame::is_sound(pod));
    let works =
        |node: &JobNode| node.failures == 0 || (node.failures < STREAK && (all.succeeded() > 0 || is_used(node)));
    let count = |test: &dyn Fn(&JobNode) -> bool| memory.nodes.iter().filter(|node| test(node)).count();
    let (working, suspect, broken) = (count(&works), count(&is_suspect), count(&|node| node.failures >= STREAK));
    let is_local = |failing: usize| is_enabled && avoidance::is_local(failing, working);
    let common = count(&|node| node.common);
    let newly_failing = memory.nodes.iter().filter(|node| node.failures > 1 && node.expirations == 0);
    let latest_streak = newly_failing.filter_map(|node| time::opt(&node.last_failure_time)).max();
    for node in &mut memory.nodes {
        let has_alternative = working > 0 || has_working_device(node, pods, all);
        update_period(turn, node, has_alternative && is_local(broken), latest_streak);
    }
    let waits = state == JobState::Running && suspect > 0 && is_enabled && !runs_elsewhere(turn, &memory, pods, all);
    let ends = [time::opt(&memory.strict_until), Some(wait_end(turn)), unproven_end(turn, &memory, all)];
    let until = ends.into_iter().flatten().min().filter(|_| waits);
    until.into_iter().filter(|until| *until > now).for_each(|until| turn.look_at(until));
    memory.strict_until = until.map(to_time);
    let blamed = if common > 0 { common } else { suspect };
    memory.strict = is_local(blamed) && time::opt(&memory.strict_until).is_none_or(|until| until > now);
    memory.retrying = is_retrying(turn, pods, all);
    turn.status.avoidance = Some(memory);
}

/// Whether only some of the node's devices are broken, and the Job works on others.
fn has_working_device(node: &JobNode, pods: &Pods<'_>, all: &Ledger) -> bool {
    let broken = broken_devices(node);
    let uses_other =
        |pod: &&PodView| blame::is_sound(pod) && !pod.devices.is_empty() && !overlap(&pod.devices, &node.devices);
    !broken.is_empty() && (all.succeeded() > 0 || pods.active.iter().any(uses_other))
}

/// `latest_streak`: when a node that has had no period yet last failed twice in a row.
fn update_period(turn: &mut Turn<'_>, node: &mut JobNode, may_avoid: bool, latest_streak: Option<Instant>) {
    let now = turn.snapshot.now;
    let is_unconfirmed = !node.attempts.is_empty() && !node.confirmed;
    let periods = if is_unconfirmed {
        UNCONFIRMED_PERIODS
    } else if node.confirmed {
        CONFIRMED_PERIODS
    } else {
        PERIODS
    };
    let end = now + periods.delay(u32::try_from(node.expirations).unwrap_or_default());
    // A run of bad inputs is over if later tasks work, and has moved on if they fail elsewhere. Either is a reason to try again.
    let failed = time::opt(&node.last_failure_time);
    let is_doubtful = !node.attempts.is_empty()
        && node.expirations > 0
        && ((is_unconfirmed && node.worked_elsewhere) || latest_streak > failed);
    let early_end = failed.filter(|_| is_doubtful).map(|failed| failed + UNCONFIRMED_PERIODS.delay(0));
    let until = match time::opt(&node.avoided_until).map(|until| early_end.map_or(until, |early| early.min(until))) {
        _ if !may_avoid || node.failures < STREAK => None,
        Some(until) if until <= now => {
            (node.failures, node.expirations) = (STREAK - 1, node.expirations.saturating_add(1));
            None
        }
        // The clock may have been set back.
        Some(until) => Some(until.min(end)),
        None => {
            let place = avoidance::describe(&node.name, &broken_devices(node));
            let time = time::rfc3339(end);
            turn.warning("AvoidingNode", &format!("Pods keep failing on {place}. The Job avoids it until {time}"));
            Some(end)
        }
    };
    until.into_iter().for_each(|until| turn.look_at(until));
    node.avoided_until = until.map(to_time);
}

/// A wait that begins now leaves the retry half of the Job's remaining time.
fn wait_end(turn: &Turn<'_>) -> Instant {
    let (now, deadline) = (turn.snapshot.now, job_demand::deadline_with(&turn.snapshot.job, &turn.status));
    // Other queued Jobs wait in their queue, where no time limit runs.
    let deadline = deadline.filter(|_| turn.status.queue.is_none() || is_queued_array(turn));
    now + deadline.map_or(RETRY_WAIT, |deadline| RETRY_WAIT.min((deadline - now) / 2))
}

/// When the retries of an unqueued Job stop waiting, unless it has worked somewhere.
fn unproven_end(turn: &Turn<'_>, memory: &JobAvoidance, all: &Ledger) -> Option<Instant> {
    let failed = memory.nodes.iter().filter_map(|node| time::opt(&node.last_failure_time)).min()?;
    let end = failed.min(turn.snapshot.now) + UNPROVEN_WAIT;
    // The other ranks of a gang were stopped before they could fail.
    let is_telling = job_gang::min_count(turn.spec).is_none() || end < turn.snapshot.now;
    let has_worked = all.succeeded() > 0 || (is_telling && memory.nodes.iter().any(|node| node.failures == 0));
    (turn.status.queue.is_none() && !has_worked).then_some(end)
}

fn is_queued_array(turn: &Turn<'_>) -> bool {
    turn.admission().is_some_and(|admission| admission.min_count > 0)
}

fn has_independent_tasks(turn: &Turn<'_>) -> bool {
    turn.spec.backoff_limit_per_index.is_some() && job_gang::min_count(turn.spec).is_none()
}

/// Whether no retry waits, or the Job's own tasks will make room for it.
fn runs_elsewhere(turn: &mut Turn<'_>, memory: &JobAvoidance, pods: &Pods<'_>, all: &Ledger) -> bool {
    let has_common = memory.nodes.iter().any(|node| node.common);
    let suspects = || memory.nodes.iter().filter(|node| is_suspect(node) && node.common == has_common);
    let is_elsewhere = |pod: &PodView| blame::is_sound(pod) && suspects().all(|node| node.name != pod.node);
    let elsewhere = Vec::from_iter(pods.active.iter().filter(|pod| is_elsewhere(pod)));
    if elsewhere.len() >= slots::wanted(turn.spec, pods, all).max(1) {
        return true;
    }
    // The tasks may wait for each other after all, so a new one must start from time to time.
    let hours = if suspects().any(|node| node.failures >= STREAK || node.expirations > 0) { 24 } else { 1 };
    let latest = elsewhere.iter().filter_map(|pod| pod.started.or(pod.created)).max();
    let end = latest.map(|latest| time::later(latest, hours * 3600)).filter(|_| has_independent_tasks(turn));
    end.filter(|end| *end > turn.snapshot.now).inspect(|end| turn.look_at(*end)).is_some()
}

/// Whether the next Pod is a retry. A queue must know that before the Pod exists.
fn is_retrying(turn: &Turn<'_>, pods: &Pods<'_>, all: &Ledger) -> bool {
    if job_gang::min_count(turn.spec).is_some() || turn.status.queue.as_ref().is_some_and(|it| it.requeues > 0) {
        return true;
    }
    if !has_independent_tasks(turn) {
        return all.succeeded() == 0 || *all.back_off() != backoff::BackOff::default();
    }
    if turn.status.queue.is_none() {
        return false;
    }
    let is_due = |ended: &Ended<'_>| {
        let wait = backoff::of_index(ended.pod.index_failures.all().saturating_add(1), ended.at(), turn.snapshot.now);
        ended.failure().map_or(ended.pod.index_failures.all() > 0, |_| !is_queued_array(turn) || wait.is_none())
    };
    let (bound, unbound): (Vec<&PodView>, Vec<&PodView>) = pods.active.iter().partition(|pod| !pod.node.is_empty());
    let taken = all.settled().union(&bound.iter().filter_map(|pod| pod.index).collect());
    let open = taken.missing(turn.spec.completions.unwrap_or_default());
    unbound.iter().any(|pod| pod.index_failures.all() > 0)
        || pods.ended.iter().any(|ended| ended.pod.index.is_some_and(|index| open.contains(index)) && is_due(ended))
        || turn.status.index_failures.iter().any(|it| !Indexes::known(&it.indexes, i32::MAX).common(&open).is_empty())
}

/// Replaces the unbound Pods whose exclusions are out of date, because the spec of a Pod cannot change.
pub(super) fn adapt<'a>(turn: &mut Turn<'_>, pods: &Pods<'a>, slots: &mut Slots<'a>) {
    let job = &*turn.snapshot.job;
    let Some(stored) = job.status.as_ref().filter(|_| turn.status.avoidance.is_some()) else { return };
    let next = |status: &JobStatus| avoidance::next_nodes(job, status).unwrap_or_default();
    let (before, after) = (next(stored), next(&turn.status));
    let has_new_device = after.devices.iter().any(|device| !before.devices.contains(device));
    if has_new_device || avoidance::excluded(&after).any(|node| avoidance::excluded(&before).all(|known| known != node))
    {
        // The room for its grant may be on that node, so the array asks again.
        turn.array.iter_mut().for_each(|budget| budget.allowed = 0);
    }
    let [first, retry] =
        [false, true].map(|is_retry| avoidance::nodes(job, &turn.status, is_retry).unwrap_or_default());
    let is_outdated = |pod: &PodView| match pod.avoided_nodes.as_deref() {
        Some(own) if own.strict => {
            !retry.strict
                || own.broken != retry.broken
                || own.devices != retry.devices
                || own.suspect.iter().any(|node| !retry.suspect.contains(node))
        }
        Some(own) => own.broken != first.broken || own.devices != first.devices,
        None => !first.broken.is_empty() || !first.devices.is_empty(),
    };
    let mut surplus = Vec::from_iter(pods.active.iter().copied().filter(|pod| pod.node.is_empty() && is_outdated(pod)));
    surplus.retain(|pod| turn.may_write(pod));
    if !surplus.is_empty()
        && (has_new_device || after.broken.iter().any(|node| !before.broken.contains(node)))
        && turn.status.queue.is_none()
    {
        // The stored status stops their binds to that node. Writing them too could conflict with a bind, and delay it.
        turn.more();
    } else if slots.surplus.is_empty() && !surplus.is_empty() {
        // The scheduler takes the oldest next.
        surplus.sort_by_key(|pod| (pod.created, pod.index));
        *slots = Slots { surplus, missing: Vec::new() };
    }
}

/// Tells a new Pod what to avoid. `has_failed`: an earlier Pod of its index has failed.
pub(super) fn stamp(turn: &Turn<'_>, pod: &mut PodSpec, has_failed: bool) {
    // The template may be a copy of another Job's Pod.
    (pod.avoided_nodes, pod.avoided_devices) = (None, Vec::new());
    let Some(memory) = turn.status.avoidance.as_ref().filter(|_| avoidance::is_enabled(turn.spec)) else { return };
    let is_retry = has_failed || memory.retrying;
    pod.avoided_nodes = avoidance::nodes(&turn.snapshot.job, &turn.status, is_retry);
    let until = memory.strict.then(|| memory.strict_until.unwrap_or_else(|| to_time(wait_end(turn))));
    for node in &memory.nodes {
        let broken = broken_devices(node);
        for name in &node.devices {
            let is_broken = node.failures >= STREAK && (broken.is_empty() || broken.contains(name));
            let until = until.filter(|_| is_retry || is_broken);
            pod.avoided_devices.push(AvoidedDevice { node: node.name.clone(), name: name.clone(), until });
        }
    }
    // The scheduler leaves the Pod enough other devices, so a preference is enough.
    for node in &memory.shared {
        let device = |name: &String| AvoidedDevice { node: node.name.clone(), name: name.clone(), until: None };
        pod.avoided_devices.extend(node.devices.iter().map(device));
    }
    pod.avoided_devices.truncate(DEVICES_MAX);
}
