//! Each victim was chosen by a recorded decision, which was based on a recent state.

use std::collections::BTreeSet;

use super::decided::Decided;
use super::state::State;
use super::trace::{LAG, Trace};
use crate::decision::EngineState;
use crate::object::Object;
use crate::record::Findings;

pub fn check(trace: &Trace, findings: &mut Findings) {
    for victim in &trace.victims {
        let decided = Decided::of(trace, victim);
        findings.require(decided.is_some(), victim.at, victim.key, || "no decision has chosen it".to_owned());
        let Some(decided) = decided else { continue };
        let decision = decided.decision;
        if let Some(EngineState { epoch, number, jobs_revision, pods_revision, .. }) = &decision.engine {
            findings.require(jobs_revision.min(pods_revision) >= epoch, victim.at, victim.key, || {
                format!("decision {number} is based on revisions before its leader's epoch {epoch}")
            });
        }
        if findings.exempts(!decided.is_complete(), "age: faults") {
            continue;
        }
        findings.require(victim.at <= decision.at + LAG, victim.at, victim.key, || {
            format!("its last decision was made at {:.3?}", decision.at)
        });
        let Some(engine) = &decision.engine else { continue };
        let due = trace.state_at(decision.at.saturating_sub(LAG));
        findings.require(has_seen(trace, engine, due), victim.at, victim.key, || {
            let EngineState { number, jobs_revision, pods_revision, .. } = engine;
            format!(
                "decision {number} has seen Jobs up to revision {jobs_revision} and Pods up to {pods_revision}, \
                 but they had changed by revision {}",
                due.revision
            )
        });
    }
}

/// An informer's revision advances only with changes, and the engine follows only those of queued work.
fn has_seen<'a>(trace: &Trace<'a>, engine: &EngineState, due: &State<'a>) -> bool {
    let jobs = |state: &State<'a>| {
        BTreeSet::from_iter(state.all("Job").filter(|job| job.has("status.queue")).map(std::ptr::from_ref))
    };
    let pods = |state: &State<'a>| {
        let is_queued = |uid| trace.pods.get(uid).is_some_and(|times| times.job.has("status.queue"));
        let queued = state.all("Pod").filter(|pod| is_queued(pod.uid()));
        BTreeSet::from_iter(queued.map(|pod| (pod.uid(), pod.is_deleting())))
    };
    let seen = |revision: i64| trace.state_at_revision(revision.min(due.revision));
    jobs(seen(engine.jobs_revision)) == jobs(due) && pods(seen(engine.pods_revision)) == pods(due)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fixtures::Script;
    use super::check;
    use crate::record::Event;

    fn waiting() -> Script {
        let mut script = Script::new();
        script.run("a", "guest", 8, &["n1"]).run("b", "guest", 8, &["n2"]).submit("owner", "red", 8).wait(1);
        script
    }

    #[test]
    fn each_victim_needs_a_decision_that_names_it() {
        waiting().evict_for("owner", &["a"]).expect(check, 0);
        waiting().evict_for("owner", &["a"]).evict("b").expect(check, 1);
        waiting().evict_for("owner", &["a"]).preempt("b-0").expect(check, 1);
    }

    #[test]
    fn a_decision_covers_the_pods_that_its_gang_had_then() {
        for (delay, violations) in [(0, 0), (1, 1)] {
            let mut script = waiting();
            script.spec = json!({"scheduling": {"schedulingPolicy": {"gang": {}}}});
            script.run("gang", "", 1, &["n1"]).preempt_for("b-0", "gang-0");
            script.wait(delay).pod("gang-1", "gang", 1, "").wait(5).preempt("gang-1").expect(check, violations);
        }
    }

    #[test]
    fn only_a_gang_that_was_stopped_as_incomplete_needs_no_decision() {
        for (incomplete, violations) in [("gang", 0), ("other", 1)] {
            let mut script = waiting();
            script.spec = json!({"scheduling": {"schedulingPolicy": {"gang": {}}}});
            script.record.incomplete_gangs.push(incomplete.to_owned());
            script.run("gang", "", 1, &["n1"]).evict_for("owner", &["b"]).preempt("gang-0").expect(check, violations);
        }
    }

    #[test]
    fn a_decision_must_precede_its_eviction_closely() {
        waiting().decide("owner", &["a"]).wait(1).evict("a").expect(check, 1);
        waiting().evict("a").decide("owner", &["a"]).expect(check, 1);
    }

    #[test]
    fn a_decision_may_miss_only_the_latest_changes_of_queued_work() {
        type Change = fn(&mut Script) -> &mut Script;
        let cases: [(Change, usize); 5] = [
            (|script| script.submit("new", "blue", 1), 0),
            (|script| script.submit("new", "blue", 1).wait(1), 1),
            (|script| script.end("b-0", "Failed").wait(1), 1),
            (|script| script.set("b-0", "status.podIP", json!("10.0.0.1")).wait(1), 0),
            (|script| script.unready("n2").wait(1), 0),
        ];
        for (change, violations) in cases {
            let mut script = waiting();
            let seen = script.record.branches[0].last_revision();
            let engine = change(&mut script).evict_for("owner", &["a"]).engine();
            engine.jobs_revision = seen;
            engine.pods_revision = seen;
            script.expect(check, violations);
        }
    }

    #[test]
    fn even_under_faults_a_leader_must_have_reached_its_epoch() {
        for (ahead, violations) in [(0, 0), (1, 1)] {
            let mut script = waiting();
            script.note(Event::Fault { kind: "partition", detail: String::new() }).decide("owner", &["a"]);
            let engine = script.wait(9).evict("a").engine();
            engine.epoch = engine.jobs_revision + ahead;
            script.expect(check, violations);
        }
    }
}
