//! Tries placements and removals on the cluster, and rolls them back.
//!
//! A trial changes the real [`Cluster`] and keeps an undo log, so every filter sees the tentative state: resources, ports,
//! inter-Pod affinity, topology spread, volumes and holds. Single Pods, gangs, reservations and preemption all use it.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use api::placement::RESERVED_FOR_OTHERS;
use api::volumes::Binding;
use chrono::{DateTime, Utc};

use crate::model::pod::SeenPod;
use crate::placement::avoided;
use crate::placement::backfill::{Applicant, ClosedDomains};
use crate::placement::diagnosis;
use crate::placement::domains::Topology;
use crate::placement::filter::{self, Reason};
use crate::placement::ranking::Ranking;
use crate::placement::surroundings::Surroundings;
use crate::placement::volume_needs::{Blocked, VolumeNeeds};
use crate::state::cluster::{Cluster, NodeIndex, Placed};
use crate::state::pending::WaitingPod;
use crate::state::storage::Assumed;

/// A Pod and the node that was chosen for it.
#[derive(Debug, Clone)]
pub struct Placement {
    pub pod: WaitingPod,
    pub node: String,
    /// Its claims that are bound in the same atomic group. A claim that several Pods of a gang share is listed for the
    /// first of them only.
    pub bindings: Vec<Binding>,
}

/// A state of a trial to roll back to.
#[derive(Debug, Clone, Copy)]
pub struct Savepoint(usize);

#[derive(Debug)]
enum Step {
    Added(Arc<Placed>, Vec<(Binding, Assumed)>),
    Removed(Arc<Placed>),
}

/// Dereferences to the cluster in its tentative state. Dropping it rolls back what was not kept.
#[derive(Debug)]
pub struct Trial<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) now: DateTime<Utc>,
    /// The steps that can still be undone.
    steps: Vec<Step>,
    /// The number of steps that were kept before those.
    kept: usize,
    /// The node of every step, and of every step that was undone.
    changed: Vec<NodeIndex>,
    /// By [`crate::model::class::Class::needs_id`].
    rankings: HashMap<usize, Ranking>,
    topology: Topology,
}

impl<'a> Trial<'a> {
    pub fn new(cluster: &'a mut Cluster, now: DateTime<Utc>) -> Self {
        let (rankings, topology) = Default::default();
        Self { cluster, now, steps: Vec::new(), kept: 0, changed: Vec::new(), rankings, topology }
    }

    pub fn savepoint(&self) -> Savepoint {
        Savepoint(self.kept + self.steps.len())
    }

    /// Undoes the steps since the savepoint, except those that were kept.
    pub fn rollback(&mut self, to: Savepoint) {
        while self.kept + self.steps.len() > to.0
            && let Some(step) = self.steps.pop()
        {
            match step {
                Step::Added(placed, bindings) => {
                    bindings.into_iter().rev().for_each(|(_, assumed)| self.cluster.storage.revert(assumed));
                    self.cluster.detach(&placed);
                    self.changed.push(placed.node);
                }
                Step::Removed(placed) => {
                    self.cluster.attach(&placed);
                    self.changed.push(placed.node);
                }
            }
        }
    }

    /// Makes all steps so far final. Other Pods now wait for the volume bindings to be committed.
    pub fn keep(&mut self) {
        self.kept += self.steps.len();
        while let Some(step) = self.steps.pop() {
            match step {
                Step::Added(placed, bindings) => {
                    for (binding, assumed) in bindings.into_iter().rev() {
                        self.cluster.storage.revert(assumed);
                        self.cluster.storage.begin_binding(&placed.pod.uid, &[binding]);
                    }
                    self.cluster.record(&placed, false);
                }
                Step::Removed(placed) => self.cluster.record(&placed, true),
            }
        }
    }

    /// Places the Pod without checking that it fits. Its claims appear bound, and its own hold is suspended.
    pub fn place(&mut self, pod: &WaitingPod, node: NodeIndex) -> Placement {
        let state = self.cluster.node(node);
        let needs = VolumeNeeds::of(&pod.class.claims, self.cluster).ok().zip(state.offer.as_ref());
        let bindings = needs.map(|(needs, offer)| needs.bindings(&state.name, offer)).unwrap_or_default();
        let placement = Placement { pod: pod.clone(), node: state.name.clone(), bindings };
        let assume = |binding: &Binding| (binding.clone(), self.cluster.storage.assume(binding));
        let assumed = placement.bindings.iter().map(assume).collect();
        self.steps.push(Step::Added(self.cluster.admit(&pod.seen, node, self.now), assumed));
        self.changed.push(node);
        placement
    }

    /// Puts a stand-in on a node for good. It binds no claims.
    pub fn settle(&mut self, stand_in: SeenPod, node: NodeIndex) {
        self.steps.push(Step::Added(self.cluster.admit(&Arc::new(stand_in), node, self.now), Vec::new()));
        self.changed.push(node);
        self.keep();
    }

    /// Removes a stand-in for good.
    pub fn discard(&mut self, uid: &str) {
        self.remove(uid);
        self.keep();
    }

    /// Removes a placed Pod.
    pub fn remove(&mut self, uid: &str) -> Option<Arc<Placed>> {
        let placed = Arc::clone(self.cluster.placed(uid)?);
        self.cluster.detach(&placed);
        self.steps.push(Step::Removed(Arc::clone(&placed)));
        self.changed.push(placed.node);
        Some(placed)
    }

    /// Puts a removed Pod back.
    pub fn restore(&mut self, placed: &Arc<Placed>) {
        if !self.cluster.is_placed(&placed.pod.uid) {
            self.cluster.attach(placed);
            self.steps.push(Step::Added(Arc::clone(placed), Vec::new()));
            self.changed.push(placed.node);
        }
    }

    pub fn fits(&mut self, pod: &WaitingPod, node: NodeIndex) -> bool {
        !self.fitting(pod, &[node]).is_empty()
    }

    /// Whether these Pods end before planned cordons, if they start together once the removed Pods have stopped.
    pub fn end_in_time<'p>(&self, mut pods: impl Iterator<Item = (&'p WaitingPod, NodeIndex)>) -> bool {
        let start = vacated_at(&self.steps, self, self.now);
        pods.all(|(pod, node)| !filter::outlasts(pod, self.node(node), start))
    }

    /// Those of the nodes on which the Pod fits.
    pub fn fitting(&mut self, pod: &WaitingPod, nodes: &[NodeIndex]) -> Vec<NodeIndex> {
        let has_room = |node: &NodeIndex| filter::with_room(&pod.class, self.cluster.node(*node)).is_some();
        let mut nodes: Vec<NodeIndex> = nodes.iter().copied().filter(has_room).collect();
        if !nodes.is_empty() {
            let constraints = Constraints::of(pod, self.cluster, &mut self.topology, self.now, &self.steps);
            nodes.retain(|node| constraints.as_ref().is_ok_and(|it| it.objection(*node).is_none()));
        }
        nodes
    }

    /// Whether any node has room for the Pod, regardless of inter-Pod rules, volumes and holds.
    pub fn has_room(&mut self, pod: &WaitingPod) -> bool {
        let (class, cluster, changed) = (&pod.class, &*self.cluster, &self.changed);
        let ranking = self.rankings.entry(class.needs_id()).or_insert_with(|| Ranking::of(class, cluster, changed));
        ranking.update(class, cluster, changed);
        ranking.best(cluster).is_some()
    }

    /// The node on which the Pod holds room if it fits there, and otherwise the best node.
    pub fn find(&mut self, pod: &WaitingPod) -> Option<NodeIndex> {
        if let Some((node, _)) = self.nomination(&pod.uid)
            && self.fits(pod, node)
        {
            return Some(node);
        }
        if !self.has_room(pod) {
            return None;
        }
        let ranking = self.rankings.get_mut(&pod.class.needs_id())?;
        Constraints::of(pod, self.cluster, &mut self.topology, self.now, &self.steps).ok()?.best(ranking)
    }

    /// As [`Trial::find`], among some nodes.
    pub fn find_among(&mut self, pod: &WaitingPod, nodes: &[NodeIndex]) -> Option<NodeIndex> {
        if let Some((node, _)) = self.nomination(&pod.uid)
            && nodes.contains(&node)
            && self.fits(pod, node)
        {
            return Some(node);
        }
        let mut ranking = Ranking::among(&pod.class, self.cluster, nodes.iter().copied());
        ranking.best(self.cluster)?;
        Constraints::of(pod, self.cluster, &mut self.topology, self.now, &self.steps).ok()?.best(&mut ranking)
    }

    /// See [`VolumeNeeds::describe`].
    pub fn describe_claims(&self, pod: &WaitingPod) -> Diagnosis {
        VolumeNeeds::of(&pod.class.claims, self).map(|needs| needs.describe(self)).unwrap_or_default()
    }

    /// Why the Pod fits no node. `None` if it does fit, or waits only for a volume binding that is being committed.
    pub fn explain(&mut self, pod: &WaitingPod) -> Option<Diagnosis> {
        match VolumeNeeds::of(&pod.class.claims, self.cluster) {
            Err(Blocked::Briefly) => return None,
            Err(Blocked::Because(problem)) => return Some(diagnosis::everywhere(problem, self.cluster)),
            Ok(_) => {}
        }
        if !self.has_room(pod) {
            return diagnosis::explain(&pod.class, self.cluster, |_| None);
        }
        let constraints = Constraints::of(pod, self.cluster, &mut self.topology, self.now, &self.steps).ok()?;
        diagnosis::explain(&pod.class, self.cluster, |node| constraints.objection(node))
    }

    /// See [`Applicant::describe_reserver`]. It is not part of `why`, because Pods of several namespaces share that.
    pub fn describe_reserver(&self, pod: &WaitingPod, why: &Diagnosis) -> Option<Diagnosis> {
        why.find(CauseType::ReservedForOthers)?;
        let (applicant, held) = (Applicant::of(pod, self.now), self.holds().iter().map(|hold| hold.node));
        let mut held = held.filter(|node| filter::with_room(&pod.class, self.node(*node)).is_some());
        held.find_map(|node| applicant.describe_reserver(pod.namespace(), node, self)).map(Diagnosis::from)
    }
}

impl Deref for Trial<'_> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        self.cluster
    }
}

impl Drop for Trial<'_> {
    fn drop(&mut self) {
        self.rollback(Savepoint(0));
    }
}

/// When the Pods that a trial has removed will have stopped, if they are preempted now.
fn vacated_at(steps: &[Step], cluster: &Cluster, now: DateTime<Utc>) -> DateTime<Utc> {
    let removed =
        steps.iter().filter_map(|step| if let Step::Removed(placed) = step { Some(&placed.pod) } else { None });
    let victims = removed.filter(|pod| pod.role().is_none() && !cluster.is_placed(&pod.uid));
    victims.map(|pod| pod.deletion.unwrap_or_else(|| api::time::later(now, pod.grace))).fold(now, Ord::max)
}

/// What restricts a Pod among the nodes that have room for it.
struct Constraints<'a> {
    cluster: &'a Cluster,
    volumes: VolumeNeeds<'a>,
    avoided: avoided::Exclusions,
    applicant: Applicant<'a>,
    pod: &'a SeenPod,
    now: DateTime<Utc>,
    steps: &'a [Step],
    /// See [`vacated_at`]. Only planned cordons need it.
    start: OnceCell<DateTime<Utc>>,
    /// `None` if no inter-Pod rule affects the Pod.
    rules: Option<(Surroundings, ClosedDomains<'a>)>,
}

impl<'a> Constraints<'a> {
    fn of(
        pod: &'a WaitingPod,
        cluster: &'a Cluster,
        topology: &mut Topology,
        now: DateTime<Utc>,
        steps: &'a [Step],
    ) -> Result<Self, Blocked> {
        let volumes = VolumeNeeds::of(&pod.class.claims, cluster)?;
        let applicant = Applicant::of(pod, now);
        let rules = pod.is_ruled().then(|| {
            (
                Surroundings::of(&pod.class, &pod.concerns, cluster, topology),
                ClosedDomains::of(pod, &applicant, cluster),
            )
        });
        Ok(Self {
            cluster,
            avoided: avoided::Exclusions::of(pod, &volumes, cluster, now),
            volumes,
            applicant,
            pod,
            now,
            steps,
            start: OnceCell::new(),
            rules,
        })
    }

    fn objection(&self, index: NodeIndex) -> Option<Reason> {
        let node = self.cluster.node(index);
        let offer = node.offer.as_ref()?;
        let start = || *self.start.get_or_init(|| vacated_at(self.steps, self.cluster, self.now));
        if offer.cordon_start.is_some() && filter::outlasts(self.pod, node, start()) {
            return Some(filter::PLANNED_CORDON);
        }
        let is_held = || {
            self.rules.as_ref().is_some_and(|(_, closed)| closed.contains(offer))
                || !self.applicant.is_permitted(index, self.cluster)
        };
        self.volumes
            .objection(index, &node.name, offer)
            .or_else(|| self.avoided.refuses(self.pod, index, self.cluster).then_some(avoided::REASON))
            .or_else(|| self.rules.as_ref()?.0.objection(index))
            .or_else(|| is_held().then_some(Reason::new(CauseType::ReservedForOthers, RESERVED_FOR_OTHERS)))
    }

    /// Inter-Pod rules can change any node's score with each placement, so a Pod that has them compares all nodes.
    fn best(&self, ranking: &mut Ranking) -> Option<NodeIndex> {
        let top = ranking.best(self.cluster)?;
        if self.rules.is_none() && self.objection(top).is_none() {
            return Some(top);
        }
        let open = ranking.scores(self.cluster).filter(|(node, _)| self.objection(*node).is_none());
        let (nodes, scores): (Vec<_>, Vec<_>) = open.unzip();
        let points = self.rules.as_ref().map_or_else(|| vec![0; nodes.len()], |(around, _)| around.points(&nodes));
        let ranked = nodes.iter().zip(scores).zip(points);
        ranked.map(|((node, score), points)| (score.plus(points), Reverse(*node))).max().map(|(_, node)| node.0)
    }
}
