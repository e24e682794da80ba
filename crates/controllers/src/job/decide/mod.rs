//! What to do about one Job: a pure function from what was observed to a Plan.
//!
//! ```text
//!                     Snapshot (Job, its Pods, the Jobs it waits for, now, seed)
//!                                          |
//!   finished? --> clean up      deleted? --> let the Pods go      managed by others? --> nothing
//!                                          |
//!                 belong: which Pods are the Job's        dependencies: may it start?
//!                                          |
//!                    fate: what each Pod means for the Job (policy has the user's rules)
//!                                          |
//!                         ledger: what the Pods came to, counted and all
//!                                          |
//!            verdict: fails? done? --> state: Waiting, Suspended, Running, Failing, Succeeding
//!                                          |
//!                   slots: which Pods are too many, which are missing (backoff: not yet)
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

mod backoff;
mod belong;
mod by_index;
pub(super) mod dependencies;
mod failures;
mod fate;
mod gate;
mod index_failures;
mod ledger;
mod policy;
mod scale;
mod slots;
mod turn;
mod verdict;
mod waiting;

#[cfg(test)]
mod cause_tests;
#[cfg(test)]
mod golden_tests;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod world;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::indexes::INDEXED;
use api::job_state::{JobState, other_manager};
use api::meta::{self, Object};
use api::proto::batch_v1::{Job, JobSpec};
use api::time::{self, Instant};

use crate::plan::{EventDraft, Plan};
use crate::pod_view::PodView;
use crate::rejected::Rejected;

use fate::Pods;
use scale::Predecessors;
use slots::Slots;
use turn::Turn;
use verdict::Facts;
pub use waiting::NodeProblems;

/// Everything that a decision depends on.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub now: Instant,
    /// Random; names of new Pods are drawn from it.
    pub seed: u64,
    /// How many writes a group may have.
    pub group_max: usize,
    pub job: Arc<Job>,
    /// The Pods that this Job (by uid) controls, but for those that are counted and have ended.
    pub pods: Vec<Arc<PodView>>,
    pub nodes: NodeProblems,
    /// Pods that nobody owns, and that the Job may select.
    pub unowned: Vec<Arc<PodView>>,
    /// Where the Job says how many to keep: its failed Pods that are counted.
    pub failed: Vec<Arc<PodView>>,
    /// The Jobs that it depends on, by name; those that don't exist are missing.
    pub parents: BTreeMap<String, Arc<Job>>,
    /// Another Job waits for this one and has not recorded its end.
    pub waited_for: bool,
    /// Where the Job needs a slot of its CronJob: it has one.
    pub has_slot: bool,
    /// Status fields above this version must not be set.
    pub cluster_version: u32,
    /// A Pod whose write was rejected is not released, so it is not counted either, and the Job does not finish without it.
    pub rejected: Rejected,
}

/// Decides. Never fails: what can't be done is told in the Plan. `is_taken` tells whether a Pod of the Job's namespace has a name.
pub fn decide(snapshot: &Snapshot, is_taken: &dyn Fn(&str) -> bool) -> Plan {
    let job = &*snapshot.job;
    let no_spec = JobSpec::default();
    let spec = job.spec.as_ref().unwrap_or(&no_spec);
    let mut turn = Turn::new(snapshot, spec);
    if let Some(manager) = other_manager(spec) {
        // Our own finalizer is ours to take off, whoever runs the Job.
        turn.dependents_finalizer(false);
        return turn.plan(&format!("managed by {manager}"));
    }
    if !knows_mode(spec) {
        return unknown_mode(job);
    }
    let mut pods = Pods::of(&snapshot.pods, spec);
    if api::restore::is_paused(api::meta::Object::meta(&*snapshot.job), spec.suspend) {
        pods.void_unknown_results();
    }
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
    run(turn, pods, is_taken)
}

/// A Job that has not ended.
fn run(mut turn: Turn<'_>, mut pods: Pods<'_>, is_taken: &dyn Fn(&str) -> bool) -> Plan {
    let (spec, now) = (turn.spec, turn.snapshot.now);
    let gate = dependencies::judge(&mut turn);
    turn.counted.lose(&gate.lost);
    let mut all = turn.counted.clone();
    pods.ended.iter().for_each(|ended| all.add(ended));
    let stops_pods = spec.suspend == Some(true) && !turn.is_paused_by_restore();
    let facts = Facts { spec, now, started: turn.started(), stops_pods, gate: &gate, pods: &pods, all: &all };
    let decided = decided_end(&turn.snapshot.job);
    let end = decided.or_else(|| {
        let end = verdict::judge(&facts)?;
        // Recorded before the last Pods are gone.
        turn.set_condition(end.state.word(), true, end.reason, &end.message);
        Some(end.state)
    });
    let state = match end {
        Some(end) => end,
        None if spec.suspend == Some(true) => JobState::Suspended,
        None if gate.waits || turn.waits_for_slot() => JobState::Waiting,
        None => JobState::Running,
    };
    turn.start(state);
    if state != JobState::Running {
        turn.stop_waiting(&pods.active, decided.is_none());
    }
    if state == JobState::Failing {
        pods.fail_all(spec);
    }
    let predecessors = if end.is_none() { scale::hold_predecessors(&mut pods, &all) } else { Predecessors::new() };
    scale::delete_strays(&mut turn, &pods);
    let slots = match state {
        JobState::Running => slots::judge(spec, &pods, &all, &gate.shut, turn.room()),
        JobState::Suspended if !stops_pods => slots::judge(spec, &pods, &all, &gate.shut, 0),
        JobState::Suspended | JobState::Succeeding => {
            Slots { surplus: slots::in_order(&pods.active), ..Slots::default() }
        }
        _ => Slots::default(),
    };
    // Where both counting and creating have much to do, each gets half of the group.
    let reserved = (slots.surplus.len() + slots.missing.len()).min(turn.room() / 2);
    scale::count(&mut turn, &mut pods, reserved);
    scale::end_uncounted(&mut turn, &slots.surplus);
    if state == JobState::Succeeding {
        scale::release_leaving(&mut turn, &pods);
    }
    let mut unmade = None;
    if !slots.missing.is_empty() {
        match all.back_off().left(now) {
            Some(left) => turn.back_off(left),
            None => unmade = scale::create(&mut turn, &slots.missing, predecessors, is_taken),
        }
    }
    if state == JobState::Running && turn.records_causes() {
        waiting::update(&mut turn, &pods.active, unmade);
    }
    let started = time::opt(&turn.status.start_time).filter(|_| state == JobState::Running);
    if let Some(left) = started.and_then(|started| verdict::time_left(spec, started, now)) {
        turn.look_again(left);
    }
    scale::prune(&mut turn);
    turn.finish(state, &pods)
}

/// A finished Job: its Pods are held by nobody.
fn clean_up(mut turn: Turn<'_>, pods: &Pods<'_>) -> Plan {
    scale::delete_strays(&mut turn, pods);
    scale::release_all(&mut turn, pods);
    scale::prune(&mut turn);
    turn.plan("finished")
}

/// A Job that is being deleted: nothing is created, ended Pods still count, all are released; the garbage collector does the
/// rest. A Pod that was released is active as long as it runs.
fn let_go(mut turn: Turn<'_>, mut pods: Pods<'_>) -> Plan {
    scale::count(&mut turn, &mut pods, 0);
    scale::release_all(&mut turn, &pods);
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
