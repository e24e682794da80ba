//! The quota that a workload would have if others had returned some.

use std::collections::BTreeMap;

use api::time::Instant;

use crate::amount::{Name, Slot, Totals};
use crate::nodes::Nodes;
use crate::state::{Engine, Holder};

/// What a workload needs, by index into its queue's layout.
pub(crate) type Needs = [(usize, i128)];

#[derive(Clone)]
pub(crate) struct Balance<'a> {
    engine: &'a Engine,
    queue: &'a Name,
    /// What another queue has reserved of the pool.
    reserved: Option<&'a Totals>,
    returned: BTreeMap<&'a Name, Totals>,
    /// How much of that goes back to the pool.
    freed: Totals,
}

impl<'a> Balance<'a> {
    pub fn new(engine: &'a Engine, queue: &'a Name, reserved: Option<&'a Totals>) -> Balance<'a> {
        Balance { engine, queue, reserved, returned: BTreeMap::new(), freed: Totals::default() }
    }

    pub fn used(&self, queue: &Name, slot: &Slot) -> i128 {
        self.engine.queues[queue].used.get(slot) - self.returned.get(queue).map_or(0, |returned| returned.get(slot))
    }

    /// Negative while the queue has nominal quota left. The Pods of another queue are not evicted for what it is only promised.
    pub fn borrowed(&self, name: &Name, slot: &Slot) -> i128 {
        let queue = &self.engine.queues[name];
        let promised = if name == self.queue { 0 } else { queue.promised.get(slot) };
        self.used(name, slot) - promised - queue.layout.quota(slot).limits.nominal
    }

    /// Returns the quota of some Pods of a holder, or all that it holds. One of another pool is ignored.
    pub fn credit(&mut self, holder: &'a Holder, pods: Option<i32>) {
        let name = &holder.admitted.cluster_queue;
        let queue = &self.engine.queues[name];
        if queue.pool != self.engine.queues[self.queue].pool {
            return;
        }
        for (slot, amount) in holder.part(pods) {
            let (quota, used) = (queue.layout.quota(slot), self.used(name, slot));
            self.freed.add(slot, quota.drawn(used) - quota.drawn(used - amount));
            self.returned.entry(name).or_default().add(slot, amount);
        }
    }

    /// How much more of one slot is available to the workload than it needs.
    pub fn surplus(&self, (index, need): (usize, i128)) -> i128 {
        let queue = &self.engine.queues[self.queue];
        let (slot, quota) = &queue.layout.quotas[index];
        let (used, free) = (self.used(self.queue, slot), self.engine.pools[&queue.pool].free(slot));
        let reserved = self.reserved.filter(|_| used + need > quota.limits.nominal);
        let reserved = reserved.map_or(0, |reserved| reserved.get(slot)).min(free.max(0));
        quota.available(used, free + self.freed.get(slot) - reserved) - need
    }

    pub fn fits(&self, needs: &Needs) -> bool {
        needs.iter().all(|need| self.surplus(*need) >= 0)
    }

    /// What must be kept of the free quota, because the returned quota does not cover it.
    pub fn uncovered(&self, needs: &Needs) -> Vec<(usize, i128)> {
        let before = Balance::new(self.engine, self.queue, self.reserved);
        needs.iter().map(|need| (need.0, (need.1 + before.surplus(*need) - self.surplus(*need)).max(0))).collect()
    }

    /// When the workload fits at the latest, if the time limits of admitted workloads show that.
    pub fn start_time(mut self, needs: &Needs, nodes: &dyn Nodes) -> Option<Instant> {
        let engine = self.engine;
        let pool = &engine.pools[&engine.queues[self.queue].pool];
        let of_array = |id| nodes.ends(id).into_iter().map(move |at| (at, id, Some(1)));
        let mut ends: Vec<_> = pool.arrays.iter().flat_map(of_array).collect();
        ends.extend(pool.ending.iter().map(|(at, id)| (*at, id, None)));
        ends.sort_by_key(|(at, ..)| *at);
        ends.into_iter().find_map(|(at, id, pods)| {
            self.credit(&engine.holders[id], pods);
            self.fits(needs).then_some(at)
        })
    }
}
