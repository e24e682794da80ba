//! How much a queue can admit now, with and without the quota that is reserved.

use api::time::{self, Instant};

use crate::amount::Totals;
use crate::fit::{Fit, Flavoring};
use crate::kept::Kept;
use crate::layout::{Layout, UNLIMITED};
use crate::minima::Minima;
use crate::state::{Pool, Queue};

/// What a queue can add in one slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// Without borrowing.
    pub own: i128,
    pub all: i128,
}

/// The room in each slot of a queue's layout.
#[derive(Clone, Debug)]
pub(crate) struct Rooms {
    pub free: Vec<Room>,
    /// `free` without what is reserved.
    spare: Vec<Room>,
    /// A workload that may pass all of these may use `free`.
    reservations: Vec<Kept<()>>,
    /// The quota that a workload of this queue has reserved and may reclaim, by slot.
    to_reclaim: Vec<(usize, i128)>,
    now: Instant,
}

impl Rooms {
    pub fn new(queue: &Queue, pool: &Pool, hold: Option<&Kept<Totals>>, now: Instant) -> Rooms {
        let (mut free, mut spare) = (Vec::new(), Vec::new());
        for (slot, quota) in &queue.layout.quotas {
            let (used, pool_free) = (queue.used.get(slot), pool.free(slot));
            let all = quota.available(used, pool_free);
            let own = all.min(quota.limits.nominal - used);
            let reserved = hold.map_or(0, |hold| hold.room.get(slot));
            free.push(Room { own, all });
            spare.push(Room { own, all: own.max(quota.available(used, pool_free - reserved)) });
        }
        Rooms { free, spare, reservations: Vec::from_iter(hold.map(|hold| hold.with(()))), to_reclaim: Vec::new(), now }
    }

    /// The room that the queue's own limits leave, whatever its cohort has.
    pub fn below_ceiling(queue: &Queue, now: Instant) -> Rooms {
        let all = queue.layout.quotas.iter().map(|(slot, quota)| quota.available(queue.used.get(slot), UNLIMITED));
        let free: Vec<Room> = all.map(|all| Room { own: 0, all }).collect();
        Rooms { spare: free.clone(), free, reservations: Vec::new(), to_reclaim: Vec::new(), now }
    }

    /// Keeps `needs` for a workload of this queue.
    pub fn reserve(&mut self, needs: &[(usize, i128)], kept: &Kept<()>) {
        for (index, amount) in needs {
            let Room { own, all } = self.spare[*index];
            self.spare[*index] = Room { own: own.min(all - amount), all: all - amount };
        }
        self.reservations.push(kept.clone());
    }

    pub fn expect_reclaim(&mut self, needs: &[(usize, i128)]) {
        self.to_reclaim = needs.to_vec();
    }

    /// Whether these needs would take nominal quota that is reserved in the queue. The reserver can reclaim only once that is
    /// unused, so later workloads must not fill it again by preempting in other queues.
    pub fn takes_reserved_nominal(&self, queue: &Queue, id: &str, fit: &Fit, needs: &[(usize, i128)]) -> bool {
        let nominal = |index: usize| queue.layout.quotas[index].1.limits.nominal;
        let is_taken = |&(index, reserved): &(usize, i128)| {
            let spare = nominal(index) - queue.used.get(&queue.layout.quotas[index].0) - reserved;
            reserved > 0 && needs.iter().any(|need| need.0 == index && need.1 > spare.max(0))
        };
        self.to_reclaim.iter().all(|(index, reserved)| *reserved <= nominal(*index))
            && self.to_reclaim.iter().any(is_taken)
            && !self.lets_pass(fit.time_limit, Some(id), fit.shape.creator.as_deref())
    }

    pub fn for_workload(&self, id: &str, fit: &Fit) -> &[Room] {
        self.usable(fit.time_limit, Some(id), fit.shape.creator.as_deref())
    }

    fn usable(&self, time_limit: Option<i64>, id: Option<&str>, creator: Option<&str>) -> &[Room] {
        if self.lets_pass(time_limit, id, creator) { &self.free } else { &self.spare }
    }

    fn lets_pass(&self, time_limit: Option<i64>, id: Option<&str>, creator: Option<&str>) -> bool {
        self.reservations.iter().all(|kept| kept.lets_pass(time_limit, id, creator, self.now))
    }

    /// True only if none of the shapes in `minima` fits.
    pub fn excludes_all(&self, layout: &Layout, minima: &Minima) -> bool {
        let rooms = self.usable(minima.shortest_time_limit(), None, None);
        minima.excludes_all(|resource, least| {
            layout.quotas.iter().zip(rooms).all(|((slot, _), room)| slot.resource != *resource || room.all < least)
        })
    }
}

/// The part of `needs` that the queue would draw from its pool.
pub(crate) fn drawn(queue: &Queue, needs: &[(usize, i128)]) -> Totals {
    let mut totals = Totals::default();
    for (index, amount) in needs {
        let (slot, quota) = &queue.layout.quotas[*index];
        let used = queue.used.get(slot);
        totals.add(slot, quota.drawn(used + amount) - quota.drawn(used));
    }
    totals
}

/// True only if no waiting workload of the pool fits beside `hold`.
pub(crate) fn is_exhausted(pool: &Pool, hold: Option<&Kept<Totals>>, now: Instant) -> bool {
    let earliest_end = pool.minima.shortest_time_limit().map(|seconds| time::later(now, seconds));
    let hold = hold.filter(|hold| earliest_end.zip(hold.start).is_none_or(|(end, start)| end > start));
    pool.minima.excludes_all(|resource, least| {
        // A queue with guaranteed quota may need only a little of the pool.
        let least = if pool.has_guarantees { 1 } else { least };
        let mut slots = pool.quota.iter().filter(|(slot, _)| slot.resource == *resource);
        slots.all(|(slot, _)| pool.free(slot) - hold.map_or(0, |hold| hold.room.get(slot)) < least)
    })
}

/// The flavors in which a blocked workload lacks the least quota.
pub(crate) fn nearest(fit: &Fit, possible: &[Flavoring], free: &[Room], below_ceiling: &[Room]) -> Flavoring {
    let lack = |flavors: &&Flavoring| {
        let amounts = fit.amounts(flavors, fit.shape.min_count);
        let is_capped = amounts.iter().any(|(index, amount)| *amount > below_ceiling[*index].all);
        let permille =
            amounts.iter().map(|(index, amount)| ((amount - free[*index].all).max(0) * 1000 + amount - 1) / amount);
        (is_capped, permille.sum::<i128>())
    };
    possible.iter().min_by_key(lack).cloned().unwrap_or_default()
}
