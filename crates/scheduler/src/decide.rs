//! One pass: as many waiting Pods as possible each get the best node.
//!
//! Equal Pods stand in one line (see [`Pending`]). Of the heads of all lines the one with the highest priority, or else the
//! longest wait, goes next. All nodes are asked once for each class, and those that have room for it are kept in a heap by score.
//!
//! Placing a Pod changes one node, so the scores that this node has in all heaps become old. But a score never rises (see
//! `score`). So a node with an old score may be worse than its score says, and never better: when it comes to the top, its
//! score is worked out anew and put back. What then is at the top with a fresh score is the best node.
//!
//! ```text
//!   class A (3 wait)   heap: n2 91, n1 90, n3 40     -> n2, worked out anew 82, put back
//!                      heap: n1 90, n2 82, n3 40     -> n1 ...
//!   class B (1 waits)  heap: n2 95 (old: n2 has changed) -> anew 86, put back, top is n2 86 -> n2
//! ```
//!
//! Cost: nodes x classes once, then logarithmic for each Pod placed.
//!
//! Where a Pod has rules about other Pods, or others have rules about it, each placement may open nodes, close them, and make them
//! better or worse. Such a Pod looks at all nodes that had room (see [`Surroundings`]). So does a Pod whose claims
//! restrict its nodes (see [`VolumeNeeds`]).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::sync::Arc;

use api::meta::Object;
use api::volumes::Binding;
use chrono::{DateTime, TimeDelta, Utc};

use crate::class::Class;
use crate::cluster::{Cluster, NodeIndex};
use crate::diagnosis;
use crate::domains::Topology;
use crate::filter;
use crate::pending::{LineId, Pending, Rank, WaitingPod};
use crate::score::{self, Leaning, Scale, Score};
use crate::surroundings::Surroundings;
use crate::volume_needs::{Blocked, VolumeNeeds};

/// A Pod that got a node.
#[derive(Debug, Clone)]
pub struct Placement {
    pub pod: WaitingPod,
    pub node: String,
    /// Its claims that are bound in the same atomic group.
    pub bindings: Vec<Binding>,
}

/// A Pod that is to be told why it got none.
#[derive(Debug, Clone)]
pub struct Refusal {
    pub pod: WaitingPod,
    pub message: Arc<str>,
}

/// What a pass decided, for `act` to carry out.
#[derive(Debug, Default)]
pub struct Pass {
    pub placements: Vec<Placement>,
    pub refusals: Vec<Refusal>,
    /// Some Pods have just been told another reason: when the first of them may be told the present one.
    pub report_at: Option<DateTime<Utc>>,
}

/// At most this many placements, and as many refusals, in one pass: about half a MiB of Pods, what one Commit takes.
/// Binds go out while others still wait.
pub const PASS_LIMIT: usize = 256;

/// A claim is often created together with its Pod, so a problem with it is reported only for Pods older than this.
const CLAIM_GRACE: TimeDelta = TimeDelta::seconds(2);

/// Places waiting Pods: each placement is taken out of `pending` and counted in `cluster` at once.
pub fn pass(cluster: &mut Cluster, pending: &mut Pending, now: DateTime<Utc>) -> Pass {
    pending.heads().for_each(|(_, _, pod)| cluster.learn(&pod.class));
    pending.sort(cluster.census());
    let mut pass = Pass::default();
    let mut heads: BTreeMap<Rank, LineId> = pending.heads().map(|(rank, line, _)| (rank, line.clone())).collect();
    let mut candidates: HashMap<usize, Candidates> = HashMap::new();
    let mut topology = Topology::default();
    while let Some((_, line)) = heads.pop_first() {
        if pass.placements.len() >= PASS_LIMIT {
            break;
        }
        let Some((_, pod)) = pending.head(&line) else { continue };
        let (uid, class) = (pod.uid.clone(), Arc::clone(&pod.class));
        let nodes = candidates.entry(class.needs_id()).or_insert_with(|| Candidates::of(&class, cluster));
        let (node, bindings) = match choose(pod, nodes, cluster, &mut topology) {
            Verdict::Place(node, bindings) => (node, bindings),
            Verdict::Refuse(message, after) => {
                refuse(pending.line_mut(&line), message, after, now, &mut pass);
                continue;
            }
            Verdict::Wait => continue,
        };
        if let Some(pod) = pending.remove(&uid) {
            let node = cluster.node(node).name.clone();
            cluster.place(&pod.uid, &node, &class, &pod.marks);
            cluster.storage_mut().begin_binding(&pod.uid, &bindings);
            pass.placements.push(Placement { pod, node, bindings });
        }
        if let Some((rank, _)) = pending.head(&line) {
            heads.insert(rank, line);
        }
    }
    pass
}

/// What becomes of the head of a line.
enum Verdict {
    Place(NodeIndex, Vec<Binding>),
    /// Why no node takes the Pod, and from what age a Pod is told so.
    Refuse(Arc<str>, Option<TimeDelta>),
    Wait,
}

fn choose(pod: &WaitingPod, nodes: &mut Candidates, cluster: &Cluster, topology: &mut Topology) -> Verdict {
    let class = &*pod.class;
    let needs = match VolumeNeeds::of(&class.claims, cluster) {
        Ok(needs) => needs,
        Err(Blocked::Briefly) => return Verdict::Wait,
        Err(Blocked::Because(problem)) => {
            return Verdict::Refuse(diagnosis::everywhere(&problem, cluster).into(), Some(CLAIM_GRACE));
        }
    };
    // Where no node has room, other Pods and volumes don't matter.
    if nodes.heap.is_empty() || (!pod.is_ruled() && needs.is_empty()) {
        return match nodes.best(class, cluster) {
            Some(node) => Verdict::Place(node, Vec::new()),
            None => Verdict::Refuse(nodes.why_none(class, cluster), None),
        };
    }
    let around = if pod.is_ruled() {
        Surroundings::of(class, &pod.concerns, cluster, topology)
    } else {
        Surroundings::default()
    };
    let objection = |index| {
        let node = cluster.node(index);
        needs.objection(index, &node.name, node.offer.as_ref()?).or_else(|| around.objection(index))
    };
    let Some(index) = nodes.best_within(&around, |index| objection(index).is_none(), class, cluster) else {
        return Verdict::Refuse(diagnosis::explain(class, cluster, objection).into(), None);
    };
    let node = cluster.node(index);
    Verdict::Place(index, node.offer.as_ref().map(|offer| needs.bindings(&node.name, offer)).unwrap_or_default())
}

/// Tells everyone in a line why they get no node, unless they have been told or are younger than `after`.
fn refuse<'l>(
    line: impl Iterator<Item = &'l mut WaitingPod>,
    message: Arc<str>,
    after: Option<TimeDelta>,
    now: DateTime<Utc>,
    pass: &mut Pass,
) {
    for pod in line {
        let earliest = after.and_then(|after| pod.pod.created_at()?.checked_add_signed(after));
        match pod.report_due(&message).map(|due| earliest.map_or(due, |earliest| due.max(earliest))) {
            Some(due) if due <= now => {
                if pass.refusals.len() >= PASS_LIMIT {
                    return;
                }
                // From now on, so that the next pass doesn't tell it again while this one is being written.
                pod.told = Some((Arc::clone(&message), now));
                pass.refusals.push(Refusal { pod: pod.clone(), message: Arc::clone(&message) });
            }
            Some(due) => pass.report_at = Some(pass.report_at.map_or(due, |at| at.min(due))),
            None => {}
        }
    }
}

/// The nodes that have room for a class, best score first. Classes that ask the same of a node share them.
struct Candidates {
    heap: BinaryHeap<Candidate>,
    scale: Scale,
    why_none: Option<Arc<str>>,
}

/// Compared by score; among equals the node that is known longest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    score: Score,
    node: Reverse<NodeIndex>,
    /// The node's version at which the score was worked out.
    version: u64,
    leaning: Leaning,
}

impl Candidates {
    fn of(class: &Class, cluster: &Cluster) -> Self {
        let mut scale = Scale::default();
        let mut fitting = Vec::new();
        for (index, node, offer) in cluster.offers() {
            if filter::admits(class, &node.name, offer).is_ok() && filter::fits(class, offer, &node.load) {
                let leaning = score::leaning(class, &node.name, offer);
                scale.include(leaning);
                fitting.push((index, node, offer, leaning));
            }
        }
        let heap = fitting
            .into_iter()
            .map(|(index, node, offer, leaning)| Candidate {
                score: score::score(class, offer, &node.load, leaning, scale),
                node: Reverse(index),
                version: node.version,
                leaning,
            })
            .collect();
        Self { heap, scale, why_none: None }
    }

    /// The best node as it is now. It stays in the heap: once the Pod is on it, its score is old.
    fn best(&mut self, class: &Class, cluster: &Cluster) -> Option<NodeIndex> {
        while let Some(top) = self.heap.pop() {
            let version = cluster.node(top.node.0).version;
            if version == top.version {
                let index = top.node.0;
                self.heap.push(top);
                return Some(index);
            }
            // Room only shrinks within a pass: a node that is full now is out.
            if let Some(score) = self.score_now(&top, class, cluster) {
                self.heap.push(Candidate { score, version, ..top });
            }
        }
        None
    }

    /// Why no node has room. This is worked out once: a full cluster may have very many lines.
    fn why_none(&mut self, class: &Class, cluster: &Cluster) -> Arc<str> {
        let explain = || diagnosis::explain(class, cluster, |_| None).into();
        Arc::clone(self.why_none.get_or_insert_with(explain))
    }

    /// The best of the open nodes for a Pod with these surroundings.
    fn best_within(
        &self,
        around: &Surroundings,
        is_open: impl Fn(NodeIndex) -> bool,
        class: &Class,
        cluster: &Cluster,
    ) -> Option<NodeIndex> {
        let open = self.heap.iter().filter(|candidate| is_open(candidate.node.0));
        let (nodes, scores): (Vec<NodeIndex>, Vec<Score>) =
            open.filter_map(|candidate| Some((candidate.node.0, self.score_now(candidate, class, cluster)?))).unzip();
        let points = around.points(&nodes);
        let ranked = nodes.iter().zip(scores).zip(points);
        ranked.map(|((node, score), points)| (score.plus(points), Reverse(*node))).max().map(|(_, node)| node.0)
    }

    /// `None` once the node is full.
    fn score_now(&self, candidate: &Candidate, class: &Class, cluster: &Cluster) -> Option<Score> {
        let node = cluster.node(candidate.node.0);
        if node.version == candidate.version {
            return Some(candidate.score);
        }
        let offer = node.offer.as_ref()?;
        let has_room = filter::fits(class, offer, &node.load);
        has_room.then(|| score::score(class, offer, &node.load, candidate.leaning, self.scale))
    }
}
