//! One round of decisions: a pass over each pool in which something has changed.
//!
//! ```text
//!  promises   preemptors whose victims have stopped are admitted; the quota of the others is set aside
//!  line       the queue whose turn it is admits one workload and is ranked again, until it is blocked;
//!             the first queue that only the pool blocks reserves; the pass ends when the pool is exhausted
//!  growth     admitted workloads that want more Pods get what is left
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::proto::batch_v1::JobAdmission;
use api::proto::resource;
use api::time::{self, Instant};

use crate::amount::{self, Name, Slot, Totals};
use crate::fit::Fit;
use crate::notice::{Notice, reason};
use crate::reservation::{COHORT_TIMEOUT_SECONDS, QUEUE_TIMEOUT_SECONDS, RESERVE_AFTER_SECONDS};
use crate::room::{self, Hold, Rooms};
use crate::search::{Search, Start};
use crate::spec::Policy;
use crate::state::{Decision, Engine, PoolId, Promise, Tier};
use crate::trial::Trial;
use crate::workload::{Admitted, Id};

/// The state of a pass over one pool.
struct Pass {
    pool: PoolId,
    now: Instant,
    /// The queue and workload that have the pool's reservation, even if it has yielded.
    reserver: Option<(Name, Id)>,
    hold: Option<Hold>,
    /// The quota that is charged for promises until the pass ends.
    set_aside: Vec<(Name, Totals)>,
}

enum Outcome {
    Started,
    /// The queue waits for quota of its pool.
    Blocked,
    /// Only a change in the queue itself can help it, so it leaves the line until then.
    Parked,
}

impl Engine {
    /// Admits and preempts what the changes since the last call allow.
    pub fn decide(&mut self, now: Instant) -> Vec<Decision> {
        self.refresh();
        while self.next_wakeup().is_some_and(|at| at <= now)
            && let Some((_, name)) = self.timers.pop_first()
        {
            let (queue, pool) = self.queue_mut(&name);
            (queue.timer, pool.is_freed) = (None, true);
            self.dirty.insert(name);
        }
        let mut pools: BTreeMap<PoolId, BTreeSet<Name>> = BTreeMap::new();
        for name in std::mem::take(&mut self.dirty) {
            pools.entry(self.queues[&name].pool.clone()).or_default().insert(name);
        }
        for (pool, dirty) in pools {
            self.pass(Pass { pool, now, reserver: None, hold: None, set_aside: Vec::new() }, dirty);
        }
        for id in std::mem::take(&mut self.unannounced) {
            if let Some(notice) = self.notice(&id) {
                self.decisions.push(Decision::Wait { id, notice });
            }
        }
        self.prune();
        std::mem::take(&mut self.decisions)
    }

    /// Why a workload waits.
    pub(crate) fn notice(&self, id: &Id) -> Option<Arc<Notice>> {
        let shape = &self.waiting.get(id)?.shape;
        Some(match self.promising_queue(id) {
            Some(_) => Notice::new(reason::WAITING_FOR_PREEMPTED, "waiting for preempted workloads to stop".to_owned()),
            None => self.locals[&shape.local_queue].classes[shape].notice.clone(),
        })
    }

    fn pass(&mut self, mut pass: Pass, mut dirty: BTreeSet<Name>) {
        self.keep_promises(&mut pass);
        dirty.append(&mut self.dirty);
        dirty.iter().for_each(|name| self.join_line(name, pass.now));
        let mut blocked = Vec::new();
        while let Some(name) = self.next_queue(&pass, &mut dirty) {
            self.leave_line(&name);
            match self.serve(&name, &mut pass) {
                Outcome::Started => {
                    self.join_line(&name, pass.now);
                    dirty.insert(name);
                }
                Outcome::Blocked => blocked.push(name),
                Outcome::Parked => {}
            }
        }
        self.grow(&pass);
        pass.set_aside.iter().for_each(|(name, totals)| self.charge(name, totals, -1));
        blocked.iter().for_each(|name| self.join_line(name, pass.now));
        self.dirty.clear();
        let pool = self.pool_mut(&pass.pool);
        if pass.reserver.is_none() {
            pool.reservation.end();
        }
        (pool.reserver, pool.is_freed) = (pass.reserver, false);
    }

    /// The next queue in line. Once the rest of the line cannot admit anything new, only the dirty queues remain.
    fn next_queue(&self, pass: &Pass, dirty: &mut BTreeSet<Name>) -> Option<Name> {
        let pool = &self.pools[&pass.pool];
        let next = self.next_in_line(pool, pass.now)?;
        let hold = pass.hold.as_ref().filter(|_| next.tier != Tier::Nominal);
        let is_unchanged = !pool.is_freed && pool.reserver == pass.reserver;
        if pass.reserver.is_none() || !(is_unchanged || room::is_exhausted(pool, hold, pass.now)) {
            dirty.remove(&next.queue);
            return Some(next.queue.clone());
        }
        std::iter::from_fn(|| dirty.pop_first()).find(|name| self.queues[name].rank.is_some())
    }

    /// Starts one workload of a queue that has left the line.
    fn serve(&mut self, name: &Name, pass: &mut Pass) -> Outcome {
        let queue = &self.queues[name];
        let Some(((_, head), fit)) = queue.heads.first_key_value() else { return Outcome::Parked };
        let (head, fit, strict) = (head.clone(), fit.clone(), queue.spec.strict);
        let mut rooms = Rooms::new(queue, &self.pools[&pass.pool], pass.hold.as_ref(), pass.now);
        let first = Search { engine: self, queue, rooms: &rooms, hold: pass.hold.as_ref() }.first();
        // Under StrictFIFO, the next workload may preempt too, but must not start before an earlier preemptor.
        let is_behind = strict && queue.promised.iter().any(|id| self.waiting[id].order < self.waiting[&head].order);
        if let Some(start) = first.filter(|start| !is_behind || start.victims.is_some()) {
            let (queue, pool) = self.queue_mut(name);
            if queue.reservation.end() {
                queue.queue_timeout.relax();
            }
            if pool.reserver.as_ref().is_some_and(|(_, id)| *id == head) && pool.reservation.end() {
                queue.cohort_timeout.relax();
            }
            return self.start(start, pass);
        }
        if is_behind {
            return Outcome::Parked;
        }
        let mut below_ceiling = Rooms::below_ceiling(queue);
        let needs = room::target(&fit, &rooms.free, &below_ceiling.free);
        let is_capped = !fit.is_within(|index| below_ceiling.free[index].all);
        let is_reserver = !is_capped && pass.reserver.is_none() && matches!(pass.pool, PoolId::Cohort(_));
        let binds_pool = is_reserver && self.binds_pool(name, pass.now);
        let binds_queue = !strict && self.binds_queue(name, &head, binds_pool, pass.now);
        let queue = &self.queues[name];
        let can_backfill = (binds_pool || binds_queue) && self.pools[&pass.pool].minima.shortest_time_limit().is_some();
        let start_time = can_backfill.then(|| Trial::new(self, name, &needs, None).start_time()).flatten();
        if binds_queue {
            rooms.reserve(&needs, start_time, pass.now);
            below_ceiling.reserve(&needs, start_time, pass.now);
        }
        let search = Search { engine: self, queue, rooms: &rooms, hold: pass.hold.as_ref() };
        if let Some(start) = (!strict).then(|| search.later()).flatten() {
            return self.start(start, pass);
        }
        if is_reserver {
            pass.reserver = Some((name.clone(), head));
            pass.hold = binds_pool.then(|| Hold::new(queue, &needs, start_time));
        }
        let could_preempt = queue.spec.within_queue != Policy::Never && !queue.holders.is_empty();
        let is_full = is_capped && (strict || below_ceiling.excludes_all(&queue.layout, &queue.minima));
        if is_full && !could_preempt { Outcome::Parked } else { Outcome::Blocked }
    }

    /// Whether the first workload of a queue, whose turn it is, keeps other queues from borrowing what it needs.
    fn binds_pool(&mut self, name: &Name, now: Instant) -> bool {
        let serial = self.next_serial;
        let (queue, pool) = self.queue_mut(name);
        let until = pool.reservation.binds(name, now, serial, queue.cohort_timeout.seconds(COHORT_TIMEOUT_SECONDS));
        until.inspect(|until| self.wake_at(name, *until)).is_some()
    }

    /// Whether it keeps later workloads of its own queue from taking what it needs.
    fn binds_queue(&mut self, name: &Name, head: &Id, binds_pool: bool, now: Instant) -> bool {
        let (begins, serial) = (time::later(self.waiting[head].since, RESERVE_AFTER_SECONDS), self.next_serial);
        let (queue, _) = self.queue_mut(name);
        if now < begins {
            queue.reservation.end();
            return false;
        }
        let until = queue.reservation.binds(name, now, serial, queue.queue_timeout.seconds(QUEUE_TIMEOUT_SECONDS));
        until.inspect(|until| self.wake_at(name, *until)).is_some() || binds_pool
    }

    fn start(&mut self, start: Start, pass: &mut Pass) -> Outcome {
        let Start { id, fit, assignment, victims } = start;
        let promise = Promise { id, fit, assignment };
        let Some(victims) = victims else {
            self.grant(&promise, pass.now);
            return Outcome::Started;
        };
        let name = promise.fit.queue.clone();
        for victim in victims {
            // The preemptor may belong to another tenant, so only its queue is named.
            let message = if self.holders[&victim].admitted.cluster_queue == name {
                format!("a workload that ranks higher in ClusterQueue {name} needs the quota")
            } else {
                format!("ClusterQueue {name} reclaims the quota that it has lent")
            };
            self.evict(&victim, Notice::new(reason::PREEMPTED, message), Some(name.clone()));
        }
        self.delist(&promise.id);
        self.unannounced.push(promise.id.clone());
        self.set_aside(&promise, pass);
        let (queue, pool) = self.queue_mut(&name);
        queue.promised.insert(promise.id.clone());
        pool.promises.push(promise);
        Outcome::Started
    }

    fn keep_promises(&mut self, pass: &mut Pass) {
        for promise in self.pools[&pass.pool].promises.clone() {
            let needs = promise.fit.amounts(&promise.assignment);
            if Trial::new(self, &promise.fit.queue, &needs, None).fits(true) {
                self.grant(&promise, pass.now);
            } else if self.pools[&pass.pool].stopping.is_empty() {
                self.requeue(&promise.id);
            } else {
                self.set_aside(&promise, pass);
            }
        }
    }

    fn set_aside(&mut self, promise: &Promise, pass: &mut Pass) {
        let (name, mut totals) = (&promise.fit.queue, Totals::default());
        for (index, amount) in promise.fit.amounts(&promise.assignment) {
            totals.add(&self.queues[name].layout.quotas[index].0, amount);
        }
        self.charge(name, &totals, 1);
        pass.set_aside.push((name.clone(), totals));
    }

    fn grant(&mut self, promise: &Promise, now: Instant) {
        let Promise { id, fit, assignment } = promise;
        let slots =
            fit.amounts(assignment).into_iter().map(|(index, _)| &self.queues[&fit.queue].layout.quotas[index].0);
        let admission = self.admission(fit, slots.collect(), assignment.count, now);
        self.set_admitted(id.clone(), self.waiting[id].admitted(&admission));
        self.decisions.push(Decision::Grant { id: id.clone(), admission });
        let (queue, pool) = self.queue_mut(&fit.queue);
        if queue.reservation.note_admission().is_some() {
            queue.queue_timeout.double();
        }
        if pool.borrowers.contains(&fit.queue) {
            pool.clock = queue.service.total;
            if let Some(passed) = pool.reservation.note_admission().and_then(|name| self.queues.get_mut(&name)) {
                passed.cohort_timeout.double();
            }
        }
    }

    fn admission(&self, fit: &Fit, slots: Vec<&Slot>, count: i32, now: Instant) -> JobAdmission {
        let quantity = |(name, text): &(String, String)| (name.clone(), resource::Quantity { string: text.clone() });
        let mut admission = JobAdmission {
            cluster_queue: fit.queue.to_string(),
            time: Some(time::to_time(now)),
            count,
            requests: fit.shape.requests.iter().map(quantity).collect(),
            ..Default::default()
        };
        for slot in slots {
            admission.flavors.insert(slot.resource.to_string(), slot.flavor.to_string());
            let Some(flavor) = self.flavors.get(&slot.flavor) else { continue };
            admission.node_selector.extend(flavor.node_labels.clone());
            for toleration in &flavor.tolerations {
                if !admission.tolerations.contains(toleration) {
                    admission.tolerations.push(toleration.clone());
                }
            }
        }
        admission
    }

    /// Gives admitted workloads more Pods in their flavors, unless an earlier workload of their queue waits.
    fn grow(&mut self, pass: &Pass) {
        for place in self.pools[&pass.pool].growing.clone() {
            let admitted = &self.holders[&place.1].admitted;
            let queue = &self.queues[&admitted.cluster_queue];
            let is_open = self.open_queue(&admitted.local_queue).is_ok_and(|name| *name == admitted.cluster_queue);
            if !is_open || queue.heads.keys().next().is_some_and(|head| *head < place) {
                continue;
            }
            let rooms = Rooms::new(queue, &self.pools[&pass.pool], pass.hold.as_ref(), pass.now);
            let mut more = i128::from(admitted.wanted - admitted.count);
            for (slot, _) in self.holders[&place.1].totals.iter() {
                let need = amount::needs(&admitted.requests).find(|(resource, _)| **resource == *slot.resource);
                let Some((_, amount::Need::PerPod(per_pod))) = need else { continue };
                let index = queue.layout.quotas.iter().position(|(listed, _)| listed == slot);
                let unlisted = if queue.layout.group_of(&slot.resource).is_some() { 0 } else { more };
                more = more.min(index.map_or(unlisted, |index| rooms.for_limit(None)[index].all / per_pod));
            }
            if more > 0 {
                let grown = Admitted { count: admitted.count + more as i32, ..admitted.clone() };
                let (cluster_queue, count) = (grown.cluster_queue.to_string(), grown.count);
                self.set_admitted(place.1.clone(), grown);
                let admission = JobAdmission { cluster_queue, count, ..Default::default() };
                self.decisions.push(Decision::Grant { id: place.1, admission });
            }
        }
    }
}
