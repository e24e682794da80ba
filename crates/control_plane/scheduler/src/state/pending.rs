//! The Pods that wait for a node.
//!
//! A queue holds equivalent Pods, or the waiting Pods of one gang, or one nominated Pod. If the head of a queue of
//! equivalent Pods fits nowhere, neither does the rest.
//!
//! ```text
//!   active --(fits nowhere)--> parked --(room for it opens on a node: see `fit_index`)--> active
//! ```
//!
//! A pass tries only active queues, so its cost depends on what has changed, and not on the length of the backlog.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::ops::Deref;
use std::sync::Arc;

use api::cause::Diagnosis;
use chrono::{DateTime, Utc};

use crate::model::pod::{Lifetime, SeenPod, Uid};
use crate::model::resources::Resources;
use crate::state::census::{Census, Concerns};
pub use crate::state::fit_index::Rank;
use crate::state::fit_index::{FitIndex, Summary};

/// A Pod without a node.
#[derive(Debug, Clone)]
pub struct WaitingPod {
    pub seen: Arc<SeenPod>,
    pub rank: Rank,
    /// The inter-Pod rules that select it.
    pub concerns: Concerns,
    /// What its status says, or will say when the writes in flight have been committed.
    pub(crate) reported: Reported,
    /// It has a queue of its own, because it holds room or has done so.
    is_isolated: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Reported {
    pub message: Option<Arc<Diagnosis>>,
    pub nominated_node: Option<Arc<str>>,
    /// When this scheduler last wrote it.
    pub at: Option<DateTime<Utc>>,
    /// Some write has failed.
    pub has_failed: bool,
}

impl Reported {
    pub fn stored(pod: &SeenPod) -> Self {
        let Some(stored) = pod.stored() else { return Self::default() };
        Self { message: stored.message.clone(), nominated_node: stored.nominated_node.clone(), ..Self::default() }
    }
}

impl Deref for WaitingPod {
    type Target = SeenPod;

    fn deref(&self) -> &SeenPod {
        &self.seen
    }
}

impl WaitingPod {
    pub fn new(seen: Arc<SeenPod>, rank: Rank, concerns: Concerns) -> Self {
        Self { reported: Reported::stored(&seen), seen, rank, concerns, is_isolated: false }
    }

    /// Whether inter-Pod rules affect it: its own, or those of other Pods.
    pub fn is_ruled(&self) -> bool {
        !self.class.rules.is_empty() || !self.concerns.is_empty()
    }

    /// Whether more than a node's own state decides if it fits there.
    pub fn has_relations(&self) -> bool {
        self.is_ruled() || !self.class.claims.is_empty() || self.class.excludes_nodes()
    }

    fn queue_key(&self) -> Key {
        if self.is_isolated || self.gang.is_some() {
            return Key::Owner(Arc::clone(self.owner()));
        }
        Key::Equivalent {
            class: self.class.id,
            concerns: Arc::clone(&self.concerns),
            lifetime: self.lifetime,
            creator: self.creator.clone(),
            grace: self.grace,
            priority: (self.priority, self.preemption_priority, self.may_preempt),
        }
    }
}

/// Identifies a queue while it has Pods. It is reused afterwards.
pub type QueueId = usize;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Key {
    /// `class` is the ID of the Pods' interned class.
    Equivalent {
        class: usize,
        concerns: Concerns,
        lifetime: Lifetime,
        creator: Option<Arc<str>>,
        grace: i64,
        priority: (i32, i32, bool),
    },
    Owner(Arc<str>),
}

#[derive(Debug)]
pub(crate) struct Queue {
    key: Key,
    /// Boxed, because a B-tree allocates room for many values even if it holds one.
    pub pods: BTreeMap<Rank, Box<WaitingPod>>,
    /// None of its Pods requests less.
    pub smallest: Resources,
    /// See [`WaitingPod::has_relations`]. True if it holds for any of its Pods.
    pub has_relations: bool,
    /// Why a gang could not be placed.
    pub gang_message: Option<Arc<Diagnosis>>,
}

#[derive(Debug, Default)]
pub struct Pending {
    queues: Vec<Option<Queue>>,
    vacant: Vec<QueueId>,
    by_key: HashMap<Key, QueueId>,
    positions: HashMap<Uid, (QueueId, Rank)>,
    /// All queues, by the rank of their head.
    order: BTreeMap<Rank, QueueId>,
    /// Those of `order` that the next pass must try.
    active: BTreeMap<Rank, QueueId>,
    /// The parked queues for which some node has room, but inter-Pod rules or volumes object.
    blocked: BTreeSet<QueueId>,
    /// The parked queues, as of the last [`Pending::refresh`].
    index: FitIndex,
    /// The queues whose entry in `index` is out of date.
    stale: BTreeSet<QueueId>,
    /// The Pods that have not been told why they wait.
    pub(crate) unreported: BTreeMap<Rank, Uid>,
    arrivals: u64,
    stand_ins: usize,
    /// The version of the census from which the Pods have their `concerns`.
    census_version: u64,
}

impl Pending {
    /// Adds a Pod, or updates one. An updated Pod keeps its position.
    pub fn insert(&mut self, seen: Arc<SeenPod>, census: &Census) {
        let concerns = census.concerns(&seen.marks);
        if let Some(known) = self.get(&seen.uid) {
            let (uid, rank, stored) = (Arc::clone(&seen.uid), known.rank, Reported::stored(&seen).nominated_node);
            // Somebody else has written the nomination, or a write that was given up has been committed after all.
            let is_unexpected =
                stored.as_deref() != known.stored_nomination() && stored != known.reported.nominated_node;
            self.update(&uid, |pod| {
                (pod.seen, pod.concerns) = (seen, concerns);
                if is_unexpected {
                    pod.reported.nominated_node = stored;
                }
            });
            self.unreported.extend(is_unexpected.then_some((rank, uid)));
            return;
        }
        self.arrivals += 1;
        let rank = (Reverse(seen.priority), seen.created.timestamp(), self.arrivals);
        self.unreported.insert(rank, Arc::clone(&seen.uid));
        self.enqueue(Box::new(WaitingPod::new(seen, rank, concerns)));
    }

    /// Adds a stand-in, which may reserve nodes, but which only its queue places.
    pub fn insert_stand_in(&mut self, pod: WaitingPod) {
        self.arrivals += 1;
        self.stand_ins += 1;
        self.enqueue(Box::new(WaitingPod { rank: (pod.rank.0, pod.rank.1, self.arrivals), ..pod }));
    }

    pub fn remove(&mut self, uid: &str) {
        if let Some(pod) = self.dequeue(uid) {
            self.unreported.remove(&pod.rank);
            self.stand_ins -= usize::from(pod.role().is_some());
        }
    }

    /// The number of real Pods.
    pub fn len(&self) -> usize {
        self.positions.len() - self.stand_ins
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, uid: &str) -> Option<&WaitingPod> {
        let (id, rank) = self.positions.get(uid)?;
        self.queue(*id)?.pods.get(rank).map(Box::as_ref)
    }

    pub fn queue_of(&self, uid: &str) -> Option<QueueId> {
        self.positions.get(uid).map(|(id, _)| *id)
    }

    /// The Pods of a queue, in order.
    pub fn pods(&self, id: QueueId) -> impl Iterator<Item = &WaitingPod> {
        self.queue(id).into_iter().flat_map(|queue| queue.pods.values().map(Box::as_ref))
    }

    pub fn head(&self, id: QueueId) -> Option<&WaitingPod> {
        self.pods(id).next()
    }

    /// The queues with their heads, in order, from a rank or from the first.
    pub fn heads(&self, from: Option<Rank>) -> impl Iterator<Item = (QueueId, &WaitingPod)> {
        let from = from.unwrap_or((Reverse(i32::MAX), i64::MIN, 0));
        self.order.range(from..).filter_map(|(_, id)| Some((*id, self.head(*id)?)))
    }

    /// Makes the next pass try the queue.
    pub fn activate(&mut self, id: QueueId) {
        if let Some(rank) = self.head_rank(id) {
            self.active.insert(rank, id);
            self.blocked.remove(&id);
        }
    }

    /// Activates the queue of a gang, by its key, or of a Pod, by its UID.
    pub fn activate_owner(&mut self, owner: &str) {
        if let Some(id) = self.queue_of(owner).or_else(|| self.gang_queue(owner)) {
            self.activate(id);
        }
    }

    pub fn gang_queue(&self, key: &str) -> Option<QueueId> {
        self.by_key.get(&Key::Owner(key.into())).copied()
    }

    /// The queue fits nowhere. `is_blocked`: it may fit when relations change, without any new room.
    pub(crate) fn park(&mut self, id: QueueId, is_blocked: bool) {
        let Some(rank) = self.head_rank(id) else { return };
        self.active.remove(&rank);
        self.stale.insert(id);
        if is_blocked {
            self.blocked.insert(id);
        }
    }

    pub(crate) fn first_active(&self) -> Option<(Rank, QueueId)> {
        self.active.first_key_value().map(|(rank, id)| (*rank, *id))
    }

    pub(crate) fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    pub(crate) fn activate_blocked(&mut self) {
        mem::take(&mut self.blocked).into_iter().for_each(|id| self.activate(id));
    }

    /// Gives the Pod a queue of its own, unless it is in a gang. Room that it holds makes it differ from its equivalents.
    pub(crate) fn isolate(&mut self, uid: &str) {
        self.update(uid, |pod| pod.is_isolated = true);
    }

    pub(crate) fn reported_mut(&mut self, uid: &str) -> Option<&mut Reported> {
        let (id, rank) = *self.positions.get(uid)?;
        Some(&mut self.queue_mut(id)?.pods.get_mut(&rank)?.reported)
    }

    pub(crate) fn queue(&self, id: QueueId) -> Option<&Queue> {
        self.queues.get(id)?.as_ref()
    }

    pub(crate) fn queue_mut(&mut self, id: QueueId) -> Option<&mut Queue> {
        self.queues.get_mut(id)?.as_mut()
    }

    pub(crate) fn index(&self) -> &FitIndex {
        &self.index
    }

    /// Regroups the Pods if inter-Pod rules have come or gone, and updates the index.
    pub(crate) fn refresh(&mut self, census: &Census) {
        if mem::replace(&mut self.census_version, census.version()) != census.version() {
            let pods = self.order.values().flat_map(|id| self.pods(*id));
            let changed = pods.map(|pod| (pod, census.concerns(&pod.marks))).filter(|(pod, new)| pod.concerns != *new);
            let changed: Vec<_> = changed.map(|(pod, concerns)| (Arc::clone(&pod.uid), concerns)).collect();
            changed.into_iter().for_each(|(uid, concerns)| self.update(&uid, |pod| pod.concerns = concerns));
        }
        for id in mem::take(&mut self.stale) {
            self.index.set(id, self.summary(id));
        }
    }

    /// `None` unless the queue is parked.
    fn summary(&self, id: QueueId) -> Option<Summary> {
        let (queue, head) = (self.queue(id)?, self.head(id)?);
        (!self.active.contains_key(&head.rank) && head.role().is_none()).then(|| Summary {
            rank: head.rank,
            requested: queue.smallest.clone(),
            lifetime: head.lifetime,
            preemption_priority: head.preemption_priority,
            may_pass_hold: matches!(queue.key, Key::Owner(_)) || head.creator.is_some(),
        })
    }

    fn head_rank(&self, id: QueueId) -> Option<Rank> {
        self.head(id).map(|head| head.rank)
    }

    /// Changes a Pod, and requeues it if the change matters for scheduling. Most updates only echo a status write.
    fn update(&mut self, uid: &str, change: impl FnOnce(&mut WaitingPod)) {
        let Some(&(id, rank)) = self.positions.get(uid) else { return };
        let Some(pod) = self.queue_mut(id).and_then(|queue| queue.pods.get_mut(&rank)) else { return };
        let before = WaitingPod::clone(pod);
        change(pod);
        let is_same = pod.queue_key() == before.queue_key()
            && Arc::ptr_eq(&pod.class, &before.class)
            && (&pod.concerns, pod.lifetime, &pod.gang) == (&before.concerns, before.lifetime, &before.gang)
            && (pod.is_starting, pod.is_preempted) == (before.is_starting, before.is_preempted);
        if !is_same && let Some(pod) = self.dequeue(uid) {
            self.enqueue(pod);
        }
    }

    fn enqueue(&mut self, pod: Box<WaitingPod>) {
        let key = pod.queue_key();
        let id = self.by_key.get(&key).copied().unwrap_or_else(|| self.open(key, &pod));
        let (old_head, rank, is_gang) = (self.head_rank(id), pod.rank, pod.gang.is_some());
        self.positions.insert(Arc::clone(&pod.uid), (id, rank));
        if let Some(queue) = self.queue_mut(id) {
            queue.smallest.lower_to(&pod.class.requested);
            queue.has_relations |= pod.has_relations();
            queue.pods.insert(rank, pod);
        }
        self.reorder(id, old_head);
        // An earlier head may be ahead of a reservation that excluded the old one.
        if is_gang || old_head.is_none_or(|head| rank < head) {
            self.activate(id);
        }
    }

    fn dequeue(&mut self, uid: &str) -> Option<Box<WaitingPod>> {
        let (id, rank) = self.positions.remove(uid)?;
        let old_head = self.head_rank(id);
        let pod = self.queue_mut(id)?.pods.remove(&rank)?;
        self.reorder(id, old_head);
        if let Some(queue) = self.queues[id].take_if(|queue| queue.pods.is_empty()) {
            self.by_key.remove(&queue.key);
            self.blocked.remove(&id);
            self.vacant.push(id);
        } else if pod.gang.is_some() {
            self.activate(id);
        }
        Some(pod)
    }

    fn open(&mut self, key: Key, first: &WaitingPod) -> QueueId {
        let id = self.vacant.pop().unwrap_or_else(|| {
            self.queues.push(None);
            self.queues.len() - 1
        });
        self.by_key.insert(key.clone(), id);
        let smallest = first.class.requested.clone();
        self.queues[id] =
            Some(Queue { key, pods: BTreeMap::new(), smallest, has_relations: false, gang_message: None });
        id
    }

    /// Files the queue under its present head.
    fn reorder(&mut self, id: QueueId, old_head: Option<Rank>) {
        let head = self.head_rank(id);
        if head == old_head {
            return;
        }
        self.stale.insert(id);
        let was_active = old_head.is_some_and(|old| {
            self.order.remove(&old);
            self.active.remove(&old).is_some()
        });
        self.order.extend(head.map(|head| (head, id)));
        self.active.extend(head.filter(|_| was_active).map(|head| (head, id)));
    }
}
