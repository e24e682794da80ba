//! No work is destroyed for nothing: the victims make room for a preemptor, it needs each of them, and it then starts.

use std::collections::BTreeSet;

use serde_json::Value;

use super::permitted::preemptors;
use super::state::{Demand, Gone, Room, State};
use super::trace::{LAG, Trace, Victim};
use crate::object::Object;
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
        let have_rivals = found.iter().all(|(state, demand)| has_rival(trace, victim, state, demand));
        if findings.exempts(found.is_empty(), "no preemptor") || findings.exempts(have_rivals, "concurrent admission") {
            continue;
        }
        let is_needed = found.iter().any(|(state, demand)| needs(trace, victim, state, demand));
        findings.require(is_needed, victim.at, victim.key, || {
            format!("{:?} would fit without its preemption", names(found.into_iter()))
        });
    }
}

/// Whether another Job got room at the same time, which the state does not show yet.
fn has_rival(trace: &Trace, victim: &Victim, state: &State, demand: &Demand) -> bool {
    let states = trace.during(victim.at, victim.at + LAG).iter();
    let jobs = states.flat_map(|later| later.all("Job").map(move |job| (later, job)));
    jobs.filter(|(_, job)| job.uid() != demand.job.uid()).any(|(later, new)| {
        let old = state.named("Job", new.name());
        let is_newly_bound = |pod: &Value| !pod.node().is_empty() && state.named("Pod", pod.name()).node().is_empty();
        (later.queue_of(new).is_null() && later.pods_of(new).any(is_newly_bound))
            || new.admitted_pods() > old.admitted_pods()
            || (!new.hold().is_null() && new.hold() != old.hold())
    })
}

fn needs<'a>(trace: &Trace<'a>, victim: &Victim<'a>, state: &State<'a>, demand: &Demand) -> bool {
    let gone = trace.gone_with(victim, state);
    let mut others: Gone = &gone - &victim.uids().collect();
    if demand.queue.is_null() {
        // As in Kubernetes, a Pod need not wait for Pods that others have stopped.
        others = &others & &trace.chosen_with(victim).flat_map(Victim::uids).collect();
    }
    let is_own = |job: &Value| job.text("status.queue.name") == demand.queue.name();
    // To reclaim, it must also make room within its nominal quota.
    let reclaims = is_own(victim.job) && trace.chosen_with(victim).any(|other| !is_own(other.job));
    demand.flavors().into_iter().any(|flavor| {
        let fitting = state.fitting(demand, flavor, Room::AtMost(&gone));
        let unused = demand.queue.quota(flavor).number("nominalQuota") - state.used(demand.queue, flavor, &others);
        let would_borrow = reclaims && unused < fitting * demand.pod.cpus();
        fitting >= demand.min && (would_borrow || state.fitting(demand, flavor, Room::AtLeast(&others)) < fitting)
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
        let mut bound =
            trace.pods.values().filter(|it| it.bound.is_some_and(|at| (victim.at..=deadline).contains(&at)));
        let has_started = bound.any(|it| waiting.contains(it.job.name()) || overtakes(it.job));
        let backs_off =
            |job: &Value| job.number("status.failed") > state.named("Job", job.name()).number("status.failed");
        let has_stopped = |later: &State| {
            waiting
                .iter()
                .map(|name| later.named("Job", name))
                .any(|job| job.is_null() || job.is_stopping() || backs_off(job))
        };
        // Its own time limit, its own eviction or the failure of one of its Pods may have come first.
        let is_excused = trace.during(victim.at, deadline).iter().any(has_stopped);
        if !has_started
            && (findings.exempts(is_excused, "preemptor stopped")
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

#[cfg(test)]
mod tests {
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
    fn the_preemptor_must_get_the_room() {
        for (next, violations) in [("owner", 0), ("other", 2)] {
            let mut script = reclaim(&["a", "b"]);
            script.wait(1).end("a-0", "Failed").end("b-0", "Failed").run(next, "red", 8, &["n1"]).wait(10);
            script.expect(check_starts, violations);
        }
    }
}
