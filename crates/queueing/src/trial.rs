//! Tries out whether a workload would fit if some admitted workloads were gone.

use std::collections::HashMap;

use api::time::Instant;

use crate::amount::{Name, Slot, Totals};
use crate::layout::Quota;
use crate::state::{Engine, Holder, Queue};

/// One slot that the workload needs.
#[derive(Clone)]
struct Line<'a> {
    slot: &'a Slot,
    quota: Quota,
    need: i128,
    pool_free: i128,
    /// The part of `pool_free` that another queue has reserved.
    reserved: i128,
}

#[derive(Clone)]
pub(crate) struct Trial<'a> {
    engine: &'a Engine,
    queue: &'a Name,
    lines: Vec<Line<'a>>,
    /// What the removed workloads held, by queue and line.
    removed: HashMap<(&'a Name, usize), i128>,
}

impl<'a> Trial<'a> {
    /// `needs` are by index into the queue's layout.
    pub fn new(engine: &'a Engine, name: &'a Name, needs: &[(usize, i128)], reserved: Option<&Totals>) -> Trial<'a> {
        let queue: &Queue = &engine.queues[name];
        let line = |(index, need): &(usize, i128)| {
            let (slot, quota) = &queue.layout.quotas[*index];
            let pool_free = engine.pools[&queue.pool].free(slot);
            let reserved = reserved.map_or(0, |reserved| reserved.get(slot)).min(pool_free.max(0));
            Line { slot, quota: *quota, need: *need, pool_free, reserved }
        };
        Trial { engine, queue: name, lines: needs.iter().map(line).collect(), removed: HashMap::new() }
    }

    fn used(&self, queue: &'a Name, line: usize) -> i128 {
        let removed = self.removed.get(&(queue, line)).copied().unwrap_or_default();
        self.engine.queues[queue].used.get(self.lines[line].slot) - removed
    }

    pub fn remove(&mut self, holder: &'a Holder) {
        self.shift(holder, 1);
    }

    pub fn put_back(&mut self, holder: &'a Holder) {
        self.shift(holder, -1);
    }

    fn shift(&mut self, holder: &'a Holder, sign: i128) {
        let name = &holder.admitted.cluster_queue;
        for line in 0..self.lines.len() {
            let slot = self.lines[line].slot;
            let (amount, used) = (sign * holder.totals.get(slot), self.used(name, line));
            let quota = self.engine.queues[name].layout.quota(slot);
            self.lines[line].pool_free += quota.drawn(used) - quota.drawn(used - amount);
            *self.removed.entry((name, line)).or_default() += amount;
        }
    }

    fn is_short(&self, index: usize, may_borrow: bool) -> bool {
        let (line, used) = (&self.lines[index], self.used(self.queue, index));
        let borrows = used + line.need > line.quota.limits.nominal;
        let pool_free = line.pool_free - if borrows { line.reserved } else { 0 };
        (borrows && !may_borrow) || line.need > line.quota.available(used, pool_free)
    }

    pub fn fits(&self, may_borrow: bool) -> bool {
        (0..self.lines.len()).all(|line| !self.is_short(line, may_borrow))
    }

    /// Whether the workload's queue has some nominal quota left in every slot, and enough of it for the workload.
    pub fn nominal_room(&self) -> (bool, bool) {
        let unused = |line: usize| self.lines[line].quota.limits.nominal - self.used(self.queue, line);
        let lines = || 0..self.lines.len();
        (lines().all(|line| unused(line) > 0), lines().all(|line| unused(line) >= self.lines[line].need))
    }

    /// Whether the holder has something that the workload lacks. A holder in another queue counts only while that queue borrows.
    pub fn is_in_the_way(&self, holder: &'a Holder, may_borrow: bool) -> bool {
        let name = &holder.admitted.cluster_queue;
        self.lines.iter().enumerate().any(|(index, Line { slot, .. })| {
            let nominal = self.engine.queues[name].layout.quota(slot).limits.nominal;
            holder.totals.get(slot) > 0
                && self.is_short(index, may_borrow)
                && (name == self.queue || self.used(name, index) > nominal)
        })
    }

    /// When the workload fits at the latest, if the time limits of admitted workloads show that.
    pub fn start_time(mut self) -> Option<Instant> {
        let engine = self.engine;
        let mut ending = engine.pools[&engine.queues[self.queue].pool].ending.iter();
        ending.find_map(|(at, id)| {
            self.remove(&engine.holders[id]);
            self.fits(true).then_some(*at)
        })
    }
}
