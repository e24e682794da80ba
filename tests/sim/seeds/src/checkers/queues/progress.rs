//! No Job waits beside room that it may use, and every Job that can run finishes.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::resource::held_flavor;
use super::state::{Demand, Gone, Room, State, remaining};
use super::trace::Trace;
use crate::checkers::replay::json;
use crate::object::{Object, unix_time};
use crate::record::Findings;

/// The back-off of an index after its first failure. The workloads allow no second retry.
const INDEX_BACK_OFF: Duration = Duration::from_secs(10);

/// Checks each waiting Job once a second.
pub fn check_idle(trace: &Trace, findings: &mut Findings) {
    if findings.exempts(!trace.is_exact, "whole branch: faults") {
        return;
    }
    let mut reported = BTreeSet::new();
    for at in trace.seconds().filter(|at| trace.deadline(*at) <= trace.branch.ended) {
        let (state, deadline) = (trace.state_at(at), trace.deadline(at));
        for demand @ Demand { job, .. } in state.demands().filter(|demand| !demand.queue.is_null()) {
            if findings.exempts(!is_eligible(trace, at, &demand), "back-off, stop policy, strict order or orphans") {
                continue;
            }
            let is_idle = trace.during(at, deadline).iter().all(|state| {
                let demand = state.demand(state.named("Job", job.name())).map(|it| as_promised(state, it));
                demand.is_some_and(|it| {
                    state.fits(&it, Room::AtLeast(&Gone::new())) && is_eligible(trace, state.at.max(at), &it)
                })
            });
            findings.require(!is_idle || !reported.insert(job.uid()), at, job.name(), || {
                format!("fits quota and nodes, but still waits at {deadline:.1?}")
            });
        }
    }
}

/// A preemptor stays in its flavor while Pods are stopping whose nodes, quota or ResourceQuota it may need.
fn as_promised<'a>(state: &State<'a>, demand: Demand<'a>) -> Demand<'a> {
    let (hold, flavor) = (demand.job.hold(), held_flavor(demand.job));
    if hold.at("preempting") != true {
        return demand;
    }
    let is_awaited = |pod: &Value| {
        let shares_quota = |job: &Value| job.flavor() == flavor && state.queue_of(job).shares_quota_with(demand.queue);
        hold.list("nodes").iter().any(|node| node == pod.node())
            || state.all("Job").any(|job| job.uid() == pod.owner() && shares_quota(job))
            || state.all("ResourceQuota").any(|it| [pod.namespace(), demand.job.namespace()] == [it.namespace(); 2])
    };
    let stopping = state.stopping();
    let has_victims = state.all("Pod").any(|pod| stopping.contains(pod.uid()) && is_awaited(pod));
    if has_victims { Demand { flavor, ..demand } } else { demand }
}

/// The Unix time by which the Job's back-off has ended.
pub fn back_off_end(job: &Value) -> Option<i64> {
    job.time("status.backOff.until").max(job.time("status.waiting.until")).map(|second| second + 1)
}

/// Whether all the indexes for which the Job has no quota are in their own back-off.
fn indexes_back_off(trace: &Trace, at: Duration, job: &Value) -> bool {
    let failed = trace
        .pods_of(job)
        .filter(|it| it.pod.text("status.phase") == "Failed" && !it.pod.is_preempted() && !trace.is_lost(it));
    let recent = failed.filter(|it| (it.ended..it.ended + INDEX_BACK_OFF).contains(&at));
    job.number("spec.backoffLimitPerIndex") > 0 && remaining(job) - job.admitted_pods() <= recent.count() as i64
}

/// Whether no back-off, stop policy or strict order excludes it.
fn is_eligible(trace: &Trace, at: Duration, &Demand { job, queue, .. }: &Demand) -> bool {
    let state = trace.state_at(at);
    let is_blocked = queue.text("spec.queueingStrategy") == "StrictFIFO"
        && state
            .all("Job")
            .any(|other| state.blocks(other, job) && state.demand(other).is_some_and(|it| !it.queue.is_null()));
    // The Pods of a deleted Job are charged to a queue that the state does not show.
    let has_orphans = || {
        let mut stopping = state.all("Pod").filter(|pod| pod.is_deleting());
        stopping.any(|pod| state.all("Job").all(|job| job.uid() != pod.owner()))
    };
    let backs_off = back_off_end(job) > Some(unix_time(at)) || indexes_back_off(trace, at, job);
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
