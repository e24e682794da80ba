//! An array that keeps its admission loses only the Pods that a preemption or a drain names. `minimal` checks that each of
//! them is needed, also if the whole array is evicted.

use super::trace::Trace;
use crate::object::Object;
use crate::record::{Event, Findings};

pub fn check(trace: &Trace, findings: &mut Findings) {
    for times in trace.pods.values().filter(|it| it.job.has("status.queue") && it.job.array_minimum().is_some()) {
        let Some(at) = times.deleted.filter(|at| times.started.is_some() && *at < times.ended) else { continue };
        let job = trace.state_at(at).named("Job", times.job.name());
        let is_users_doing = trace.record.journal.iter().any(|entry| match &entry.event {
            Event::Action { verb, object, started, .. } if verb != "create" && *started <= at => {
                object.split([' ', '-']).any(|word| [job.original_name(), job.namespace()].contains(&word))
            }
            _ => false,
        });
        // Its controller may not have seen the start yet.
        let is_unstarted = times.started > Some(at) && job.condition("Requeued").is_some();
        let is_overdue = is_unstarted || job.text("status.waiting.reason") == "PodsReadyTimeout";
        let is_exempt = findings.exempts(is_overdue, "start timed out")
            || findings.exempts(job.is_null() || job.is_stopping(), "whole Job stopped")
            || findings.exempts(is_users_doing, "outside change");
        if !is_exempt {
            findings.require(times.pod.condition("DisruptionTarget").is_some(), at, times.key, || {
                "its array has stopped it, although it is no victim".to_owned()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fixtures::Script;

    #[test]
    fn the_other_pods_of_an_array_must_keep_running() {
        let mut script = Script::new();
        script.spec = json!({"completions": 9});
        script.run("a", "guest", 4, &["n1", "n2"]).preempt("a-0").wait(1).expect(super::check, 0);
        script.commit([("a-1", json!({"metadata": {"deletionTimestamp": ""}}))]).wait(1).expect(super::check, 1);
    }
}
