//! The real Pods of an admitted Job are like the stand-ins for which it was admitted: they request what is charged, run in
//! its flavor, and without outside changes get a node at once.

use super::resource::Resource;
use super::state::State;
use super::trace::{PodTimes, Trace};
use crate::object::Object;
use crate::record::Findings;

pub fn check(trace: &Trace, findings: &mut Findings) {
    for times in trace.pods.values().filter(|it| it.job.admitted_pods() > 0) {
        let problem = problem(trace, times, findings);
        findings.require(problem.is_none(), times.created, times.key, || problem.unwrap_or_default());
    }
}

fn problem(trace: &Trace, times: &PodTimes, findings: &mut Findings) -> Option<String> {
    let PodTimes { pod, job, created, .. } = *times;
    let (state, placed) = (trace.state_at(created), times.bound.unwrap_or(times.ended));
    let charge = |it: &Resource| job.at("status.queue.admission.requests")[it.name()].number("");
    if let Some(it) = Resource::ALL.into_iter().find(|it| it.of(pod) != charge(it)) {
        return Some(format!("requests {} of {}, but its Job is charged {}", it.of(pod), it.name(), charge(&it)));
    }
    let suits = |state: &State| state.suits(state.named("Node", pod.node()), job.at("spec.template"), job.flavor());
    if times.bound.is_some() && !trace.during(Default::default(), placed).iter().rev().any(suits) {
        return Some(format!("runs on {}, which does not suit it in the flavor {}", pod.node(), job.flavor()));
    }
    // The room has been kept since the first Pod of the admission, or for an array since this one.
    let time = "status.queue.admission.time";
    let is_peer = |it: &&PodTimes| it.job.uid() == job.uid() && it.job.at(time) == job.at(time);
    let first = trace.pods.values().filter(is_peer).min_by_key(|it| it.created)?;
    let granted = if job.array_minimum() == Some(1) { created } else { first.created };
    let decided = times.unschedulable.map_or(placed, |(at, _)| at);
    // A Pod without a queue may take that room if it has a higher priority.
    let is_overtaken = trace.pods.values().any(|it| {
        let is_urgent = !it.job.has("status.queue") && it.pod.number("spec.priority") > pod.number("spec.priority");
        is_urgent && it.created <= decided && it.bound.unwrap_or(it.ended) >= granted
    });
    let waits_for_peers = state.runs_in_waves(&state.whole(first.job), job.flavor());
    let has_lost_node = trace.turning_unready(granted, decided).any(|node| state.suits(node, pod, job.flavor()));
    // The room was kept before the Job began to avoid a node.
    let avoids_more = trace.newly_avoided(job, granted, decided).next().is_some();
    if findings.exempts(!trace.is_exact, "binding: faults")
        || findings.exempts(trace.outside_changes(granted, decided).next().is_some(), "binding: outside change")
        || findings.exempts(has_lost_node, "binding: node unready")
        || findings.exempts(avoids_more, "binding: node avoided since")
        || findings.exempts(is_overtaken, "binding: overtaken")
        || findings.exempts(waits_for_peers, "binding: runs in waves")
    {
        return None;
    }
    match times.unschedulable {
        Some((_, message)) => Some(format!("is unschedulable, although its Job is admitted: {message}")),
        None => (placed > trace.deadline(created)).then(|| format!("has no node until {placed:.1?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::Script;

    #[test]
    fn an_admitted_pod_must_get_a_node() {
        Script::new().run("a", "red", 4, &["n1", "n2"]).wait(10).expect(super::check, 0);
        Script::new().run("a", "red", 4, &["n1", ""]).wait(10).expect(super::check, 1);
    }
}
