//! What is kept for the first workload of a queue while it cannot start.
//!
//! If it lacks nodes, it joins the scheduler's reservations, and its quota is kept for as long as its nodes are. If it lacks
//! only quota, the timers of `reservation` decide.

use api::time::{self, Instant};

use crate::amount::Name;
use crate::balance::Balance;
use crate::fit::Flavoring;
use crate::nodes::{Nodes, Reserved};
use crate::pass::Pass;
use crate::reservation::{COHORT_TIMEOUT_SECONDS, QUEUE_TIMEOUT_SECONDS, RESERVE_AFTER_SECONDS};
use crate::room::{self, Rooms};
use crate::search::Blocked;
use crate::state::{Engine, PoolId, Reserver};
use crate::workload::Id;

/// A workload that still runs this long after its time limit has no known end.
const OVERDUE_SECONDS: i64 = 60;

/// The quota that a blocked workload keeps from others.
#[derive(Default)]
pub(crate) struct Claim {
    pub needs: Vec<(usize, i128)>,
    /// Workloads that end by then may use it.
    pub start: Option<Instant>,
    /// It holds against later workloads of its queue, and against the borrowing of other queues.
    pub binds_queue: bool,
    pub binds_pool: bool,
    /// It is its queue's turn in the cohort.
    pub is_first: bool,
    /// Its queue's own limits block it.
    pub is_capped: bool,
}

impl Engine {
    pub(crate) fn reserve(
        &mut self,
        blocked: &Blocked,
        (rooms, below_ceiling): (&Rooms, &Rooms),
        pass: &Pass,
        nodes: &mut dyn Nodes,
    ) -> Claim {
        let (Blocked { id, fit, possible, with_quota }, name) = (blocked, &blocked.fit.queue);
        if fit.shape.is_forbidden {
            return Claim::default();
        }
        let current = self.reserver(id).map(|(_, it)| &it.flavors).filter(|it| possible.contains(it));
        let current = current.filter(|_| nodes.reserved(id).is_some()).or(with_quota.first()).cloned();
        let flavors = current.unwrap_or_else(|| room::nearest(fit, possible, &rooms.free, &below_ceiling.free));
        let (needs, has_quota) = (fit.amounts(&flavors, fit.shape.min_count), with_quota.contains(&flavors));
        let is_capped = needs.iter().any(|(index, amount)| *amount > below_ceiling.free[*index].all);
        let is_first = !is_capped && pass.reserver.is_none() && matches!(pass.pool, PoolId::Cohort(_));
        let mut claim = Claim { needs, is_first, is_capped, ..Claim::default() };
        let is_entitled = is_first || (has_quota && self.queues[name].owns(fit, &flavors));
        let reserved = self.reserve_nodes(blocked, &flavors, is_entitled, nodes, pass.now);
        if let Some(Reserved { start, awaited, .. }) = reserved {
            // The Pods that it waits for return their quota together with its nodes.
            let mut balance = Balance::new(self, name, None);
            awaited.iter().filter_map(|id| self.holders.get(id)).for_each(|holder| balance.credit(holder, Some(1)));
            if balance.fits(&claim.needs) {
                return Claim {
                    needs: balance.uncovered(&claim.needs),
                    start,
                    binds_queue: true,
                    binds_pool: true,
                    ..claim
                };
            }
        }
        if has_quota {
            // A workload that waits for a volume, say, must not keep the next queue from reserving.
            claim.is_first = is_first && !nodes.is_constrained(&self.ask(id, fit, &flavors, nodes, pass.now));
        } else {
            self.reserve_quota(name, id, &mut claim, nodes, pass.now);
        }
        claim
    }

    /// Each queue has one workload among the scheduler's reservers. Once that has nodes, it keeps them also out of turn.
    fn reserve_nodes(
        &mut self,
        blocked: &Blocked,
        flavors: &Flavoring,
        is_entitled: bool,
        nodes: &mut dyn Nodes,
        now: Instant,
    ) -> Option<Reserved> {
        let (Blocked { id, fit, .. }, least) = (blocked, blocked.fit.shape.min_count);
        let current = self.queues[&fit.queue].reserver.as_ref();
        let has_nodes = current.and_then(|it| nodes.reserved(&it.id)).is_some_and(|it| !it.nodes.is_empty());
        let priority = |id: &Id| self.waiting[id].order.priority;
        if has_nodes && current.is_some_and(|it| it.id != *id && priority(&it.id) >= priority(id)) {
            return None;
        }
        let is_current = current.is_some_and(|it| it.id == *id && it.flavors == *flavors);
        if !(is_current && (has_nodes || is_entitled)) {
            self.set_reserver(&fit.queue, None);
            self.tell(nodes);
            let ask = is_entitled.then(|| self.ask(id, fit, flavors, nodes, now))?;
            if nodes.fit(&ask, (least, least), &[]).is_none() {
                nodes.reserve(&ask, false);
                self.set_reserver(
                    &fit.queue,
                    Some(Reserver { id: id.clone(), fit: fit.clone(), flavors: flavors.clone() }),
                );
            }
        }
        let reserved = nodes.reserved(id)?;
        if reserved.nodes.is_empty() {
            self.wake_at(&fit.queue, time::later(now, 1));
        }
        Some(reserved)
    }

    fn reserve_quota(&mut self, name: &Name, id: &Id, claim: &mut Claim, nodes: &dyn Nodes, now: Instant) {
        let is_old =
            !self.queues[name].spec.strict && now >= time::later(self.waiting[id].since, RESERVE_AFTER_SECONDS);
        let start = (is_old || claim.is_first).then(|| Balance::new(self, name, None).start_time(&claim.needs, nodes));
        let (start, serial) =
            (start.flatten().filter(|start| now < time::later(*start, OVERDUE_SECONDS)), self.next_serial);
        let (queue, pool) = self.queue_mut(name);
        let timeout = queue.cohort_timeout.seconds(COHORT_TIMEOUT_SECONDS);
        let in_pool = claim.is_first.then(|| pool.reservation.binds(name, now, serial, timeout)).flatten();
        let timeout = queue.queue_timeout.seconds(QUEUE_TIMEOUT_SECONDS);
        let in_queue = is_old.then(|| queue.reservation.binds(name, now, serial, timeout)).flatten();
        if !is_old {
            queue.reservation.end();
        }
        // With a known start it yields only once, to work that at most doubles its remaining wait.
        queue.extension.take_if(|(reserver, _)| reserver != id);
        if let Some(start) = start.filter(|_| in_pool.or(in_queue).is_none()) {
            queue.extension.get_or_insert_with(|| (id.clone(), time::later(start, (start - now).num_seconds().max(0))));
        }
        claim.start = start.map(|start| queue.extension.as_ref().map_or(start, |(_, until)| start.max(*until)));
        claim.binds_pool = claim.is_first && in_pool.or(start).is_some();
        claim.binds_queue = is_old && (claim.binds_pool || in_queue.or(start).is_some());
        let overdue = start.map(|start| time::later(start, OVERDUE_SECONDS));
        [in_pool, in_queue, overdue].into_iter().flatten().for_each(|at| self.wake_at(name, at));
    }

    /// The first workload of a queue starts.
    pub(crate) fn end_reservations(&mut self, name: &Name, id: &Id) {
        let (queue, pool) = self.queue_mut(name);
        queue.extension.take_if(|(reserver, _)| reserver == id);
        if queue.reservation.end() {
            queue.queue_timeout.relax();
        }
        if pool.reserver.as_ref().is_some_and(|(_, reserver)| reserver == id) && pool.reservation.end() {
            queue.cohort_timeout.relax();
        }
    }

    /// A workload of this queue was granted quota, and may have passed one that has yielded.
    pub(crate) fn note_admission(&mut self, name: &Name, now: Instant) {
        let (queue, pool) = self.queue_mut(name);
        if queue.reservation.note_admission().is_some() {
            queue.queue_timeout.double();
        }
        if pool.borrowers.contains(name) {
            pool.forgotten = queue.service.until(now) - crate::rank::remembered_service(queue, pool, now);
            if let Some(passed) = pool.reservation.note_admission().and_then(|name| self.queues.get_mut(&name)) {
                passed.cohort_timeout.double();
            }
        }
    }
}
