//! The victims that one Pod needs on one node.
//!
//! As in Kubernetes, all Pods of lower priority are removed, and then put back, the most important first, as long as the
//! preemptor still fits. A gang that is preempted together counts as one victim, with the cost of all its Pods on any node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use chrono::{DateTime, Utc};
use queueing::nodes::{Candidate, Permits};

use super::loss::Losses;
use crate::gang::quorum::Quorum;
use crate::model::pod::SeenPod;
use crate::pass::gang_state::{Candidates, Owner, State};
use crate::pass::round::Round;
use crate::placement::trial::Trial;
use crate::state::cluster::{Cluster, NodeIndex, Placed};
use crate::state::pending::WaitingPod;

/// How many spared units are tried in place of several victims on one node.
const EXCHANGES_MAX: usize = 4;

/// What it costs to preempt some Pods: Kubernetes' criteria for choosing a node, and the lost work. Less is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cost {
    /// `None` without victims. A queue adds more than the priority: see [`Candidate::rank`].
    highest_priority: Option<(u8, i32, i64)>,
    /// The work that the victims of the highest priority lose.
    loss: i128,
    /// Each priority is offset to be positive, so that another victim never lowers the sum.
    priority_sum: i64,
    pods: usize,
    /// The earliest start among the victims of the highest priority.
    start: Reverse<DateTime<Utc>>,
}

impl Cost {
    fn of(placed: &Placed, losses: &Losses) -> Self {
        Self::new((0, placed.pod.preemption_priority, 0), losses.of(placed), 1, placed.since)
    }

    fn new(rank: (u8, i32, i64), loss: i128, pods: usize, since: DateTime<Utc>) -> Self {
        let priority_sum = (i64::from(rank.1) - i64::from(i32::MIN) + 1) * pods as i64;
        Self { highest_priority: Some(rank), loss, priority_sum, pods, start: Reverse(since) }
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let (highest_priority, start) = (self.highest_priority, self.start).max((other.highest_priority, other.start));
        Self {
            highest_priority,
            loss: [self, other].iter().filter(|it| it.highest_priority == highest_priority).map(|it| it.loss).sum(),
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
        total(&self.victims)
    }
}

pub fn total<'a>(units: impl IntoIterator<Item = &'a Unit>) -> Cost {
    units.into_iter().fold(Cost::default(), |sum, unit| sum.plus(unit.cost))
}

/// The victims that a queue allows its preemptor. They take the place of the Pods of lower priority.
pub struct Allowed<'a> {
    candidates: &'a [&'a Candidate],
    by_pod: HashMap<&'a str, usize>,
    permits: Permits<'a>,
    /// Includes every candidate that the trial has removed.
    seen: BTreeSet<usize>,
}

impl<'a> Allowed<'a> {
    pub fn new(candidates: &'a [&'a Candidate], permits: Permits<'a>) -> Self {
        let pods = candidates.iter().enumerate().flat_map(|(index, it)| it.pods.iter().map(move |uid| (&**uid, index)));
        Self { candidates, by_pod: pods.collect(), permits, seen: BTreeSet::new() }
    }

    pub fn index(&self, unit: &Unit) -> usize {
        self.by_pod[&*unit.pods[0].pod.uid]
    }

    /// Those on one node, the cheapest first. A candidate of several Pods is a gang, with the UID of the first as its key.
    fn units(&self, pods: &[Arc<Placed>]) -> Vec<Unit> {
        let mut units: BTreeMap<usize, Unit> = BTreeMap::new();
        for (placed, index) in pods.iter().filter_map(|placed| Some((placed, *self.by_pod.get(&*placed.pod.uid)?))) {
            let Candidate { pods, rank, loss, since } = self.candidates[index];
            let (gang, cost) =
                ((pods.len() > 1).then(|| Arc::clone(&pods[0])), Cost::new(*rank, *loss, pods.len(), *since));
            units.entry(index).or_insert(Unit { gang, pods: Vec::new(), cost }).pods.push(Arc::clone(placed));
        }
        units.into_values().collect()
    }

    /// Whether these may go in addition to those that the trial has removed.
    fn permits(&self, units: &[Unit], cluster: &Cluster) -> bool {
        let removed = self.seen.iter().copied().filter(|index| !cluster.is_placed(&self.candidates[*index].pods[0]));
        (self.permits)(&Vec::from_iter(removed.chain(units.iter().map(|unit| self.index(unit)))))
    }
}

/// One search for victims, on behalf of a gang or of equivalent Pods.
pub struct Search<'a, 't> {
    pub trial: &'a mut Trial<'t>,
    pub candidates: Arc<Candidates>,
    /// About how many microseconds it has taken. Counting keeps the decisions reproducible.
    pub work: usize,
    pub allowed: Option<Allowed<'a>>,
    /// The preemptor is a Pod of a queued workload. Only its queue may choose queued victims for it.
    is_queued: bool,
    state: &'a State,
    owner: Owner,
    priority: i32,
    now: DateTime<Utc>,
    losses: Losses,
    /// `None` for a gang that has a Pod whose priority is too high.
    gang_costs: HashMap<Owner, Option<Cost>>,
}

impl<'a, 't> Search<'a, 't> {
    pub fn new(round: &'a mut Round<'t>, quorum: &Quorum, allowed: Option<Allowed<'a>>) -> Self {
        let priority = quorum.pods.iter().map(|pod| pod.preemption_priority).min().unwrap_or(i32::MIN);
        let mut work = round.trial.node_count() / 32;
        if allowed.is_none() && !round.state.this_pass.candidates.contains_key(&priority) {
            let found = candidates(&round.trial, |pod| {
                (pod.preemption_priority < priority).then(|| (!round.state.is_leaving(pod), pod.preemption_priority))
            });
            round.state.this_pass.candidates.insert(priority, Arc::new(found));
            work += round.trial.node_count() + round.trial.placed_count() / 8;
        }
        let candidates = match &allowed {
            Some(allowed) => Arc::new(candidates(&round.trial, |pod| allowed.by_pod.get(&*pod.uid).copied())),
            None => round.state.this_pass.candidates.get(&priority).cloned().unwrap_or_default(),
        };
        let (owner, gang_costs) = (Arc::clone(&quorum.key), HashMap::new());
        Self {
            losses: Losses::new(&round.trial, round.now),
            trial: &mut round.trial,
            candidates,
            work,
            allowed,
            is_queued: quorum.pods.iter().any(|pod| pod.workload.is_some()),
            state: &*round.state,
            owner,
            priority,
            now: round.now,
            gang_costs,
        }
    }

    /// `None` if the Pod does not fit on the node even without the Pods of lower priority. Leaves the trial unchanged.
    pub fn evaluate(&mut self, pod: &WaitingPod, node: NodeIndex) -> Option<Eviction> {
        let all = self.removable(node);
        let mut eviction = self.fewest(all, pod, node)?;
        if let Some(allowed) = self.allowed.as_ref().filter(|it| !it.permits(&eviction.victims, self.trial)) {
            // Some queue would lose more than it borrows. The victims of other queues may do instead.
            let mut victims = Vec::new();
            for unit in allowed.units(&self.trial.node(node).pods) {
                victims.push(unit);
                victims.truncate(victims.len() - usize::from(!allowed.permits(&victims, self.trial)));
            }
            eviction = self.fewest(Eviction { victims, leaving: Vec::new() }, pod, node)?;
        }
        if let Some(allowed) = &mut self.allowed {
            let indices: Vec<usize> = eviction.victims.iter().map(|unit| allowed.index(unit)).collect();
            allowed.seen.extend(indices);
        }
        Some(eviction)
    }

    fn fewest(
        &mut self,
        Eviction { mut victims, leaving }: Eviction,
        pod: &WaitingPod,
        node: NodeIndex,
    ) -> Option<Eviction> {
        let start = self.trial.savepoint();
        for placed in victims.iter().flat_map(|unit| &unit.pods).chain(&leaving) {
            self.trial.remove(&placed.pod.uid);
            self.work += 2;
        }
        let fits = self.fits(pod, node);
        if fits {
            match &self.allowed {
                Some(_) => victims.reverse(),
                None => victims.sort_by_key(|unit| Reverse(unit.cost)),
            }
            victims = self.cheapest(&victims, pod, node);
        }
        self.trial.rollback(start);
        fits.then_some(Eviction { victims, leaving })
    }

    /// The victims among the removed `units`, which are sorted with the most important first.
    fn cheapest(&mut self, units: &[Unit], pod: &WaitingPod, node: NodeIndex) -> Vec<Unit> {
        let mut best = self.put_back(units.iter(), pod, node);
        // Several cheap victims can lose more than one large one, so the newest of the others are each put back last.
        let (cost, largest) = (total(&best), best.first().map(|unit| unit.cost));
        let mut others = Vec::from_iter(units.iter().filter(|unit| Some(unit.cost) > largest && unit.cost < cost));
        others.sort_by_key(|unit| unit.cost.start);
        for last in others.into_iter().take(EXCHANGES_MAX) {
            let other = self.put_back(units.iter().filter(|it| !std::ptr::eq(*it, last)).chain([last]), pod, node);
            if total(&other) < total(&best) {
                best = other;
            }
        }
        best
    }

    /// The units that cannot be put back in this order. Leaves the trial unchanged.
    fn put_back<'u>(&mut self, units: impl Iterator<Item = &'u Unit>, pod: &WaitingPod, node: NodeIndex) -> Vec<Unit> {
        let start = self.trial.savepoint();
        let victims = units.filter(|unit| !self.spare(unit, pod, node)).cloned().collect();
        self.trial.rollback(start);
        victims
    }

    /// Removes a gang from the trial. Returns the nodes that have gained room.
    pub fn remove_gang(&mut self, key: &str) -> Vec<NodeIndex> {
        let members = self.trial.gang_members(key).filter(|member| !self.is_stuck(member));
        let mut members: Vec<Owner> = members.map(|member| Arc::clone(&member.pod.uid)).collect();
        members.extend(self.allowed.iter().flat_map(|it| it.candidates[it.by_pod[key]].pods.clone()));
        self.work += 2 * members.len();
        members.iter().filter_map(|uid| Some(self.trial.remove(uid)?.node)).collect()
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
        if let Some(allowed) = &self.allowed {
            return Eviction { victims: allowed.units(&self.trial.node(node).pods), leaving: Vec::new() };
        }
        let mut eviction = Eviction::default();
        let mut gangs: BTreeMap<Owner, Vec<Arc<Placed>>> = BTreeMap::new();
        for placed in &self.trial.node(node).pods {
            let pod = &placed.pod;
            let is_exempt = *pod.owner() == self.owner || (self.is_queued && pod.workload.is_some());
            if pod.preemption_priority >= self.priority || is_exempt || self.is_stuck(placed) {
                continue;
            }
            if self.state.is_leaving(pod) {
                eviction.leaving.push(Arc::clone(placed));
            } else if let Some(gang) = pod.gang.as_ref().filter(|gang| gang.preempt_together) {
                gangs.entry(Arc::clone(&gang.key)).or_default().push(Arc::clone(placed));
            } else {
                eviction.victims.push(Unit {
                    gang: None,
                    pods: vec![Arc::clone(placed)],
                    cost: Cost::of(placed, &self.losses),
                });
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
            let cost = running.fold(Cost::default(), |sum, member| sum.plus(Cost::of(member, &self.losses)));
            self.work += cost.pods / 8;
            (cost.highest_priority < Some((0, self.priority, 0))).then_some(cost)
        })
    }

    fn is_stuck(&self, placed: &Placed) -> bool {
        self.state.awaited_until(&placed.pod, self.now).is_some_and(|until| until <= self.now)
    }
}

/// `rank` is `None` for a Pod that must stay.
fn candidates<R: Ord + Copy>(cluster: &Cluster, rank: impl Fn(&SeenPod) -> Option<R>) -> Candidates {
    let mut found = Vec::new();
    for (index, node, _) in cluster.offers() {
        let lower = || node.pods.iter().map(|placed| &placed.pod).filter(|pod| rank(pod).is_some());
        let Some(least) = lower().filter_map(|pod| rank(pod)).min() else { continue };
        let mut load = node.load.clone();
        lower().for_each(|pod| load.give_back(&pod.class));
        found.push((least, index, load));
    }
    found.sort_by_key(|(least, _, _)| *least);
    let position = found.iter().enumerate().map(|(position, (_, node, _))| (*node, position)).collect();
    Candidates { nodes: found.into_iter().map(|(_, node, load)| (node, load)).collect(), position }
}
