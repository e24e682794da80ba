//! The attempts of a gang never overlap, and with `restart: All` it completes only if all ranks of one attempt succeed.

use super::trace::{PodTimes, Trace};
use crate::checkers::replay::json;
use crate::object::Object;
use crate::record::Findings;

pub fn check(trace: &Trace, findings: &mut Findings) {
    let members = |uid| trace.pods.values().filter(move |it| it.pod.owner() == uid && it.bound.is_some());
    for new in trace.pods.values().filter(|it| it.job.is_gang()) {
        let Some(bound) = new.bound else { continue };
        let earlier = || members(new.job.uid()).filter(|old| old.created < new.created);
        let same_rank = earlier().filter(|old| old.pod.completion_index() == new.pod.completion_index());
        let Some(replaced) = same_rank.max_by_key(|old| old.created).filter(|old| restarts(trace, old, new)) else {
            continue;
        };
        let survivor = earlier().find(|old| old.created <= replaced.created && old.ended > bound);
        findings.require(survivor.is_none(), bound, new.key, || {
            format!("starts beside {:?} of the previous attempt", survivor.map(|it| it.pod.name()))
        });
    }
    for (key, stored) in &trace.branch.last {
        let job = json(stored);
        if job.restarts_whole() && job.has("status.queue") && job.result() == Some("Complete") {
            // The Pods may belong to the previous branch.
            if findings.exempts(trace.record.branches.len() > 1, "restore") {
                continue;
            }
            let (good, bad): (Vec<_>, Vec<_>) =
                members(job.uid()).partition(|it| it.pod.text("status.phase") == "Succeeded");
            let ranks = good.iter().filter(|it| bad.iter().all(|failed| failed.created < it.created)).count() as i64;
            findings.require(ranks >= job.number("spec.completions"), trace.branch.ended, key, || {
                format!("is complete, but only {ranks} ranks of its last attempt have succeeded")
            });
        }
    }
}

/// Whether the end of `old` has ended its whole attempt.
fn restarts(trace: &Trace, old: &PodTimes, new: &PodTimes) -> bool {
    let is_killed = new.job.has("status.queue") && trace.killer(old).is_some();
    new.job.restarts_whole()
        || new.job.number("status.queue.evictions") > old.job.number("status.queue.evictions")
        || ((old.pod.is_preempted() || is_killed) && !new.job.has("spec.scheduling.disruptionMode.single"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fixtures::Script;

    fn with_failed_rank() -> Script {
        let mut script = Script::new();
        script.spec = json!({"scheduling": {"schedulingPolicy": {"gang": {}}, "restart": "All"}});
        script.run("a", "red", 4, &["n1", "n2"]).wait(1).end("a-0", "Failed");
        script
    }

    #[test]
    fn a_rank_must_not_start_beside_the_previous_attempt() {
        with_failed_rank().end("a-1", "Failed").pod("again", "a", 0, "n1").wait(1).expect(super::check, 0);
        with_failed_rank().pod("again", "a", 0, "n1").wait(1).expect(super::check, 1);
    }

    #[test]
    fn a_restored_pod_that_had_ended_does_not_start_when_it_is_next_written() {
        for (phase, violations) in [("Failed", 0), ("Pending", 1)] {
            let mut script = with_failed_rank();
            script.end("a-1", "Failed").end("a-0", phase);
            let branch = &mut script.record.branches[0];
            (branch.initial_revision, branch.initial) = (branch.last_revision(), branch.last.clone());
            branch.revisions.clear();
            script.pod("second", "a", 0, "n1").wait(1).end("second", "Failed");
            script.pod("third-0", "a", 0, "n1").pod("third-1", "a", 1, "n2").wait(1);
            script.set("a-0", "metadata.finalizers", json!([])).wait(1).expect(super::check, violations);
        }
    }

    #[test]
    fn successes_of_two_attempts_must_not_add_up() {
        let mut script = with_failed_rank();
        script.end("a-1", "Succeeded").pod("again", "a", 0, "n1").end("again", "Succeeded");
        script.commit([("a", json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}}))]);
        script.expect(super::check, 1);
    }
}
