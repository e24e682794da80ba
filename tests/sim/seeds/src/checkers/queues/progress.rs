//! No Job waits beside room that it may use, and every Job that can run finishes.

use std::collections::BTreeSet;

use serde_json::Value;

use super::state::{Demand, Gone, Room, State};
use super::trace::Trace;
use crate::checkers::replay::json;
use crate::object::Object;
use crate::record::Findings;

/// Checks each waiting Job once a second.
pub fn check_idle(trace: &Trace, findings: &mut Findings) {
    if findings.exempts(!trace.is_exact, "whole branch: faults") {
        return;
    }
    let mut reported = BTreeSet::new();
    for at in trace.seconds().filter(|at| trace.deadline(*at) <= trace.branch.ended) {
        let (state, deadline) = (trace.state_at(at), trace.deadline(at));
        for demand @ Demand { job, .. } in state.demands().filter(|demand| !demand.queue.is_null()) {
            if findings.exempts(!is_eligible(state, &demand), "back-off, stop policy, strict order or orphans") {
                continue;
            }
            let is_idle = trace.during(at, deadline).iter().all(|state| {
                let demand = state.demand(state.named("Job", job.name())).map(as_promised);
                demand.is_some_and(|it| is_eligible(state, &it) && state.fits(&it, Room::AtLeast(&Gone::new())))
            });
            findings.require(!is_idle || !reported.insert(job.uid()), at, job.name(), || {
                format!("fits quota and nodes, but still waits at {deadline:.1?}")
            });
        }
    }
}

/// A preemptor waits for the flavor and the number of Pods for which its victims are stopping.
fn as_promised(demand: Demand) -> Demand {
    let hold = demand.job.hold();
    if hold.at("preempting") != true {
        return demand;
    }
    Demand { flavor: hold.text("flavors.cpu"), min: hold.number("count").min(demand.max), ..demand }
}

/// Whether no back-off, stop policy or strict order excludes it.
fn is_eligible(state: &State, &Demand { job, queue, .. }: &Demand) -> bool {
    let place = |job: &Value| (-job.number("status.queue.priority"), job.number("status.queue.sequence"));
    let is_ahead = |other: Demand| {
        other.queue.name() == queue.name() && place(other.job) < place(job) && state.is_feasible(other.job)
    };
    let is_blocked = queue.text("spec.queueingStrategy") == "StrictFIFO" && state.demands().any(is_ahead);
    // The Pods of a deleted Job are charged to a queue that the state does not show.
    let has_orphans = || {
        let mut stopping = state.all("Pod").filter(|pod| pod.is_deleting());
        stopping.any(|pod| state.all("Job").all(|job| job.uid() != pod.owner()))
    };
    let backs_off = job.has("status.backOff") || job.has("status.waiting.until");
    !(queue.is_null() || queue.is_held() || backs_off || is_blocked || has_orphans())
}

pub fn check_finishes(trace: &Trace, findings: &mut Findings) {
    if !trace.record.branches.last().is_some_and(|last| std::ptr::eq(last, trace.branch)) {
        return findings.exempt("whole branch: restore");
    }
    let (end, state) = (trace.branch.ended, trace.state_at(trace.branch.ended));
    for (key, stored) in &trace.branch.last {
        let job = json(stored);
        if job.has("status.queue") && !findings.exempts(job.is_cancelled(), "cancelled") {
            findings.require(job.result().is_some() || !state.is_feasible(job), end, key, || {
                format!("could run, but has not finished: {}", job["status"])
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fixtures::Script;
    use super::*;

    #[test]
    fn a_job_must_not_wait_beside_a_free_node_that_nobody_holds() {
        for (nodes, held, violations) in [(["n1", "n2"], "n1", 0), (["n1", "n1"], "n2", 0), (["n1", "n1"], "n1", 1)] {
            let mut script = Script::new();
            script.run("a", "blue", 4, &nodes).submit("waiting", "red", 8).submit("large", "blue", 9);
            script.commit([("large", json!({"status": {"queue": {"hold": {"count": 1, "nodes": [held]}}}}))]);
            script.wait(10).expect(check_idle, violations);
        }
    }

    #[test]
    fn only_a_job_that_fits_no_node_may_stay() {
        Script::new().submit("a", "red", 9).expect(check_finishes, 0);
        Script::new().submit("a", "red", 8).expect(check_finishes, 1);
    }
}
