//! Which features of Jobs have met which disturbances.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cluster::node_name;
use crate::generate::{FEATURES, RECOVERY_FEATURES, TORN_FEATURE};
use crate::history::History;
use crate::plan::{Action, Fault, Feature, NodeFault, Step, UserRequest};
use crate::state::{Job, State};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Disturbance {
    Preemption,
    Suspension,
    Cancellation,
    Deletion,
    Retry,
    SlowTraffic,
    LostResponses,
    LeaderHandover,
    LeaderCrash,
    Drain,
    Partition,
    AgentRestart,
    NodeReplacement,
    Refusal,
}

const DISTURBANCES: [Disturbance; 14] = [
    Disturbance::Preemption,
    Disturbance::Suspension,
    Disturbance::Cancellation,
    Disturbance::Deletion,
    Disturbance::Retry,
    Disturbance::SlowTraffic,
    Disturbance::LostResponses,
    Disturbance::LeaderHandover,
    Disturbance::LeaderCrash,
    Disturbance::Drain,
    Disturbance::Partition,
    Disturbance::AgentRestart,
    Disturbance::NodeReplacement,
    Disturbance::Refusal,
];

pub type Pair = (Feature, Disturbance);

/// How the step disturbs a Job in this state, if it does.
fn disturbance(step: &Step, state: &State, job: &Job) -> Option<Disturbance> {
    let has_failed = matches!(job.outcome, Some(crate::state::Outcome::Failed { .. }));
    match &step.action {
        Action::User { job: name, .. } if *name != job.name => None,
        Action::User { request: UserRequest::Retry, .. } => has_failed.then_some(Disturbance::Retry),
        _ if job.outcome.is_some() => None,
        Action::Submit(_) | Action::SetResourceQuota { .. } => None,
        Action::User { request: UserRequest::Suspend(_), .. } => Some(Disturbance::Suspension),
        Action::User { request: UserRequest::Cancel, .. } => Some(Disturbance::Cancellation),
        Action::User { request: UserRequest::Delete, .. } => Some(Disturbance::Deletion),
        Action::Fault { fault: Fault::Slow { .. }, .. } => Some(Disturbance::SlowTraffic),
        Action::Fault { fault: Fault::LostResponses, .. } => Some(Disturbance::LostResponses),
        Action::Fault { fault: Fault::LeaderHandover, .. } => Some(Disturbance::LeaderHandover),
        Action::Fault { fault: Fault::LeaderCrash, .. } => Some(Disturbance::LeaderCrash),
        Action::Fault { fault: Fault::Node { index, kind }, .. } => {
            let is_on_node = state.live_pods_of(job).any(|pod| pod.node == Some(node_name(*index)));
            (is_on_node || *kind == NodeFault::Refusal).then_some(match kind {
                NodeFault::Drain => Disturbance::Drain,
                NodeFault::Partition => Disturbance::Partition,
                NodeFault::AgentRestart => Disturbance::AgentRestart,
                NodeFault::Replacement => Disturbance::NodeReplacement,
                NodeFault::Refusal => Disturbance::Refusal,
            })
        }
    }
}

/// The pairs that have met in a run. A fault of a node meets only the Jobs that have a Pod on it.
pub fn met(history: &History) -> BTreeSet<Pair> {
    let mut meetings: Vec<(&Job, Disturbance)> = Vec::new();
    for step in &history.plan.steps {
        let at = history.start + step.at() - Duration::from_millis(1);
        let state = &history.during(at..at)[0];
        meetings.extend(state.all_jobs().filter_map(|job| Some((job, disturbance(step, state, job)?))));
    }
    let victims = history.preemptions.iter().flat_map(|preemption| &preemption.victims);
    let preempted = victims.filter_map(|victim| history.last().jobs.get(victim.workload.as_deref()?));
    meetings.extend(preempted.map(|job| (&**job, Disturbance::Preemption)));
    let mut pairs = BTreeSet::new();
    for (job, disturbance) in meetings {
        let features = history.plan.job(&job.name).into_iter().flat_map(|planned| &planned.features);
        pairs.extend(features.map(|feature| (*feature, disturbance)));
    }
    pairs
}

pub fn never_met(met: &BTreeSet<Pair>) -> Vec<Pair> {
    let all = FEATURES
        .iter()
        .chain(&RECOVERY_FEATURES)
        .chain([&TORN_FEATURE])
        .flat_map(|(feature, _)| DISTURBANCES.map(|disturbance| (*feature, disturbance)));
    all.filter(|pair| !met.contains(pair)).collect()
}
