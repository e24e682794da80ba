//! Fails the tasks that have grown to a size that they cannot get. They would otherwise wait for ever.
//!
//! A LimitRange or a ResourceQuota decides at once. Nodes and queues get [`WAIT`], because an autoscaler or an administrator may
//! add room. The condition [`CONDITION`] has the start of that wait.

use api::cause::{CauseType, Diagnosed, Diagnosis};
use api::condition::{self, QUOTA_RESERVED};
use api::indexes::{Indexes, is_indexed};
use api::job_memory::{Group, Policy};
use api::proto::batch_v1::{JobCondition, JobFailure};
use api::proto::core_v1::PodSpec;
use api::time::{self, to_time};
use api::why::{failure, reason};
use api::{job_demand, job_gang, limit_range, quota, text};
use chrono::TimeDelta;

use super::ledger::Ledger;
use super::memory::Resized;
use super::turn::Turn;
use super::{room, verdict};
use crate::cache::pod_view::PodView;

const WAIT: TimeDelta = TimeDelta::minutes(5);
const CONDITION: &str = "raftsman.io/MemoryUnavailable";
const OOM_EXIT_CODE: i32 = 137;

pub(super) fn give_up(turn: &mut Turn<'_>, all: &mut Ledger) {
    let policy = Policy::of(turn.spec).filter(|_| turn.spec.suspend != Some(true));
    let Some(policy) = policy.filter(|_| !turn.status.memory_sizes.is_empty()) else { return end_wait(turn) };
    let mut without_room = Vec::new();
    for group in policy.groups(&turn.status, &unplaced(turn, all)) {
        let Some(resized) = Resized::to(turn, group.memory) else { continue };
        if let Some(why) = rejection(turn, &resized, &group) {
            fail(turn, all, policy, &group, &why);
        } else if let Some(why) = lack_of_room(turn, all, &group) {
            without_room.push((group, why));
        }
    }
    let Some((smallest, why)) = without_room.first() else { return end_wait(turn) };
    let message = format!("{} of memory is not available: {why}", smallest.memory);
    turn.set_condition(CONDITION, true, "SizeUnavailable", &text::line(&message, failure::MESSAGE_MAX));
    let now = turn.snapshot.now;
    let waiting = condition::find(&turn.status.conditions, CONDITION);
    let end = waiting.and_then(|waiting| time::opt(&waiting.last_transition_time)).unwrap_or(now) + WAIT;
    if now < end {
        return turn.look_at(end);
    }
    end_wait(turn);
    for (group, why) in &without_room {
        fail(turn, all, policy, group, why);
    }
}

fn end_wait(turn: &mut Turn<'_>) {
    turn.status.conditions.retain(|condition| condition.r#type != CONDITION);
}

/// The tasks that need a Pod, and have none on a node. A killed Pod is counted first.
fn unplaced(turn: &Turn<'_>, all: &Ledger) -> Indexes {
    let is_placed =
        |pod: &PodView| pod.is_tracked() && !pod.node.is_empty() && (!pod.is_terminal() || pod.is_outgrown());
    let placed = turn.snapshot.pods.iter().filter(|pod| is_placed(pod));
    let placed = Indexes::from_iter(placed.map(|pod| pod.index.filter(|_| is_indexed(turn.spec)).unwrap_or_default()));
    match turn.spec.completions.filter(|_| is_indexed(turn.spec)) {
        Some(completions) => {
            let skipped = Indexes::known(&turn.status.skipped_indexes, completions);
            all.settled().union(&skipped).union(&placed).missing(completions)
        }
        None if verdict::is_fulfilled(turn.spec, all) && !job_demand::has_lost_workers(&turn.status) => {
            Indexes::default()
        }
        None => placed.missing(1),
    }
}

/// Why the API server would reject such Pods even in an empty namespace. `None` if it would also reject them at the template's
/// size, as under a quota of zero Pods. They then wait like those of any Job.
fn rejection(turn: &Turn<'_>, resized: &Resized, group: &Group) -> Option<String> {
    let limits = &turn.snapshot.limits;
    let gang = job_gang::min_count(turn.spec).map(i64::from);
    let queued = job_demand::of(&turn.snapshot.job).map(|demand| i64::from(demand.min_count));
    let tasks = if is_indexed(turn.spec) { group.indexes.len() } else { i64::MAX };
    let together =
        usize::try_from(gang.or(queued.filter(|_| is_refused_by_quota(turn))).unwrap_or(1).min(tasks)).unwrap_or(1);
    let check = |spec: &PodSpec| {
        let violation = limit_range::check_pod(&limits.ranges, spec).err().map(|violation| violation.to_string());
        violation.or_else(|| quota::never_fit(&limits.quotas, spec, together))
    };
    check(&resized.spec).filter(|_| room::template_spec(turn).and_then(check).is_none())
}

/// Why the Job's queue does not admit it.
fn refusal<'t>(turn: &'t Turn<'_>) -> Option<&'t JobCondition> {
    condition::find(&turn.status.conditions, QUOTA_RESERVED).filter(|reserved| reserved.status == "False")
}

/// Whether a ResourceQuota is too small for the Pods that the Job's queue would admit together.
fn is_refused_by_quota(turn: &Turn<'_>) -> bool {
    refusal(turn).is_some_and(|refusal| refusal.diagnosis().has(CauseType::QuotaTooSmall))
}

/// Why the scheduler or the queue has no place for such Pods, however long they wait.
fn lack_of_room(turn: &Turn<'_>, all: &Ledger, group: &Group) -> Option<String> {
    const NO_NODE: &str = "no node is large enough";
    let is_member =
        |pod: &PodView| !is_indexed(turn.spec) || pod.index.is_some_and(|index| group.indexes.contains(index));
    let mut pending = turn.snapshot.pods.iter().filter(|pod| pod.is_tracked() && pod.node.is_empty() && is_member(pod));
    if pending.any(|pod| pod.wait.as_ref().is_some_and(|wait| is_too_large(&wait.why))) {
        return Some(NO_NODE.to_owned());
    }
    let refusal = refusal(turn)?.diagnosis();
    job_demand::current_size(&turn.snapshot.job, &turn.status, &all.settled())
        .filter(|asked| asked.memory == group.memory)?;
    if names_memory(&refusal, CauseType::QueueQuotaTooSmall) {
        return Some(refusal.message);
    }
    is_too_large(&refusal).then(|| NO_NODE.to_owned())
}

fn is_too_large(why: &Diagnosis) -> bool {
    why.has(CauseType::NeverFits) && names_memory(why, CauseType::Insufficient)
}

fn names_memory(why: &Diagnosis, kind: CauseType) -> bool {
    why.causes.iter().any(|cause| cause.r#type == kind.word() && cause.name == "memory")
}

/// Fails the group's indexes, or else the Job. A retry at the smaller size would only be killed again.
fn fail(turn: &mut Turn<'_>, all: &mut Ledger, policy: Policy<'_>, group: &Group, obstacle: &str) {
    let killed_at = policy.before(group.memory);
    let message = format!("limit {killed_at}, and it cannot get {}: {obstacle}", group.memory);
    let why =
        Diagnosis::new(text::line(&message, failure::MESSAGE_MAX), CauseType::MemoryLimit.counted(killed_at.value()));
    let why = why.with(CauseType::MemoryUnavailable.counted(group.memory.value()));
    let tasks = i32::try_from(group.indexes.len()).unwrap_or(i32::MAX);
    let last_kill = turn.status.incidents.iter().find(|incident| incident.reason == reason::OOM_KILLED);
    let cause = JobFailure {
        reason: reason::OOM_KILLED.to_owned(),
        container: policy.container.to_owned(),
        exit_code: Some(OOM_EXIT_CODE),
        message: why.message.clone(),
        messages_differ: false,
        causes: why.stored(),
        pods: tasks,
        decisive_pods: tasks,
        last_index: group.indexes.iter().next().filter(|_| is_indexed(turn.spec)),
        last_time: Some(to_time(turn.snapshot.now)),
        ..last_kill.cloned().unwrap_or_default()
    };
    turn.warning(reason::OOM_KILLED, &format!("{tasks} task(s) failed: {}", failure::describe(&cause)));
    failure::record(&mut turn.status.failures, cause);
    if all.lost().is_none() {
        turn.lacks_memory = Some(why.reworded(|message| format!("A task ran out of memory: {message}")));
        return;
    }
    all.lose(&group.indexes);
    turn.counted.lose(&group.indexes);
    // A Job that waits in its queue does not write its ledger.
    turn.counted.write(&mut turn.status);
}
