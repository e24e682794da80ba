//! The workloads that the nodes block. Those that fit no usable node leave the line, and the others are told why they wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::cause::{CauseType, Diagnosis};
use api::placement::NEVER_FITS;
use api::proto::batch_v1::JobHold;
use api::time::{self, Instant};

use crate::amount::Name;
use crate::bookings::Booking;
use crate::fit::{Fit, Flavoring};
use crate::kept::{Kept, Phase};
use crate::nodes::{Nodes, Obstacle, Placement};
use crate::notice::{Notice, reason};
use crate::search::Blocked;
use crate::state::{Engine, NodeWait};
use crate::workload::{Id, Shape};

const HOLD_NODES_MAX: usize = 64;
/// A claim is often created together with its Job, which must not lose its place under StrictFIFO for it.
const CLAIM_GRACE_SECONDS: i64 = 2;
/// Shorter waits for nodes are not worth a write.
const REPORT_AFTER_SECONDS: i64 = 1;
/// The scheduler's counts in a message are renewed at most this often.
const REPORT_AGAIN_SECONDS: i64 = 30;
/// About this many classes are parked or tried again in one round.
pub(crate) const REVIEWS_MAX: usize = 128;
/// The pause after a review of parked classes, for each of them.
const PAUSE_PER_CLASS: Duration = Duration::from_millis(1);

impl Engine {
    /// Why a workload waits.
    pub(crate) fn notice(&self, id: &Id) -> Option<Arc<Notice>> {
        if let Some(promise) = self.kept[Phase::Promised].get(id) {
            let (why, hold) = ("waiting for preempted workloads to stop".into(), Some(self.stored_hold(promise)));
            return Some(Arc::new(Notice { reason: reason::WAITING_FOR_PREEMPTED, why, hold }));
        }
        let shape = &self.waiting.get(id)?.shape;
        let class = &self.locals[&shape.local_queue].classes[shape];
        let own = class.fit.as_ref().and_then(|fit| self.queues[&fit.queue].node_waits.get(id)?.notice.clone());
        own.or_else(|| Some(class.notice.clone()))
    }

    /// The value of `status.queue.hold`.
    pub(crate) fn stored_hold(&self, kept: &Kept<Booking>) -> JobHold {
        let Booking { fit, flavors, placement, .. } = &kept.room;
        JobHold {
            flavors: fit.flavor_names(flavors, &self.queues[&fit.queue].layout),
            count: placement.count,
            nodes: BTreeSet::from_iter(&placement.nodes).into_iter().take(HOLD_NODES_MAX).cloned().collect(),
            preempting: kept.phase() == Phase::Promised,
            expected_start: kept.start.map(time::to_time),
        }
    }

    /// `None` if the nodes of some flavor would take the workload once other Pods have ended.
    fn obstacle(&self, id: &Id, fit: &Fit, nodes: &mut dyn Nodes, now: Instant) -> Option<Obstacle> {
        let mut all = Obstacle { why: Diagnosis::default(), never_fits: true, is_temporary: false, has_claims: false };
        for flavors in fit.flavorings() {
            let obstacle = nodes.obstacle(&self.ask(id, fit, &flavors, nodes, now))?;
            all = Obstacle {
                why: all.why.and(self.in_flavor(fit, &flavors, obstacle.why)),
                never_fits: all.never_fits && obstacle.never_fits,
                is_temporary: all.is_temporary || obstacle.is_temporary,
                has_claims: obstacle.has_claims,
            };
        }
        if all.never_fits {
            all.why = all.why.and(Diagnosis::new(NEVER_FITS, CauseType::NeverFits));
        }
        Some(all)
    }

    fn in_flavor(&self, fit: &Fit, flavors: &Flavoring, why: Diagnosis) -> Diagnosis {
        let layout = &self.queues[&fit.queue].layout;
        let names: Vec<&str> = flavors.iter().map(|index| &*layout.quotas[*index].0.flavor).collect();
        if names.is_empty() { why } else { why.reworded(|text| format!("flavor {}: {text}", names.join(" and "))) }
    }

    /// Takes the classes that fit no usable node out of line. Returns their number.
    pub(crate) fn park(&mut self, blocked: &[Blocked], nodes: &mut dyn Nodes, now: Instant) -> usize {
        let hopeless = blocked.iter().filter(|blocked| blocked.possible.is_empty());
        hopeless.filter(|blocked| self.review(&blocked.fit.shape, nodes, now)).count()
    }

    /// Evaluates the parked classes again if the nodes, the volumes or the queues have changed.
    pub(crate) fn review_parked(&mut self, nodes: &mut dyn Nodes, now: Instant) {
        let (versions, seen) = (nodes.versions(), self.seen);
        let mut has_changed = (versions.nodes, versions.storage) != (seen.nodes, seen.storage);
        if has_changed && self.unreviewed.is_empty() && (now >= self.review_from || self.parked.is_empty()) {
            let affected =
                self.parked.iter().filter(|(_, (_, has_claims))| *has_claims || versions.nodes != seen.nodes);
            self.unreviewed = affected.map(|(shape, _)| shape.clone()).collect();
            let first =
                |shape: &Arc<Shape>| self.locals[&shape.local_queue].classes[shape].members.first().map(|it| it.0);
            self.unreviewed.sort_by_cached_key(|shape| std::cmp::Reverse(first(shape)));
            (self.seen.nodes, self.seen.storage, has_changed) = (versions.nodes, versions.storage, false);
        }
        if now >= self.review_from {
            self.review_from = now;
            for shape in self.unreviewed.split_off(self.unreviewed.len().saturating_sub(REVIEWS_MAX)) {
                self.review(&shape, nodes, now);
                self.review_from += PAUSE_PER_CLASS;
            }
        }
        if let Some((name, _)) =
            self.parked.values().next().filter(|_| has_changed || !self.unreviewed.is_empty()).cloned()
        {
            self.wake_at(&name, self.review_from);
        }
    }

    /// Parks a class or returns it to the line. Returns whether it is parked.
    fn review(&mut self, shape: &Arc<Shape>, nodes: &mut dyn Nodes, now: Instant) -> bool {
        self.parked.remove(shape);
        let Some(mut class) = self.locals.get_mut(&shape.local_queue).and_then(|it| it.classes.remove(shape)) else {
            return false;
        };
        self.list(&class, -1);
        let (mut fit, mut notice) = self.evaluate(shape);
        if let Some((found, (_, id))) = fit.clone().zip(class.members.first())
            && let Some(obstacle) = self.obstacle(id, &found, nodes, now)
        {
            let grace_end = time::later(self.waiting[id].since, CLAIM_GRACE_SECONDS);
            let is_young = obstacle.has_claims && now < grace_end;
            if is_young {
                self.wake_at(&found.queue, grace_end);
            }
            fit.take_if(|fit| !(self.queues[&fit.queue].spec.strict && (obstacle.is_temporary || is_young)));
            notice = Notice::new(reason::UNSCHEDULABLE, obstacle.why);
            self.parked.insert(shape.clone(), (found.queue.clone(), obstacle.has_claims));
            self.stop_reserving(id);
            self.release_resource_quota(id);
        }
        let is_parked = fit.is_none();
        self.offer(&mut class, fit, notice);
        self.local_mut(&shape.local_queue).classes.insert(shape.clone(), class);
        self.touch_local(&shape.local_queue);
        is_parked
    }

    /// Tells an owner that its nodes are used by work from which it cannot reclaim them.
    fn outsiders(&self, id: &Id, fit: &Fit, flavors: &Flavoring, nodes: &mut dyn Nodes) -> Option<Diagnosis> {
        let queue = Some(&self.queues[&fit.queue]).filter(|queue| queue.owns(fit, flavors))?;
        let is_in_pool = |id: &Id| {
            let promised = || self.kept[Phase::Promised].get(id).map(|it| &it.room.fit.queue);
            let name = self.admitted(id).map(|it| &it.cluster_queue).or_else(promised);
            name.and_then(|name| self.queues.get(name)).is_none_or(|other| other.pool == queue.pool)
        };
        let text = "Pods without a queue, or of queues outside its cohort, use the room that it needs.";
        let ask = self.ask(id, fit, flavors, nodes, self.now);
        nodes.is_crowded_out(&ask, &is_in_pool).then(|| Diagnosis::new(text, CauseType::UsedOutsideCohort))
    }

    /// Renews the notices of a queue's workloads that have quota but no nodes, have reserved nodes, or wait for a ResourceQuota.
    pub(crate) fn note_waits(&mut self, name: &Name, blocked: &[Blocked], nodes: &mut dyn Nodes, now: Instant) {
        let (mut before, mut waits) = (std::mem::take(&mut self.queue_mut(name).0.node_waits), BTreeMap::new());
        for Blocked { id, fit, with_quota, .. } in blocked {
            let reserved = self.kept[Phase::Reserved].get(id).and_then(|it| Some((&it.room, nodes.reserved(id)?)));
            let hold = reserved.filter(|(_, it)| !it.room.is_empty()).map(|(booking, reserved)| {
                let placement = Placement { count: fit.shape.min_count, nodes: reserved.room.clone() };
                self.stored_hold(&reserved.with(Booking { placement, ..booking.clone() }))
            });
            let shortage = self.resource_quota_shortage(id, fit);
            if (with_quota.is_empty() && hold.is_none() && shortage.is_none()) || self.holders.contains_key(id) {
                continue;
            }
            let first = NodeWait { due: time::later(now, REPORT_AFTER_SECONDS), notice: None };
            let mut wait = before.remove(id).unwrap_or(first);
            let reason = if with_quota.is_empty() { reason::WAITING_FOR_QUOTA } else { reason::WAITING_FOR_NODES };
            let is_outdated = |notice: &Notice| {
                (notice.reason, &notice.hold) != (reason, &hold)
                    || notice.why.has(CauseType::QuotaExceeded) != shortage.is_some()
            };
            if now >= wait.due || wait.notice.as_deref().is_some_and(is_outdated) {
                let explain = |it| self.in_flavor(fit, it, nodes.explain(&self.ask(id, fit, it, nodes, now)));
                let why = with_quota.iter().map(explain).reduce(Diagnosis::and);
                let why = why.or(shortage).unwrap_or_else(|| self.evaluate(&fit.shape).1.why.clone());
                let outsiders = with_quota.iter().find_map(|it| self.outsiders(id, fit, it, nodes));
                let why = why.and(outsiders.unwrap_or_default());
                let notice = Some(Arc::new(Notice { reason, why, hold }));
                wait = NodeWait { due: time::later(now, REPORT_AGAIN_SECONDS), notice };
                self.unannounced.push(id.clone());
            } else if wait.notice.is_none() {
                self.wake_at(name, wait.due);
            }
            waits.insert(id.clone(), wait);
        }
        self.unannounced.extend(before.into_keys());
        self.queue_mut(name).0.node_waits = waits;
    }
}
