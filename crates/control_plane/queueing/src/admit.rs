//! One round of decisions: a pass over each pool in which something has changed.
//!
//! ```text
//!  promises   preemptors whose victims have stopped are admitted; the quota of the others is set aside
//!  line       the queue whose turn it is admits one workload and is ranked again, until it is blocked;
//!             the first queue that only the pool or the nodes block reserves; the pass ends when either is exhausted
//! ```
//!
//! Pools share the nodes, so their passes take turns with each other and with unqueued Pods: by the priority of the next Pod,
//! and then by the time since the pool last got a node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::time::{self, Instant};

use crate::amount::Name;
use crate::kept::{Kept, Phase};
use crate::nodes::Nodes;
use crate::notice::{Notice, reason};
use crate::pass::Pass;
use crate::room::{self, Rooms};
use crate::search::{Findings, Search};
use crate::spec::Policy;
use crate::state::{Decision, Engine, PoolId, Tier};
use crate::unplaced::REVIEWS_MAX;
use crate::victims::PAUSE_MAX;
use crate::workload::Id;

/// A queue pauses its search for victims after examining more Pods than this without success, so that others can search.
const FREE_WORK: u32 = 5_000;
const PAUSE_PER_WORK: Duration = Duration::from_micros(200);
/// The pause between the steps of a search through more classes than one pass tries.
const SWEEP_PAUSE: Duration = Duration::from_millis(50);

enum Outcome {
    /// The queue has another first workload now.
    Advanced,
    /// The queue waits for quota of its pool, or for nodes.
    Blocked,
    /// Only a change in the queue itself can help it, so it leaves the line until then.
    Parked,
}

impl Engine {
    /// Admits and preempts what the changes since the last call allow.
    pub fn decide(&mut self, nodes: &mut dyn Nodes, now: Instant) -> Vec<Decision> {
        self.refresh();
        if std::mem::replace(&mut self.now, now) > now {
            // The clock has been set back.
            (self.searches_paid_until, self.review_from) = (now, now);
            self.queues.values_mut().for_each(|queue| queue.searches_from = now);
            self.timers.clone().iter().for_each(|(_, name)| self.wake_at(name, now));
        }
        self.tell(nodes);
        self.review_parked(nodes, now);
        self.restore_holds(nodes, now);
        self.restore_room(nodes);
        self.leave_avoided_flavors(nodes);
        self.follow_nodes(nodes);
        self.restore_namespace_reservations(nodes);
        self.review_namespace_reservations(nodes);
        let (mut turns, mut served) = (BTreeMap::new(), 0);
        let mut ready: Vec<Pass> = Vec::new();
        for (pool, dirty) in self.changed_pools(nodes, now) {
            ready.push(self.begin(Pass { pool, dirty, now, ..Pass::default() }, nodes));
        }
        loop {
            for mut pass in ready.drain(..) {
                let Some(name) = self.next_queue(&mut pass, nodes) else {
                    self.end(pass);
                    continue;
                };
                let head = self.queues[&name].heads.first_key_value();
                let (priority, sequence) =
                    head.map_or((0, 0), |(place, fit)| (fit.shape.pod_priority, place.0.sequence));
                let since = self.pools[&pass.pool].lacks_nodes_since.unwrap_or(now);
                turns.insert((Reverse(priority), since, served, sequence, name), pass);
            }
            let Some(((priority, since, _, _, name), mut pass)) = turns.pop_first() else { break };
            if pass.is_for_nodes && self.pools[&pass.pool].minima.fit_no_node(nodes) {
                continue;
            }
            if !nodes.take_turn(priority.0, since) {
                pass.dirty.iter().chain([&name]).for_each(|name| self.wake_at(name, now));
                pass.lacks_nodes = true;
                self.end(pass);
                continue;
            }
            (pass.is_for_nodes, pass.is_contended, served) = (false, !turns.is_empty(), served + 1);
            self.take_turn(name, &mut pass, nodes);
            ready.push(pass);
        }
        self.dirty.clear();
        self.tell(nodes);
        for id in std::mem::take(&mut self.unannounced) {
            if let Some(notice) = self.notice(&id).filter(|_| !self.holders.contains_key(&id)) {
                self.decisions.push(Decision::Wait { id, notice });
            }
        }
        self.prune();
        self.has_decided = true;
        std::mem::take(&mut self.decisions)
    }

    /// The pools that need a pass, each with its queues that have changed.
    fn changed_pools(&mut self, nodes: &dyn Nodes, now: Instant) -> BTreeMap<PoolId, BTreeSet<Name>> {
        while self.next_wakeup().is_some_and(|at| at <= now)
            && let Some((_, name)) = self.timers.pop_first()
        {
            let (queue, pool) = self.queue_mut(&name);
            (queue.timer, pool.is_freed) = (None, true);
            self.dirty.insert(name);
        }
        let mut pools: BTreeMap<PoolId, BTreeSet<Name>> = BTreeMap::new();
        if std::mem::replace(&mut self.seen.all, nodes.versions().all) != self.seen.all {
            self.dirty.extend(self.kept.rooms(Phase::Promised).map(|promise| promise.fit.queue.clone()));
            for name in self.awaiting_nodes.clone() {
                // A pass may end before it reaches this queue, which may have got victims or a reservation.
                self.wake_at(&name, time::later(now, 1));
                let (queue, pool) = self.queue_mut(&name);
                pool.is_freed = true;
                pools.entry(queue.pool.clone()).or_default();
            }
        }
        for name in std::mem::take(&mut self.dirty) {
            pools.entry(self.queues[&name].pool.clone()).or_default().insert(name);
        }
        pools
    }

    fn begin(&mut self, mut pass: Pass, nodes: &mut dyn Nodes) -> Pass {
        self.keep_promises(&mut pass, nodes);
        self.yield_promises(&mut pass, nodes);
        pass.dirty.append(&mut self.dirty);
        self.rank_again(&pass.pool, pass.now);
        pass.dirty.iter().for_each(|name| self.join_line(name, pass.now));
        pass.is_for_nodes = pass.dirty.is_empty() && pass.set_aside.is_empty();
        pass
    }

    fn end(&mut self, pass: Pass) {
        for name in &pass.set_aside {
            let promised = std::mem::take(&mut self.queue_mut(name).0.promised);
            self.charge(name, &promised, -1);
        }
        pass.blocked.iter().for_each(|name| self.join_line(name, pass.now));
        let pool = self.pool_mut(&pass.pool);
        if pass.reserver.is_none() {
            pool.reservation = None;
        }

        pool.lacks_nodes_since = pass.lacks_nodes.then(|| pool.lacks_nodes_since.unwrap_or(pass.now));
        (pool.reserver, pool.is_freed) = (pass.reserver, false);
    }

    /// The next queue in line. Once the rest of the line cannot admit anything new, only the dirty queues remain.
    fn next_queue(&self, pass: &mut Pass, nodes: &mut dyn Nodes) -> Option<Name> {
        let is_in_line = |name: &Name| self.queues[name].rank.is_some();
        if let Some(name) = std::iter::from_fn(|| pass.yielded.pop_first()).find(is_in_line) {
            pass.dirty.remove(&name);
            return Some(name);
        }
        let pool = &self.pools[&pass.pool];
        let next = self.next_in_line(pool, pass.now)?;
        let hold = pass.hold.as_ref().filter(|_| next.tier != Tier::Nominal);
        let is_over = pass.reserver.is_some()
            && ((!pool.is_freed && pool.reserver == pass.reserver)
                || room::is_exhausted(pool, hold, pass.now)
                || (pass.lacks_nodes && pool.minima.fit_no_node(nodes)));
        if !is_over {
            pass.dirty.remove(&next.queue);
            return Some(next.queue.clone());
        }
        std::iter::from_fn(|| pass.dirty.pop_first()).find(is_in_line)
    }

    fn take_turn(&mut self, name: Name, pass: &mut Pass, nodes: &mut dyn Nodes) {
        self.leave_line(&name);
        let mut findings = Findings::default();
        let outcome = self.serve(&name, pass, nodes, &mut findings);
        // A reservation in a queue goes only to the first blocked workload. From here on, all are treated alike.
        findings.blocked.append(&mut findings.held_back);
        let (work, parked) =
            (u32::try_from(findings.effort.work).unwrap_or(u32::MAX), self.park(&findings.blocked, nodes, pass.now));
        self.searches_paid_until = findings.effort.paid_until(self.searches_paid_until.max(pass.now));
        pass.parked += parked;
        if parked > 0 && pass.parked > REVIEWS_MAX {
            return self.wake_at(&name, pass.now + SWEEP_PAUSE);
        }
        if parked > 0 || matches!(outcome, Outcome::Advanced) {
            self.tell(nodes);
            self.join_line(&name, pass.now);
            pass.dirty.insert(name);
            return;
        }
        self.note_waits(&name, &findings.blocked, nodes, pass.now);
        findings.effort.retry_at.into_iter().for_each(|at| self.wake_at(&name, at));
        let (queue, _) = self.queue_mut(&name);
        if work > FREE_WORK {
            queue.searches_from = pass.now + (PAUSE_PER_WORK * work).min(PAUSE_MAX);
        }
        let awaits_nodes = findings.lacks_nodes || findings.lacks_victims || queue.reserver.is_some();
        if let Some(resume) = findings.resume {
            let ((from, began), version) = (queue.sweep, nodes.versions().all);
            queue.sweep = (resume, if from == 0 { version } else { began });
            if resume > 0 || queue.sweep.1 != version {
                self.wake_at(&name, pass.now + SWEEP_PAUSE);
            }
        }
        pass.lacks_nodes |= findings.lacks_nodes;
        if awaits_nodes {
            self.awaiting_nodes.insert(name.clone());
        } else {
            self.awaiting_nodes.remove(&name);
        }
        pass.blocked.extend((awaits_nodes || matches!(outcome, Outcome::Blocked)).then_some(name));
    }

    /// The workloads that a ResourceQuota holds back reserve room in it, and not on nodes that others could use meanwhile.
    fn hold_back(&mut self, name: &Name, findings: &Findings, nodes: &mut dyn Nodes) {
        for blocked in findings.held_back.iter().filter(|blocked| !blocked.possible.is_empty()) {
            self.reserve_resource_quota(&blocked.id, &blocked.fit);
        }
        if findings.is_reserver_held_back {
            self.clear_reserver(name);
            self.tell(nodes);
        }
    }

    /// Reservations in ResourceQuotas are not stored. A new leader makes them again before it lets any workload pass.
    fn restore_namespace_reservations(&mut self, nodes: &mut dyn Nodes) {
        if self.has_decided {
            return;
        }
        let limited = self.queues.iter().filter(|(_, queue)| queue.heads.values().any(|fit| !fit.charge.is_empty()));
        for name in BTreeSet::from_iter(limited.map(|(name, _)| name.clone())) {
            let queue = &self.queues[&name];
            let findings = &mut Findings::default();
            let now = self.now;
            let rooms = &Rooms::new(queue, &self.pools[&queue.pool], None, now);
            Search { engine: self, queue, rooms, hold: None, nodes, findings, is_contended: true, now }.first();
            self.hold_back(&name, findings, nodes);
        }
    }

    /// Tells these arrays why they wait. They then return their admissions, which count against a limit on the queue's Jobs.
    fn dismiss_empty_arrays(&mut self, findings: &Findings, starting: Option<&Id>) {
        for (id, fit) in findings.empty_arrays.iter().filter(|(id, _)| Some(id) != starting) {
            if let Some(why) = self.resource_quota_shortage(id, fit) {
                let notice = Notice::new(reason::WAITING_FOR_QUOTA, why);
                self.decisions.push(Decision::Wait { id: id.clone(), notice });
            }
        }
    }

    /// Starts one workload of a queue that has left the line.
    fn serve(&mut self, name: &Name, pass: &mut Pass, nodes: &mut dyn Nodes, findings: &mut Findings) -> Outcome {
        let (queue, pool, now) = (&self.queues[name], &self.pools[&pass.pool], pass.now);
        let (strict, is_contended) =
            (queue.spec.strict, pass.is_contended || !pool.line.is_empty() || queue.users.len() > 1);
        let mut rooms = Rooms::new(queue, pool, pass.hold.as_ref(), now);
        let hold = pass.hold.as_ref();
        let first = Search { engine: self, queue, rooms: &rooms, hold, nodes, findings, is_contended, now }.first();
        self.hold_back(name, findings, nodes);
        self.dismiss_empty_arrays(findings, first.as_ref().map(|start| &start.ask.id));
        let head = first.as_ref().map(|start| &start.ask.id).or(findings.blocked.first().map(|blocked| &blocked.id));
        let Some(order) = head.map(|id| self.waiting[id].order) else { return Outcome::Parked };
        // Under StrictFIFO, the next workload may preempt too, but must not start before an earlier preemptor.
        let is_behind = strict && self.promised(name).any(|id| self.waiting[id].order < order);
        if let Some(start) = first.filter(|start| !is_behind || start.preempts()) {
            self.end_reservations(name, &start.ask.id);
            self.start(start, pass, nodes);
            return Outcome::Advanced;
        }
        let Some(blocked) = findings.blocked.first().filter(|_| !is_behind) else { return Outcome::Parked };
        if blocked.possible.is_empty() {
            findings.lacks_nodes = true;
            return Outcome::Blocked;
        }

        let mut below_ceiling = Rooms::below_ceiling(&self.queues[name], now);
        let head = blocked.id.clone();
        let (in_pool, is_capped) = self.reserve(blocked, [&mut rooms, &mut below_ceiling], pass, nodes);
        let queue = &self.queues[name];
        let mut search = Search { engine: self, queue, rooms: &rooms, hold, nodes, findings, is_contended, now };
        if let Some(start) = (!strict).then(|| search.later()).flatten() {
            self.start(start, pass, nodes);
            return Outcome::Advanced;
        }
        if in_pool.is_some() {
            pass.reserver = Some((name.clone(), head));
            pass.hold = in_pool.filter(Kept::binds);
        }
        let could_preempt = queue.spec.within_queue != Policy::Never && !queue.holders.is_empty();
        let is_full = is_capped && (strict || below_ceiling.excludes_all(&queue.layout, &queue.minima));
        if is_full && !could_preempt { Outcome::Parked } else { Outcome::Blocked }
    }
}
