//! Keeps the engine's indices current as workloads come, change and go.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use api::meta::split_key;
use api::queue::StopPolicy;

use crate::amount::{self, Name, Totals};
use crate::fit::{self, Fit};
use crate::kept::Phase;
use crate::notice::{Notice, reason};
use crate::spec::{Ground, Policy};
use crate::state::{Class, Decision, Engine, Holder, Place};
use crate::workload::{Admitted, Id, Shape, Waiting, Workload};

impl Engine {
    /// Records the state of a workload. Anything but `Admitted` returns the quota that it holds or was granted.
    pub fn set(&mut self, id: Id, workload: Option<Workload>) {
        self.refresh();
        match workload {
            Some(Workload::Waiting(waiting)) if self.waiting.get(&id) == Some(&waiting) => {}
            Some(Workload::Waiting(waiting)) if self.differs_only_in_placement(&id, &waiting) => {
                self.replace_waiting(id, waiting)
            }
            Some(Workload::Admitted(admitted)) => self.set_admitted(id, admitted),
            workload => {
                // An array without Pods may return its admission while its victims stop.
                let promise = self.kept[Phase::Promised].get(&id).filter(|_| self.holders.contains_key(&id));
                if let Some(hold) = promise.map(|promise| self.stored_hold(promise)).filter(|_| workload.is_some()) {
                    self.restore(id.clone(), hold);
                }
                self.remove_waiting(&id);
                if self.holders.contains_key(&id) {
                    self.note_release(&id);
                    self.unlink(&id);
                }
                if let Some(Workload::Waiting(waiting)) = workload {
                    self.add_waiting(id, waiting);
                }
            }
        }
    }

    /// A holder will return all its quota without being evicted, so that no longer justifies a preemption.
    pub(crate) fn expect_release(&mut self, id: &Id) {
        let holder = &self.holders[id];
        if !holder.is_stopping() {
            self.set_admitted(id.clone(), Admitted { stopping: true, ..holder.admitted.clone() });
        }
    }

    /// Whether a workload without quota asks for the same as before, but for other nodes, as when it begins or ceases to avoid one.
    fn differs_only_in_placement(&self, id: &Id, new: &Waiting) -> bool {
        self.waiting.get(id).filter(|_| !self.holders.contains_key(id)).is_some_and(|old| {
            let shape = Arc::new(Shape { pod: old.shape.pod.clone(), ..Shape::clone(&new.shape) });
            *old == Waiting { shape, ..new.clone() }
        })
    }

    /// Keeps the workload's promise if its flavors still suit. The next review moves it off the nodes that the new Pods cannot use.
    fn replace_waiting(&mut self, id: Id, waiting: Waiting) {
        if let Some(promise) = self.kept[Phase::Promised].get(&id).and_then(|promise| self.refit(promise, &waiting)) {
            self.kept.insert(id.clone(), promise);
            self.waiting.insert(id, waiting);
        } else {
            self.remove_waiting(&id);
            self.add_waiting(id, waiting);
        }
    }

    pub(crate) fn set_admitted(&mut self, id: Id, admitted: Admitted) {
        let (serial, is_evicted) = match self.holders.get(&id) {
            Some(known) if known.admitted == admitted => return,
            Some(known) => {
                let (serial, is_evicted) = (known.serial, known.is_evicted);
                if admitted
                    .shape
                    .as_ref()
                    .is_some_and(|new| known.admitted.shape.as_ref().is_none_or(|old| old.pod != new.pod))
                {
                    self.reshaped.insert(id.clone());
                }
                if admitted.count < known.admitted.count {
                    self.note_release(&id);
                }
                self.unlink(&id);
                (serial, is_evicted)
            }
            None => {
                self.next_serial += 1;
                (self.next_serial - 1, false)
            }
        };
        self.interrupted.extend(admitted.shape.as_ref().and_then(|it| it.keeps_room_until).map(|_| id.clone()));
        self.avoiding.extend(admitted.shape.as_ref().and_then(|it| it.own_placement.as_ref()).map(|_| id.clone()));
        self.link(id.clone(), Holder { admitted, serial, totals: Totals::default(), is_evicted });
        self.ask_for_more(id);
    }

    /// The further Pods that a holder wants wait at its place in line.
    pub(crate) fn ask_for_more(&mut self, id: Id) {
        let holder = &self.holders[&id];
        let more = holder
            .admitted
            .next_pod()
            .filter(|_| holder.admitted.wanted > holder.admitted.count && !holder.is_stopping());
        if self.waiting.get(&id) == more.as_ref() {
            return;
        }
        let was_admitted = self.kept[Phase::Promised].get(&id).is_some_and(|kept| kept.room.fit.shape.held.is_some());
        if was_admitted && let Some(more) = more {
            self.replace_waiting(id, more);
        } else {
            self.remove_waiting(&id);
            more.into_iter().for_each(|more| self.add_waiting(id.clone(), more));
        }
    }

    fn note_release(&mut self, id: &Id) {
        self.note_namespace_release(id);
        let name = &self.holders[id].admitted.cluster_queue.clone();
        let serial = self.holders[id].serial;
        let (queue, pool) = self.queue_mut(name);
        pool.is_freed = true;
        queue.reservation.iter_mut().for_each(|kept| kept.note_end(serial));
        // A queue that stays within its nominal quota is not bound by the reservation, and takes that quota again.
        if pool.borrowers.contains(name) || pool.reserver.as_ref().is_some_and(|(reserver, _)| reserver == name) {
            pool.reservation.iter_mut().for_each(|kept| kept.note_end(serial));
        }
    }

    /// Charges a holder and indexes it.
    pub(crate) fn link(&mut self, id: Id, mut holder: Holder) {
        let (name, key) = (holder.admitted.cluster_queue.clone(), holder.admitted.local_queue.clone());
        let (queue, pool) = self.queue_mut(&name);
        let admitted = &holder.admitted;
        holder.totals = Totals::default();
        for (resource, need) in amount::needs(&admitted.requests) {
            if let Some(slot) = queue.layout.charged_slot(resource, &admitted.flavors) {
                holder.totals.add(&slot, need.for_pods(admitted.count));
            }
        }
        queue.holders.insert((admitted.preemption_priority(), id.clone()));
        if admitted.min_count == 1 {
            pool.arrays.insert(id.clone());
        } else {
            pool.ending.extend(admitted.ends.map(|at| (at, id.clone())));
        }
        self.resized.insert(id.clone());
        self.local_mut(&key).holders.insert(id.clone());
        self.account(&holder, 1);
        self.holders.insert(id.clone(), holder);
        self.drain(&id);
    }

    pub(crate) fn unlink(&mut self, id: &Id) -> Option<Holder> {
        let holder = self.holders.remove(id)?;
        let admitted = &holder.admitted;
        let (queue, pool) = self.queue_mut(&admitted.cluster_queue);
        queue.holders.remove(&(admitted.preemption_priority(), id.clone()));
        if let Some(at) = admitted.ends {
            pool.ending.remove(&(at, id.clone()));
        }
        pool.arrays.remove(id);
        if !queue.exists {
            self.unused.cluster_queues.insert(admitted.cluster_queue.clone());
        }
        self.local_mut(&admitted.local_queue).holders.remove(id);
        self.account(&holder, -1);
        self.resized.insert(id.clone());
        Some(holder)
    }

    fn account(&mut self, holder: &Holder, sign: i128) {
        let (name, key) = (&holder.admitted.cluster_queue, &holder.admitted.local_queue);
        self.charge(name, &holder.totals, sign);
        self.charge_namespace(&holder.admitted, sign);
        self.queue_mut(name).0.count_unlisted(&holder.admitted, sign);
        if let Some(user) = self.queue_mut(name).0.user(&holder.admitted.user) {
            holder.totals.iter().for_each(|(slot, amount)| user.used.add(slot, sign * amount));
        }
        let local = self.local_mut(key);
        holder.totals.iter().for_each(|(slot, amount)| local.used.add(slot, sign * amount));
        self.touch_local(key);
        self.changed.cluster_queues.insert(name.clone());
        self.dirty.insert(name.clone());
    }

    /// Evicts a holder if one of its queues is being drained.
    pub(crate) fn drain(&mut self, id: &Id) {
        let Admitted { cluster_queue, local_queue, .. } = &self.holders[id].admitted;
        let local = self.locals[local_queue].spec.as_ref();
        let notice = if self.queues[cluster_queue].spec.stop == StopPolicy::HoldAndDrain {
            Notice::new(reason::CLUSTER_QUEUE_STOPPED, format!("ClusterQueue {cluster_queue} is being drained"))
        } else if local.is_some_and(|local| local.stop == StopPolicy::HoldAndDrain) {
            let message = format!("LocalQueue {} is being drained", split_key(local_queue).1);
            Notice::new(reason::LOCAL_QUEUE_STOPPED, message)
        } else {
            return;
        };
        self.evict(id, notice, None);
    }

    pub(crate) fn evict(&mut self, id: &Id, notice: Arc<Notice>, preemptor: Option<(Name, Ground)>) {
        let Some(holder) = self.holders.get_mut(id).filter(|holder| !holder.is_stopping()) else { return };
        holder.is_evicted = true;
        self.remove_waiting(id);
        self.decisions.push(Decision::Evict { id: id.clone(), notice, preemptor });
    }

    fn add_waiting(&mut self, id: Id, waiting: Waiting) {
        let (key, priority) = (waiting.shape.local_queue.clone(), waiting.preemption_priority());
        let is_new = waiting.shape.held.is_none();
        let may_preempt = is_new && !waiting.shape.never_preempts;
        self.local_mut(&key).pending += usize::from(is_new);
        self.touch_local(&key);
        self.interrupted.extend(waiting.shape.keeps_room_until.map(|_| id.clone()));
        self.waiting.insert(id.clone(), waiting);
        self.enlist(&id);
        let Some(spec) = self.locals[&key]
            .spec
            .as_ref()
            .filter(|spec| may_preempt && self.queues[&spec.cluster_queue].spec.within_queue != Policy::Never)
        else {
            return;
        };
        for (other, promise) in
            self.kept.rooms_mut(Phase::Promised).filter(|(_, it)| it.fit.queue == spec.cluster_queue)
        {
            if self.waiting[other].preemption_priority() < priority {
                promise.outranked_from = Some(self.now);
            }
        }
    }

    pub(crate) fn remove_waiting(&mut self, id: &Id) {
        if !self.waiting.contains_key(id) {
            return;
        }
        if !self.drop_promise(id) {
            self.delist(id);
        }
        if let Some(waiting) = self.waiting.remove(id) {
            self.local_mut(&waiting.shape.local_queue).pending -= usize::from(waiting.shape.held.is_none());
            self.touch_local(&waiting.shape.local_queue);
        }
    }

    /// Takes a waiting workload's promise back, and returns it to its place in line.
    pub(crate) fn requeue(&mut self, id: &Id) {
        if self.drop_promise(id) {
            self.enlist(id);
        }
    }

    /// Returns whether the waiting workload had a promise.
    fn drop_promise(&mut self, id: &Id) -> bool {
        let Some(promise) = self.kept.remove(Phase::Promised, id) else { return false };
        self.queue_mut(&promise.room.fit.queue).1.is_freed = true;
        self.dirty.insert(promise.room.fit.queue.clone());
        if !promise.room.fit.charge.is_empty() {
            self.wake_namespace(promise.room.fit.shape.namespace(), self.now);
        }
        self.withdrawn.push(id.clone());
        self.clear_hold(id);
        true
    }

    /// An admitted workload gets no other notice, and would keep its stored hold.
    pub(crate) fn clear_hold(&mut self, id: &Id) {
        if let Some(admitted) = self.admitted(id) {
            self.decisions.push(Decision::Wait { id: id.clone(), notice: waiting_for_quota(&admitted.cluster_queue) });
        }
    }

    /// Adds a waiting workload to its class.
    fn enlist(&mut self, id: &Id) {
        let Waiting { shape, order, .. } = self.waiting[id].clone();
        let place = (order, id.clone());
        self.unannounced.push(id.clone());
        let Some((shared, _)) = self.locals[&shape.local_queue].classes.get_key_value(&shape) else {
            let (fit, notice) = self.evaluate(&shape);
            let class = Class { members: BTreeSet::from([place]), fit, notice };
            self.list(&class, 1);
            self.local_mut(&shape.local_queue).classes.insert(shape.clone(), class);
            return;
        };
        if let Some(waiting) = self.waiting.get_mut(id) {
            waiting.shape = shared.clone();
        }
        self.change_members(&shape, |members| members.insert(place));
    }

    /// Removes a waiting workload from its class.
    pub(crate) fn delist(&mut self, id: &Id) {
        self.stop_reserving(id);
        self.release_resource_quota(id);
        let Waiting { shape, order, .. } = self.waiting[id].clone();
        if self.locals[&shape.local_queue].classes[&shape].members.len() > 1 {
            self.change_members(&shape, |members| members.remove(&(order, id.clone())));
        } else if let Some(class) = self.local_mut(&shape.local_queue).classes.remove(&shape) {
            self.parked.remove(&shape);
            self.list(&class, -1);
        }
    }

    /// `change` must leave at least one member.
    fn change_members(&mut self, shape: &Arc<Shape>, change: impl FnOnce(&mut BTreeSet<Place>) -> bool) {
        let Some(class) = self.local_mut(&shape.local_queue).classes.get_mut(shape) else { return };
        let before = class.members.first().cloned();
        change(&mut class.members);
        if let (Some(before), Some(after), Some(fit)) = (before, class.members.first().cloned(), class.fit.clone())
            && before != after
        {
            self.dirty.insert(fit.queue.clone());
            let (queue, _) = self.queue_mut(&fit.queue);
            queue.set_head(&before, &fit, false);
            queue.set_head(&after, &fit, true);
        }
    }

    /// Puts a withdrawn class back with a new evaluation.
    pub(crate) fn offer(&mut self, class: &mut Class, fit: Option<Arc<Fit>>, notice: Arc<Notice>) {
        if notice != class.notice {
            self.unannounced.extend(class.members.iter().map(|(_, id)| id.clone()));
            class.notice = notice;
        }
        class.fit = fit;
        self.list(class, 1);
    }

    /// Offers a class to its ClusterQueue if `times` is 1, and withdraws it if `times` is -1.
    pub(crate) fn list(&mut self, class: &Class, times: isize) {
        let (Some(fit), Some(head)) = (&class.fit, class.members.first()) else { return };
        let (queue, pool) = self.queue_mut(&fit.queue);
        queue.set_head(head, fit, times > 0);
        queue.minima.add(fit, times);
        pool.minima.add(fit, times);
        self.dirty.insert(fit.queue.clone());
    }

    /// Whether workloads of this shape can be admitted, and what they wait for.
    pub(crate) fn evaluate(&self, shape: &Arc<Shape>) -> (Option<Arc<Fit>>, Arc<Notice>) {
        let fit = self.open_queue(&shape.local_queue).and_then(|name| {
            let queue = &self.queues[name];
            let requests = fit::requests(shape, (name, &queue.spec), &queue.layout, &self.flavors)?;
            let fit = Fit::new(shape, (name, &queue.spec), &queue.layout, &self.pools[&queue.pool].quota, requests)?;
            self.check_resource_quotas(&fit).map(|()| fit)
        });
        match fit {
            Ok(fit) => {
                let notice = waiting_for_quota(&fit.queue);
                (Some(Arc::new(fit)), notice)
            }
            Err(notice) => (None, notice),
        }
    }

    /// The ClusterQueue of a LocalQueue, if both admit its workloads.
    pub(crate) fn open_queue(&self, key: &str) -> Result<&Name, Arc<Notice>> {
        let misconfigured = |message| Err(Notice::new(reason::MISCONFIGURED, message));
        let (namespace, local_name) = split_key(key);
        let Some(local) = &self.locals[key].spec else {
            return misconfigured(format!("LocalQueue {local_name} does not exist in namespace {namespace}"));
        };
        let (name, queue) = (&local.cluster_queue, &self.queues[&local.cluster_queue]);
        if !queue.exists {
            return misconfigured(format!("ClusterQueue {name} of LocalQueue {local_name} does not exist"));
        }
        if local.stop != StopPolicy::None {
            return Err(Notice::new(reason::SUSPENDED, format!("LocalQueue {local_name} is held")));
        }
        if let Some(inactive) = &queue.inactive {
            let reason = if inactive.reason == reason::STOPPED { reason::SUSPENDED } else { reason::MISCONFIGURED };
            return Err(Notice::new(reason, inactive.why.clone()));
        }
        if !queue.spec.namespaces.matches(self.namespaces.get(namespace).unwrap_or(&Default::default())) {
            let message = format!(
                "the namespaceSelector of ClusterQueue {name} does not select namespace {namespace}; {{}} selects all"
            );
            let why = Diagnosis::new(message, CauseType::NamespaceNotSelected.named(&**name));
            return Err(Notice::new(reason::MISCONFIGURED, why));
        }
        Ok(name)
    }
}

fn waiting_for_quota(queue: &str) -> Arc<Notice> {
    Notice::new(reason::WAITING_FOR_QUOTA, format!("waiting for quota in ClusterQueue {queue}"))
}
