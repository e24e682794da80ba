//! Which waiting Pods of a gang may be bound now, and how many of them must be bound together.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use chrono::{DateTime, Utc};
use queueing::Phase;

use crate::model::class::Class;
use crate::model::pod::Stage;
use crate::pass::gang_state::{Owner, State};
use crate::placement::filter;
use crate::state::cluster::{Cluster, NodeIndex};
use crate::state::pending::{Pending, QueueId, WaitingPod};

#[derive(Debug)]
pub struct Quorum {
    pub key: Owner,
    /// In the order in which to place them: those that hold room, then those that are hardest to place.
    pub pods: Vec<WaitingPod>,
    /// How many of `pods` must be bound together. At least 1.
    pub count: usize,
    /// The gang's Pods that are bound and not terminating.
    pub bound: usize,
    pub min_count: usize,
    /// The binding of its stored reservation was interrupted.
    pub is_starting: bool,
    pub topology_key: String,
}

#[derive(Debug, PartialEq, Eq)]
pub enum NotReady {
    /// The outcome of earlier binds is not known yet.
    Binding,
    /// `newest` is the latest creation time of a waiting Pod.
    Missing { present: usize, needed: usize, newest: DateTime<Utc> },
}

impl Quorum {
    /// # Errors
    /// If no Pod of the gang may be bound now, however much room there is.
    pub fn of(cluster: &Cluster, pending: &Pending, queue: QueueId) -> Result<Self, NotReady> {
        let gang = pending.head(queue).and_then(|head| head.gang.as_ref()).ok_or(NotReady::Binding)?;
        let mut bound = 0;
        for member in cluster.gang_members(&gang.key) {
            if !matches!(member.pod.stage, Stage::Placed(_)) {
                return Err(NotReady::Binding);
            }
            bound += usize::from(!member.pod.marks.leaving);
        }
        let is_marked = pending.pods(queue).any(|pod| pod.is_starting);
        let mut by_minimum: BTreeMap<usize, usize> = BTreeMap::new();
        pending.pods(queue).for_each(|pod| *by_minimum.entry(min_count(pod)).or_default() += 1);
        let highest = by_minimum.keys().next_back().copied().unwrap_or_default();
        // Each Pod has its own minimum. The lowest that can be reached goes first, and its Pods then count for the others.
        let mut present = bound;
        let reachable = by_minimum.into_iter().find_map(|(minimum, pods)| {
            present += pods;
            (present >= minimum).then_some(minimum)
        });
        // The Pods that were bound first may have ended already, so a gang that has started cannot wait for them.
        let Some(minimum) = reachable.or(is_marked.then_some(highest)) else {
            let newest = pending.pods(queue).map(|pod| pod.created).max().unwrap_or_default();
            return Err(NotReady::Missing { present, needed: highest, newest });
        };
        let mut pods: Vec<WaitingPod> = pending.pods(queue).filter(|pod| min_count(pod) <= minimum).cloned().collect();
        sort(&mut pods, cluster);
        Ok(Self {
            key: Arc::clone(&gang.key),
            count: minimum.saturating_sub(bound).clamp(1, pods.len().max(1)),
            pods,
            bound,
            min_count: minimum,
            is_starting: is_marked && bound < minimum,
            topology_key: gang.topology_key.clone(),
        })
    }

    /// Pods without a gang, of which any number may be placed. They must be equivalent.
    pub fn of_singles(first: &WaitingPod, pods: Vec<WaitingPod>) -> Self {
        let key = Arc::clone(first.owner());
        Self { key, pods, count: 1, bound: 0, min_count: 1, is_starting: false, topology_key: String::new() }
    }

    /// The Pods that have a nomination, with their nodes.
    pub fn nominated<'a>(&'a self, cluster: &'a Cluster) -> impl Iterator<Item = (&'a WaitingPod, NodeIndex)> {
        self.pods.iter().filter_map(|pod| match cluster.nomination(&pod.uid)? {
            (node, Phase::Promised) => Some((pod, node)),
            _ => None,
        })
    }

    /// If Pods of lower priority are terminating on its nominated nodes: when the first of them is overdue.
    pub fn awaits_victims(&self, cluster: &Cluster, state: &State, now: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let nominated = self.nominated(cluster).filter(|(pod, _)| pod.may_preempt);
        let nodes: HashMap<NodeIndex, i32> = nominated.map(|(pod, node)| (node, pod.preemption_priority)).collect();
        let lower = nodes.into_iter().flat_map(|(node, priority)| {
            cluster.node(node).pods.iter().filter(move |placed| placed.pod.preemption_priority < priority)
        });
        lower.filter_map(|placed| state.awaited_until(&placed.pod, now)).filter(|until| *until > now).min()
    }

    /// Whether its Pods differ in what they need of a node.
    pub fn is_mixed(&self) -> bool {
        is_mixed(&self.pods)
    }
}

fn min_count(pod: &WaitingPod) -> usize {
    pod.gang.as_ref().map_or(1, |gang| gang.min_count)
}

fn is_mixed(pods: &[WaitingPod]) -> bool {
    pods.windows(2).any(|pair| pair[0].class.needs_id() != pair[1].class.needs_id())
}

fn sort(pods: &mut [WaitingPod], cluster: &Cluster) {
    if is_mixed(pods) {
        let mut open_nodes: HashMap<usize, usize> = HashMap::new();
        let count =
            |class: &Class| cluster.offers().filter(|(_, node, _)| filter::with_room(class, node).is_some()).count();
        pods.sort_by_cached_key(|pod| {
            let (class, wanted) = (&pod.class, &pod.class.requested);
            let devices: i128 = wanted.extended().map(|(_, amount)| amount).sum();
            let open = *open_nodes.entry(class.needs_id()).or_insert_with(|| count(class));
            (open, Reverse((devices, wanted.cpu, wanted.memory)))
        });
    }
    pods.sort_by_cached_key(|pod| cluster.nomination(&pod.uid).is_none());
}
