//! Fair sharing: the order in which the queues of a cohort are served.
//!
//! A queue's share is the largest fraction that it borrows of any resource, divided by its weight. The lowest share goes first.
//! Jobs are indivisible, so 4 slots cannot be split 2:1 at any moment. Among queues whose shares differ by less than one Job, the
//! one with the least service (its share, integrated over time) goes first, which makes the average right.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::time::Instant;

use crate::amount::Name;
use crate::state::{Engine, Pool, Queue, Rank, Service, Tier};

/// The queues at the front of the line whose service is compared.
const RIVALS_MAX: usize = 4;
/// Shares that differ by a smaller factor are equal.
const ALMOST_ONE: f64 = 1.0 - 1e-9;

impl Service {
    fn until(&self, now: Instant) -> f64 {
        self.total + self.share * (now - self.at).as_seconds_f64().max(0.0)
    }
}

/// The largest fraction of any resource that the queue would borrow with `more` added.
pub(crate) fn borrowed_fraction(queue: &Queue, pool: &Pool, more: &[(Name, i128)]) -> f64 {
    let mut borrowed: BTreeMap<&Name, i128> = more.iter().map(|(resource, amount)| (resource, *amount)).collect();
    queue.borrowed().for_each(|(slot, amount)| *borrowed.entry(&slot.resource).or_default() += amount);
    let fraction = |(resource, amount): (&Name, i128)| Some(amount as f64 / *pool.lendable.get(resource)? as f64);
    borrowed.into_iter().filter_map(fraction).fold(0.0, f64::max)
}

/// Queues without weight are in a tier of their own, in which they count alike.
fn share(queue: &Queue, pool: &Pool, more: &[(Name, i128)]) -> f64 {
    borrowed_fraction(queue, pool, more) / if queue.spec.weight > 0.0 { queue.spec.weight } else { 1.0 }
}

impl Engine {
    pub(crate) fn leave_line(&mut self, name: &Name) {
        let (queue, pool) = self.queue_mut(name);
        if let Some(rank) = queue.rank.take() {
            pool.line.remove(&rank);
        }
    }

    /// Updates a queue's service, and puts it in its pool's line if it has a workload to admit.
    pub(crate) fn join_line(&mut self, name: &Name, now: Instant) {
        self.leave_line(name);
        let (queue, pool) = self.queue_mut(name);
        // A queue earns no credit while it has nothing to admit.
        let total = queue.service.until(now).max(if queue.service.is_waiting { 0.0 } else { pool.clock });
        let share = share(queue, pool, &[]);
        queue.service = Service { share, total, at: now, is_waiting: !queue.heads.is_empty() };
        let Some(((order, _), fit)) = queue.heads.first_key_value() else {
            queue.reservation.end();
            return;
        };
        let unused = |index: usize| {
            let (slot, quota) = &queue.layout.quotas[index];
            quota.limits.nominal - queue.used.get(slot)
        };
        let (tier, share, total) = if fit.is_within(unused) {
            (Tier::Nominal, 0.0, 0.0)
        } else if queue.spec.weight > 0.0 {
            (Tier::Borrowing, share, total)
        } else {
            (Tier::BorrowingWithoutWeight, share, total)
        };
        let (share, service, priority) = (share.to_bits(), total.to_bits(), Reverse(order.priority));
        let rank = Rank { tier, share, priority, service, sequence: order.sequence, queue: name.clone() };
        pool.line.insert(rank.clone());
        queue.rank = Some(rank);
    }

    /// The queue whose turn it is.
    pub(crate) fn next_in_line<'a>(&self, pool: &'a Pool, now: Instant) -> Option<&'a Rank> {
        let first = pool.line.first()?;
        if first.tier == Tier::Nominal || pool.line.len() == 1 {
            return Some(first);
        }
        let queue = &self.queues[&first.queue];
        let after = queue.heads.values().next().map_or(0.0, |fit| share(queue, pool, &fit.least));
        let is_close = |rank: &&Rank| {
            (rank.tier, rank.priority) == (first.tier, first.priority)
                && f64::from_bits(rank.share) < after * ALMOST_ONE
        };
        let service = |rank: &Rank| self.queues[&rank.queue].service.until(now);
        pool.line
            .iter()
            .take(RIVALS_MAX)
            .filter(is_close)
            .min_by(|a, b| service(a).total_cmp(&service(b)))
            .or(Some(first))
    }
}
