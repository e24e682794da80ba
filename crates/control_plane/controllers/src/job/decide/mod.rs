//! What to do about one Job: a pure function from what was observed to a Plan.
//!
//! ```text
//!                     Snapshot (Job, its Pods, the Jobs it waits for, now, seed)
//!                                          |
//!   finished? --> clean up      deleted? --> let the Pods go      managed by others? --> nothing
//!                                          |
//!                 belong: which Pods are the Job's        dependencies: may it start?
//!                                          |
//!       requeue, liveness, continuation: a node's failure and a queue's limit are not the Job's failure
//!                                          |
//!                    fate: what each Pod means for the Job (policy has the user's rules)
//!                                          |
//!                         ledger: what the Pods came to, counted and all
//!                                          |
//!            verdict: fails? done? --> state: Waiting, Suspended, Running, Failing, Succeeding
//!                                          |
//!                admission: a queued Job takes, keeps or returns its quota
//!                                          |
//!        slots: which Pods are too many, which are missing (backoff: not yet; gang: all or none)
//!                                          |
//!      scale: count ended Pods, create, release or delete Pods, then write the status: one group
//! ```
//!
//! **Counting in one Commit.** A Pod carries the finalizer `batch.kubernetes.io/job-tracking` until it is counted. One group
//! takes the finalizer away and raises `status.succeeded` or `status.failed`, and it writes the Job under the resourceVersion
//! that was seen. So no Pod is counted twice or missed, whatever is repeated or lost.
//!
//! **Ending a Pod that must not count** (parallelism lowered, Job suspended or done) takes two looks, since a group writes an
//! object at most once. The first takes the finalizer away without counting. A Pod that runs without the finalizer is a
//! *stray*, and every look deletes strays. If the controller dies in between, the next one sees the stray too.
//!
//! **A big Job** has more to do than one group holds. After each group the counters are right for the Pods that were released
//! up to then, and the Plan asks to look again at once.
//!
//! The rules are those of Kubernetes' Job controller. Where ours differ, a comment says so.

mod admission;
mod array;
mod attempt;
mod avoid;
mod backoff;
mod belong;
mod blame;
mod by_index;
mod checkpoint_sets;
mod continuation;
pub(super) mod dependencies;
mod end_reason;
mod failures;
mod fate;
mod gang;
mod gang_blame;
mod gang_restart;
mod gate;
mod index_failures;
mod interruptions;
mod ledger;
mod liveness;
mod memory;
mod memory_bounds;
mod placement;
mod pod_changes;
mod policy;
mod relocation;
pub(super) mod rendezvous;
mod requeue;
mod room;
mod root_cause;
mod scale;
mod shared;
mod silent_gang;
mod skipped;
mod slots;
mod storing;
mod turn;
mod unhealthy;
mod unstarted;
mod verdict;
mod waiting;
mod waiting_change;

#[cfg(test)]
mod array_tests;
#[cfg(test)]
mod attempt_tests;
#[cfg(test)]
mod avoid_tests;
#[cfg(test)]
mod cause_tests;
#[cfg(test)]
mod continuation_tests;
#[cfg(test)]
mod end_reason_tests;
#[cfg(test)]
mod gang_restart_tests;
#[cfg(test)]
mod gang_tests;
#[cfg(test)]
mod golden_tests;
#[cfg(test)]
mod interruption_tests;
#[cfg(test)]
mod late_report_tests;
#[cfg(test)]
mod memory_tests;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod queue_tests;
#[cfg(test)]
mod relocation_tests;
#[cfg(test)]
mod rendezvous_tests;
#[cfg(test)]
mod repair_tests;
#[cfg(test)]
mod requeue_tests;
#[cfg(test)]
mod result_tests;
#[cfg(test)]
mod silent_gang_tests;
#[cfg(test)]
mod storing_tests;
#[cfg(test)]
mod time_limit_tests;
#[cfg(test)]
mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::indexes::INDEXED;
use api::job_demand::{self, Work};
use api::job_state::{JobState, other_manager};
use api::meta::{self, Object};
use api::proto::batch_v1::{Job, JobSharedNode, JobSpec, JobWaiting};
use api::proto::core_v1::NodeCondition;
use api::quota::Shortage;
use api::requeue::counted_from;
use api::time::{self, Instant};
use api::{dependency, job_gang};

use crate::cache::pod_view::PodView;
use crate::directives::Directive;
use crate::runtime::plan::{EventDraft, Plan};
use crate::runtime::rejected::Rejected;

use fate::Pods;
use gate::Gate;
use ledger::Ledger;
pub use liveness::Heartbeat;
pub use room::Limits;
use scale::Predecessors;
use slots::Slots;
use turn::Turn;
use verdict::Facts;
pub use waiting::NodeProblems;

/// Everything that a decision depends on.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub now: Instant,
    /// For how long this controller has been the leader.
    pub leading_for: Duration,
    /// Random; names of new Pods are drawn from it.
    pub seed: u64,
    /// How many writes a group may have.
    pub group_max: usize,
    pub job: Arc<Job>,
    /// The Pods that this Job (by uid) controls, but for those that are counted and have ended.
    pub pods: Vec<Arc<PodView>>,
    /// The highest peak memory of its Pods that have stopped after they were released; 0 if there is none.
    pub stopped_peak: i64,
    /// The latest of those Pods that could not store its checkpoint.
    pub stopped_with_incident: Option<Arc<PodView>>,
    pub nodes: NodeProblems,
    /// Only for a gang that asks for a rendezvous, and has no attempt under way.
    pub outdated: Option<rendezvous::Outdated>,
    /// If one of its Pods has a failure: the condition of each unhealthy node that its Pods are on.
    pub unhealthy_nodes: BTreeMap<String, NodeCondition>,
    /// Where its creator's Jobs keep failing, as far as that applies to this one.
    pub shared: Vec<JobSharedNode>,
    /// Pods that nobody owns, and that the Job may select.
    pub unowned: Vec<Arc<PodView>>,
    /// Where the Job says how many to keep: its failed Pods that are counted.
    pub failed: Vec<Arc<PodView>>,
    /// The Jobs that it depends on, by name; those that don't exist are missing.
    pub parents: BTreeMap<String, Arc<Job>>,
    pub upstream: dependencies::Upstream,
    /// Another Job waits for this one and has not recorded its end.
    pub waited_for: bool,
    /// Where the Job needs a slot of its CronJob: it has one.
    pub has_slot: bool,
    /// The name of an earlier attempt of this Job that still runs.
    pub earlier_attempt: Option<String>,
    /// A Pod whose write was rejected is not released, so it is not counted either, and the Job does not finish without it.
    pub rejected: Rejected,
    /// What the queue controller has decided about this version of the Job.
    pub directive: Option<Directive>,
    pub limits: Limits,
    /// The readings of the stall clocks, by the UID of the Pod.
    pub stalls: BTreeMap<String, Duration>,
}

pub struct Decision {
    pub plan: Plan,
    pub needs: Needs,
}

/// What the Job waits for, apart from its Pods, other Jobs and its queue.
#[derive(Debug, Default)]
pub struct Needs {
    /// Room for so many Pods in a ResourceQuota.
    pub quota: Option<(Shortage, usize)>,
    /// It is creating a gang in several Commits, and other gangs of its namespace should wait.
    pub is_assembling: bool,
}

/// Decides. Never fails: what can't be done is told in the Plan. `is_taken` tells whether a Pod of the Job's namespace has a name.
pub fn decide(snapshot: &Snapshot, is_taken: &dyn Fn(&str) -> bool) -> Decision {
    let job = &*snapshot.job;
    let no_spec = JobSpec::default();
    let spec = job.spec.as_ref().unwrap_or(&no_spec);
    let snapshot = &*requeue::attribute(snapshot, spec);
    let snapshot = &*memory::attribute(snapshot, spec);
    let mut turn = Turn::new(snapshot, spec);
    if let Some(manager) = other_manager(spec) {
        // Our own finalizer is ours to take off, whoever runs the Job.
        turn.dependents_finalizer(false);
        return turn.plan(&format!("managed by {manager}"));
    }
    if !knows_mode(spec) {
        return Decision { plan: unknown_mode(job), needs: Needs::default() };
    }
    let mut pods = Pods::of(&snapshot.pods, spec, turn.terms, turn.is_paused_by_restore(), snapshot.now);
    if JobState::of(job).is_finished() {
        turn.dependents_finalizer(false);
        return clean_up(turn, &pods);
    }
    turn.dependents_finalizer(!job.is_deleting());
    if job.is_deleting() {
        return let_go(turn, pods);
    }
    if belong::settle(&mut turn) {
        return turn.plan("adopting or releasing Pods");
    }
    memory::record(&mut turn);
    for step in [
        silent_gang::stop,
        liveness::await_nodes,
        continuation::advance,
        gang_restart::continue_together,
        relocation::request,
        rendezvous::deliver_address,
        checkpoint_sets::request,
    ] {
        step(&mut turn, &mut pods);
        if turn.has_writes() {
            turn.more();
            return turn.plan("pinging, moving or stopping Pods");
        }
    }
    run(turn, pods, is_taken)
}

/// A Job that has not ended.
fn run(mut turn: Turn<'_>, mut pods: Pods<'_>, is_taken: &dyn Fn(&str) -> bool) -> Decision {
    let (snapshot, spec) = (turn.snapshot, turn.spec);
    failures::add_stopped(&mut turn);
    let mut gate = dependencies::judge(&mut turn);
    turn.counted.lose(&gate.lost);
    skipped::apply(&mut turn, &mut gate);
    gang::excuse_peers(&mut turn, &mut pods);
    gang_restart::reopen_finished_ranks(&mut turn, &mut pods);
    pods.is_broken = attempt::judge(&mut turn, &mut pods);
    interruptions::note_lost_worker(&mut turn);
    let mut all = turn.counted.clone();
    pods.ended.iter().for_each(|ended| all.add(ended));
    let decided = decided_end(&snapshot.job);
    if decided.is_none() {
        memory_bounds::give_up(&mut turn, &mut all);
    }
    memory::await_turn(&mut turn, &mut gate, &pods, &all);
    let end = decided.or_else(|| judge_end(&mut turn, &gate, &pods, &all));
    let mut state = match end {
        Some(end) => end,
        None if spec.suspend == Some(true) => JobState::Suspended,
        None if gate.waits || turn.waits_for_slot() => JobState::Waiting,
        None => JobState::Running,
    };
    shared::adopt(&mut turn, state, &pods, &all);
    avoid::update(&mut turn, state, &pods, &all);
    let mut work = work(&turn, state, &all);
    if turn.status.queue.is_some() {
        state = admission::advance(&mut turn, state, &mut pods, &mut work);
        // A new eviction releases the running ranks in this reconcile, so the next would not see them.
        gang_restart::reopen_finished_ranks(&mut turn, &mut pods);
    }
    if gang::is_placed(&pods) {
        // Those that run may be waiting for a replacement.
        work.together = work.together.min(work.runnable);
    }
    turn.start(state);
    if state != JobState::Running {
        waiting::stop(&mut turn, &pods.active, decided.is_none());
    }
    watch_deadlines(&mut turn, state);
    if state == JobState::Waiting && is_idle_in_queue(&turn, &gate) {
        return turn.plan("waiting in its queue");
    }
    turn.only_informs = false;
    if state == JobState::Failing {
        pods.fail_all(spec);
    }
    attempt::withhold_successes(&turn, &mut pods, end.is_some());
    let may_replace = end.is_none() && !continuation::awaits_failures(&turn);
    let predecessors = if may_replace { scale::hold_predecessors(&mut pods, &all) } else { Predecessors::new() };
    scale::delete_strays(&mut turn, &pods);
    let (slots, mut unmade) = pod_changes::choose(&mut turn, state, &mut pods, &all, &gate, work);
    // Where both counting and creating have much to do, each gets half of the group.
    let new = slots.missing.len().min(turn.array.map_or(usize::MAX, |budget| budget.allowed));
    let reserved = (slots.surplus.len() + new).min(turn.room() / 2);
    scale::count(&mut turn, &mut pods, reserved);
    let is_gang_stopped = pods.is_broken || gang::displaced(&turn).is_some();
    scale::end_uncounted(&mut turn, &slots.surplus, is_gang_stopped);
    if state == JobState::Succeeding {
        scale::release_leaving(&mut turn, &pods);
    }
    if !slots.missing.is_empty() {
        unmade = create(&mut turn, &all, &slots, work, predecessors, is_taken);
        let is_partial = (1..work.together).contains(&turn.active_change) && !gang::is_placed(&pods);
        turn.needs.is_assembling = is_partial && !snapshot.limits.quotas.is_empty();
        interruptions::note_new_worker(&mut turn, &pods);
    }
    if state == JobState::Running {
        waiting::update(&mut turn, &pods.active, unmade);
        relocation::announce(&mut turn, &pods.active);
    }
    if end.is_none() {
        admission::give_back(&mut turn, &pods, work);
    }
    admission::shrink_if_stuck(&mut turn, end.is_some());
    scale::prune(&mut turn);
    turn.finish(state, &pods)
}

/// Creates the missing Pods, unless the Job backs off. Returns what holds them up.
fn create(
    turn: &mut Turn<'_>,
    all: &Ledger,
    slots: &Slots<'_>,
    work: Work,
    predecessors: Predecessors<'_>,
    is_taken: &dyn Fn(&str) -> bool,
) -> Option<JobWaiting> {
    if !turn.is_newly_admitted {
        if let Some(left) = all.back_off().left(turn.snapshot.now) {
            turn.back_off(left);
            let promised = array::promised(turn, &slots.missing)?;
            return scale::create(turn, promised, work.together, predecessors, is_taken);
        }
        if let Some(waiting) = unstarted::back_off(turn) {
            return Some(waiting);
        }
    }
    scale::create(turn, &slots.missing, work.together, predecessors, is_taken)
}

/// Decides whether the Job ends, and records that before the last Pods are gone.
fn judge_end(turn: &mut Turn<'_>, gate: &Gate, pods: &Pods<'_>, all: &Ledger) -> Option<JobState> {
    let (spec, job) = (turn.spec, &turn.snapshot.job);
    let is_running = turn.admission().is_some() && spec.suspend != Some(true);
    let run_seconds = turn.admission().filter(|_| is_running).and_then(|admission| admission.run_seconds);
    let end = verdict::judge(&Facts {
        spec,
        now: turn.snapshot.now,
        leading_for: turn.snapshot.leading_for,
        started: turn.started().map(|at| counted_from(&turn.status, at)),
        defers_limits: turn.defers_limits,
        stops_pods: spec.suspend == Some(true) && !turn.is_paused_by_restore(),
        has_lost_workers: job_demand::has_lost_workers(&turn.status),
        run_limit: run_deadline(turn).zip(run_seconds),
        execution_deadline: job_demand::execution_deadline(job, &turn.status).filter(|_| is_running),
        lacks_memory: turn.lacks_memory.as_ref(),
        gate,
        pods,
        all,
    })?;
    match end.state {
        JobState::Failing => turn.diagnose(end.state.word(), true, end.reason, &end.why),
        _ => turn.set_condition(end.state.word(), true, end.reason, &end.why.message),
    };
    turn.status.root_cause = root_cause::find(turn, end.reason, gate, all);
    Some(end.state)
}

/// What a queued Job or a gang could run now. Other Jobs need only their slots.
fn work(turn: &Turn<'_>, state: JobState, all: &Ledger) -> Work {
    if state != JobState::Running || (turn.status.queue.is_none() && job_gang::min_count(turn.spec).is_none()) {
        return Work::default();
    }
    // Ranks that have succeeded may have to run again.
    let all = if job_gang::restarts_whole(turn.spec) { &turn.counted } else { all };
    Work::of(turn.spec, &dependency::of(&turn.snapshot.job), &turn.status, all.succeeded(), &all.settled())
}

fn run_deadline(turn: &Turn<'_>) -> Option<time::Instant> {
    job_demand::run_deadline(&turn.status)
        .filter(|_| !storing::is_job_finishing(turn) && !continuation::awaits_successes(turn))
}

fn watch_deadlines(turn: &mut Turn<'_>, state: JobState) {
    if !matches!(state, JobState::Running | JobState::Waiting) {
        return;
    }
    let now = turn.snapshot.now;
    let started = time::opt(&turn.status.start_time).map(|at| counted_from(&turn.status, at));
    let active = started.and_then(|started| verdict::time_left(turn.spec, started, now));
    let execution = job_demand::execution_deadline(&turn.snapshot.job, &turn.status);
    let execution = execution.into_iter().chain(run_deadline(turn)).min();
    let execution = execution.filter(|_| state == JobState::Running).map(|at| (at - now).to_std().unwrap_or_default());
    if let Some(left) = active.into_iter().chain(execution).min().filter(|left| !(left.is_zero() && turn.defers_limits))
    {
        // A deadline that has passed may be waiting for the nodes' reports.
        let reports = verdict::REPORTS_WITHIN.saturating_sub(turn.snapshot.leading_for);
        turn.look_again(if left.is_zero() { reports } else { left });
    }
}

/// A queued Job without quota and Pods has nothing to count. Leaving its counters unset saves it a write.
fn is_idle_in_queue(turn: &Turn<'_>, gate: &Gate) -> bool {
    let (snapshot, status) = (turn.snapshot, &turn.status);
    status.queue.as_ref().is_some_and(|queue| queue.admission.is_none())
        && (snapshot.pods.is_empty() && snapshot.failed.is_empty() && gate.lost.is_empty())
        && (status.active == 0 && status.terminating.unwrap_or_default() == 0)
}

/// A finished Job: its Pods are held by nobody.
fn clean_up(mut turn: Turn<'_>, pods: &Pods<'_>) -> Decision {
    scale::delete_strays(&mut turn, pods);
    scale::release_all(&mut turn, pods);
    scale::prune(&mut turn);
    turn.plan("finished")
}

/// A Job that is being deleted: nothing is created, ended Pods still count, all are released; the garbage collector does the
/// rest. A Pod that was released is active as long as it runs.
fn let_go(mut turn: Turn<'_>, mut pods: Pods<'_>) -> Decision {
    attempt::withhold_successes(&turn, &mut pods, true);
    scale::count(&mut turn, &mut pods, 0);
    scale::release_all(&mut turn, &pods);
    admission::shrink_if_stuck(&mut turn, true);
    turn.write_counters();
    pods.active.append(&mut pods.strays);
    turn.count_pods(&pods);
    turn.plan("being deleted")
}

fn knows_mode(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref().is_none_or(|mode| ["NonIndexed", INDEXED].contains(&mode))
}

fn unknown_mode(job: &Job) -> Plan {
    let message = "Skipped Job sync because completion mode is unknown";
    let event = EventDraft::warning(meta::object_reference(job), "UnknownCompletionMode", message);
    Plan { events: vec![event], ..Plan::nothing("its completion mode is unknown") }
}

/// The end that an earlier look decided, Succeeding or Failing. It stands whatever happened to the Job since: one that is
/// suspended or being deleted ends that way too.
fn decided_end(job: &Job) -> Option<JobState> {
    let status = job.status.as_ref()?;
    [JobState::Succeeding, JobState::Failing].into_iter().find(|end| end.condition(status).is_some())
}
