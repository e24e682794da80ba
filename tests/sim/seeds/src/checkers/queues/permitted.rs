//! The policy of each victim's preemptor allows it on the recorded ground.
//!
//! Under faults the usage and the time that the leader saw are unknown, so only policies and priorities are compared.

use std::time::Duration;

use serde_json::Value;

use super::decided::Decided;
use super::resource::{self, Resource, Slot};
use super::state::{Demand, Gone, State};
use super::trace::{Trace, Victim};
use crate::decision::Ground;
use crate::object::{Object, unix_time};
use crate::record::Findings;

const FIRST_BACK_OFF_SECONDS: i64 = 10;

pub fn check(trace: &Trace, findings: &mut Findings) {
    for decided in Decided::all(trace, findings) {
        if !trace.is_exact {
            findings.exempt("usage and time: faults");
        }
        let Decided { victim, ground, .. } = decided;
        findings.require(permitted_demands(decided).next().is_some(), victim.at, victim.key, || {
            match decided.demands().next() {
                Some((_, demand)) => format!("{} may not preempt it on the ground {ground:?}", demand.job.name()),
                None => format!("its preemptor {} does not wait", decided.preemptor()),
            }
        });
    }
}

/// The states in which the preemptor may preempt the victim, each with what it asks for.
pub fn permitted_demands<'t, 'a>(decided: Decided<'t, 'a>) -> impl Iterator<Item = (&'t State<'a>, Demand<'a>)> {
    let Decided { trace, victim, .. } = decided;
    decided.demands().filter(move |&(state, demand)| Case { trace, decided, state, demand, victim }.is_permitted())
}

struct Case<'t, 'a> {
    trace: &'t Trace<'a>,
    decided: Decided<'t, 'a>,
    state: &'t State<'a>,
    demand: Demand<'a>,
    victim: &'t Victim<'a>,
}

impl<'a> Case<'_, 'a> {
    fn is_permitted(&self) -> bool {
        let Case { state, demand, victim, .. } = self;
        let class = state.priority_class(demand.job);
        if class["preemptionPolicy"] == "Never" || self.backs_off() {
            return false;
        }
        if !demand.queue.is_null() && !victim.pods.iter().all(|pod| self.decided.can_stop(self.state, pod)) {
            return false;
        }
        let own = state.queue_of(demand.job);
        let other = state.queue_of(victim.job);
        let is_peer = own.name() != other.name() && own.shares_quota_with(other);
        match self.decided.ground {
            Ground::Reclaim => is_peer && self.reclaims(own, other),
            Ground::FairShare => is_peer && self.is_fair(own, other),
            Ground::InQueue => own.name() == other.name() && self.allows("withinClusterQueue"),
            Ground::PodPriority => {
                // A Pod that is older than its class does not have the class's priority.
                let priority = victim.pods.iter().map(|pod| pod.number("spec.priority")).min().unwrap_or_default();
                !is_peer && class.number("value") > priority
            }
        }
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
        let [own, other] = [self.demand.job, self.victim.job].map(|job| job.at("status.queue"));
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

    /// Whether the preemptor is charged for the resource.
    fn is_charged(&self, resource: Resource) -> bool {
        self.demand.charged().any(|it| it == resource)
    }

    /// Quota that is only held for a queue's waiting Jobs is not borrowed.
    fn borrowed(&self, queue: &Value, slot: Slot, gone: &Gone) -> i64 {
        self.state.used(queue, slot, gone) - slot.nominal(queue)
    }

    /// What the preemptor's queue borrows once the preemptor runs.
    fn borrowed_afterwards(&self, own: &Value, slot: Slot) -> i64 {
        self.state.used_at_least(own, slot, &self.decided.gone(self.state)) - slot.nominal(own)
            + self.demand.min * slot.resource.of(self.demand.pod)
    }

    /// The Jobs whose first grant the engine had not seen stored. They might still have refused it.
    fn unused_grants(&self) -> Gone<'a> {
        let unused = self.decided.unstored_grants().filter(|grant| !grant.flavors.is_empty());
        unused.map(|grant| grant.workload.as_str()).collect()
    }

    /// The Pods that the victim has just been granted, if it can only be evicted whole.
    fn unstored_growth(&self, victim: &Victim) -> i64 {
        let job = self.state.with_uid("Job", victim.job.uid());
        let grant = self.decided.unstored_grants().find(|grant| grant.workload == job.uid());
        let is_whole = victim.job.array_minimum().is_none();
        grant.filter(|_| is_whole).map_or(0, |grant| (grant.count - job.admitted_pods()).max(0))
    }

    /// Whether the victim uses a `contested` resource that its queue borrows, and the queue still borrows one before the last of
    /// its victims goes, in some order. Unused grants go before running work.
    fn is_borrower(&self, queue: &Value, contested: impl Fn(Resource) -> bool) -> bool {
        let contested =
            Vec::from_iter(Resource::ALL.into_iter().filter(|it| it.is_charged_by(queue) && contested(*it)));
        let is_leaving = |job: &&Value| {
            job.is_stopping() && self.state.pods_of(job).all(|pod| self.decided.can_stop(self.state, pod))
        };
        let stopping: Gone = self.state.all("Job").filter(is_leaving).map(Object::uid).collect();
        let leaving = &(&stopping - &self.decided.chosen(self.state)) | &self.decided.chosen_earlier(self.state);
        let is_alike = |other: &&Victim| {
            other.job.text("status.queue.name") == queue.name() && other.job.flavor() == self.victim.job.flavor()
        };
        let victims = Vec::from_iter(self.decided.peers().map(|peer| peer.victim).filter(is_alike));
        let unused = self.unused_grants();
        let is_unused = |victim: &&Victim| unused.contains(victim.job.uid());
        let borrows_with = |victim: &Victim, earlier: Gone<'a>| {
            let mut gone = &leaving | &unused;
            gone.remove(victim.job.uid());
            gone.extend(earlier);
            contested.iter().filter(|it| it.per_pod(victim.job) > 0).any(|resource| {
                let growth = self.unstored_growth(victim) * resource.per_pod(victim.job);
                self.borrowed(queue, resource.in_flavor(self.flavor()), &gone) + growth > 0
            })
        };
        let can_go_last = |last: &&Victim<'a>| {
            let earlier = victims.iter().filter(|other| !std::ptr::eq(**other, *last)).flat_map(|other| other.uids());
            (!is_unused(last) || victims.iter().all(is_unused)) && borrows_with(last, earlier.collect())
        };
        borrows_with(self.victim, Gone::new()) && victims.iter().any(can_go_last)
    }

    fn reclaims(&self, own: &Value, other: &Value) -> bool {
        let is_owned =
            |it: Resource| self.is_charged(it) && self.borrowed_afterwards(own, it.in_flavor(self.flavor())) <= 0;
        self.allows("reclaimWithinCohort")
            && (!self.trace.is_exact || self.is_borrower(other, is_owned) || self.reclaims_unlisted(own, other))
    }

    /// Use without quota counts as borrowing, against a preemptor that stays within its own quota.
    fn reclaims_unlisted(&self, own: &Value, other: &Value) -> bool {
        let (demand, pod) = (&self.demand, self.victim.job.at("spec.template"));
        let owned =
            |flavor| demand.charged().filter(|it| self.borrowed_afterwards(own, it.in_flavor(flavor)) <= 0).count();
        let owned = demand.flavors().into_iter().map(owned).max().unwrap_or_default();
        if owned == 0 || resource::charged(other, pod).next().is_none() {
            return owned > 0;
        }
        let is_oversized =
            |queue, pod, it: Resource| self.exceeds_allowance(queue, it, it.of(pod), |listed| listed.of(pod));
        let is_modest = !resource::requested(demand.pod).any(|it| is_oversized(own, demand.pod, it));
        let is_overused = |it: Resource| {
            let used = self.state.used(other, it.in_flavor(""), &Gone::new());
            is_oversized(other, pod, it) && self.exceeds_allowance(other, it, used, |listed| listed.owned_by(other))
        };
        let borrows_unlisted = self.is_borrower(other, |it| self.is_charged(it) || !it.is_charged_by(own));
        owned == demand.charged().count()
            && (borrows_unlisted || (is_modest && resource::requested(demand.pod).any(is_overused)))
    }

    /// Whether `used` is a larger part of what nobody owns of an unlisted resource than each `listed` amount is of the cluster.
    fn exceeds_allowance(
        &self,
        queue: &Value,
        unlisted: Resource,
        used: i64,
        listed: impl Fn(Resource) -> i64,
    ) -> bool {
        let unowned = (self.allocatable(unlisted) - self.cohort_quota(unlisted)).max(0);
        let mut charged = Resource::ALL.into_iter().filter(|it| it.is_charged_by(queue));
        !unlisted.is_charged_by(queue) && charged.all(|it| used * self.allocatable(it) > unowned * listed(it))
    }

    fn allocatable(&self, resource: Resource) -> i64 {
        self.state.all("Node").map(|node| resource.allocatable(node)).sum()
    }

    fn cohort_quota(&self, resource: Resource) -> i64 {
        self.state.cohort(self.demand.queue).map(|queue| resource.owned_by(queue)).sum()
    }

    /// The queue's largest borrowed fraction of any resource, divided by its weight.
    fn share(&self, queue: &Value, borrowed: impl Fn(Resource) -> i64) -> f64 {
        let total = |it| Some(self.cohort_quota(it)).filter(|quota| *quota > 0).unwrap_or_else(|| self.allocatable(it));
        let charged = Resource::ALL.into_iter().filter(|it| it.is_charged_by(queue));
        charged.map(|it| borrowed(it) as f64 / (total(it) * queue.weight()) as f64).fold(0.0, f64::max)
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
        let before = self.share(other, |it| {
            flavors.iter().map(|flavor| self.borrowed(other, it.in_flavor(flavor), &Gone::new()).max(0)).sum()
        });
        // A Pod that is on no node has no run to protect.
        (self.victim.pods.iter().all(|pod| pod.node().is_empty()) || self.victim.pods.iter().any(has_run))
            && self.is_borrower(other, |it| self.is_charged(it))
            && self.share(own, |it| self.borrowed_afterwards(own, it.in_flavor(self.flavor()))) < before
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::Script;

    #[test]
    fn only_an_owner_preempts_and_only_a_borrower() {
        for (running, waiting, violations) in [("guest", "red", 0), ("blue", "red", 1), ("red", "guest", 1)] {
            let mut script = Script::new();
            script
                .run("victim", running, 8, &["n1"])
                .submit("preemptor", waiting, 8)
                .evict_for("preemptor", &["victim"]);
            script.expect(super::check, violations);
        }
    }
}
