//! A preemptor starts once its victims have stopped, unless something that concerns it has happened since the decision.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::decided::Decided;
use super::preemption::fitting_demands;
use super::progress::back_off_end;
use super::state::{Gone, State};
use super::trace::{LAG, PodTimes, Trace};
use crate::decision::Decision;
use crate::object::{Object, unix_time};
use crate::record::Findings;

pub fn check(trace: &Trace, findings: &mut Findings) {
    for decided in Decided::all(trace, findings) {
        if findings.exempts(!trace.is_exact, "faults") {
            continue;
        }
        let Some((state, demand)) = fitting_demands(decided).next() else {
            findings.exempt("no preemptor");
            continue;
        };
        let wait = Wait::new(decided, state, demand.job);
        let has_started = wait.bound_pods().any(|times| times.job.uid() == wait.job.uid());
        if !has_started
            && (findings.exempts(wait.is_overtaken(), "overtaken")
                || findings.exempts(wait.is_outranked(), "outranked")
                || findings.exempts(wait.is_stopped(), "preemptor stopped")
                || findings.exempts(wait.has_lost_node(), "its node failed")
                || findings.exempts(wait.deadline > trace.branch.ended, "due after the end")
                || findings.exempts(wait.has_outside_change(), "outside change"))
        {
            continue;
        }
        findings.require(has_started, decided.victim.at, decided.victim.key, || {
            format!("it was preempted, but {} has not started by {:.1?}", wait.job.name(), wait.deadline)
        });
    }
}

/// The time from a decision until its preemptor must have started.
struct Wait<'t, 'a> {
    trace: &'t Trace<'a>,
    decided: Decided<'t, 'a>,
    /// The cluster and the preemptor at the decision.
    state: &'t State<'a>,
    job: &'a Value,
    /// What was stopping by then.
    gone: Gone<'a>,
    from: Duration,
    deadline: Duration,
}

impl<'t, 'a> Wait<'t, 'a> {
    fn new(decided: Decided<'t, 'a>, state: &'t State<'a>, job: &'a Value) -> Self {
        let trace = decided.trace;
        let gone = decided.gone(state);
        let ends = gone.iter().filter_map(|uid| Some(trace.pods.get(uid)?.ended));
        let deadline = trace.deadline(ends.fold(decided.victim.at, Ord::max));
        let wait = Wait { trace, decided, state, job, gone, from: decided.decision.at, deadline };
        let wait = Wait { deadline: wait.after_later_victims(), ..wait };
        Wait { deadline: wait.after_back_off(), ..wait }
    }

    /// It may wait for the victims of a later decision in two cases. Promises of one cohort get quota in the order of their
    /// expected starts. And an array that is evicted whole keeps the quota of its stopping Pods until the last has ended.
    fn after_later_victims(&self) -> Duration {
        let expected_start = |uid: &str| {
            let mut states = self.trace.during(self.from, self.deadline).iter();
            states.find_map(|state| state.with_uid("Job", uid).hold().time("expectedStart"))
        };
        let goes_first = |other: &Decided| {
            let queue = self.state.queue_of(other.victim.job);
            queue.shares_quota_with(self.state.queue_of(self.job))
                && expected_start(other.preemptor()).is_some_and(|start| Some(start) <= expected_start(self.job.uid()))
        };
        let keeps_awaited_quota = |other: &Decided<'_, 'a>| {
            let job = other.victim.job;
            other.decision.victims.iter().any(|chosen| chosen.evicted() == Some(job.uid()))
                && self.state.pods_of(job).any(|pod| self.gone.contains(pod.uid()))
        };
        let delays = |other: &Decided<'_, 'a>| {
            (self.from..=self.deadline).contains(&other.decision.at)
                && other.preemptor() != self.job.uid()
                && (goes_first(other) || keeps_awaited_quota(other))
        };
        let others = self.trace.victims.iter().filter_map(|victim| Decided::of(self.trace, victim));
        let pods = others.filter(delays).flat_map(|other| &other.victim.pods);
        pods.map(|pod| self.trace.deadline(self.trace.pods[pod.uid()].ended)).fold(self.deadline, Ord::max)
    }

    /// The preemptor's versions. It is `null` once it has ended.
    fn versions(&self) -> impl Iterator<Item = &'a Value> {
        let states = self.trace.during(self.from, self.deadline).iter();
        let later = states.filter(|state| state.revision >= self.state.revision);
        later.map(|state| state.with_uid("Job", self.job.uid()))
    }

    /// A preemptor whose Pod has failed may start after its back-off, but before it takes new victims.
    fn after_back_off(&self) -> Duration {
        let Some(end) = self.versions().filter_map(back_off_end).max() else { return self.deadline };
        let end = self.trace.deadline(self.from + Duration::from_secs((end - unix_time(self.from)).max(0) as u64));
        let preempts_again = |later: &&Decision| {
            later.at > self.deadline && !later.victims.is_empty() && self.trace.preemptor_of(later) == self.job.uid()
        };
        let again = self.decided.later_decisions().iter().find(preempts_again);
        again.map_or(end, |later| later.at.min(end)).max(self.deadline)
    }

    fn bound_pods(&self) -> impl Iterator<Item = &'t PodTimes<'a>> {
        let period = self.from..=self.deadline;
        self.trace.pods.values().filter(move |times| times.bound.is_some_and(|at| period.contains(&at)))
    }

    /// The nodes that were freed or promised for the preemptor.
    fn nodes(&self) -> BTreeSet<&'a str> {
        let promised = self.decided.decision.preemptor.nodes.iter().map(String::as_str);
        let held = self.versions().flat_map(|job| job.hold().list("nodes")).filter_map(Value::as_str);
        let freed = self.decided.peers().flat_map(|peer| &peer.victim.pods).map(|pod| pod.node());
        promised.chain(held).chain(freed).collect()
    }

    /// Whether the Job with this UID has begun to wait since the decision.
    fn is_newcomer(&self, uid: &str) -> bool {
        let state = self.trace.state_at(self.from);
        state.demand(state.with_uid("Job", uid)).is_none()
    }

    /// Whether a newcomer of higher rank has taken the preemptor's nodes, or its quota.
    fn is_overtaken(&self) -> bool {
        let nodes = self.nodes();
        let class_priority = |job| self.trace.state_at(self.deadline).priority_class(job).number("value");
        let mut newcomers = self.bound_pods().filter(|times| self.is_newcomer(times.job.uid()));
        newcomers.any(|PodTimes { job, pod, .. }| {
            let takes_node = nodes.contains(pod.node());
            let takes_quota = job.flavor() == self.decided.decision.preemptor.flavor();
            (self.is_behind(job) && (takes_node || takes_quota))
                || (class_priority(job) > class_priority(self.job) && takes_node)
        })
    }

    /// Whether a newcomer of higher rank in its queue has needed a promise, which ends those that it outranks.
    fn is_outranked(&self) -> bool {
        let mut later = self.decided.later_decisions().iter().filter(|later| later.at <= self.deadline);
        later.any(|later| {
            let uid = self.trace.preemptor_of(later);
            let rival = self.trace.state_at(later.at + LAG).with_uid("Job", uid);
            self.is_newcomer(uid)
                && self.is_behind(rival)
                && later.preemptor.flavor() == self.decided.decision.preemptor.flavor()
        })
    }

    fn is_behind(&self, job: &Value) -> bool {
        job.text("status.queue.name") == self.job.text("status.queue.name")
            && job.number("status.queue.priority") > self.job.number("status.queue.priority")
    }

    /// Whether it was stopped for a cause that the decision could not know.
    fn is_stopped(&self) -> bool {
        let Some(job) = self.versions().find(|job| job.is_null() || job.is_stopping()) else { return false };
        let eviction = if job.has("status.queue.admission") { job.text("status.queue.eviction.reason") } else { "" };
        match eviction {
            "Preempted" => self.has_unforeseen_rival(),
            "FailedCreate" => self.trace.pods.values().any(|times| {
                let is_unqueued = !times.job.has("status.queue");
                let is_new = (self.from..=self.deadline).contains(&times.created);
                is_unqueued && is_new && times.pod.namespace() == job.namespace()
            }),
            // Only a failed node or an outside change explains it.
            "Unschedulable" => false,
            _ => true,
        }
    }

    /// Whether it was evicted for a newcomer, or for a Job to which other work has since left quota or nodes.
    fn has_unforeseen_rival(&self) -> bool {
        let evicts = |later: &&Decision| later.victims.iter().any(|chosen| chosen.includes(self.job.uid()));
        let Some(eviction) = self.decided.later_decisions().iter().find(evicts) else { return false };
        let rival = self.trace.preemptor_of(eviction);
        let queue = self.state.with_uid("Job", rival).text("status.queue.name");
        let leaves_room = |times: &PodTimes| {
            let is_related = times.job.text("status.queue.name") == queue
                || eviction.preemptor.nodes.iter().any(|node| node == times.pod.node());
            is_related && !self.gone.contains(times.pod.uid()) && (self.from..=eviction.at).contains(&times.ended)
        };
        self.is_newcomer(rival) || self.trace.pods.values().any(leaves_room)
    }

    fn shares_resource_quota_with(&self, object: &Value) -> bool {
        object.namespace() == self.job.namespace()
            && self.state.all("ResourceQuota").any(|quota| quota.namespace() == self.job.namespace())
    }

    /// The nodes of the stopping Pods whose quota or ResourceQuota it may be waiting for.
    fn awaited_nodes(&self) -> BTreeSet<&'a str> {
        let is_awaited = |times: &&PodTimes| {
            let shares_quota = self.state.queue_of(times.job).shares_quota_with(self.state.queue_of(self.job));
            self.decided.decision.engine.is_some()
                && ((shares_quota && times.job.flavor() == self.decided.decision.preemptor.flavor())
                    || self.shares_resource_quota_with(times.pod))
        };
        let stopping = self.gone.iter().filter_map(|uid| self.trace.pods.get(uid));
        stopping.filter(is_awaited).map(|times| times.pod.node()).collect()
    }

    /// Whether one of its nodes or of the awaited ones has become unready, or one of its own has since failed its Pods.
    fn has_lost_node(&self) -> bool {
        let nodes = self.nodes();
        let needed = &nodes | &self.awaited_nodes();
        self.trace.turning_unready(self.from, self.deadline).any(|node| needed.contains(node.name()))
            || self.trace.newly_avoided(self.job, self.from, self.deadline).any(|node| nodes.contains(node))
    }

    /// Whether a user has changed the preemptor, a victim, a suspended Job whose room it counts on, one of its nodes, its
    /// namespace, or a queue of its cohort.
    fn has_outside_change(&self) -> bool {
        let nodes = self.nodes();
        let is_counted_on = |job: &&Value| {
            self.state.queue_of(job).shares_quota_with(self.state.queue_of(self.job))
                || self.shares_resource_quota_with(job)
                || self.state.pods_of(job).any(|pod| nodes.contains(pod.node()))
        };
        let suspended = self.state.all("Job").filter(|job| job.is_suspended() && job.admitted_pods() > 0);
        let suspended = suspended.filter(is_counted_on);
        let jobs = Vec::from_iter(self.decided.peers().map(|peer| peer.victim.job).chain(suspended).chain([self.job]));
        let is_involved = |name: &str| jobs.iter().any(|job| [job.name(), job.original_name()].contains(&name));
        self.trace.outside_changes(self.from, self.deadline).any(|(kind, name)| match kind {
            "Job" => is_involved(name),
            "Pod" => is_involved(name.trim_end_matches("-*")),
            "Node" => nodes.contains(name),
            "Namespace" => name == self.job.namespace(),
            "ClusterQueue" => self.state.cohort(self.state.queue_of(self.job)).any(|queue| queue.name() == name),
            _ => false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::Script;

    #[test]
    fn the_preemptor_must_get_the_room() {
        for (next, violations) in [("owner", 0), ("other", 1)] {
            let mut script = Script::new();
            script.run("a", "guest", 8, &["n1"]).run("b", "guest", 8, &["n2"]);
            script.submit("owner", "red", 8).submit("other", "red", 8).wait(1).evict_for("owner", &["a"]);
            script.wait(1).end("a-0", "Failed").run(next, "red", 8, &["n1"]).wait(10);
            script.expect(super::check, violations);
        }
    }
}
