//! Fair sharing: the order in which the queues of a cohort, and the users of a queue, are served.
//!
//! A queue's share is the largest fraction that it borrows of any resource, plus the decaying average of that, divided by its
//! weight. The lowest share goes first. Jobs are indivisible, so 4 slots cannot be split 2:1 at any moment. Among queues whose
//! shares differ by less than one Job, the one with the least service (its share, integrated over time) goes first. That makes
//! the average right even for Jobs that outlast the half-life.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::time::Instant;

use crate::amount::Name;
use crate::fit::Fit;
use crate::state::{Engine, Place, Pool, PoolId, Queue, Rank, Service, Tier};
use crate::unlisted::is_device;

/// The queues at the front of the line whose service is compared.
const RIVALS_MAX: usize = 4;
/// Shares that differ by a smaller factor are equal.
pub(crate) const ALMOST_ONE: f64 = 1.0 - 1e-9;
/// How often in a half-life the ranks of all waiting queues are renewed.
const RANKINGS_PER_HALF_LIFE: f64 = 200.0;
/// An idle user whose average has fallen below this is forgotten.
const NEGLIGIBLE: f64 = 1e-8;

pub(crate) type Head<'a> = (&'a Place, &'a Arc<Fit>);

/// The largest fraction of any resource of the pool. Negative amounts count as 0.
pub(crate) fn fraction<'a>(amounts: impl Iterator<Item = (&'a Name, i128)>, pool: &Pool) -> f64 {
    dominant(amounts, |resource| pool.lendable.get(resource).copied().unwrap_or_default())
}

fn dominant<'a>(amounts: impl Iterator<Item = (&'a Name, i128)>, total: impl Fn(&Name) -> i128) -> f64 {
    let mut sums: BTreeMap<&Name, i128> = BTreeMap::new();
    amounts.for_each(|(resource, amount)| *sums.entry(resource).or_default() += amount.max(0));
    let fractions = sums.into_iter().map(|(resource, amount)| amount as f64 / total(resource) as f64);
    fractions.filter(|fraction| fraction.is_finite()).fold(0.0, f64::max)
}

/// The largest fraction of any resource that the queue would borrow with `more` added.
pub(crate) fn borrowed_fraction(queue: &Queue, pool: &Pool, more: &[(Name, i128)]) -> f64 {
    let more = more.iter().map(|(resource, amount)| (resource, *amount));
    let devices = queue.unlisted.all.iter().filter(|(resource, _)| is_device(resource));
    let unlisted = devices.filter_map(|(name, amount)| Some((pool.lendable.get_key_value(name.as_str())?.0, *amount)));
    fraction(queue.borrowed().map(|(slot, amount)| (&slot.resource, amount)).chain(unlisted).chain(more), pool)
}

/// The largest fraction that the queue uses of any nominal quota. It orders owners when the nodes do not suffice for all.
fn used_fraction(queue: &Queue) -> f64 {
    let fractions = queue.layout.quotas.iter().map(|(slot, it)| queue.used.get(slot) as f64 / it.limits.nominal as f64);
    fractions.filter(|fraction| fraction.is_finite()).fold(0.0, f64::max)
}

/// Queues without weight are in a tier of their own, in which they count alike.
fn weight(queue: &Queue) -> f64 {
    if queue.spec.weight > 0.0 { queue.spec.weight } else { 1.0 }
}

pub(crate) fn share(queue: &Queue, pool: &Pool, now: Instant) -> f64 {
    (queue.average.current() + queue.average.at(now, pool.half_life())) / weight(queue)
}

/// The service that the queue's average stands for.
pub(crate) fn remembered_service(queue: &Queue, pool: &Pool, now: Instant) -> f64 {
    queue.average.at(now, pool.half_life()) * pool.half_life() / std::f64::consts::LN_2 / weight(queue)
}

/// The first workload of each class, in the order in which they are tried.
pub(crate) fn heads<'a>(queue: &'a Queue, pool: &Pool, now: Instant) -> Box<dyn Iterator<Item = Head<'a>> + 'a> {
    if queue.users.len() < 2 {
        return Box::new(queue.heads.iter());
    }
    let users = queue.users.values().filter(|user| !user.heads.is_empty()).map(|user| {
        ((user.average.current() + user.average.at(now, pool.half_life())).to_bits(), user.heads.iter().peekable())
    });
    let mut users: Vec<_> = users.collect();
    // Anybody can write a priority as a number, so between users only a class counts.
    let priority = |place: &Place| place.0.preemption_priority(queue.heads[place].shape.priority_from_class);
    Box::new(std::iter::from_fn(move || {
        let firsts = users.iter_mut().filter_map(|(share, heads)| {
            let first = *heads.peek()?;
            Some(((Reverse(priority(first)), *share, first.0.sequence), heads))
        });
        queue.heads.get_key_value(firsts.min_by_key(|(key, _)| *key)?.1.next()?)
    }))
}

impl Engine {
    pub(crate) fn leave_line(&mut self, name: &Name) {
        let (queue, pool) = self.queue_mut(name);
        if let Some(rank) = queue.rank.take() {
            pool.line.remove(&rank);
        }
    }

    /// Averages change with time alone.
    pub(crate) fn rank_again(&mut self, id: &PoolId, now: Instant) {
        let pool = self.pool_mut(id);
        if (now - pool.ranked).as_seconds_f64().abs() > (pool.half_life() / RANKINGS_PER_HALF_LIFE).clamp(0.2, 10.0) {
            pool.ranked = now;
            pool.line.clone().iter().for_each(|rank| self.join_line(&rank.queue, now));
        }
    }

    /// Updates a queue's averages, and puts it in its pool's line if it has a workload to admit.
    pub(crate) fn join_line(&mut self, name: &Name, now: Instant) {
        self.leave_line(name);
        let (queue, pool) = self.queue_mut(name);
        let (borrowed, half_life) = (borrowed_fraction(queue, pool, &[]), pool.half_life());
        queue.average.set(borrowed, now, half_life);
        let reachable = |resource: &Name| {
            let slots = queue.layout.quotas.iter().filter(|(slot, _)| slot.resource == *resource);
            slots.map(|(slot, quota)| quota.available(0, pool.quota.get(slot))).sum()
        };
        queue.users.retain(|_, user| {
            let used = dominant(user.used.iter().map(|(slot, amount)| (&slot.resource, amount)), reachable);
            user.average.set(used, now, half_life);
            !user.heads.is_empty() || user.used.iter().next().is_some() || user.average.at(now, half_life) > NEGLIGIBLE
        });
        // While a queue has nothing to admit, it earns no more credit than the averages remember.
        let remembered = pool.forgotten + remembered_service(queue, pool, now);
        let total = if queue.service.is_waiting { queue.service.until(now) } else { remembered };
        queue.service =
            Service { share: borrowed / weight(queue), total, at: now, is_waiting: !queue.heads.is_empty() };
        let Some(((order, _), fit)) = heads(queue, pool, now).next().map(|(place, fit)| (place.clone(), fit.clone()))
        else {
            queue.reservation = None;
            queue.node_waits.clear();
            self.awaiting_nodes.remove(name);
            return;
        };
        let (tier, share) = if fit.is_covered && fit.is_within(|index| queue.unused(index)) {
            (Tier::Nominal, used_fraction(queue))
        } else if queue.spec.weight > 0.0 {
            (Tier::Borrowing, share(queue, pool, now))
        } else {
            (Tier::BorrowingWithoutWeight, share(queue, pool, now))
        };
        let rank = Rank { tier, share: share.to_bits(), sequence: order.sequence, queue: name.clone() };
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
        let grown = queue.heads.values().next().map_or(0.0, |fit| borrowed_fraction(queue, pool, &fit.least));
        let step = (grown - queue.average.current()) / weight(queue);
        let is_close = |rank: &&Rank| {
            let is_level = self.queues[&rank.queue].service.share < grown / weight(queue) * ALMOST_ONE;
            rank.tier == first.tier && is_level && f64::from_bits(rank.share) < f64::from_bits(first.share) + 2.0 * step
        };
        let service = |rank: &Rank| self.queues[&rank.queue].service.until(now);
        let rivals = pool.line.iter().take(RIVALS_MAX).filter(is_close);
        rivals.min_by(|a, b| service(a).total_cmp(&service(b))).or(Some(first))
    }
}
