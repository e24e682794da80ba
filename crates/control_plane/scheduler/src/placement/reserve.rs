//! Chooses the nodes that a Pod or gang reserves, and estimates when it can start there.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use chrono::{DateTime, TimeDelta, Utc};

use crate::model::pod::SeenPod;
use crate::model::resources::Resources;
use crate::model::rule;
use crate::placement::score::MOST;
use crate::placement::trial::Trial;
use crate::placement::{backfill, diagnosis, filter};
use crate::state::cluster::{Cluster, NodeIndex, Placed};
use crate::state::pending::WaitingPod;

/// The search in a domain ends after this many emptied nodes in a row have taken no Pod.
const MISSES_MAX: usize = 64;

/// A Pod that still runs this long after its deadline has no known end. Its Job's deadline may have been extended.
pub const OVERDUE_AFTER: TimeDelta = TimeDelta::minutes(1);

/// What a Pod or gang needs in order to start.
#[derive(Debug)]
pub struct Demand {
    pub pods: Vec<WaitingPod>,
    /// How many of them must fit.
    pub count: usize,
    /// They must all be in one of these sets of nodes.
    pub domains: Option<Vec<Vec<NodeIndex>>>,
}

impl Demand {
    /// Whether it exceeds the nodes even when they are empty and healthy.
    pub fn never_fits(&self, cluster: &Cluster) -> bool {
        let groups = self.groups();
        let capacity = |nodes: &Vec<NodeIndex>| -> usize {
            groups.iter().map(|group| diagnosis::capacity(group[0], nodes, cluster).min(group.len())).sum()
        };
        self.domains(cluster).iter().all(|nodes| capacity(nodes) < self.count) && diagnosis::is_known(cluster)
    }

    /// The equivalent Pods, each group in order.
    fn groups(&self) -> Vec<Vec<&WaitingPod>> {
        let mut groups: Vec<Vec<&WaitingPod>> = Vec::new();
        let mut positions = HashMap::new();
        for pod in &self.pods {
            let position = *positions.entry((pod.class.id, &pod.concerns)).or_insert(groups.len());
            groups.resize_with(groups.len().max(position + 1), Vec::new);
            groups[position].push(pod);
        }
        groups
    }

    fn domains(&self, cluster: &Cluster) -> Vec<Vec<NodeIndex>> {
        self.domains.clone().unwrap_or_else(|| vec![cluster.offers().map(|(index, ..)| index).collect()])
    }
}

/// Limits the nodes that a plan may use.
#[derive(Debug, Default)]
pub struct Limits {
    /// Reserved by earlier Pods.
    pub closed: HashSet<NodeIndex>,
    /// On these nodes, the Pods with a lower serial number are not expected to end.
    pub stalled: HashMap<NodeIndex, u64>,
}

/// A node for each of the Pods that must fit.
pub type Plan = Vec<(WaitingPod, NodeIndex)>;

/// Finds nodes where the demand fits once running Pods end. `None` if there are none, or if it fits already. The trial
/// is left as it was.
pub fn plan(trial: &mut Trial, demand: &Demand, limits: &Limits) -> Option<Plan> {
    let planner = Planner { groups: demand.groups(), count: demand.count, limits };
    let mut best: Option<(usize, Plan)> = None;
    for domain in demand.domains(trial) {
        let nodes = planner.candidates(trial, domain);
        let found = planner.fill_in_time(trial, nodes);
        best = best.into_iter().chain(found).min_by_key(|(emptied, _)| *emptied);
    }
    best.filter(|(emptied, _)| *emptied > 0).map(|(_, plan)| plan)
}

struct Planner<'a> {
    groups: Vec<Vec<&'a WaitingPod>>,
    count: usize,
    limits: &'a Limits,
}

impl Planner<'_> {
    /// The nodes that could take a Pod, best first: by expected start, then by how much must be freed.
    fn candidates(&self, trial: &mut Trial, domain: Vec<NodeIndex>) -> Vec<NodeIndex> {
        let open = domain.into_iter().filter(|node| !self.limits.closed.contains(node));
        let mut costs: Vec<_> = open.filter_map(|node| Some((self.cost(node, trial)?, node))).collect();
        costs.sort_unstable();
        let nodes: Vec<NodeIndex> = costs.into_iter().map(|(_, node)| node).collect();
        // Affinity and volumes may exclude most nodes. Checking all of them in one state is much cheaper than one by one.
        let [group] = self.groups.as_slice() else { return nodes };
        if !group[0].has_relations() || self.count > 1 {
            return nodes;
        }
        let start = trial.savepoint();
        nodes.iter().for_each(|node| self.empty(trial, *node));
        let fitting = trial.fitting(group[0], &nodes);
        trial.rollback(start);
        fitting
    }

    fn cost(&self, index: NodeIndex, trial: &Trial) -> Option<(DateTime<Utc>, i128)> {
        let node = trial.node(index);
        let offer = node.offer.as_ref()?;
        let mut stalled = Resources::default();
        let is_stalled = |placed: &&Arc<Placed>| self.is_stalled(placed);
        node.pods.iter().take_while(is_stalled).for_each(|placed| stalled.add(&placed.pod.class.requested));
        let pod = self.groups.iter().map(|group| group[0]).find(|pod| {
            pod.class.requested.fits(&offer.allocatable, &stalled)
                && filter::admits(&pod.class, &node.name, offer).is_ok()
        })?;
        let amounts = pod.class.requested.compared([&offer.allocatable, &node.load.requested]);
        let shortages =
            amounts.map(|(_, wanted, [all, taken])| (wanted + taken - all) * i128::from(MOST) / taken.max(1));
        let start = start_on(index, &[&pod.seen], trial).unwrap_or(DateTime::<Utc>::MAX_UTC);
        Some((start, shortages.max().unwrap_or_default()))
    }

    /// As [`Planner::fill`], without the nodes whose planned cordons the expected start would miss. Leaves the trial unchanged.
    fn fill_in_time(&self, trial: &mut Trial, mut nodes: Vec<NodeIndex>) -> Option<(usize, Plan)> {
        loop {
            let before = trial.savepoint();
            let found = self.fill(trial, &nodes);
            trial.rollback(before);
            let (_, plan) = found.as_ref()?;
            let start = expected_start(plan.iter().map(|(pod, node)| (&*pod.seen, *node)), trial).unwrap_or(trial.now);
            let is_late = |pod: &WaitingPod, node: NodeIndex| filter::outlasts(pod, trial.node(node), start);
            let Some((pod, _)) = plan.iter().find(|(pod, node)| is_late(pod, *node)) else { return found };
            nodes.retain(|node| !is_late(pod, *node));
        }
    }

    /// Places Pods in free room first, and then empties nodes one by one. Returns the number of emptied nodes too.
    fn fill(&self, trial: &mut Trial, nodes: &[NodeIndex]) -> Option<(usize, Plan)> {
        let (mut plan, mut used) = (Plan::new(), vec![0; self.groups.len()]);
        for (group, used) in self.groups.iter().zip(&mut used) {
            while plan.len() < self.count
                && let Some(pod) = group.get(*used)
                && let Some(node) = trial.find_among(pod, nodes)
            {
                trial.place(pod, node);
                plan.push((WaitingPod::clone(pod), node));
                *used += 1;
            }
        }
        let (mut emptied, mut misses) = (Vec::new(), 0);
        for &node in nodes {
            if plan.len() == self.count || misses == MISSES_MAX {
                break;
            }
            let before = trial.savepoint();
            self.empty(trial, node);
            if self.take(trial, node, &mut used, &mut plan) {
                emptied.push(node);
                misses = 0;
            } else {
                trial.rollback(before);
                misses += 1;
            }
        }
        // Topology spread may admit more Pods to a node once other domains have some.
        while emptied.iter().filter(|node| self.take(trial, **node, &mut used, &mut plan)).count() > 0 {}
        (plan.len() == self.count).then_some((emptied.len(), plan))
    }

    /// Places as many of the remaining Pods on the node as fit. Returns whether there were any.
    fn take(&self, trial: &mut Trial, node: NodeIndex, used: &mut [usize], plan: &mut Plan) -> bool {
        let before = plan.len();
        for (group, used) in self.groups.iter().zip(used) {
            while plan.len() < self.count
                && let Some(pod) = group.get(*used).filter(|pod| trial.fits(pod, node))
            {
                trial.place(pod, node);
                plan.push((WaitingPod::clone(pod), node));
                *used += 1;
            }
        }
        plan.len() > before
    }

    /// Removes the Pods that are expected to end. Those of the same gang stay, and those that it must be near.
    fn empty(&self, trial: &mut Trial, node: NodeIndex) {
        for placed in trial.node(node).pods.clone() {
            let is_needed = self.groups.iter().map(|group| group[0]).any(|pod| {
                pod.owner() == placed.pod.owner()
                    || trial.census().selecting(&pod.class, rule::Demand::Near, &placed.pod.marks).next().is_some()
            });
            if !is_needed && !self.is_stalled(&placed) {
                trial.remove(&placed.pod.uid);
            }
        }
    }

    fn is_stalled(&self, placed: &Placed) -> bool {
        self.limits.stalled.get(&placed.node).is_some_and(|serial| placed.serial < *serial)
    }
}

/// The time by which deadlines make room for all these Pods on their nodes. `None` if some Pod in their way has no deadline.
pub fn expected_start<'p>(
    members: impl Iterator<Item = (&'p SeenPod, NodeIndex)>,
    trial: &Trial,
) -> Option<DateTime<Utc>> {
    let starts = by_node(members).into_iter().map(|(node, pods)| start_on(node, &pods, trial));
    // If there is room already, something on another node is in their way.
    starts.collect::<Option<Vec<_>>>()?.into_iter().max().filter(|start| *start > DateTime::<Utc>::MIN_UTC)
}

/// The nodes that have no room for their Pods yet.
pub fn unready<'p>(members: impl Iterator<Item = (&'p SeenPod, NodeIndex)>, trial: &Trial) -> Vec<NodeIndex> {
    let mut nodes = by_node(members);
    nodes.retain(|node, pods| start_on(*node, pods, trial) != Some(DateTime::<Utc>::MIN_UTC));
    nodes.into_keys().collect()
}

fn by_node<'p>(members: impl Iterator<Item = (&'p SeenPod, NodeIndex)>) -> BTreeMap<NodeIndex, Vec<&'p SeenPod>> {
    let mut nodes: BTreeMap<NodeIndex, Vec<&SeenPod>> = BTreeMap::new();
    members.for_each(|(pod, node)| nodes.entry(node).or_default().push(pod));
    nodes
}

/// The earliest representable time if the Pods fit now.
fn start_on(index: NodeIndex, pods: &[&SeenPod], trial: &Trial) -> Option<DateTime<Utc>> {
    let node = trial.node(index);
    let offer = node.offer.as_ref()?;
    let known_end = |placed: &Placed| placed.end.filter(|end| trial.now - *end < OVERDUE_AFTER);
    let mut start = DateTime::<Utc>::MIN_UTC;
    for placed in &node.pods {
        let conflicts = |pod: &&SeenPod| {
            filter::ports_conflict(&pod.class, &placed.pod.class, offer)
                || backfill::separating_keys(pod, &placed.pod, trial.census()).next().is_some()
        };
        if pods.iter().any(conflicts) {
            start = start.max(known_end(placed)?);
        }
    }
    let mut wanted = Resources::default();
    pods.iter().for_each(|pod| wanted.add(&pod.class.requested));
    let mut ending: Vec<_> =
        node.pods.iter().filter_map(|placed| Some((known_end(placed)?, &placed.pod.class))).collect();
    ending.sort_unstable_by_key(|(end, _)| *end);
    let (mut ending, mut taken) = (ending.into_iter(), node.load.requested.clone());
    while !wanted.fits(&offer.allocatable, &taken) {
        let (end, class) = ending.next()?;
        taken.subtract(&class.requested);
        start = start.max(end);
    }
    Some(start)
}
