//! Storing files holds no quota, a gang restarts with its finished ranks, and only progress continues a Job.

use std::collections::BTreeSet;

use super::Finding;
use super::progress::IDLE_MAX;
use crate::history::History;
use crate::plan::{Action, Fault};
use crate::state::{Job, State, Storing};

/// A Job whose Pods only wait for room for their files is charged for none of them.
pub fn stored(history: &History) -> Finding {
    let holds_needlessly = |state: &State, job: &Job| {
        let stalled = state.pods_of(job).filter(|pod| pod.storing == Some(Storing::Stalled)).count() as i64;
        // Its other tasks may be backing off, and an array keeps its minimum.
        let other_tasks = if job.is_gang || job.is_stopping { 0 } else { job.parallelism - stalled };
        stalled > 0 && state.live_pods_of(job).next().is_none() && job.admitted > Some(other_tasks.max(0))
    };
    history.states.iter().find_map(|state| {
        let period = state.at..state.at + IDLE_MAX;
        let persists = |job: &&Job| {
            history.during(period.clone()).iter().all(|later| holds_needlessly(later, &later.jobs[&*job.uid]))
        };
        let job = state.all_jobs().filter(|job| holds_needlessly(state, job)).find(persists)?;
        history.is_calm(period).then(|| (state.at, format!("{} keeps quota while it only stores files", job.name)))
    })
}

/// After a queued gang has lost a Pod that it had on a node, it starts no Pod beside ranks that count as finished.
pub fn whole(history: &History) -> Finding {
    let mut stopped = BTreeSet::new();
    history.changes().find_map(|(before, state)| {
        let is_one_gang = |job: &&Job| job.is_gang && job.queue.is_some() && job.completions == job.parallelism;
        state.all_jobs().filter(is_one_gang).find_map(|job| {
            let has_new_pod = state.pods.iter().any(|(key, pod)| pod.job == job.uid && !before.pods.contains_key(key));
            if has_new_pod && stopped.remove(&job.uid) && job.succeeded > 0 {
                return Some((
                    state.at,
                    format!("gang {} restarts without {} finished ranks", job.name, job.succeeded),
                ));
            }
            let was_admitted = before.jobs.get(&*job.uid).is_some_and(|earlier| earlier.eviction.is_none());
            let is_stopped = match job.eviction.as_deref() {
                // A replacement that does not start interrupts only the ranks that run.
                Some("FailedCreate" | "Unschedulable" | "PodsReadyTimeout") => {
                    was_admitted && state.live_pods_of(job).any(|pod| pod.is_running)
                }
                Some(_) => true,
                None => state.live_pods_of(job).any(|pod| pod.deadline.is_some() && pod.node.is_some()),
            };
            if is_stopped {
                stopped.insert(&job.uid);
            }
            None
        })
    })
}

/// A Job continues past its queue's run time limit at most once for each Pod that has saved. A lost node counts as such a Pod.
pub fn continued(history: &History) -> Finding {
    let breaks_node = |action: &Action| matches!(action, Action::Fault { fault: Fault::Node { .. }, .. });
    if history.plan.steps.iter().any(|step| breaks_node(&step.action)) {
        return None;
    }
    history.last().all_jobs().filter(|job| job.continuations > 0).find_map(|job| {
        let pods = history.states.iter().flat_map(|state| state.pods_of(job));
        let saves = BTreeSet::from_iter(pods.filter(|pod| pod.has_saved).map(|pod| &pod.uid)).len();
        let message = format!("{} was continued {} times after {saves} saves", job.name, job.continuations);
        (job.continuations as usize > saves).then_some((history.end, message))
    })
}
