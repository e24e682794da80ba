//! What must hold at every revision, whatever the faults.

use super::Finding;
use super::room::Room;
use crate::history::History;
use crate::state::{Job, State};

/// No queue uses more than it may have, and a queued Job creates Pods only within its admission.
pub fn quota(history: &History) -> Finding {
    history.changes().find_map(|(before, state)| {
        for part in state.by_flavor(&history.plan) {
            let room = Room::of(&history.plan, &part);
            if let Some(queue) = history.plan.queues.iter().find(|queue| room.available_to(&queue.name) < 0) {
                let excess = -room.available_to(&queue.name);
                return Some((state.at, format!("queue {} or its cohort is overdrawn by {excess} CPUs", queue.name)));
            }
        }
        let created = state.pods.iter().filter(|(key, _)| !before.pods.contains_key(*key));
        let mut creators = created.map(|(_, pod)| &state.jobs[&*pod.job]).filter(|job| job.queue.is_some());
        let job = creators.find(|job| state.charged(job) > job.admitted.unwrap_or(0))?;
        Some((state.at, format!("{} has created more Pods than it is admitted for", job.name)))
    })
}

/// No Pod of a queued Job is created with more memory than its admission charges.
pub fn sizes(history: &History) -> Finding {
    history.changes().find_map(|(before, state)| {
        let mut created = state.pods.iter().filter(|(key, _)| !before.pods.contains_key(*key)).map(|(_, pod)| pod);
        let pod = created.find(|pod| {
            let job = &state.jobs[&*pod.job];
            job.queue.is_some() && pod.memory > job.charged_memory
        })?;
        Some((state.at, format!("{} requests more memory than its queue charges", pod.name)))
    })
}

/// No node has more Pods than it has CPUs for.
pub fn nodes(history: &History) -> Finding {
    history.states.iter().find_map(|state| {
        let room = Room::of(&history.plan, state);
        let name = state.nodes.keys().find(|name| room.free_on(name) < 0)?;
        Some((state.at, format!("node {name} is overcommitted by {} CPUs", -room.free_on(name))))
    })
}

/// The first Pods of a gang are bound together.
pub fn gangs(history: &History) -> Finding {
    let bound = |state: &State, job: &Job| {
        state.pods.values().filter(|pod| pod.job == job.uid && pod.node.is_some()).count() as i64
    };
    history.last().all_jobs().filter(|job| job.is_gang).find_map(|job| {
        let first = history.states.iter().find(|state| bound(state, job) > 0)?;
        let count = bound(first, job);
        let needed = job.parallelism.min(job.completions - first.jobs[&*job.uid].succeeded);
        (count < needed).then(|| (first.at, format!("{count} of the {needed} Pods of gang {} were bound", job.name)))
    })
}
