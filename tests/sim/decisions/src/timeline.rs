//! A run as text: the steps, each change of a Job, Pod or node, and the product's log.

use std::time::Duration;

use crate::history::History;
use crate::state::{Job, Pod, State};

fn job_line(job: &Job) -> String {
    let flags = [
        (job.is_stopping, " stopping"),
        (job.has_hold, " hold"),
        (job.is_rejected, " rejected"),
        (job.avoids_nodes, " avoids-nodes"),
    ];
    let mut line = format!("Job {}/{}: {}", job.namespace, job.name, job.reason);
    line.extend(job.wants.map(|pods| format!(" wants={pods}")));
    line.extend(job.admitted.map(|pods| format!(" admitted={pods}")));
    line.extend(job.eviction.as_ref().map(|reason| format!(" evicted={reason}")));
    line.extend(flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)));
    line += &format!(" succeeded={} failed={}", job.succeeded, job.failed);
    line.extend(job.outcome.as_ref().map(|outcome| format!(" {outcome:?}")));
    line
}

fn pod_line(pod: &Pod) -> String {
    let state = match (pod.success, pod.deadline.is_some()) {
        (Some(true), _) => "succeeded",
        (Some(false), _) => "failed",
        (None, true) => "terminating",
        (None, false) => "active",
    };
    format!("  Pod {}: {state} on {}", pod.name, pod.node.as_deref().unwrap_or("no node"))
}

fn differences(before: &State, after: &State) -> Vec<String> {
    let jobs = after.jobs.iter().filter(|(uid, job)| before.jobs.get(*uid) != Some(job));
    let pods = after.pods.iter().filter(|(key, pod)| before.pods.get(*key) != Some(pod));
    let removed = before.pods.iter().filter(|(key, pod)| pod.success.is_none() && !after.pods.contains_key(*key));
    let mut lines = Vec::from_iter(jobs.map(|(_, job)| job_line(job)));
    lines.extend(pods.map(|(_, pod)| pod_line(pod)));
    lines.extend(removed.map(|(_, pod)| format!("  Pod {}: removed", pod.name)));
    if before.nodes != after.nodes {
        lines.push(format!("Nodes {:?}", after.nodes));
    }
    lines
}

/// Times are seconds since the start of the process. The UIDs in the log are replaced by names.
pub fn lines(history: &History, mut log: Vec<(Duration, String)>) -> Vec<String> {
    let job_names = history.last().all_jobs().map(|job| (&job.uid, &job.name));
    let pods = history.states.iter().flat_map(|state| state.pods.values());
    let names: std::collections::BTreeMap<_, _> = job_names.chain(pods.map(|pod| (&pod.uid, &pod.name))).collect();
    for (_, line) in &mut log {
        *line = names.iter().fold(std::mem::take(line), |line, (uid, name)| line.replace(*uid, name));
    }
    log.extend(history.plan.steps.iter().map(|step| (history.start + step.at(), format!("STEP {:?}", step.action))));
    for (before, after) in history.changes() {
        log.extend(differences(before, after).into_iter().map(|line| (after.at, line)));
    }
    log.sort_by_key(|(at, _)| *at);
    log.into_iter().map(|(at, line)| format!("{:9.3} {line}", at.as_secs_f64())).collect()
}
