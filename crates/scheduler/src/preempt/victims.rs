//! The victims that one Pod needs on one node.
//!
//! As in Kubernetes, all Pods of lower priority are removed, and then put back, the most important first, as long as the
//! preemptor still fits. A gang that is preempted together counts as one victim, with the cost of all its Pods on any node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use chrono::{DateTime, Utc};

use crate::gang::quorum::Quorum;
use crate::pass::gang_state::{Candidates, Owner, State};
use crate::pass::round::Round;
use crate::placement::trial::Trial;
use crate::state::cluster::{Cluster, NodeIndex, Placed};
use crate::state::pending::WaitingPod;

/// What it costs to preempt some Pods, in the order of Kubernetes' criteria for choosing a node. Less is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cost {
    /// `None` without victims.
    highest_priority: Option<i32>,
    /// Each priority is offset to be positive, so that another victim never lowers the sum.
    priority_sum: i64,
    pods: usize,
    /// The earliest start among the victims of the highest priority.
    start: Reverse<DateTime<Utc>>,
}

impl Cost {
    fn of(placed: &Placed) -> Self {
        let priority = placed.pod.preemption_priority;
        let priority_sum = i64::from(priority) - i64::from(i32::MIN) + 1;
        Self { highest_priority: Some(priority), priority_sum, pods: 1, start: Reverse(placed.since) }
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let (highest_priority, start) = (self.highest_priority, self.start).max((other.highest_priority, other.start));
        Self {
            highest_priority,
            priority_sum: self.priority_sum + other.priority_sum,
            pods: self.pods + other.pods,
            start,
        }
    }
}

/// Pods that are preempted or spared together.
#[derive(Debug, Clone)]
pub struct Unit {
    /// Set for a gang, of which `pods` are only those on one node.
    pub gang: Option<Owner>,
    pub pods: Vec<Arc<Placed>>,
    pub cost: Cost,
}

/// What must go for a Pod to fit on a node.
#[derive(Debug, Default)]
pub struct Eviction {
    pub victims: Vec<Unit>,
    /// Pods that are terminating already, and so cost nothing.
    pub leaving: Vec<Arc<Placed>>,
}

impl Eviction {
    pub fn cost(&self) -> Cost {
        self.victims.iter().fold(Cost::default(), |sum, unit| sum.plus(unit.cost))
    }
}

/// One search for victims, on behalf of a gang or of equivalent Pods.
pub struct Search<'a, 't> {
    pub trial: &'a mut Trial<'t>,
    pub candidates: Arc<Candidates>,
    /// About how many microseconds it has taken. Counting keeps the decisions reproducible.
    pub work: usize,
    state: &'a State,
    owner: Owner,
    priority: i32,
    now: DateTime<Utc>,
    /// `None` for a gang that has a Pod whose priority is too high.
    gang_costs: HashMap<Owner, Option<Cost>>,
}

impl<'a, 't> Search<'a, 't> {
    pub fn new(round: &'a mut Round<'t>, quorum: &Quorum) -> Self {
        let priority = quorum.pods.iter().map(|pod| pod.preemption_priority).min().unwrap_or(i32::MIN);
        let mut work = 0;
        if !round.state.this_pass.candidates.contains_key(&priority) {
            let found = candidates(&round.trial, round.state, priority);
            round.state.this_pass.candidates.insert(priority, Arc::new(found));
            work = round.trial.node_count() + round.trial.placed_count() / 8;
        }
        let candidates = round.state.this_pass.candidates.get(&priority).cloned().unwrap_or_default();
        let (owner, gang_costs) = (Arc::clone(&quorum.key), HashMap::new());
        Self {
            trial: &mut round.trial,
            candidates,
            work,
            state: &*round.state,
            owner,
            priority,
            now: round.now,
            gang_costs,
        }
    }

    /// `None` if the Pod does not fit on the node even without the Pods of lower priority. Leaves the trial unchanged.
    pub fn evaluate(&mut self, pod: &WaitingPod, node: NodeIndex) -> Option<Eviction> {
        let Eviction { mut victims, leaving } = self.removable(node);
        let start = self.trial.savepoint();
        for placed in victims.iter().flat_map(|unit| &unit.pods).chain(&leaving) {
            self.trial.remove(&placed.pod.uid);
            self.work += 2;
        }
        let fits = self.fits(pod, node);
        if fits {
            victims.sort_by_key(|unit| Reverse(unit.cost));
            victims.retain(|unit| !self.spare(unit, pod, node));
        }
        self.trial.rollback(start);
        fits.then_some(Eviction { victims, leaving })
    }

    /// Removes a gang from the trial. Returns the nodes that have gained room.
    pub fn remove_gang(&mut self, key: &str) -> Vec<NodeIndex> {
        let members = self.trial.gang_members(key).filter(|member| !self.is_stuck(member));
        let members: Vec<Arc<Placed>> = members.cloned().collect();
        self.work += 2 * members.len();
        members.iter().filter_map(|member| Some(self.trial.remove(&member.pod.uid)?.node)).collect()
    }

    /// Puts the unit back if the Pod fits beside it.
    fn spare(&mut self, unit: &Unit, pod: &WaitingPod, node: NodeIndex) -> bool {
        let before = self.trial.savepoint();
        unit.pods.iter().for_each(|placed| self.trial.restore(placed));
        let fits = self.fits(pod, node);
        if !fits {
            self.trial.rollback(before);
        }
        fits
    }

    fn fits(&mut self, pod: &WaitingPod, node: NodeIndex) -> bool {
        self.work += 1 + if pod.has_relations() { self.trial.node_count() / 32 } else { 0 };
        self.trial.fits(pod, node)
    }

    /// Everything on the node that this search may count on to go.
    fn removable(&mut self, node: NodeIndex) -> Eviction {
        let mut eviction = Eviction::default();
        let mut gangs: BTreeMap<Owner, Vec<Arc<Placed>>> = BTreeMap::new();
        for placed in &self.trial.node(node).pods {
            let pod = &placed.pod;
            if pod.preemption_priority >= self.priority || *pod.owner() == self.owner || self.is_stuck(placed) {
                continue;
            }
            if self.state.is_leaving(pod) {
                eviction.leaving.push(Arc::clone(placed));
            } else if let Some(gang) = pod.gang.as_ref().filter(|gang| gang.preempt_together) {
                gangs.entry(Arc::clone(&gang.key)).or_default().push(Arc::clone(placed));
            } else {
                eviction.victims.push(Unit { gang: None, pods: vec![Arc::clone(placed)], cost: Cost::of(placed) });
            }
        }
        for (key, pods) in gangs {
            eviction.victims.extend(self.gang_cost(&key).map(|cost| Unit { gang: Some(key), pods, cost }));
        }
        eviction
    }

    fn gang_cost(&mut self, key: &Owner) -> Option<Cost> {
        *self.gang_costs.entry(Arc::clone(key)).or_insert_with(|| {
            let running = self.trial.gang_members(key).filter(|member| !self.state.is_leaving(&member.pod));
            let cost = running.fold(Cost::default(), |sum, member| sum.plus(Cost::of(member)));
            self.work += cost.pods / 8;
            (cost.highest_priority < Some(self.priority)).then_some(cost)
        })
    }

    fn is_stuck(&self, placed: &Placed) -> bool {
        self.state.awaited_until(&placed.pod, self.now).is_some_and(|until| until <= self.now)
    }
}

fn candidates(cluster: &Cluster, state: &State, priority: i32) -> Candidates {
    let mut found = Vec::new();
    for (index, node, _) in cluster.offers() {
        let lower = || node.pods.iter().map(|placed| &placed.pod).filter(|pod| pod.preemption_priority < priority);
        let Some(least) = lower().map(|pod| (!state.is_leaving(pod), pod.preemption_priority)).min() else { continue };
        let mut load = node.load.clone();
        lower().for_each(|pod| load.give_back(&pod.class));
        found.push((least, index, load));
    }
    found.sort_by_key(|(least, _, _)| *least);
    let position = found.iter().enumerate().map(|(position, (_, node, _))| (*node, position)).collect();
    Candidates { nodes: found.into_iter().map(|(_, node, load)| (node, load)).collect(), position }
}
