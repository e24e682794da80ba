//! No work is destroyed for nothing: the victims make room for a preemptor, it needs each of them, and it then starts.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::permitted::preemptors;
use super::progress::back_off_end;
use super::state::{Demand, Gone, Room, State};
use super::trace::{LAG, Trace, Victim};
use crate::object::{Object, unix_time};
use crate::record::Findings;

/// The workloads that may preempt the victim, and fit once it and the other victims have gone.
fn beneficiaries<'t, 'a>(
    trace: &'t Trace<'a>,
    victim: &'t Victim<'a>,
) -> impl Iterator<Item = (&'t State<'a>, Demand<'a>)> {
    let is_complete = is_complete(trace, victim);
    preemptors(trace, victim).filter(move |(state, demand)| {
        let gone = trace.gone_with(victim, state);
        state.fits(demand, if is_complete { Room::AtMost(&gone) } else { Room::Empty })
    })
}

/// A fault can come between the writes of one decision. The preemptor must then fit at least an empty cluster.
fn is_complete(trace: &Trace, victim: &Victim) -> bool {
    trace.is_exact && !trace.has_restart(victim.at.saturating_sub(LAG), victim.at + LAG)
}

fn names<'t, 'a: 't>(found: impl Iterator<Item = (&'t State<'a>, Demand<'a>)>) -> BTreeSet<&'a str> {
    found.map(|(_, demand)| demand.job.name()).collect()
}

pub fn check_sufficient(trace: &Trace, findings: &mut Findings) {
    for victim in &trace.victims {
        if findings.exempts(preemptors(trace, victim).next().is_none(), "no preemptor") {
            continue;
        }
        if !is_complete(trace, victim) {
            findings.exempt("current room: faults");
        }
        findings.require(beneficiaries(trace, victim).next().is_some(), victim.at, victim.key, || {
            format!("its preemption makes room for none of {:?}", names(preemptors(trace, victim)))
        });
    }
}

/// Pods that are already stopping count as gone, so this also finds a second set of victims, such as a new leader's.
pub fn check_minimal(trace: &Trace, findings: &mut Findings) {
    for victim in &trace.victims {
        if findings.exempts(!trace.is_exact, "faults") {
            continue;
        }
        let found: Vec<_> = beneficiaries(trace, victim).collect();
        if findings.exempts(found.is_empty(), "no preemptor") {
            continue;
        }
        let is_needed = found.iter().any(|(state, demand)| needs(trace, victim, state, demand));
        findings.require(is_needed, victim.at, victim.key, || {
            format!("{:?} would fit without its preemption", names(found.into_iter()))
        });
    }
}

/// The state with the room that other Jobs got at the same time, which it does not show yet.
fn with_rivals<'a>(trace: &Trace<'a>, victim: &Victim, state: &State<'a>, demand: &Demand) -> State<'a> {
    let has_room = |pod: &Value| !pod.node().is_empty() || pod.has("status.nominatedNodeName");
    // A later hold takes nothing from a promise that stands.
    let [before, after] = [victim.at.saturating_sub(LAG), victim.at + LAG]
        .map(|at| trace.state_at(at).named("Job", demand.job.name()).hold());
    let is_promised = before.at("preempting") == true && before == after;
    let mut merged = state.clone();
    for later in trace.during(victim.at, victim.at + LAG) {
        for new in later.all("Job").filter(|job| job.uid() != demand.job.uid()) {
            let old = state.named("Job", new.name());
            let has_gained = new.admitted_pods() > old.admitted_pods()
                || (!is_promised && !new.hold().is_null() && new.hold() != old.hold());
            if has_gained || later.queue_of(new).is_null() {
                merged.put("Job", new);
                later.pods_of(new).filter(|pod| has_room(pod)).for_each(|pod| merged.put("Pod", pod));
            }
        }
    }
    merged
}

/// Whether `other` was preempted for a Job that did not exist yet when `victim` was.
fn is_for_newer_job<'a>(trace: &Trace<'a>, victim: &Victim, other: &Victim<'a>) -> bool {
    let (before, after) = (trace.state_at(victim.at), trace.state_at(other.at + LAG));
    let preempts = |name| after.named("Job", name).hold().at("preempting") == true;
    other.at > victim.at
        && names(preemptors(trace, other)).into_iter().any(|name| before.named("Job", name).is_null() && preempts(name))
}

/// Whether a ClusterQueue was changed after `victim` was preempted, and before `other` was.
fn follows_queue_change(trace: &Trace, victim: &Victim, other: &Victim) -> bool {
    let specs = |at| trace.state_at(at).all("ClusterQueue").map(|queue| &queue["spec"]);
    other.at > victim.at && specs(victim.at).ne(specs(other.at))
}

fn needs<'a>(trace: &Trace<'a>, victim: &Victim<'a>, state: &State<'a>, demand: &Demand) -> bool {
    let gone = trace.gone_with(victim, state);
    let unforeseen = trace
        .chosen_with(victim)
        .filter(|other| is_for_newer_job(trace, victim, other) || follows_queue_change(trace, victim, other));
    let mut others: Gone = &gone - &unforeseen.chain([victim]).flat_map(Victim::uids).collect();
    if demand.queue.is_null() {
        // As in Kubernetes, a Pod need not wait for Pods that others have stopped.
        others = &others & &trace.chosen_with(victim).flat_map(Victim::uids).collect();
    }
    let is_own = |job: &Value| job.text("status.queue.name") == demand.queue.name();
    // To reclaim, it must also make room within its nominal quota.
    let reclaims = is_own(victim.job) && trace.chosen_with(victim).any(|other| !is_own(other.job));
    let contended = with_rivals(trace, victim, state, demand);
    demand.flavors().into_iter().any(|flavor| {
        let fitting = state.fitting(demand, flavor, Room::AtMost(&gone));
        let would_borrow = reclaims
            && demand.charged().any(|resource| {
                let (queue, slot) = (demand.queue, resource.in_flavor(flavor));
                let taken = contended.used(queue, slot, &others) + contended.held_quota(queue, slot, demand);
                taken + fitting * resource.of(demand.pod) > slot.nominal(queue)
            });
        fitting >= demand.min
            && (would_borrow || contended.fitting_further(demand, flavor, Room::AtLeast(&others)) < fitting)
    })
}

pub fn check_starts(trace: &Trace, findings: &mut Findings) {
    for victim in &trace.victims {
        if findings.exempts(!trace.is_exact, "faults") {
            continue;
        }
        let (waiting, state) = (names(beneficiaries(trace, victim)), trace.state_at(victim.at));
        let ends = trace.gone_with(victim, state).into_iter().filter_map(|uid| Some(trace.pods.get(uid)?.ended));
        let deadline = trace.deadline(ends.fold(victim.at, Ord::max));
        if findings.exempts(waiting.is_empty(), "no preemptor") {
            continue;
        }
        // A more urgent Job that has arrived since may take the room.
        let overtakes = |job: &Value| {
            let is_urgent = job.has("spec.template.spec.priorityClassName") || job.number("status.queue.priority") > 0;
            is_urgent && state.named("Job", job.name()).is_null()
        };
        let promised = promised(trace, victim);
        let extended = after_back_off(trace, victim, &promised, deadline);
        let has_started = trace.pods.values().any(|it| {
            let by = if promised.contains(it.job.name()) { extended } else { deadline };
            it.bound.is_some_and(|at| (victim.at..=by).contains(&at))
                && (waiting.contains(it.job.name()) || overtakes(it.job))
        });
        let deadline = extended;
        // Its own time limit, eviction or failure may have come first.
        let is_excused = versions(trace, &promised, victim.at, deadline).any(|job| job.is_null() || job.is_stopping());
        if !has_started
            && (findings.exempts(is_excused, "preemptor stopped")
                || findings.exempts(has_lost_node(trace, victim, &promised, deadline), "its node failed")
                || findings.exempts(deadline > trace.branch.ended, "due after the end")
                || findings.exempts(trace.has_outside_change(victim.at, deadline), "outside change"))
        {
            continue;
        }
        findings.require(has_started, victim.at, victim.key, || {
            format!("it was preempted, but none of {waiting:?} has started by {deadline:.1?}")
        });
    }
}

/// The versions of these Jobs in a period. One that has ended is `null`.
fn versions<'a>(
    trace: &Trace<'a>,
    names: &BTreeSet<&str>,
    from: Duration,
    to: Duration,
) -> impl Iterator<Item = &'a Value> {
    trace.during(from, to).iter().flat_map(move |state| names.iter().map(move |name| state.named("Job", name)))
}

/// The beneficiaries that are recorded as preempting, or all if none is. Only what happens to these excuses a late start.
fn promised<'a>(trace: &Trace<'a>, victim: &Victim<'a>) -> BTreeSet<&'a str> {
    let all = names(beneficiaries(trace, victim));
    let preempts = |job: &&Value| job.hold().at("preempting") == true || !(job.is_null() || job.has("status.queue"));
    let recorded =
        BTreeSet::from_iter(versions(trace, &all, victim.at, victim.at + LAG).filter(preempts).map(Object::name));
    if recorded.is_empty() { all } else { recorded }
}

/// A preemptor whose Pod has failed may start after its back-off, but before it takes new victims.
fn after_back_off<'a>(trace: &Trace<'a>, victim: &Victim, names: &BTreeSet<&'a str>, deadline: Duration) -> Duration {
    let Some(end) = versions(trace, names, victim.at, deadline).filter_map(back_off_end).max() else { return deadline };
    let end = trace.deadline(victim.at + Duration::from_secs((end - unix_time(victim.at)).max(0) as u64));
    let again = trace.victims.iter().find(|it| it.at > deadline && !promised(trace, it).is_disjoint(names));
    again.map_or(end, |it| it.at.min(end)).max(deadline)
}

/// Whether a node that was being freed for the preemptor has become unready, or has since failed its Pods.
fn has_lost_node(trace: &Trace, victim: &Victim, names: &BTreeSet<&str>, deadline: Duration) -> bool {
    let held = versions(trace, names, victim.at, deadline).flat_map(|job| job.hold().list("nodes"));
    let freed = trace.chosen_with(victim).flat_map(|it| &it.pods).map(|pod| pod.node());
    let nodes = BTreeSet::from_iter(held.filter_map(Value::as_str).chain(freed));
    let avoided = |at| {
        let state = trace.state_at(at);
        BTreeSet::from_iter(names.iter().flat_map(|name| state.avoided(&state.whole(state.named("Job", name)))))
    };
    trace.turning_unready(victim.at, deadline).any(|node| nodes.contains(node.name()))
        || avoided(deadline).difference(&avoided(victim.at.saturating_sub(LAG))).any(|node| nodes.contains(node))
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
        victims.iter().fold(script.submit("owner", "red", 8).wait(1), |script, name| script.evict(name));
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
        reclaim(&["a", "b"]).wait(5).evict("c").expect(check_minimal, 1);
    }

    #[test]
    fn quota_that_is_returned_with_the_preemption_counts_but_not_later() {
        for (delay, violations) in [(0, 0), (1, 1)] {
            let mut script = Script::new();
            script.run("a", "guest", 4, &["n1"]).run("b", "guest", 4, &["n2"]).run("moved", "blue", 8, &[""]);
            script.end("moved-0", "Failed").submit("owner", "red", 8).wait(1).evict("a").wait(delay);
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
            script.run("owner", "red", cpus, &[""]).wait(1).evict("a").expect(check_minimal, violations);
        }
    }

    #[test]
    fn the_preemptor_must_get_the_room() {
        for (next, violations) in [("owner", 0), ("other", 2)] {
            let mut script = reclaim(&["a", "b"]);
            script.wait(1).end("a-0", "Failed").end("b-0", "Failed").run(next, "red", 8, &["n1"]).wait(10);
            script.expect(check_starts, violations);
        }
    }
}
