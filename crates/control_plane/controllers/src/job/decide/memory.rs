//! `spec.memoryRetry`: a task that was OOM-killed runs again with more memory, which uses no retry.
//!
//! | Job | What grows |
//! |---|---|
//! | An array, or an unqueued Job with indexes | The killed index. In a queue it waits until the smaller tasks have finished |
//! | A gang, or a queued Job that is not an array | All Pods, which restart |
//! | Any other Job | All new Pods |
//!
//! The next size follows from the limit of the killed Pod, so seeing that Pod again never doubles it twice.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::cause::{CauseType, Diagnosed};
use api::indexes::{Indexes, is_indexed};
use api::job_memory::{self, Group, Policy};
use api::pod_end::EndReason;
use api::proto::batch_v1::{JobAdmission, JobSpec};
use api::proto::core_v1::PodSpec;
use api::quantity::Quantity;
use api::why::reason::{CONTINUED, OOM_KILLED, STALLED};
use api::{job_demand, job_gang, quota, resources};

use super::fate::Pods;
use super::gate::Gate;
use super::ledger::Ledger;
use super::turn::Turn;
use super::{Snapshot, policy, room};
use crate::cache::pod_view::PodView;

/// The size of the Pods that a reconcile may create.
pub(super) struct Resized {
    pub memory: Quantity,
    /// As [`room::template_spec`], with that memory.
    pub spec: PodSpec,
}

impl Resized {
    /// `None` for the template's own size.
    pub(super) fn to(turn: &Turn<'_>, memory: Quantity) -> Option<Resized> {
        let policy = Policy::of(turn.spec).filter(|policy| memory > policy.base)?;
        let mut spec = room::template_spec(turn)?.clone();
        policy.resize(&mut spec, memory);
        Some(Resized { memory, spec })
    }
}

/// The size with which the Pod's task runs again, if its container was OOM-killed below the maximum.
fn next_size(policy: Policy<'_>, pod: &PodView) -> Option<Quantity> {
    // The exit code of the kill may also have asked to continue from a checkpoint, and other containers may have hung without this one.
    pod.failure.as_ref().filter(|failure| [OOM_KILLED, CONTINUED, STALLED].contains(&failure.cause.reason.as_str()))?;
    let mut kills = pod.incidents.iter().filter(|incident| incident.reason == OOM_KILLED);
    let kill = kills.find(|kill| kill.container == policy.container)?;
    policy.after(kill.diagnosis().count(CauseType::MemoryLimit)?)
}

/// Marks the Pods whose tasks grow. They need not have ended, because the peers of a rank fail as soon as it is killed.
pub(super) fn attribute<'a>(snapshot: &'a Snapshot, spec: &JobSpec) -> Cow<'a, Snapshot> {
    let mut marked = Cow::Borrowed(snapshot);
    let Some(policy) = Policy::of(spec).filter(|_| super::decided_end(&snapshot.job).is_none()) else { return marked };
    for (position, pod) in snapshot.pods.iter().enumerate() {
        let was_stopped = pod.interrupted || pod.disruption.is_some();
        if pod.is_tracked() && !was_stopped && next_size(policy, pod).is_some() && !policy::covers(spec, pod) {
            Arc::make_mut(&mut marked.to_mut().pods[position]).attributed = Some(EndReason::Outgrown);
        }
    }
    marked
}

/// Stores the new sizes of the marked Pods' tasks.
pub(super) fn record(turn: &mut Turn<'_>) {
    let Some(policy) = Policy::of(turn.spec) else { return };
    let mut killed: BTreeMap<Quantity, Indexes> = BTreeMap::new();
    for pod in turn.snapshot.pods.iter().filter(|pod| pod.is_outgrown()) {
        if let Some(memory) = next_size(policy, pod) {
            killed.entry(memory).or_default().insert(pod.index.unwrap_or_default());
        }
    }
    let grows_whole = grows_whole(turn);
    for (memory, indexes) in killed {
        let before = turn.status.memory_sizes.clone();
        job_memory::raise(&mut turn.status.memory_sizes, Some(&indexes).filter(|_| !grows_whole), memory);
        if turn.status.memory_sizes != before {
            let tasks = if grows_whole { "The Job's Pods".to_owned() } else { format!("{} task(s)", indexes.len()) };
            turn.normal("MemoryRaised", &format!("{tasks} run again with {memory} of memory after an OOM kill"));
        }
    }
}

/// Whether the killed container has peers in its Pod. They may wait for it for ever, and their work is repeated anyway.
pub(super) fn has_other_containers(spec: &JobSpec) -> bool {
    spec.template.as_ref().and_then(|template| template.spec.as_ref()).is_some_and(|pod| pod.containers.len() > 1)
}

/// The Pods that must be stopped, so that their tasks can grow.
pub(super) fn to_stop<'a>(spec: &JobSpec, pods: &Pods<'a>) -> Vec<&'a PodView> {
    let must_stop =
        |pod: &&PodView| pod.is_outgrown() && !pod.is_terminal() && !pod.is_storing && has_other_containers(spec);
    pods.active.iter().copied().filter(must_stop).collect()
}

fn grows_whole(turn: &Turn<'_>) -> bool {
    let is_array = match turn.admission() {
        Some(admission) => admission.min_count > 0,
        None => job_demand::array_minimum(&turn.snapshot.job).is_some(),
    };
    !is_indexed(turn.spec) || job_gang::min_count(turn.spec).is_some() || (turn.status.queue.is_some() && !is_array)
}

/// Sets the size that the Job asks for. Keeps larger tasks from starting in a queue, and while a ResourceQuota is short.
pub(super) fn await_turn(turn: &mut Turn<'_>, gate: &mut Gate, pods: &Pods<'_>, all: &Ledger) {
    if turn.status.memory_sizes.is_empty() {
        return;
    }
    let Some(current) = job_demand::current_size(&turn.snapshot.job, &turn.status, &all.settled()) else { return };
    turn.resized = Resized::to(turn, current.memory);
    if turn.status.memory_sizes.iter().all(|size| size.all) {
        return;
    }
    let completions = turn.spec.completions.unwrap_or_default();
    let held_back = if turn.status.queue.is_some() {
        current.indexes.missing(completions)
    } else {
        let running = Indexes::from_iter(pods.active.iter().filter_map(|pod| pod.index));
        beyond_quota(turn, &all.settled().union(&running).union(&gate.shut).missing(completions))
    };
    gate.shut = gate.shut.union(&held_back);
}

/// Those of the `waiting` indexes for which a ResourceQuota has no room now. They must not take the slots of smaller tasks. The
/// smallest are not included, so that the Job reports the shortage, and learns of its end.
fn beyond_quota(turn: &Turn<'_>, waiting: &Indexes) -> Indexes {
    let quotas = &turn.snapshot.limits.quotas;
    let Some(policy) = Policy::of(turn.spec).filter(|_| !quotas.is_empty()) else { return Indexes::default() };
    let has_no_room = |group: &Group| {
        Resized::to(turn, group.memory).is_some_and(|resized| quota::check_pods(quotas, &resized.spec, 1).is_err())
    };
    let larger = policy.groups(&turn.status, waiting).into_iter().skip(1);
    larger.filter(has_no_room).fold(Indexes::default(), |all, group| all.union(&group.indexes))
}

/// Whether an array's admission is for larger Pods than it would start now, as when a dependency has opened further tasks.
pub(super) fn is_overcharged(turn: &Turn<'_>, admission: &JobAdmission) -> bool {
    let Some(spec) = room::pod_spec(turn).filter(|_| admission.min_count > 0 && !turn.status.memory_sizes.is_empty())
    else {
        return false;
    };
    let charged = admission.requests.get("memory").and_then(|charged| Quantity::try_from(charged).ok());
    charged > resources::pod_requests(spec).get("memory").copied()
}

/// Keeps the `due` Pods that have the size of the first, because a group is checked against the quotas as so many equal Pods. The
/// others follow in the next reconcile.
pub(super) fn keep_one_size(turn: &mut Turn<'_>, due: &mut Vec<Option<i32>>) {
    let Some(policy) = Policy::of(turn.spec).filter(|_| !turn.status.memory_sizes.is_empty()) else { return };
    let Some(first) = due.first().map(|index| index.unwrap_or_default()) else { return };
    let indexes = Indexes::from_iter(due.iter().map(|index| index.unwrap_or_default()));
    let groups = policy.groups(&turn.status, &indexes);
    if let Some(group) = groups.iter().find(|group| group.indexes.contains(first)) {
        due.retain(|index| group.indexes.contains(index.unwrap_or_default()));
        turn.resized = Resized::to(turn, group.memory);
    }
}

/// Gives a new Pod its size.
pub(super) fn stamp(turn: &Turn<'_>, pod: &mut PodSpec) {
    if let Some(resized) = &turn.resized
        && let Some(policy) = Policy::of(turn.spec)
    {
        policy.resize(pod, resized.memory);
    }
}
