//! The first workload that a ResourceQuota holds back reserves room in it, or smaller ones would take that piece by piece.
//!
//! The reservation binds the later workloads of its namespace in all queues, and follows the rules of one in a queue. It lasts
//! until its owner starts, because that may still have to wait for quota or nodes.

use std::sync::Arc;
use std::time::Duration;

use api::time::{self, Instant};

use super::{Headroom, Namespace};
use crate::awaited::Running;
use crate::fit::Fit;
use crate::kept::{Kept, Phase};
use crate::nodes::Nodes;
use crate::reserve::{OVERDUE_SECONDS, QUEUE_TIMEOUT, RESERVE_AFTER_SECONDS};
use crate::state::{Engine, Holder};
use crate::workload::{Id, Order};

#[derive(Clone, Debug)]
pub(super) struct Reservation {
    owner: Id,
    order: Order,
    pub fit: Arc<Fit>,
    /// Its room is the timeout that has expired, until another workload passes.
    pub kept: Kept<Option<Duration>>,
    /// After a yield with a known start: until when others may use the room.
    latest: Option<Instant>,
    pub review_at: Option<Instant>,
}

impl Namespace {
    /// Whether the workload would fit once all queued Jobs have ended. Otherwise, holding those back gains nothing.
    pub(super) fn could_fit(&self, fit: &Fit) -> bool {
        self.hard.iter().all(|(limit, hard)| {
            let needed = fit.charge.get(limit) * i128::from(fit.shape.min_count);
            needed == 0 || needed + self.used_by_others.get(limit).copied().unwrap_or_default() <= *hard
        })
    }
}

impl Engine {
    /// Whether a reservation can help this workload: its namespace allows its Pods, and unqueued Pods leave enough room.
    pub(crate) fn may_reserve_resource_quota(&self, fit: &Fit) -> bool {
        let known = self.resource_quotas.get(fit.shape.namespace());
        !fit.shape.is_forbidden && known.is_some_and(|known| known.could_fit(fit))
    }

    /// Whether this workload has reserved room in its ResourceQuotas.
    pub(crate) fn has_reserved(&self, id: &Id, fit: &Fit) -> bool {
        let known = self.resource_quotas.get(fit.shape.namespace());
        known.and_then(|known| known.reservation.as_ref()).is_some_and(|reservation| reservation.owner == *id)
    }

    fn reservation_in(&mut self, namespace: &str) -> Option<&mut Reservation> {
        self.resource_quotas.get_mut(namespace)?.reservation.as_mut()
    }

    /// The reservation of an earlier workload that this one must respect.
    fn binding_reservation(&self, id: &Id, fit: &Fit) -> Option<&Reservation> {
        let reservation = self.resource_quotas.get(fit.shape.namespace())?.reservation.as_ref()?;
        let Reservation { kept, order, .. } = reservation;
        let may_pass = kept.lets_pass(fit.time_limit, Some(id), fit.shape.creator.as_deref(), self.now);
        (*order < self.waiting[id].order && kept.binds() && !may_pass).then_some(reservation)
    }

    /// Whether an earlier workload has a claim to the room that becomes free in this one's ResourceQuotas.
    pub(crate) fn is_behind_reservation(&self, id: &Id, fit: &Fit) -> bool {
        let reserved = self.binding_reservation(id, fit).into_iter().flat_map(|other| other.fit.charge.limits());
        reserved.into_iter().any(|limit| fit.charge.get(limit) > 0)
    }

    /// What a workload may use of its ResourceQuotas without preempting.
    pub(crate) fn unreserved_headroom<'a>(&'a self, id: &Id, fit: &'a Fit) -> Headroom<'a> {
        let mut headroom = self.headroom(id, fit);
        if let Some(Reservation { fit: reserved, .. }) = self.binding_reservation(id, fit) {
            headroom.add(&reserved.charge, -reserved.shape.min_count);
        }
        headroom
    }

    /// A workload that is held back reserves once it has waited long enough, unless an earlier one has.
    pub(crate) fn reserve_resource_quota(&mut self, id: &Id, fit: &Arc<Fit>) {
        let order = self.waiting[id].order;
        let from = time::later(self.waiting[id].since, RESERVE_AFTER_SECONDS);
        let namespace = fit.shape.namespace();
        let is_reserved = self.reservation_in(namespace).is_some_and(|other| other.order <= order);
        if is_reserved || !self.may_reserve_resource_quota(fit) {
            return;
        }
        if self.now < from {
            return self.wake_at(&fit.queue, from);
        }
        let kept = Kept::reserve(None, self.next_serial, self.now);
        let reservation =
            Reservation { owner: id.clone(), order, fit: fit.clone(), kept, latest: None, review_at: None };
        self.change_namespace(namespace, |known| known.reservation = Some(reservation));
        self.reserving_namespaces.insert(namespace.into());
    }

    /// Ends the reservation of a workload that leaves its place in line.
    pub(crate) fn release_resource_quota(&mut self, id: &Id) {
        let Some(shape) = self.waiting.get(id).map(|waiting| waiting.shape.clone()) else { return };
        if self.reservation_in(shape.namespace()).is_some_and(|reservation| reservation.owner == *id) {
            self.end_namespace_reservation(shape.namespace());
        }
    }

    pub(crate) fn end_namespace_reservation(&mut self, namespace: &str) {
        if self.reserving_namespaces.remove(namespace) {
            self.change_namespace(namespace, |known| known.reservation = None);
        }
    }

    /// A holder has returned some of its Pods. That is progress for a reservation that waits for it, or for nothing any more.
    pub(crate) fn note_namespace_release(&mut self, id: &Id) {
        let holder = &self.holders[id];
        let namespace = holder.admitted.namespace().to_owned();
        let Some(awaited_below) =
            self.resource_quotas.get(&*namespace).and_then(|known| Some(known.reservation.as_ref()?.kept.serial()))
        else {
            return;
        };
        let is_awaited = |id: &Id| self.holders[id].serial < awaited_below;
        let has_progressed =
            is_awaited(id) || !self.locals_in(&namespace).flat_map(|(_, local)| &local.holders).any(is_awaited);
        if let Some(reservation) = self.reservation_in(&namespace).filter(|_| has_progressed) {
            reservation.kept.note_progress();
        }
    }

    /// A workload starts. It is the owner of the reservation, or may have passed it after a yield.
    pub(crate) fn note_namespace_start(&mut self, id: &Id, fit: &Fit) {
        let Some(Namespace { reservation: Some(reservation), timeout, .. }) =
            self.resource_quotas.get_mut(fit.shape.namespace())
        else {
            return;
        };
        if reservation.owner == *id {
            timeout.relax();
        } else if reservation.kept.phase() == Phase::Yielded {
            reservation.kept.room.take().into_iter().for_each(|expired| timeout.grow(expired));
        }
    }

    /// Applies the stall rule to the reservations that are due, or whose namespaces have changed.
    pub(crate) fn review_namespace_reservations(&mut self, nodes: &dyn Nodes) {
        let now = self.now;
        for name in self.reserving_namespaces.clone() {
            let Some(reservation) = self.reservation_in(&name) else { continue };
            if reservation.review_at.is_some_and(|at| at <= now) {
                let reviewed = reservation.clone();
                if !self.resource_quotas[&name].could_fit(&reviewed.fit) {
                    self.end_namespace_reservation(&name);
                    continue;
                }
                let reviewed = self.reviewed(reviewed, nodes);
                self.reservation_in(&name).into_iter().for_each(|reservation| *reservation = reviewed.clone());
            }
            // A queue has only its earliest timer, so this one is set again in each round.
            if let Some(reservation) = self.reservation_in(&name).cloned()
                && let Some(at) = reservation.review_at
            {
                self.wake_at(&reservation.fit.queue, at);
            }
        }
    }

    fn reviewed(&mut self, mut reservation: Reservation, nodes: &dyn Nodes) -> Reservation {
        let fit = reservation.fit.clone();
        let namespace = fit.shape.namespace();
        let ends = self.ends_in(namespace, nodes);
        let mut headroom = self.headroom(&reservation.owner, &fit);
        // If it fits already, it waits for quota or nodes, and these ends say nothing about its start.
        let is_short = headroom.pods() < fit.shape.min_count;
        let start = ends.iter().take_while(|_| is_short).find_map(|end| {
            headroom.add(&end.holder.admitted.charge, end.pods);
            (headroom.pods() >= fit.shape.min_count).then_some(end.at)
        });
        let start = start.filter(|start| self.now < time::later(*start, OVERDUE_SECONDS));
        let running = ends.iter().map(|end| {
            let is_array = end.holder.admitted.min_count == 1;
            // An array keeps its serial number while its tasks change, so only their ends can qualify it as a driver.
            let serial = if is_array { self.next_serial } else { end.holder.serial };
            Running {
                serial,
                end: end.at,
                workload: is_array.then_some(end.id),
                account: end.holder.admitted.account.as_ref(),
            }
        });
        let before = (reservation.kept.phase(), reservation.kept.start);
        reservation.kept.expect_start(start, running);
        let timeout = self.resource_quotas[namespace].timeout.at_least(QUEUE_TIMEOUT);
        let due = reservation.kept.review(timeout, &mut reservation.latest, self.next_serial, self.now);
        if due.is_some() {
            reservation.kept.room = Some(timeout);
        }
        reservation.review_at = due.into_iter().chain(start.map(|start| time::later(start, OVERDUE_SECONDS))).min();
        if before.0 != reservation.kept.phase() || before.1.is_some() != start.is_some() {
            self.wake_namespace(namespace, self.now);
        }
        reservation
    }

    /// When time limits end the Pods of the namespace's holders, in order of time.
    fn ends_in(&self, namespace: &str, nodes: &dyn Nodes) -> Vec<End<'_>> {
        let mut ends = Vec::new();
        for id in self.locals_in(namespace).flat_map(|(_, local)| &local.holders) {
            let holder = &self.holders[id];
            if holder.admitted.min_count == 1 {
                ends.extend(nodes.ends(id).into_iter().map(|at| End { at, id, holder, pods: 1 }));
            } else {
                ends.extend(holder.admitted.ends.map(|at| End { at, id, holder, pods: holder.admitted.count }));
            }
        }
        ends.sort_by_key(|end| end.at);
        ends
    }
}

/// Some Pods of a holder that end by a known time.
struct End<'a> {
    at: Instant,
    id: &'a Id,
    holder: &'a Holder,
    pods: i32,
}
