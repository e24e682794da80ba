//! What is kept for the first workload of a queue while it cannot start.
//!
//! If it lacks nodes, it joins the scheduler's reservations, and its quota is kept for as long as its nodes are. If it lacks
//! only quota, it reserves that against its own queue and against its pool, each with its own timeout.

use std::time::Duration;

use api::time::{self, Instant};

use crate::amount::{Name, Totals};
use crate::awaited::Running;
use crate::balance::{Balance, Needs};
use crate::bookings::Booking;
use crate::fit::{Fit, Flavoring};
use crate::kept::{Kept, Phase};
use crate::nodes::{Ask, Nodes};
use crate::pass::Pass;
use crate::rank;
use crate::room::{self, Rooms};
use crate::search::Blocked;
use crate::state::{Engine, PoolId, Stalled};
use crate::workload::Id;

/// A workload reserves against later ones in its own queue once it has waited this long.
pub(crate) const RESERVE_AFTER_SECONDS: i64 = 60;
pub(crate) const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);
/// Shorter, because a reservation in a cohort begins at once.
const COHORT_TIMEOUT: Duration = Duration::from_secs(10);
/// A workload that still runs this long after its time limit has no known end.
pub(crate) const OVERDUE_SECONDS: i64 = 60;

impl Engine {
    /// Takes what is kept against later workloads out of the queue's rooms. Returns what is kept of the pool if it is the
    /// queue's turn there, and whether the queue's own limits block the workload.
    pub(crate) fn reserve(
        &mut self,
        blocked: &Blocked,
        [rooms, below_ceiling]: [&mut Rooms; 2],
        pass: &Pass,
        nodes: &mut dyn Nodes,
    ) -> (Option<Kept<Totals>>, bool) {
        let (Blocked { id, fit, possible, with_quota }, name, now) = (blocked, &blocked.fit.queue, pass.now);
        if fit.shape.is_forbidden {
            return (None, false);
        }
        let current = self.kept[Phase::Reserved].get(id).map(|it| &it.room.flavors).filter(|it| possible.contains(it));
        let current = current.filter(|_| nodes.reserved(id).is_some()).or(with_quota.first()).cloned();
        let flavors = current.unwrap_or_else(|| room::nearest(fit, possible, &rooms.free, &below_ceiling.free));
        let (mut needs, has_quota) = (fit.amounts(&flavors, fit.shape.min_count), with_quota.contains(&flavors));
        let is_capped = needs.iter().any(|(index, amount)| *amount > below_ceiling.free[*index].all);
        let is_first = !is_capped && pass.reserver.is_none() && matches!(pass.pool, PoolId::Cohort(_));
        let is_entitled = is_first || (has_quota && self.queues[name].owns(fit, &flavors));
        let on_nodes = self.reserve_nodes(blocked, &flavors, is_entitled, nodes, now);
        // The Pods that it waits for return their quota together with its nodes.
        let mut balance = Balance::new(self, name, None);
        let awaited = on_nodes.iter().flat_map(|it| nodes.workloads_on(&it.room));
        awaited.filter_map(|id| self.holders.get(&id)).for_each(|holder| balance.credit(holder, Some(1)));
        let [in_queue, in_pool] = if let Some(kept) = on_nodes.filter(|_| balance.fits(&needs)) {
            needs = balance.uncovered(&needs);
            [Some(kept.with(())), is_first.then(|| kept.with(()))]
        } else if has_quota {
            // A workload that waits for a volume, say, must not keep the next queue from reserving.
            let has_turn = is_first && !nodes.is_constrained(&self.ask(id, fit, &flavors, nodes, now));
            [None, has_turn.then(|| Kept::yielded((), now))]
        } else {
            let [in_queue, in_pool] = self.reserve_quota(blocked, &needs, is_first, nodes);
            if in_queue.is_some() && !fit.shape.never_preempts {
                rooms.expect_reclaim(&needs);
            }
            [in_queue, in_pool]
        };
        if let Some(kept) = in_queue {
            rooms.reserve(&needs, &kept);
            below_ceiling.reserve(&needs, &kept);
        }
        (in_pool.map(|kept| kept.with(room::drawn(&self.queues[name], &needs))), is_capped)
    }

    /// Each queue has one workload among the scheduler's reservers. Once that has nodes, it keeps them also out of turn, except
    /// for the further Pods of an array when it is another user's turn.
    fn reserve_nodes(
        &mut self,
        blocked: &Blocked,
        flavors: &Flavoring,
        is_entitled: bool,
        nodes: &mut dyn Nodes,
        now: Instant,
    ) -> Option<Kept<Vec<String>>> {
        let (Blocked { id, fit, .. }, least) = (blocked, blocked.fit.shape.min_count);
        let queue = &self.queues[&fit.queue];
        let has_nodes = queue.reserver.as_ref().and_then(|it| nodes.reserved(it)).is_some_and(|it| !it.room.is_empty());
        if let Some(other) = queue.reserver.as_ref().filter(|it| has_nodes && *it != id).map(|it| &self.waiting[it])
            && other.order.priority >= self.waiting[id].order.priority
            && !(queue.spec.policy.fair_users && other.shape.held.is_some() && other.shape.user != fit.shape.user)
        {
            return None;
        }
        let is_current = self.kept[Phase::Reserved].get(id).is_some_and(|it| it.room.flavors == *flavors);
        if !(is_current && (has_nodes || is_entitled)) {
            self.clear_reserver(&fit.queue);
            self.tell(nodes);
            let ask = is_entitled.then(|| self.ask(id, fit, flavors, nodes, now))?;
            if nodes.fit(&ask, (least, least), &[]).is_none() {
                self.request_nodes(&ask, Booking::new(fit.clone(), flavors.clone()), false, nodes);
            }
        }
        let reserved = nodes.reserved(id)?;
        if reserved.room.is_empty() {
            self.wake_at(&fit.queue, time::later(now, 1));
        }
        Some(reserved)
    }

    pub(crate) fn request_nodes(&mut self, ask: &Ask, booking: Booking, at_once: bool, nodes: &mut dyn Nodes) {
        nodes.reserve(ask, at_once);
        self.clear_reserver(&booking.fit.queue);
        self.queue_mut(&booking.fit.queue).0.reserver = Some(ask.id.clone());
        self.kept.insert(ask.id.clone(), Kept::reserve(booking, self.next_serial, self.now));
    }

    /// Returns the reservation that binds its queue, and the one in its pool.
    fn reserve_quota(
        &mut self,
        blocked: &Blocked,
        needs: &Needs,
        is_first: bool,
        nodes: &dyn Nodes,
    ) -> [Option<Kept<()>>; 2] {
        let (id, name, serial, now) = (&blocked.id, &blocked.fit.queue, self.next_serial, self.now);
        let created = self.waiting[id].since;
        let is_old = !self.queues[name].spec.strict && now >= time::later(created, RESERVE_AFTER_SECONDS);
        let start = (is_old || is_first).then(|| Balance::new(self, name, None).start_time(needs, nodes));
        let start = start.flatten().filter(|start| now < time::later(*start, OVERDUE_SECONDS));
        let queue = self.queues.get_mut(name).expect("it is being served");
        let (pool, holders) = (self.pools.get_mut(&queue.pool).expect("each queue has a pool"), &self.holders);
        let whole = pool.ending.iter().take_while(|(end, _)| Some(*end) <= start).map(|(end, id)| {
            let holder = &holders[id];
            Running { serial: holder.serial, end: *end, workload: None, account: holder.admitted.account.as_ref() }
        });
        // An array keeps its serial number while its tasks change, so only their ends can qualify it as a driver.
        let running = whole.chain(pool.arrays.iter().filter_map(|id| {
            let account = holders[id].admitted.account.as_ref();
            Some(Running { serial, end: nodes.ends(id).into_iter().min()?, workload: Some(id), account })
        }));
        let mut latest = queue.extension.take().filter(|(reserver, _)| reserver == id).map(|(_, at)| at);
        let mut wake = start.map(|start| time::later(start, OVERDUE_SECONDS));
        let mut review = |reservation: &mut Option<Kept<Stalled>>, timeout| {
            let kept = reservation.get_or_insert_with(|| Kept::reserve(None, serial, now));
            kept.expect_start(start, running.clone());
            // As on nodes, it holds out for half as long as it has waited, but here only if its start is known.
            let least = start.and_then(|at| ((kept.since() - created) / 2).min((at - kept.since()) / 4).to_std().ok());
            if let Some(due) = kept.review(least.unwrap_or_default().max(timeout), &mut latest, serial, now) {
                (kept.room, wake) = (Some((name.clone(), timeout)), wake.into_iter().chain([due]).min());
            }
            kept.with(())
        };
        let in_pool = is_first.then(|| review(&mut pool.reservation, queue.cohort_timeout.at_least(COHORT_TIMEOUT)));
        let in_queue = is_old.then(|| review(&mut queue.reservation, queue.queue_timeout.at_least(QUEUE_TIMEOUT)));
        queue.reservation.take_if(|_| !is_old);
        queue.extension = latest.map(|at| (id.clone(), at));
        wake.into_iter().for_each(|at| self.wake_at(name, at));
        let firmest =
            in_queue.into_iter().chain(in_pool.clone()).filter(|it| is_old && it.binds()).min_by_key(Kept::phase);
        [firmest, in_pool]
    }

    /// The first workload of a queue starts.
    pub(crate) fn end_reservations(&mut self, name: &Name, id: &Id) {
        let (queue, pool) = self.queue_mut(name);
        queue.extension.take_if(|(reserver, _)| reserver == id);
        if queue.reservation.take().is_some() {
            queue.queue_timeout.relax();
        }
        if pool.reserver.as_ref().is_some_and(|(_, reserver)| reserver == id) && pool.reservation.take().is_some() {
            queue.cohort_timeout.relax();
        }
    }

    /// A workload of this queue was granted quota, and may have passed one that has yielded.
    pub(crate) fn note_admission(&mut self, name: &Name, now: Instant) {
        let passed =
            |kept: &mut Option<Kept<Stalled>>| kept.as_mut().filter(|it| it.phase() == Phase::Yielded)?.room.take();
        let (queue, pool) = self.queue_mut(name);
        if let Some((_, expired)) = passed(&mut queue.reservation) {
            queue.queue_timeout.grow(expired);
        }
        if pool.borrowers.contains(name) {
            pool.forgotten = queue.service.until(now) - rank::remembered_service(queue, pool, now);
            // The timeout belongs to the queue, or else the small workloads of other queues would keep shortening it.
            if let Some((name, expired)) = passed(&mut pool.reservation) {
                self.queues.entry(name).and_modify(|queue| queue.cohort_timeout.grow(expired));
            }
        }
    }

    /// The other workloads of its pool that hold nodes, and whether this one may take those.
    pub(crate) fn rivals(&self, id: &Id, own: (&Fit, &[usize]), nodes: &dyn Nodes) -> Vec<(Id, bool)> {
        let ((fit, flavors), vacated, now) = (own, &self.kept[Phase::Vacated], self.now);
        let queue = &self.queues[&fit.queue];
        let pool = &self.pools[&queue.pool];
        let size = |fit: &Fit| rank::fraction(fit.least.iter().map(|(resource, amount)| (resource, *amount)), pool);
        let rival = |other: Id| {
            let booking = &vacated.get(&other).or(self.kept[Phase::Reserved].get(&other))?.room;
            let other_queue = self.queues.get(&booking.fit.queue).filter(|it| it.pool == queue.pool)?;
            let theirs = (&*booking.fit, &*booking.flavors);
            let may_take = if vacated.contains_key(id) {
                !self.outranks((&other, theirs), (id, own))
            } else if vacated.contains_key(&other) {
                self.outranks((id, own), (&other, theirs))
            } else if !std::ptr::eq(other_queue, queue) {
                // Small Jobs of a queue that is only just ahead in line would keep a large Job from ever getting its nodes.
                let deserves = 2.0 * size(fit) > size(&booking.fit)
                    || 2.0 * rank::share(queue, pool, now) < rank::share(other_queue, pool, now);
                !other_queue.owns(&booking.fit, &booking.flavors)
                    && (queue.owns(fit, flavors) || (other_queue.rank.is_some() && deserves))
            } else if queue.users.len() > 1 {
                rank::heads(queue, pool, now).next().is_some_and(|((_, first), _)| first == id)
            } else {
                self.waiting[id].order < self.waiting[&other].order
            };
            Some((other, may_take))
        };
        nodes.reservers().into_iter().chain(vacated.keys().cloned()).filter_map(rival).collect()
    }
}
