//! No work is destroyed for nothing: the victims make room for their preemptor, and it needs each of them.

use serde_json::Value;

use super::decided::Decided;
use super::permitted::permitted_demands;
use super::state::{Demand, Room, State};
use super::trace::{LAG, Trace};
use crate::decision::Ground;
use crate::object::Object;
use crate::record::Findings;

/// The states in which the preemptor may preempt the victim, and fits once all victims have gone. If some of their evictions may
/// have been lost, it must fit at least an empty cluster.
pub fn fitting_demands<'t, 'a>(decided: Decided<'t, 'a>) -> impl Iterator<Item = (&'t State<'a>, Demand<'a>)> {
    permitted_demands(decided).filter(move |(state, demand)| {
        let gone = decided.gone(state);
        state.fits(demand, if decided.is_complete() { Room::AtMost(&gone) } else { Room::Empty })
    })
}

pub fn check_sufficient(trace: &Trace, findings: &mut Findings) {
    for decided in Decided::all(trace, findings) {
        let Some((_, demand)) = permitted_demands(decided).next() else {
            findings.exempt("no preemptor");
            continue;
        };
        if !decided.is_complete() {
            findings.exempt("current room: faults");
        }
        findings.require(fitting_demands(decided).next().is_some(), decided.victim.at, decided.victim.key, || {
            format!("its preemption makes no room for {} Pods of {}", demand.min, demand.job.name())
        });
    }
}

/// Pods that are already stopping count as gone, so this also finds a second set of victims, such as a new leader's.
pub fn check_minimal(trace: &Trace, findings: &mut Findings) {
    for decided in Decided::all(trace, findings) {
        if findings.exempts(!trace.is_exact, "faults") {
            continue;
        }
        let found = Vec::from_iter(fitting_demands(decided));
        if findings.exempts(found.is_empty(), "no preemptor") {
            continue;
        }
        let is_needed = found.iter().any(|(state, demand)| needs(decided, state, demand));
        findings.require(is_needed, decided.victim.at, decided.victim.key, || {
            format!("{} would fit without its preemption", found[0].1.job.name())
        });
    }
}

/// The state with the room that the scheduler may have given to others without having stored it. No decision records that: the
/// nodes of unqueued Pods, reserved nodes, and in the scheduler's own decisions also the engine's grants and promises.
fn with_unrecorded_room<'a>(decided: Decided<'_, 'a>, state: &State<'a>) -> State<'a> {
    let Decided { trace, decision, .. } = decided;
    let has_room = |pod: &Value| !pod.node().is_empty() || pod.has("status.nominatedNodeName");
    let mut merged = state.clone();
    for later in trace.during(decision.at, decision.at + LAG) {
        for old in state.all("Job").filter(|job| job.uid() != decided.preemptor()) {
            let new = later.with_uid("Job", old.uid());
            let has_new_hold = !new.hold().is_null() && new.hold() != old.hold();
            let has_gained = match decision.engine {
                Some(_) => has_new_hold && new.hold().at("preempting") != true,
                None => has_new_hold || new.admitted_pods() > old.admitted_pods(),
            };
            if has_gained {
                merged.put("Job", new);
            }
            let is_pending = |pod: &Value| state.queue_of(old).is_null() && !state.with_uid("Pod", pod.uid()).is_null();
            for pod in later.pods_of(old).filter(|pod| has_room(pod) && (has_gained || is_pending(pod))) {
                merged.put("Pod", pod);
            }
        }
    }
    merged
}

fn needs<'a>(decided: Decided<'_, 'a>, state: &State<'a>, demand: &Demand) -> bool {
    let victim = decided.victim;
    // As in Kubernetes, a Pod need not wait for Pods that others have stopped.
    let gone =
        if demand.queue.is_null() { decided.chosen(state) } else { &decided.gone(state) - &decided.stuck(state) };
    let others = &gone - &victim.uids().chain([victim.job.uid()]).collect();
    // To reclaim, it must also make room within its nominal quota.
    let reclaims = victim.job.text("status.queue.name") == demand.queue.name()
        && decided.decision.victims.iter().any(|chosen| chosen.ground == Ground::Reclaim);
    let allotted = decided.jobs_with_allotments(state);
    // A later version of a Job can also free room that the Job held at the decision.
    [state.clone(), with_unrecorded_room(decided, state)].into_iter().any(|mut contended| {
        allotted.iter().for_each(|job| contended.put("Job", job));
        let demand = &Demand { job: contended.with_uid("Job", demand.job.uid()), ..*demand };
        demand.flavors().into_iter().any(|flavor| {
            let fitting = state.fitting(demand, flavor, Room::AtMost(&decided.gone(state)));
            let would_borrow = reclaims
                && demand.charged().any(|resource| {
                    let slot = resource.in_flavor(flavor);
                    let used = contended.used(demand.queue, slot, &others);
                    let held = contended.held_quota(demand.queue, slot, demand);
                    used + held + fitting * resource.of(demand.pod) > slot.nominal(demand.queue)
                });
            fitting >= demand.min
                && (would_borrow || contended.fitting_further(demand, flavor, Room::AtLeast(&others)) < fitting)
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fixtures::Script;
    use super::*;

    /// Borrowers fill both nodes, and an owner wants a whole one.
    fn reclaim(victims: &[&str]) -> Script {
        let mut script = Script::new();
        for (name, node) in [("a", "n1"), ("b", "n1"), ("c", "n2"), ("d", "n2")] {
            script.run(name, "guest", 4, &[node]);
        }
        script.submit("owner", "red", 8).wait(1).evict_for("owner", victims);
        script
    }

    #[test]
    fn victims_must_free_one_node() {
        reclaim(&["a", "b"]).expect(check_sufficient, 0);
        reclaim(&["a", "c"]).expect(check_sufficient, 2);
    }

    #[test]
    fn a_further_victim_is_needless_at_once_or_later() {
        reclaim(&["a", "b"]).expect(check_minimal, 0);
        reclaim(&["a", "b", "c"]).expect(check_minimal, 1);
        reclaim(&["a", "b"]).wait(5).evict_for("owner", &["c"]).expect(check_minimal, 1);
    }

    #[test]
    fn quota_that_is_returned_with_the_preemption_counts_but_not_later() {
        for (delay, violations) in [(0, 0), (1, 1)] {
            let mut script = Script::new();
            script.run("a", "guest", 4, &["n1"]).run("b", "guest", 4, &["n2"]).run("moved", "blue", 8, &[""]);
            script.end("moved-0", "Failed").submit("owner", "red", 8).wait(1).evict_for("owner", &["a"]).wait(delay);
            script.set("moved", "status.queue", json!({"admission": null, "eviction": {"reason": "Unschedulable"}}));
            script.expect(check_sufficient, violations);
        }
    }

    #[test]
    fn a_further_pod_needs_room_beside_the_unbound_pods_of_its_job() {
        for (cpus, violations) in [(4, 0), (2, 1)] {
            let mut script = Script::new();
            script.set("n2", "spec.unschedulable", json!(true)).run("a", "guest", 4, &["n1"]);
            script.spec = json!({"completions": 2, "parallelism": 2});
            script
                .run("owner", "red", cpus, &[""])
                .wait(1)
                .evict_for("owner", &["a"])
                .expect(check_minimal, violations);
        }
    }
}
