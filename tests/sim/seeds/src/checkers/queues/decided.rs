//! A victim together with the decision that chose it: who asked for what, and what else was stopping or granted by then.

use serde_json::{Value, json};

use super::state::{Demand, Gone, State};
use super::trace::{LAG, Trace, Victim};
use crate::decision::{Allotment, Decision, Ground};
use crate::object::{Object, unix_time};
use crate::record::Findings;

/// Nobody waits any more for a Pod that is still there this long after its grace period.
const STUCK_AFTER_SECONDS: i64 = 30;

#[derive(Clone, Copy)]
pub struct Decided<'t, 'a> {
    pub trace: &'t Trace<'a>,
    pub victim: &'t Victim<'a>,
    pub decision: &'a Decision,
    pub ground: Ground,
    /// The decision's index in the record.
    index: usize,
}

impl<'t, 'a> Decided<'t, 'a> {
    pub fn of(trace: &'t Trace<'a>, victim: &'t Victim<'a>) -> Option<Self> {
        let (index, ground) = victim.decision?;
        Some(Decided { trace, victim, decision: &trace.record.decisions[index], ground, index })
    }

    /// `recorded` reports the victims that have no decision.
    pub fn all(trace: &'t Trace<'a>, findings: &mut Findings) -> Vec<Self> {
        let each = trace.victims.iter().map(|victim| Decided::of(trace, victim));
        each.filter(|decided| !findings.exempts(decided.is_none(), "no decision")).flatten().collect()
    }

    /// The UID of the preemptor's Job.
    pub fn preemptor(&self) -> &'a str {
        self.trace.preemptor_of(self.decision)
    }

    /// The victims of the same decision, including this one.
    pub fn peers(&self) -> impl Iterator<Item = Self> {
        let each = self.trace.victims.iter().filter_map(|victim| Decided::of(self.trace, victim));
        each.filter(|other| other.index == self.index)
    }

    /// Only the record of a single server is in order.
    pub fn later_decisions(&self) -> &'a [Decision] {
        &self.trace.record.decisions[self.index + 1..]
    }

    /// A fault can come between the writes of one decision.
    pub fn is_complete(&self) -> bool {
        self.trace.is_exact && !self.trace.has_restart(self.decision.at.saturating_sub(LAG), self.decision.at + LAG)
    }

    pub fn unstored_grants(&self) -> impl Iterator<Item = &'a Allotment> {
        self.decision.engine.iter().flat_map(|engine| &engine.grants)
    }

    /// The states on which the decision may be based and in which the preemptor waits, each with what it asks for.
    pub fn demands(self) -> impl Iterator<Item = (&'t State<'a>, Demand<'a>)> {
        let states = self.trace.before(self.victim, self.decision.at);
        states.filter_map(move |state| Some((state, self.demand(state)?)))
    }

    fn demand(&self, state: &State<'a>) -> Option<Demand<'a>> {
        let job = state.with_uid("Job", self.preemptor());
        if self.decision.engine.is_none() {
            return state.demand_for_nodes(job);
        }
        let demand = state.demand(job).filter(|demand| !demand.queue.is_null())?;
        let has_grant = self.unstored_grants().any(|grant| grant.workload == job.uid());
        let least = if has_grant { 1 } else { state.in_waves(demand).min };
        let count = self.decision.preemptor.count.min(demand.max).max(least);
        Some(Demand { min: count, max: count, flavor: self.decision.preemptor.flavor(), ..demand })
    }

    /// Whether the Pod can be expected to end once it is told to. Under faults, the clocks may differ.
    pub fn can_stop(&self, state: &State<'a>, pod: &Value) -> bool {
        let is_overdue = |end: i64| self.trace.is_exact && end + STUCK_AFTER_SECONDS <= unix_time(self.decision.at);
        let is_reachable = pod.node().is_empty() || state.named("Node", pod.node()).condition("Ready").is_some();
        is_reachable && !pod.time("metadata.deletionTimestamp").is_some_and(is_overdue)
    }

    /// The Pods that cannot stop, and their Jobs.
    pub fn stuck(&self, state: &State<'a>) -> Gone<'a> {
        let pods = state.all("Pod").filter(|pod| !self.can_stop(state, pod));
        pods.flat_map(|pod| [pod.uid(), pod.owner()]).collect()
    }

    /// All that the decision stops. That includes a Job that finishes, or gives up its grant, before it is evicted.
    pub fn chosen(&self, state: &State<'a>) -> Gone<'a> {
        let mut gone: Gone = self.peers().flat_map(|peer| peer.victim.uids()).collect();
        for chosen in &self.decision.victims {
            gone.extend(chosen.pods.iter().map(String::as_str));
            if let Some(job) = chosen.evicted() {
                gone.insert(job);
                gone.extend(state.pods_of(state.with_uid("Job", job)).map(Object::uid));
            }
        }
        gone
    }

    /// The victims of earlier decisions that this state does not show yet.
    pub fn chosen_earlier(&self, state: &State<'a>) -> Gone<'a> {
        let unstored = self.trace.victims.iter().filter(|victim| victim.revision > state.revision);
        let earlier = unstored.filter(|victim| victim.decision.is_some_and(|(index, _)| index < self.index));
        earlier.flat_map(Victim::uids).collect()
    }

    /// The victims of this decision, and all else that is stopping.
    pub fn gone(&self, state: &State<'a>) -> Gone<'a> {
        // The same pass may have evicted a Job without Pods, which returns its quota without stopping first.
        let has_returned = |job: &&Value| {
            let after = self.trace.state_at(self.victim.at).named("Job", job.name());
            job.admitted_pods() > 0
                && after.admitted_pods() == 0
                && after.text("status.queue.eviction.reason") == "Unschedulable"
        };
        // The same pass evicts the Jobs of a queue that is being drained.
        let is_drained = |job: &&Value| state.queue_of(job).text("spec.stopPolicy") == "HoldAndDrain";
        let drained = state.all("Job").filter(is_drained).flat_map(|job| state.pods_of(job).chain([job]));
        let mut gone = self.chosen(state);
        gone.extend(drained.map(Object::uid));
        gone.extend(self.chosen_earlier(state));
        gone.extend(state.stopping());
        gone.extend(state.all("Job").filter(has_returned).map(Object::uid));
        gone
    }

    /// The Jobs of this state that have a recorded grant or promise, as they are once that is stored.
    pub fn jobs_with_allotments(&self, state: &State<'a>) -> Vec<Value> {
        let Some(engine) = &self.decision.engine else { return Vec::new() };
        let with_allotments = |job: &Value| {
            let grant = engine.grants.iter().find(|grant| grant.workload == job.uid());
            let promise = engine.promises.iter().find(|promise| promise.workload == job.uid());
            grant.or(promise)?;
            let mut job = job.clone();
            let queue = &mut job["status"]["queue"];
            if let Some(Allotment { count, flavors, .. }) = grant {
                queue["admission"]["count"] = json!(queue.number("admission.count").max(*count));
                if !flavors.is_empty() {
                    queue["admission"]["flavors"] = json!(flavors);
                }
            }
            if let Some(Allotment { count, flavors, nodes, .. }) = promise {
                queue["hold"] = json!({"preempting": true, "count": count, "flavors": flavors, "nodes": nodes});
            }
            Some(job)
        };
        state.all("Job").filter_map(with_allotments).collect()
    }
}
