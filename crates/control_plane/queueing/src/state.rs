//! The engine's data, and the accounting of quota.
//!
//! ```text
//!  Pool (a cohort, or one queue without a cohort)
//!   +- Queue (ClusterQueue) --- Holder (an admitted workload)
//!       +- Local (LocalQueue)
//!           +- Class (the waiting workloads of one shape, in order)
//! ```
//!
//! A Queue or Local also exists while workloads refer to one that is missing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::proto::batch_v1::{JobAdmission, JobHold};
use api::queue_policy::HALF_LIFE_SECONDS;
use api::time::Instant;

use crate::amount::{Amounts, Name, Slot, Totals};
use crate::average::Average;
use crate::bookings::Bookings;
use crate::fit::{Fit, Flavors};
use crate::kept::{Kept, Phase, Timeout};
use crate::layout::Layout;
use crate::minima::Minima;
use crate::nodes::Versions;
use crate::notice::Notice;
use crate::preemption_record::PreemptionRecord;
use crate::resource_quota::Namespace;
use crate::spec::{Ground, GroupSpec, LocalSpec, QueueSpec};
use crate::workload::{Admitted, Id, Order, Shape, Waiting};

#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// The workload has this quota from now on.
    Grant { id: Id, admission: Arc<JobAdmission> },
    /// An admitted workload has quota for this many more Pods.
    Grow { id: Id, pods: i32 },
    /// The workload gets a promise. Each queued victim then gets a `Shrink` or an `Evict`.
    Preempt { id: Id, record: Box<PreemptionRecord> },
    /// The scheduler deletes some Pods of this array.
    Shrink { id: Id, preemptor: (Name, Ground) },
    /// The workload must stop. It holds its quota until the caller reports otherwise.
    /// `preemptor` is the ClusterQueue that gets the quota, if any.
    Evict { id: Id, notice: Arc<Notice>, preemptor: Option<(Name, Ground)> },
    /// The workload has begun to wait, or the reason has changed.
    Wait { id: Id, notice: Arc<Notice> },
}

/// The queues whose reports may have changed.
#[derive(Clone, Debug, Default)]
pub struct Changed {
    pub cluster_queues: BTreeSet<Name>,
    /// By `namespace/name`.
    pub local_queues: BTreeSet<Name>,
}

/// The model of all queues and workloads.
#[derive(Clone, Debug, Default)]
pub struct Engine {
    pub(crate) flavors: Flavors,
    pub(crate) cohorts: HashMap<Name, Vec<GroupSpec>>,
    /// The half-lives that Cohort objects set.
    pub(crate) half_lives: HashMap<Name, i64>,
    pub(crate) resource_quotas: HashMap<Name, Namespace>,
    /// The namespaces in whose ResourceQuotas a workload has reserved room.
    pub(crate) reserving_namespaces: BTreeSet<Name>,
    pub(crate) namespaces: HashMap<Name, BTreeMap<String, String>>,
    pub(crate) capacity: Amounts,
    /// The cohorts that share `capacity`.
    pub(crate) capacity_pools: BTreeSet<PoolId>,
    pub(crate) pools: HashMap<PoolId, Pool>,
    pub(crate) queues: HashMap<Name, Queue>,
    pub(crate) locals: BTreeMap<Name, Local>,
    /// Includes the admitted workloads that want more Pods.
    pub(crate) waiting: HashMap<Id, Waiting>,
    pub(crate) holders: HashMap<Id, Holder>,
    pub(crate) next_serial: u64,
    /// A workload with a promise is in no class. Of the grants, only those of preemptors are recorded.
    pub(crate) kept: Bookings,
    /// The gangs that may keep the room of their last attempt.
    pub(crate) interrupted: BTreeSet<Id>,
    /// The holders whose Pods may need other nodes than before.
    pub(crate) reshaped: BTreeSet<Id>,
    /// The holders that avoid nodes, and may need other flavors for that.
    pub(crate) avoiding: BTreeSet<Id>,
    pub(crate) stored_holds: Vec<(Id, JobHold)>,
    /// False during the first round of a leader, which restores what an earlier one has kept.
    pub(crate) has_decided: bool,
    /// The classes that fit no usable node, with their queue and whether they have claims.
    pub(crate) parked: BTreeMap<Arc<Shape>, (Name, bool)>,
    /// Those of them that must be tried again, from `review_from` on.
    pub(crate) unreviewed: Vec<Arc<Shape>>,
    pub(crate) review_from: Instant,
    /// Until then, earlier searches for victims have used up the share of the time that all searches may take.
    pub(crate) searches_paid_until: Instant,
    /// The time of the latest round.
    pub(crate) now: Instant,
    /// The queues that a change of the nodes or their Pods may help.
    pub(crate) awaiting_nodes: BTreeSet<Name>,
    pub(crate) seen: Versions,
    /// What the scheduler has not been told yet: the ended promises and reservations, and the changed holders.
    pub(crate) withdrawn: Vec<Id>,
    pub(crate) resized: BTreeSet<Id>,
    /// Changes that `refresh` has not applied yet.
    pub(crate) new_specs: BTreeMap<Name, Option<QueueSpec>>,
    pub(crate) stale_pools: BTreeSet<PoolId>,
    /// The queues that `decide` must look at.
    pub(crate) dirty: BTreeSet<Name>,
    pub(crate) timers: BTreeSet<(Instant, Name)>,
    /// The workloads that get a `Wait` if `decide` does not admit them.
    pub(crate) unannounced: Vec<Id>,
    pub(crate) decisions: Vec<Decision>,
    pub(crate) changed: Changed,
    /// The queues that may no longer be needed.
    pub(crate) unused: Changed,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum PoolId {
    Cohort(Name),
    Queue(Name),
}

impl Default for PoolId {
    fn default() -> PoolId {
        PoolId::Queue(Name::default())
    }
}

impl PoolId {
    pub fn of(queue: &Name, spec: &QueueSpec) -> PoolId {
        spec.cohort.clone().map_or_else(|| PoolId::Queue(queue.clone()), PoolId::Cohort)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Pool {
    pub members: BTreeSet<Name>,
    /// The Cohort's own quota, and what its members lend.
    pub quota: Totals,
    /// `quota` by resource.
    pub lendable: BTreeMap<Name, i128>,
    pub drawn: Totals,
    /// Some member that admits workloads keeps a part of its quota to itself.
    pub has_guarantees: bool,
    /// The members whose waiting workloads could use more of the pool, in the order in which they are served.
    pub line: BTreeSet<Rank>,
    pub minima: Minima,
    /// The service of the latest queue that borrowed, less what its average stands for.
    pub forgotten: f64,
    pub half_life: Option<i64>,
    /// When all ranks were last renewed.
    pub ranked: Instant,
    /// Since when it has waited for nodes without getting any.
    pub lacks_nodes_since: Option<Instant>,

    pub borrowers: BTreeSet<Name>,
    pub ending: BTreeSet<(Instant, Id)>,
    /// The holders whose Pods end one by one, and which are therefore not in `ending`.
    pub arrays: BTreeSet<Id>,
    pub reservation: Option<Kept<Stalled>>,
    /// The queue and workload that have the reservation.
    pub reserver: Option<(Name, Id)>,
    /// Since the last pass, quota has become available to members that are not dirty.
    pub is_freed: bool,
}

impl Pool {
    /// In seconds.
    pub fn half_life(&self) -> f64 {
        self.half_life.unwrap_or(HALF_LIFE_SECONDS) as f64
    }

    /// Negative if the quota was reduced below its usage.
    pub fn free(&self, slot: &Slot) -> i128 {
        self.quota.get(slot) - self.drawn.get(slot)
    }
}

/// The queue that has reserved quota, and its timeout, which grows when the first workload passes it after a yield.
pub(crate) type Stalled = Option<(Name, std::time::Duration)>;

/// What a workload that waits for nodes has been told, and when that is renewed.
#[derive(Clone, Debug)]
pub(crate) struct NodeWait {
    pub due: Instant,
    pub notice: Option<Arc<Notice>>,
}

/// What a queue's first workload needs of its cohort.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    Nominal,
    Borrowing,
    BorrowingWithoutWeight,
}

/// A queue's place in its pool. `share` is the bits of a non-negative float, which sort like its value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub tier: Tier,
    pub share: u64,
    pub sequence: i64,
    pub queue: Name,
}

pub(crate) type Place = (Order, Id);

/// A queue's weighted share of its pool, and the integral of that over time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Service {
    pub share: f64,
    pub total: f64,
    pub at: Instant,
    pub is_waiting: bool,
}

impl Service {
    pub fn until(&self, now: Instant) -> f64 {
        self.total + self.share * (now - self.at).as_seconds_f64().max(0.0)
    }
}

/// The creator of some Jobs in a queue that is shared fairly between users.
#[derive(Clone, Debug, Default)]
pub(crate) struct User {
    pub used: Totals,
    pub average: Average,
    pub heads: BTreeSet<Place>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    pub exists: bool,
    pub spec: QueueSpec,
    pub layout: Layout,
    pub inactive: Option<Arc<Notice>>,
    pub pool: PoolId,
    pub locals: BTreeSet<Name>,
    pub used: Totals,
    /// The part of `used` that is set aside for preemptors during a pass.
    pub promised: Totals,
    pub unlisted: crate::unlisted::UnlistedUse,
    /// By their priority as victims.
    pub holders: BTreeSet<(i32, Id)>,
    /// The first workload of each class that can be admitted.
    pub heads: BTreeMap<Place, Arc<Fit>>,
    pub minima: Minima,
    pub users: BTreeMap<Name, User>,
    /// Of the largest fraction that it borrows.
    pub average: Average,
    /// Its workload that has asked the scheduler for a reservation.
    pub reserver: Option<Id>,
    /// The workload with a known start that has yielded, and until when others may use its quota.
    pub extension: Option<(Id, Instant)>,
    pub node_waits: BTreeMap<Id, NodeWait>,
    /// Where the search through its classes continues, and the version of the nodes when that began.
    pub sweep: (usize, u64),
    /// The end of the pause after an expensive search for victims has failed.
    pub searches_from: Instant,
    pub reservation: Option<Kept<Stalled>>,
    /// The timeouts of its reservations in the queue and in the cohort.
    pub queue_timeout: Timeout,
    pub cohort_timeout: Timeout,
    /// Its entry in the pool's line.
    pub rank: Option<Rank>,
    pub service: Service,
    pub timer: Option<Instant>,
}

impl Queue {
    /// What is left of the nominal quota, by index into the layout.
    pub fn unused(&self, index: usize) -> i128 {
        let (slot, quota) = &self.layout.quotas[index];
        quota.limits.nominal - self.used.get(slot)
    }

    /// Whether a workload can start in these flavors without borrowing.
    pub fn owns(&self, fit: &Fit, flavors: &[usize]) -> bool {
        fit.is_covered && fit.most(flavors, |index| self.unused(index)) >= fit.shape.min_count
    }

    /// `None` unless the queue is shared fairly between users.
    pub fn user(&mut self, name: &Name) -> Option<&mut User> {
        self.spec.policy.fair_users.then(|| self.users.entry(name.clone()).or_default())
    }

    /// Adds or removes the first workload of a class.
    pub fn set_head(&mut self, place: &Place, fit: &Arc<Fit>, is_head: bool) {
        if is_head {
            self.heads.insert(place.clone(), fit.clone());
            self.user(&fit.shape.user).map(|user| user.heads.insert(place.clone()));
        } else {
            self.heads.remove(place);
            self.user(&fit.shape.user).map(|user| user.heads.remove(place));
        }
    }

    /// The usage above the nominal quota, by slot.
    pub fn borrowed(&self) -> impl Iterator<Item = (&Slot, i128)> {
        let above = self.used.iter().map(|(slot, used)| (slot, used - self.layout.quota(slot).limits.nominal));
        above.filter(|(_, borrowed)| *borrowed > 0)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Local {
    pub spec: Option<LocalSpec>,
    pub classes: BTreeMap<Arc<Shape>, Class>,
    pub pending: usize,
    pub holders: BTreeSet<Id>,
    pub used: Totals,
}

#[derive(Clone, Debug)]
pub(crate) struct Class {
    pub members: BTreeSet<Place>,
    /// `None` while only a change of the configuration, the nodes or the volumes can admit them.
    pub fit: Option<Arc<Fit>>,
    pub notice: Arc<Notice>,
}

#[derive(Clone, Debug)]
pub(crate) struct Holder {
    pub admitted: Admitted,
    /// Counts admissions.
    pub serial: u64,
    pub totals: Totals,
    pub is_evicted: bool,
}

impl Holder {
    pub fn is_stopping(&self) -> bool {
        self.is_evicted || self.admitted.stopping
    }

    /// What some of its Pods are charged, or all that it is charged.
    pub fn part(&self, pods: Option<i32>) -> impl Iterator<Item = (&Slot, i128)> {
        let count = i128::from(self.admitted.count.max(1));
        let slots = self.totals.iter().filter(move |(slot, _)| pods.is_none() || &*slot.resource != api::queue::JOBS);
        slots.map(move |(slot, amount)| (slot, pods.map_or(amount, |pods| amount / count * i128::from(pods))))
    }
}

impl Engine {
    /// Returns the queues whose reports may have changed since the last call.
    pub fn take_changed(&mut self) -> Changed {
        std::mem::take(&mut self.changed)
    }

    /// When `decide` must be called even if nothing changes.
    pub fn next_wakeup(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// A queue and its pool, which are created if necessary.
    pub(crate) fn queue_mut(&mut self, name: &Name) -> (&mut Queue, &mut Pool) {
        let queue = self
            .queues
            .entry(name.clone())
            .or_insert_with(|| Queue { pool: PoolId::Queue(name.clone()), ..Queue::default() });
        let pool = self.pools.entry(queue.pool.clone());
        (queue, pool.or_insert_with(|| Pool { members: [name.clone()].into(), ..Default::default() }))
    }

    pub(crate) fn locals_in(&self, namespace: &str) -> impl Iterator<Item = (&Name, &Local)> {
        let prefix = Name::from(format!("{namespace}/"));
        self.locals.range(prefix.clone()..).take_while(move |(key, _)| key.starts_with(&*prefix))
    }

    /// The workloads of a queue that have a promise.
    pub(crate) fn promised(&self, name: &Name) -> impl Iterator<Item = &Id> {
        self.kept[Phase::Promised].iter().filter(move |(_, promise)| promise.room.fit.queue == *name).map(|(id, _)| id)
    }

    pub(crate) fn clear_reserver(&mut self, name: &Name) {
        self.queue_mut(name).0.reserver.clone().iter().for_each(|id| self.stop_reserving(id));
    }

    pub(crate) fn stop_reserving(&mut self, id: &Id) {
        if let Some(kept) = self.kept.remove(Phase::Reserved, id) {
            self.queue_mut(&kept.room.fit.queue).0.reserver = None;
            self.withdrawn.push(id.clone());
        }
    }

    /// What a workload holds, including its grants.
    pub fn admitted(&self, id: &Id) -> Option<&Admitted> {
        self.holders.get(id).map(|holder| &holder.admitted)
    }

    pub(crate) fn pool_mut(&mut self, id: &PoolId) -> &mut Pool {
        self.pools.entry(id.clone()).or_default()
    }

    pub(crate) fn local_mut(&mut self, key: &Name) -> &mut Local {
        self.locals.entry(key.clone()).or_default()
    }

    /// Adds `totals` to a queue's usage if `sign` is 1, and subtracts them if it is -1.
    pub(crate) fn charge(&mut self, name: &Name, totals: &Totals, sign: i128) {
        let (queue, pool) = self.queue_mut(name);
        for (slot, amount) in totals.iter() {
            let (quota, used) = (queue.layout.quota(slot), queue.used.get(slot));
            pool.drawn.add(slot, quota.drawn(used + sign * amount) - quota.drawn(used));
            queue.used.add(slot, sign * amount);
        }
        if queue.borrowed().next().is_some() {
            pool.borrowers.insert(name.clone());
        } else {
            pool.borrowers.remove(name);
        }
    }

    /// Makes `decide` look at a queue at `at`, or earlier.
    pub(crate) fn wake_at(&mut self, name: &Name, at: Instant) {
        let (queue, _) = self.queue_mut(name);
        if queue.timer.is_some_and(|earlier| earlier <= at) {
            return;
        }
        if let Some(later) = queue.timer.replace(at) {
            self.timers.remove(&(later, name.clone()));
        }
        self.timers.insert((at, name.clone()));
    }

    /// Notes that a LocalQueue's counts have changed, and so have those of its ClusterQueue.
    pub(crate) fn touch_local(&mut self, key: &Name) {
        self.changed.local_queues.insert(key.clone());
        match self.locals.get(key).and_then(|local| local.spec.as_ref()) {
            Some(spec) => self.changed.cluster_queues.insert(spec.cluster_queue.clone()),
            None => self.unused.local_queues.insert(key.clone()),
        };
    }

    /// Forgets the missing queues that nothing refers to any more.
    pub(crate) fn prune(&mut self) {
        let Changed { cluster_queues, local_queues } = std::mem::take(&mut self.unused);
        for key in local_queues {
            if self.locals.get(&key).is_some_and(|it| it.spec.is_none() && it.pending == 0 && it.holders.is_empty()) {
                self.locals.remove(&key);
            }
        }
        for name in cluster_queues {
            let unused =
                self.queues.get(&name).filter(|it| !it.exists && it.locals.is_empty() && it.holders.is_empty());
            let Some(queue) = unused else { continue };
            if let Some(at) = queue.timer {
                self.timers.remove(&(at, name.clone()));
            }
            self.queues.remove(&name);
            self.dirty.remove(&name);
            self.awaiting_nodes.remove(&name);
            self.pools.remove(&PoolId::Queue(name));
        }
    }
}
