//! If another node could fit it, a Pod is not placed on a node that its Job avoids, and the first retry of a one-Pod Job is
//! not placed where the Job failed. `idle` and `finishes` check that no Job avoids the only nodes that fit it.

use serde_json::Value;

use super::state::{Demand, Room, State};
use super::trace::{LAG, PodTimes, REACTION, Trace};
use crate::object::{Object, unix_time};
use crate::record::Findings;

pub fn check(trace: &Trace, findings: &mut Findings) {
    for times in trace.pods.values().filter(|it| it.job.at("spec.avoidFailedNodes") != false) {
        let entries = times.job.list("status.avoidance.nodes").iter().filter(|it| it.has("avoidedUntil"));
        let avoided = Vec::from_iter(
            entries.map(|it| it.text("name")).chain(other_exclusions(times.job)).chain(failed_node(trace, times)),
        );
        let Some(bound) = times.bound.filter(|_| !avoided.is_empty()) else { continue };
        // A Job stays in its flavor while it has Pods, and leaves it only if it lacks nodes there before it creates one.
        let has_pods = trace.pods_of(times.job).any(|it| it.created < times.created && it.ended + LAG > times.created);
        let has_choice_in = |state: &State, flavor: &str| {
            let whole = Demand { flavor, ..state.whole(times.job) };
            let mut options = whole.flavors().into_iter().map(|flavor| Demand { flavor, ..whole });
            options.any(|it| state.fits_without(&it, &avoided) && state.fits(&it, Room::Empty))
        };
        let before = trace.during(times.created.saturating_sub(LAG), times.created);
        let stays = has_pods || before.iter().any(|state| has_choice_in(state, times.job.flavor()));
        let has_choice = |state: &State| has_choice_in(state, if stays { times.job.flavor() } else { "" });
        let states = trace.during(times.created.saturating_sub(REACTION), bound);
        if findings.exempts(!trace.is_exact, "faults")
            || findings.exempts(!states.iter().all(has_choice), "no other node")
            || findings.exempts(cannot_wait(trace.state_at(bound), times, &avoided), "time limit")
        {
            continue;
        }
        findings.require(!avoided.contains(&times.pod.node()), bound, times.key, || {
            format!("is placed on {}, where its Job has failed, although another node could fit it", times.pod.node())
        });
    }
}

/// The nodes on which the creator's other Jobs keep failing, and those on which this one could not start.
pub fn other_exclusions(job: &Value) -> impl Iterator<Item = &str> {
    let shared =
        job.list("status.avoidance.shared").iter().filter(|node| node["excluded"] == true && !node.has("devices"));
    shared.chain(job.list("status.avoidance.blocked")).map(|node| node.text("name"))
}

/// Whether half of the Job's time limit has passed, and the other nodes are full.
fn cannot_wait<'a>(state: &State<'a>, retry: &PodTimes<'a>, avoided: &[&str]) -> bool {
    let (job, limit) = (retry.job, retry.job.number("spec.activeDeadlineSeconds"));
    let is_late =
        limit > 0 && job.time("status.startTime").is_some_and(|start| unix_time(state.at) >= start + limit / 2);
    let mut others =
        state.all("Node").filter(|it| !avoided.contains(&it.name()) && state.suits(it, retry.pod, job.flavor()));
    is_late
        && others.all(|node| {
            let pods = || state.all("Pod").filter(|pod| pod.node() == node.name());
            state.whole(job).within(|it| it.allocatable(node) - pods().map(|pod| it.of(pod)).sum::<i64>()) <= 0
        })
}

/// Where the program of a one-Pod Job failed, if this Pod is its second.
fn failed_node<'a>(trace: &Trace<'a>, retry: &PodTimes) -> Option<&'a str> {
    if retry.job.number("spec.completions") != 1 {
        return None;
    }
    let earlier = Vec::from_iter(trace.pods_of(retry.job).filter(|it| it.created < retry.created));
    let [first] = earlier[..] else { return None };
    first.has_failed_by_itself().then(|| first.pod.node())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn only_the_exclusion_of_a_whole_node_excuses_leaving_it_idle() {
        let shared = json!([
            {"name": "excluded", "excluded": true},
            {"name": "used-last"},
            {"name": "one-bad-gpu", "excluded": true, "devices": ["a.com/gpu=0"]},
        ]);
        let avoidance = json!({"shared": shared, "blocked": [{"name": "blocked"}]});
        let job = json!({"kind": "Job", "status": {"avoidance": avoidance}});
        assert_eq!(Vec::from_iter(super::other_exclusions(&job)), ["excluded", "blocked"]);
    }
}
