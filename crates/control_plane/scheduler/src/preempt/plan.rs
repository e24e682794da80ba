//! Chooses nodes and victims for the Pods of a gang, or for several equivalent Pods.
//!
//! Each Pod takes free room if there is any, and otherwise the node whose victims cost least. Its victims stay removed for the
//! Pods after it. The costs of the nodes are kept in a heap and checked again when a node reaches the top, so a plan evaluates
//! each node about once, plus one for each Pod.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use super::victims::{Cost, Eviction, Search, Unit, total};
use crate::gang::quorum::Quorum;
use crate::gang::{fit, topology};
use crate::pass::gang_state::Owner;
use crate::placement::filter;
use crate::state::cluster::NodeIndex;
use crate::state::pending::WaitingPod;

/// Each Pod chooses among this many nodes on which preemption helps, as it does at least in Kubernetes.
const NODES_COMPARED: usize = 100;
/// A gang chooses among this many topology domains in which it would fit.
const DOMAINS_COMPARED: usize = 32;
/// A search gives up after this much work.
const WORK_MAX: usize = 4_000_000;

#[derive(Debug, Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// Whether it counts on Pods that are terminating already.
    awaits_others: bool,
}

#[derive(Debug)]
pub struct Step {
    pub pod: WaitingPod,
    pub node: NodeIndex,
    pub victims: Vec<Unit>,
}

impl Plan {
    /// Whether any Pod must end first.
    pub fn needs_room(&self) -> bool {
        self.awaits_others || self.units().next().is_some()
    }

    fn units(&self) -> impl Iterator<Item = &Unit> {
        self.steps.iter().flat_map(|step| &step.victims)
    }

    /// Less is better.
    fn rank(&self) -> (Reverse<usize>, Cost) {
        (Reverse(self.steps.len()), total(self.units()))
    }
}

/// The plan with the cheapest victims for at least `quorum.count` and at most `wanted` Pods. Leaves the trial unchanged.
pub fn cheapest(search: &mut Search, quorum: &Quorum, wanted: usize) -> Option<Plan> {
    match topology::domains(search.trial, quorum) {
        None => within(search, quorum, wanted, None),
        Some(domains) => {
            let plans = domains.iter().filter_map(|nodes| within(search, quorum, wanted, Some(nodes)));
            plans.take(DOMAINS_COMPARED).min_by_key(Plan::rank)
        }
    }
}

fn within(search: &mut Search, quorum: &Quorum, wanted: usize, domain: Option<&[NodeIndex]>) -> Option<Plan> {
    let plan = greedy(search, quorum, wanted, domain, &[])?;
    // A gang that one Pod preempts may free so much that the victims of earlier Pods can be spared.
    let gangs: Vec<Unit> = plan.units().filter(|unit| unit.gang.is_some()).cloned().collect();
    if gangs.is_empty() || plan.units().count() == 1 || plan.steps.len() == 1 {
        return Some(plan);
    }
    let largest = gangs.iter().max_by_key(|unit| unit.cost).cloned().filter(|_| gangs.len() > 1);
    let given = [gangs, Vec::from_iter(largest)];
    let others = given.iter().filter(|gangs| !gangs.is_empty());
    let others = others.filter_map(|gangs| greedy(search, quorum, wanted, domain, gangs));
    std::iter::once(plan).chain(others).min_by_key(Plan::rank)
}

/// `given`: gangs that are victims in any case.
fn greedy(
    search: &mut Search,
    quorum: &Quorum,
    wanted: usize,
    domain: Option<&[NodeIndex]>,
    given: &[Unit],
) -> Option<Plan> {
    let start = search.trial.savepoint();
    for key in given.iter().filter_map(|unit| unit.gang.as_ref()) {
        search.remove_gang(key);
    }
    let mut chooser = Chooser::new(search, domain);
    let (mut plan, mut failed) = (Plan::default(), BTreeSet::new());
    for (position, pod) in quorum.pods.iter().enumerate() {
        let is_hopeless = plan.steps.len() + quorum.pods.len() - position < quorum.count;
        if plan.steps.len() == wanted || is_hopeless || search.work > WORK_MAX {
            break;
        }
        if failed.contains(&pod.class.id) {
            continue;
        }
        search.work += 4 + domain.map_or(0, <[NodeIndex]>::len) / 8;
        let free = fit::find(search.trial, pod, domain).map(|node| (node, Eviction::default()));
        let Some((node, eviction)) = free.or_else(|| chooser.evict_for(search, pod)) else {
            failed.insert(pod.class.id);
            continue;
        };
        search.trial.place(pod, node);
        plan.awaits_others |= !eviction.leaving.is_empty();
        plan.steps.push(Step { pod: pod.clone(), node, victims: eviction.victims });
    }
    // A gang waits for the victims of its last Pod too.
    if quorum.count > 1 && !search.trial.end_in_time(plan.steps.iter().map(|step| (&step.pod, step.node))) {
        plan.steps.clear();
    }
    search.trial.rollback(start);
    plan.steps.first_mut()?.victims.extend_from_slice(given);
    (plan.steps.len() >= quorum.count).then_some(plan)
}

/// Finds the cheapest node for one Pod after another.
struct Chooser {
    /// The positions in [`Search::candidates`] of the nodes that may be used, in order.
    positions: Vec<usize>,
    /// How many of them have been evaluated.
    evaluated: usize,
    /// The costs as last evaluated.
    heap: BinaryHeap<Reverse<(Cost, NodeIndex)>>,
    /// The ID of the class for which the evaluation began.
    class: usize,
    needs: usize,
}

impl Chooser {
    fn new(search: &Search, domain: Option<&[NodeIndex]>) -> Self {
        let candidates = &search.candidates;
        let mut positions: Vec<usize> = match domain {
            Some(nodes) => nodes.iter().filter_map(|node| candidates.position.get(node).copied()).collect(),
            None => (0..candidates.nodes.len()).collect(),
        };
        positions.sort_unstable();
        Self { positions, evaluated: 0, heap: BinaryHeap::new(), class: usize::MAX, needs: usize::MAX }
    }

    /// Removes the cheapest victims from the trial, and returns their node.
    fn evict_for(&mut self, search: &mut Search, pod: &WaitingPod) -> Option<(NodeIndex, Eviction)> {
        let is_fresh = self.needs != pod.class.needs_id();
        if is_fresh {
            self.restart(pod);
        }
        self.next(search, pod).or_else(|| {
            // Nodes that were closed to earlier Pods may be open to one with other volumes, or after their placement.
            let may_differ = self.class != pod.class.id || pod.is_ruled();
            (may_differ && !is_fresh).then(|| self.restart(pod))?;
            self.next(search, pod)
        })
    }

    fn restart(&mut self, pod: &WaitingPod) {
        (self.class, self.needs, self.evaluated) = (pod.class.id, pod.class.needs_id(), 0);
        self.heap.clear();
    }

    fn next(&mut self, search: &mut Search, pod: &WaitingPod) -> Option<(NodeIndex, Eviction)> {
        loop {
            self.refill(search, pod);
            let Reverse((known, node)) = self.heap.pop().filter(|_| search.work <= WORK_MAX)?;
            let Some(eviction) = search.evaluate(pod, node) else { continue };
            if eviction.cost() > known {
                self.heap.push(Reverse((eviction.cost(), node)));
            } else if self.take(search, pod, node, &eviction) {
                return Some((node, eviction));
            }
        }
    }

    fn refill(&mut self, search: &mut Search, pod: &WaitingPod) {
        let candidates = Arc::clone(&search.candidates);
        while self.heap.len() < NODES_COMPARED
            && search.work <= WORK_MAX
            && let Some(position) = self.positions.get(self.evaluated)
        {
            self.evaluated += 1;
            search.work += usize::from(self.evaluated.is_multiple_of(8));
            let (index, load) = &candidates.nodes[*position];
            let node = search.trial.node(*index);
            let may_help = node.offer.as_ref().is_some_and(|offer| {
                filter::fits(&pod.class, offer, load) && filter::admits(&pod.class, &node.name, offer).is_ok()
            });
            if may_help && let Some(eviction) = search.evaluate(pod, *index) {
                self.heap.push(Reverse((eviction.cost(), *index)));
            }
        }
    }

    /// Removes the victims, unless the Pod needs one of them: it may have an affinity to a gang's Pod on another node.
    fn take(&mut self, search: &mut Search, pod: &WaitingPod, node: NodeIndex, eviction: &Eviction) -> bool {
        let start = search.trial.savepoint();
        for placed in eviction.victims.iter().flat_map(|unit| &unit.pods).chain(&eviction.leaving) {
            search.trial.remove(&placed.pod.uid);
        }
        let gangs: Vec<&Owner> = eviction.victims.iter().filter_map(|unit| unit.gang.as_ref()).collect();
        let mut cheaper: BTreeSet<NodeIndex> = gangs.into_iter().flat_map(|key| search.remove_gang(key)).collect();
        if !search.trial.fits(pod, node) {
            search.trial.rollback(start);
            return false;
        }
        cheaper.insert(node);
        let position = |node: &NodeIndex| search.candidates.position.get(node);
        cheaper.retain(|node| position(node).is_some_and(|position| self.positions.binary_search(position).is_ok()));
        self.heap.extend(cheaper.into_iter().map(|node| Reverse((Cost::default(), node))));
        true
    }
}
