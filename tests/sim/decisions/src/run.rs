//! Runs one plan in this process, and checks its history.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::checkers::room::Room;
use crate::checkers::{self, Violation};
use crate::cluster::Cluster;
use crate::coverage::{self, Pair};
use crate::history::History;
use crate::plan::{Action, Fault, Plan, Step, UserRequest};
use crate::state::{Job, State};
use crate::store::Store;
use crate::{actions, events, host, timeline};

/// The cluster version has risen by then, and the nodes are ready.
const STARTUP: Duration = Duration::from_secs(20);
/// The controllers have seen the queues by then.
const SETUP: Duration = Duration::from_secs(3);
/// After the last step, the remaining Jobs get this long to finish.
const SETTLE: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub violations: Vec<Violation>,
    /// Equal for two runs with the same history.
    pub digest: u64,
    pub simulated_seconds: u64,
    pub preemptions: usize,
    pub pairs: BTreeSet<Pair>,
    pub timeline: Vec<String>,
}

/// A process can do this once, because it leaves the product's tasks running.
pub fn execute(plan: Plan, directory: &Path, with_timeline: bool) -> Report {
    host::virtualize(plan.seed);
    let events = events::collect(with_timeline);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts");
    let tasks = tokio::task::LocalSet::new();
    let mut history = tasks.block_on(&runtime, simulate(plan, directory));
    std::mem::forget((tasks, runtime));
    assert!(host::has_one_thread(), "the product has started a thread, so the run cannot be replayed");

    let events = std::mem::take(&mut *events.lock());
    history.preemptions = events.preemptions;
    let mut violations = checkers::check(&history);
    violations.extend(events.errors.into_iter().map(|(at, message)| Violation::new("errors", at, message)));
    Report {
        violations,
        digest: digest(&history),
        simulated_seconds: history.end.as_secs(),
        preemptions: history.preemptions.iter().filter(|preemption| !preemption.victims.is_empty()).count(),
        pairs: coverage::met(&history),
        timeline: if with_timeline { timeline::lines(&history, events.lines) } else { Vec::new() },
    }
}

async fn simulate(plan: Plan, directory: &Path) -> History {
    let store = Store::start();
    let mut cluster = Cluster::start(&plan, &store, directory).await;
    sleep(STARTUP).await;
    let changes_leader =
        |step: &Step| matches!(step.action, Action::Fault { fault: Fault::LeaderCrash | Fault::LeaderHandover, .. });
    if plan.steps.iter().any(changes_leader) {
        cluster.add_server();
    }
    let client = cluster.client.clone();
    actions::set_up(&client, &plan).await.expect("the plan's queues and quotas are valid");
    sleep(SETUP).await;

    let start = host::elapsed();
    let cluster = RefCell::new(cluster);
    let perform = async |step: &Step| {
        sleep(step.at()).await;
        if let Err(error) = actions::perform(&step.action, &plan, &cluster).await {
            assert!(!matches!(step.action, Action::Fault { .. }), "cannot inject {:?}: {error}", step.action);
            tracing::info!(%error, "the API server refused a step");
        }
    };
    join_all(plan.steps.iter().map(perform)).await;

    let mut states = vec![State::default()];
    let mut current = State::default();
    let deadline = host::elapsed() + SETTLE;
    while host::elapsed() < deadline {
        sleep(POLL_INTERVAL).await;
        for commit in store.keyspace().commits_after(current.revision) {
            if current.apply(commit) {
                states.push(current.clone());
            }
        }
        let unfinished = Vec::from_iter(current.all_jobs().filter(|job| job.outcome.is_none()));
        if unfinished.is_empty() && current.live_pods().next().is_none() {
            break;
        }
        // The others are cancelled only when nothing else is left, so that they have the chance to block somebody.
        let (hopeless, others): (Vec<&Job>, Vec<&Job>) =
            unfinished.into_iter().partition(|job| is_hopeless(&plan, &current, job));
        if others.iter().all(|job| job.depends_on.is_some()) {
            for job in hopeless {
                actions::send(&client, &job.namespace, &job.name, UserRequest::Cancel).await.ok();
            }
        }
    }
    History { plan, start, end: host::elapsed(), states, preemptions: Vec::new() }
}

/// The Job cannot run even in an empty cluster, depends on one that does not exist, or is the retry of one that was suspended.
fn is_hopeless(plan: &Plan, state: &State, job: &Job) -> bool {
    let pods = job.wants.unwrap_or(if job.is_gang { job.parallelism.min(job.completions - job.succeeded) } else { 1 });
    let is_missing = |name: &str| {
        let mut named = state.all_jobs().filter(|other| other.name == name && other.namespace == job.namespace);
        named.all(|parent| parent.is_deleted)
    };
    let could_fit = match job.queue {
        Some(_) => state.by_flavor(plan).iter().any(|part| Room::empty(plan, part).fits(job, pods)),
        None => Room::empty(plan, state).fits(job, pods),
    };
    job.is_suspended || !could_fit || job.depends_on.as_deref().is_some_and(is_missing)
}

fn digest(history: &History) -> u64 {
    let mut hasher = DefaultHasher::new();
    for state in &history.states {
        (state.at, state.revision).hash(&mut hasher);
    }
    format!("{:?}", history.last()).hash(&mut hasher);
    hasher.finish()
}
