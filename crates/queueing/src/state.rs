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

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::proto::batch_v1::JobAdmission;
use api::time::Instant;

use crate::amount::{Amounts, Name, Slot, Totals};
use crate::fit::{Assignment, Fit, Flavors};
use crate::layout::Layout;
use crate::minima::Minima;
use crate::notice::Notice;
use crate::reservation::{Reservation, Timeout};
use crate::spec::{GroupSpec, LocalSpec, QueueSpec};
use crate::workload::{Admitted, Id, Order, Shape, Waiting};

#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// The workload has this quota from now on. For one that was already admitted, only the count is new.
    Grant { id: Id, admission: JobAdmission },
    /// The workload must stop. It holds its quota until the caller reports otherwise.
    /// `preemptor` is the ClusterQueue that gets the quota, if any.
    Evict { id: Id, notice: Arc<Notice>, preemptor: Option<Name> },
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
    pub(crate) namespaces: HashMap<Name, BTreeMap<String, String>>,
    pub(crate) capacity: Amounts,
    /// The cohorts that share `capacity`.
    pub(crate) capacity_pools: BTreeSet<PoolId>,
    pub(crate) pools: HashMap<PoolId, Pool>,
    pub(crate) queues: HashMap<Name, Queue>,
    pub(crate) locals: BTreeMap<Name, Local>,
    pub(crate) waiting: HashMap<Id, Waiting>,
    pub(crate) holders: HashMap<Id, Holder>,
    pub(crate) next_serial: u64,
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
    /// The service of the latest queue that borrowed.
    pub clock: f64,
    pub borrowers: BTreeSet<Name>,
    pub ending: BTreeSet<(Instant, Id)>,
    pub stopping: BTreeSet<Id>,
    pub growing: BTreeSet<Place>,
    pub promises: Vec<Promise>,
    pub reservation: Reservation,
    /// The queue and workload that have the reservation.
    pub reserver: Option<(Name, Id)>,
    /// Since the last pass, quota has become available to members that are not dirty.
    pub is_freed: bool,
}

impl Pool {
    /// Negative if the quota was reduced below its usage.
    pub fn free(&self, slot: &Slot) -> i128 {
        self.quota.get(slot) - self.drawn.get(slot)
    }
}

/// The quota that a preemptor gets once its victims have stopped.
#[derive(Clone, Debug)]
pub(crate) struct Promise {
    pub id: Id,
    pub fit: Arc<Fit>,
    pub assignment: Assignment,
}

/// What a queue's first workload needs of its cohort.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    Nominal,
    Borrowing,
    BorrowingWithoutWeight,
}

/// A queue's place in its pool. `share` and `service` are the bits of non-negative floats, which sort like their values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub tier: Tier,
    pub share: u64,
    pub priority: Reverse<i32>,
    pub service: u64,
    pub sequence: i64,
    pub queue: Name,
}

pub(crate) type Place = (Order, Id);
/// Victims are taken in this order: the lowest priority, then the latest admission, then the latest in line.
pub(crate) type VictimKey = (i32, Reverse<(Instant, i64)>, Id);

/// A queue's weighted share of its pool, and the integral of that over time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Service {
    pub share: f64,
    pub total: f64,
    pub at: Instant,
    pub is_waiting: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Queue {
    pub exists: bool,
    pub spec: QueueSpec,
    pub layout: Layout,
    pub inactive: Option<Arc<Notice>>,
    pub pool: PoolId,
    pub locals: BTreeSet<Name>,
    pub used: Totals,
    pub holders: BTreeSet<VictimKey>,
    /// The first workload of each class that can be admitted.
    pub heads: BTreeMap<Place, Arc<Fit>>,
    pub minima: Minima,
    /// The waiting workloads that have a promise, and so are in no class.
    pub promised: BTreeSet<Id>,
    pub reservation: Reservation,
    /// The timeouts of its reservations in the queue and in the cohort.
    pub queue_timeout: Timeout,
    pub cohort_timeout: Timeout,
    /// Its entry in the pool's line.
    pub rank: Option<Rank>,
    pub service: Service,
    pub timer: Option<Instant>,
}

impl Queue {
    fn missing(name: &Name) -> Queue {
        Queue {
            exists: false,
            spec: QueueSpec::default(),
            layout: Layout::default(),
            inactive: None,
            pool: PoolId::Queue(name.clone()),
            locals: BTreeSet::new(),
            used: Totals::default(),
            holders: BTreeSet::new(),
            heads: BTreeMap::new(),
            minima: Minima::default(),
            promised: BTreeSet::new(),
            reservation: Reservation::default(),
            queue_timeout: Timeout::default(),
            cohort_timeout: Timeout::default(),
            rank: None,
            service: Service::default(),
            timer: None,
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
    /// `None` while only a change of the configuration can admit them.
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

    pub fn victim_key(&self, id: &Id) -> VictimKey {
        let admitted = &self.admitted;
        (admitted.preemption_priority(), Reverse((admitted.since, admitted.order.sequence)), id.clone())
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
        let queue = self.queues.entry(name.clone()).or_insert_with(|| Queue::missing(name));
        let pool = self.pools.entry(queue.pool.clone());
        (queue, pool.or_insert_with(|| Pool { members: [name.clone()].into(), ..Default::default() }))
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
            self.pools.remove(&PoolId::Queue(name));
        }
    }
}
