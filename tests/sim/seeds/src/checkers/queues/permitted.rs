//! Each victim has a waiting workload whose policy allows it to preempt that victim.
//!
//! Under faults the usage and the time that the leader saw are unknown, so only policies and priorities are compared.

use std::time::Duration;

use serde_json::Value;

use super::state::{Demand, Gone, State};
use super::trace::{Trace, Victim};
use crate::object::{Object, unix_time};
use crate::record::Findings;

const FIRST_BACK_OFF_SECONDS: i64 = 10;

pub fn check(trace: &Trace, findings: &mut Findings) {
    for victim in &trace.victims {
        if !trace.is_exact {
            findings.exempt("usage and time: faults");
        }
        findings.require(preemptors(trace, victim).next().is_some(), victim.at, victim.key, || {
            "no waiting workload may preempt it".to_owned()
        });
    }
}

/// The workloads that may have preempted the victim, each with the state in which it may.
pub fn preemptors<'t, 'a>(
    trace: &'t Trace<'a>,
    victim: &'t Victim<'a>,
) -> impl Iterator<Item = (&'t State<'a>, Demand<'a>)> {
    let demands = trace.before(victim).flat_map(|state| state.demands().map(move |demand| (state, demand)));
    demands.filter(move |&(state, demand)| Case { trace, state, demand, victim }.is_permitted())
}

struct Case<'t, 'a> {
    trace: &'t Trace<'a>,
    state: &'t State<'a>,
    demand: Demand<'a>,
    victim: &'t Victim<'a>,
}

impl Case<'_, '_> {
    fn is_permitted(&self) -> bool {
        let Case { state, demand, victim, .. } = self;
        let class = |job: &Value| state.named("PriorityClass", job.text("spec.template.spec.priorityClassName"));
        let can_stop =
            |pod: &&Value| pod.node().is_empty() || state.named("Node", pod.node()).condition("Ready").is_some();
        if class(demand.job)["preemptionPolicy"] == "Never" || self.backs_off() {
            return false;
        }
        if !demand.queue.is_null() && !victim.pods.iter().all(can_stop) {
            return false;
        }
        let (own, other) = (state.queue_of(demand.job), state.queue_of(victim.job));
        if own.name() != other.name() && own.shares_quota_with(other) {
            return self.reclaims(own, other) || self.is_fair(own, other);
        }
        // A Pod that is older than its class does not have the class's priority.
        let priority = victim.pods.iter().map(|pod| pod.number("spec.priority")).min().unwrap_or_default();
        class(demand.job).number("value") > priority
            || (own.name() == other.name() && self.allows("withinClusterQueue"))
    }

    fn backs_off(&self) -> bool {
        let job = self.demand.job;
        let is_recent = |evicted: i64| unix_time(self.victim.at) + 1 < evicted + FIRST_BACK_OFF_SECONDS;
        let eviction = job.at("status.queue.eviction");
        let is_evicted =
            self.trace.is_exact && eviction["reason"] == "Preempted" && eviction.time("time").is_some_and(is_recent);
        !self.demand.queue.is_null() && (is_evicted || job.condition("Requeued").is_some())
    }

    fn allows(&self, policy: &str) -> bool {
        self.allows_against(self.victim.job, policy)
    }

    fn allows_against(&self, victim: &Value, policy: &str) -> bool {
        let [own, other] = [self.demand.job, victim].map(|job| job.at("status.queue"));
        let priority = |it: &Value| if it["priorityFromClass"] == true { it.number("priority") } else { 0 };
        match self.demand.queue.at("spec.preemption").text(policy) {
            "Any" => true,
            "LowerPriority" => priority(own) > priority(other),
            "LowerOrNewerEqualPriority" => {
                (priority(own), other.number("sequence")) > (priority(other), own.number("sequence"))
            }
            _ => false,
        }
    }

    fn flavor(&self) -> &str {
        if self.demand.flavors() == [""] { "" } else { self.victim.job.flavor() }
    }

    /// The most that the victim's queue borrows, with what is held for its own preemptors.
    fn borrowed(&self, queue: &Value, flavor: &str, gone: &Gone) -> i64 {
        self.state.used(queue, flavor, gone) + self.state.held_quota(queue, flavor, &self.demand)
            - queue.quota(flavor).number("nominalQuota")
    }

    /// What the preemptor's queue borrows once the preemptor runs.
    fn borrowed_afterwards(&self, own: &Value) -> i64 {
        let mut gone = self.trace.gone_with(self.victim, self.state);
        // A victim in its own queue may have finished before its eviction was written.
        let finishing = self.trace.finishing_with(self.victim, self.state);
        gone.extend(finishing.filter(|job| self.allows_against(job, "withinClusterQueue")).map(Object::uid));
        self.state.used_at_least(own, self.flavor(), &gone) - own.quota(self.flavor()).number("nominalQuota")
            + self.demand.min * self.demand.pod.cpus()
    }

    /// Whether the queue still borrows before the last of its victims goes, in some order.
    fn is_borrower(&self, queue: &Value) -> bool {
        let is_alike = |it: &&Victim| {
            it.job.text("status.queue.name") == queue.name() && it.job.flavor() == self.victim.job.flavor()
        };
        // A later victim may belong to another decision. If it does not, its own check covers this one.
        let earlier = self.trace.chosen_with(self.victim).filter(|it| it.at <= self.victim.at);
        let victims: Vec<&Victim> = earlier.filter(is_alike).collect();
        victims.iter().any(|last| {
            let earlier = victims.iter().filter(|it| !std::ptr::eq(**it, *last)).flat_map(|it| it.uids());
            self.borrowed(queue, self.flavor(), &earlier.collect()) > 0
        })
    }

    fn reclaims(&self, own: &Value, other: &Value) -> bool {
        self.allows("reclaimWithinCohort")
            && (!self.trace.is_exact || (self.is_borrower(other) && self.borrowed_afterwards(own) <= 0))
    }

    fn is_fair(&self, own: &Value, other: &Value) -> bool {
        let is_enabled = self.demand.queue.annotation("raftsman.io/fair-preemption") == "true";
        if !is_enabled || !self.trace.is_exact {
            return is_enabled;
        }
        let protection = |queue: &Value| queue.setting("min-run-time").unwrap_or(Duration::from_secs(600));
        let has_run = |pod: &&Value| {
            let until = self.trace.pods[pod.uid()].created + protection(own).max(protection(other));
            until <= self.victim.at + Duration::from_secs(1)
        };
        let flavors = Demand { flavor: "", ..self.demand }.flavors();
        let before: i64 = flavors.iter().map(|flavor| self.borrowed(other, flavor, &Gone::new()).max(0)).sum();
        (self.victim.pods.is_empty() || self.victim.pods.iter().any(has_run))
            && self.is_borrower(other)
            && self.borrowed_afterwards(own) * other.weight() < before * own.weight()
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::Script;

    #[test]
    fn only_an_owner_preempts_and_only_a_borrower() {
        for (running, waiting, violations) in [("guest", "red", 0), ("blue", "red", 1), ("red", "guest", 1)] {
            let mut script = Script::new();
            script.run("victim", running, 8, &["n1"]).submit("preemptor", waiting, 8).evict("victim");
            script.expect(super::check, violations);
        }
    }
}
