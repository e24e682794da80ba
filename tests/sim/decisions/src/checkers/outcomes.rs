//! How the Jobs end.

use std::collections::BTreeSet;

use super::Finding;
use crate::history::History;
use crate::plan::{Action, Fault, Feature, NodeFault};
use crate::state::{Job, Outcome};

/// These may fail a Job.
const RISKS: [Feature; 8] = [
    Feature::Stalls,
    Feature::Failures,
    Feature::Unsaved,
    Feature::Dependency,
    Feature::JobDeadline,
    Feature::ExecutionLimit,
    Feature::PodDeadline,
    Feature::TaskTimeout,
];

/// In the end every Job has finished, and no Pod runs.
pub fn finished(history: &History) -> Finding {
    let state = history.last();
    let job = state.all_jobs().find(|job| job.outcome.is_none() || state.live_pods_of(job).next().is_some())?;
    Some((history.end, format!("{} has not finished, or still has Pods: {job:?}", job.name)))
}

/// Whether nothing in the plan can fail the Job. Preemption, refusals, continuations, bad checkpoints and OOM kills below the maximum must not.
fn is_safe(history: &History, job: &Job) -> bool {
    let plan = &history.plan;
    let breaks_node = |action: &Action| matches!(action, Action::Fault { fault: Fault::Node { kind, .. }, .. } if *kind != NodeFault::Refusal);
    let Some(planned) = plan.job(&job.name) else { return false };
    job.queue.as_ref().is_some_and(|name| !plan.queue(name).limits_run_time)
        && !RISKS.iter().any(|feature| planned.has(*feature))
        && !plan.steps.iter().any(|step| breaks_node(&step.action))
}

/// A complete Job has had all its successful Pods, and a Job without a cause for it has no failure.
pub fn results(history: &History) -> Finding {
    history.last().all_jobs().find_map(|job| {
        let pods = history.states.iter().flat_map(|state| state.pods.values());
        let successes = pods.filter(|pod| pod.job == job.uid && pod.success == Some(true));
        let successes = BTreeSet::from_iter(successes.map(|pod| &pod.uid)).len() as i64;
        // A retry inherits the indexes that have succeeded.
        let is_retry = history.plan.job(&job.name).is_none();
        let message = match job.outcome.as_ref()? {
            Outcome::Complete if successes < job.completions && !is_retry => {
                format!("is complete after {successes} of {} successes", job.completions)
            }
            Outcome::Complete if job.failed > 0 && is_safe(history, job) => format!("counts {} failures", job.failed),
            Outcome::Failed { reason } if reason != api::why::reason::CANCELLED && is_safe(history, job) => {
                format!("has failed with {reason}")
            }
            _ => return None,
        };
        Some((history.end, format!("{} {message}", job.name)))
    })
}
