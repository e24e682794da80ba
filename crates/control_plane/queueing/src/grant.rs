//! Carries out a start: a grant, or evictions and a promise.
//!
//! A promise keeps the preemptor's quota and nodes until its victims have stopped. Each pass checks that it can still be kept.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::proto::batch_v1::{JobAdmission, JobHold};
use api::proto::resource;
use api::time::{self, Instant};

use crate::amount::{Name, Totals};
use crate::balance::Balance;
use crate::bookings::Booking;
use crate::candidates::{DUE_SECONDS, Occupants, Victim};
use crate::fit::Fit;
use crate::kept::{Kept, Phase};
use crate::nodes::{Ask, Nodes, Placement};
use crate::notice::{Notice, reason};
use crate::pass::Pass;
use crate::room::Rooms;
use crate::search::{Findings, Search, Start, Way};
use crate::spec::Ground;
use crate::state::{Decision, Engine};
use crate::workload::{Admitted, Id, Waiting};

/// How often a promise is checked for victims that will not stop, and for lost nodes.
const REVIEW_SECONDS: i64 = 2;

impl Engine {
    /// Tells the scheduler which room it no longer needs to keep.
    pub(crate) fn tell(&mut self, nodes: &mut dyn Nodes) {
        self.withdrawn.drain(..).for_each(|id| nodes.withdraw(&id));
        for id in std::mem::take(&mut self.resized) {
            let admitted = self.holders.get(&id).map(|holder| &holder.admitted).filter(|it| !it.stopping);
            nodes.resize(&id, admitted.map_or(0, |admitted| admitted.count));
        }
    }

    pub(crate) fn start(&mut self, Start { ask, fit, flavors, way }: Start, pass: &mut Pass, nodes: &mut dyn Nodes) {
        self.pool_mut(&pass.pool).lacks_nodes_since = None;
        self.note_namespace_start(&ask.id, &fit);
        let preemption = match way {
            Way::Fits(placement) => return self.grant(&ask, (&fit, &flavors), &placement, nodes, pass.now),
            Way::Preempts(preemption) => preemption,
        };
        let earlier = self
            .promised(&fit.queue)
            .filter(|_| self.queues[&fit.queue].spec.strict)
            .filter_map(|id| self.kept[Phase::Promised][id].start);
        let start = earlier.chain([time::later(pass.now, preemption.grace)]).max();
        let booking = Booking { placement: preemption.placement, ..Booking::new(fit.clone(), flavors) };
        let record = Box::new(self.record_preemption(&ask.id, &booking, &preemption.victims, nodes));
        self.decisions.push(Decision::Preempt { id: ask.id.clone(), record });
        self.set_aside(&booking, 1, pass);
        self.delist(&ask.id);
        self.promise(&ask.id, Kept::promise(booking, start, pass.now), nodes);
        for victim in preemption.victims {
            let is_whole = victim.is_whole_workload();
            let Victim { candidate, ground, workload, .. } = victim;
            let notice = preempted(ground, workload.as_ref().map_or("", |id| &self.holders[id].admitted.cluster_queue));
            let preemptor = (fit.queue.clone(), ground);
            match workload {
                Some(id) if is_whole => self.evict(&id, notice, Some(preemptor)),
                array => {
                    nodes.preempt(&ask, &candidate.pods, &notice.why.message);
                    self.decisions.extend(array.map(|id| Decision::Shrink { id, preemptor }));
                }
            }
        }
    }

    /// Records a new or changed promise. The workload must be in no class.
    fn promise(&mut self, id: &Id, promise: Kept<Booking>, nodes: &mut dyn Nodes) {
        let Booking { fit, flavors, placement, .. } = &promise.room;
        self.withdrawn.push(id.clone());
        self.occupy(&self.ask(id, fit, flavors, nodes, self.now), placement, Phase::Promised, nodes);
        self.wake_at(&fit.queue, time::later(self.now, REVIEW_SECONDS));
        self.kept.insert(id.clone(), promise);
        self.decisions.extend(self.notice(id).map(|notice| Decision::Wait { id: id.clone(), notice }));
    }

    /// Puts stand-ins on the nodes, in place of what was kept for the workload in an earlier phase.
    fn occupy(&mut self, ask: &Ask, placement: &Placement, phase: Phase, nodes: &mut dyn Nodes) {
        self.tell(nodes);
        if self.kept.remove(Phase::Vacated, &ask.id).is_some() {
            nodes.release_vacated(&ask.id);
        }
        nodes.keep(ask, placement, phase);
    }

    /// The same promise for Pods of another shape, if its flavors suit them.
    pub(crate) fn refit(&self, promise: &Kept<Booking>, waiting: &Waiting) -> Option<Kept<Booking>> {
        let old = &promise.room;
        let fit = self.evaluate(&waiting.shape).0.filter(|fit| fit.queue == old.fit.queue)?;
        // Further Pods need no quota for another Job, and so may use fewer resource groups.
        let flavors = fit.flavorings().into_iter().find(|it| it.iter().all(|flavor| old.flavors.contains(flavor)))?;
        Some(promise.with(Booking { fit, flavors, ..old.clone() }))
    }

    /// Ends outranked promises, whose workloads would be admitted only to be preempted. They stay if no workload of higher
    /// priority can start without them either, because their victims would then have stopped for nothing. A workload that
    /// fits beside them starts first.
    pub(crate) fn yield_promises(&mut self, pass: &mut Pass, nodes: &mut dyn Nodes) {
        let now = pass.now;
        let is_due = |booking: &Booking| booking.outranked_from.is_some_and(|at| at <= now);
        let names = self.kept.rooms(Phase::Promised).filter(|it| is_due(it)).map(|it| it.fit.queue.clone());
        for name in BTreeSet::from_iter(names.filter(|name| self.queues[name].pool == pass.pool)) {
            let of_queue =
                self.kept[Phase::Promised].iter().filter(|(_, it)| is_due(&it.room) && it.room.fit.queue == name);
            let lowest = of_queue.map(|(id, _)| self.waiting[id].preemption_priority()).min();
            let findings = &mut Findings::default();
            if self.rival_priority(&name, lowest, false, findings, nodes).is_some() {
                continue;
            }
            let outranked = self.kept.take_if(Phase::Promised, |_, it| is_due(&it.room) && it.room.fit.queue == name);
            for (id, promise) in &outranked {
                nodes.withdraw(id);
                self.set_aside(&promise.room, -1, pass);
            }
            let rival = self.rival_priority(&name, lowest, true, findings, nodes);
            self.searches_paid_until = findings.effort.paid_until(self.searches_paid_until.max(now));
            for (id, mut promise) in outranked {
                promise.room.outranked_from = findings.effort.retry_at;
                if Some(self.waiting[&id].preemption_priority()) < rival {
                    self.kept.insert(id.clone(), promise);
                    self.requeue(&id);
                    pass.yielded.insert(name.clone());
                } else {
                    self.set_aside(&promise.room, 1, pass);
                    self.promise(&id, promise, nodes);
                }
            }
            self.tell(nodes);
        }
    }

    /// See [`Search::startable_above`].
    fn rival_priority(
        &self,
        name: &Name,
        above: Option<i32>,
        with_victims: bool,
        findings: &mut Findings,
        nodes: &mut dyn Nodes,
    ) -> Option<i32> {
        let queue = &self.queues[name];
        let now = self.now;
        let rooms = &Rooms::new(queue, &self.pools[&queue.pool], None, now);
        Search { engine: self, queue, rooms, hold: None, nodes, findings, is_contended: true, now }
            .startable_above(above, with_victims)
    }

    /// Admits the preemptors whose victims have stopped, and gives up those whose victims never will. The one with the earliest expected
    /// start goes first, so that a slow victim delays only its own preemptor.
    pub(crate) fn keep_promises(&mut self, pass: &mut Pass, nodes: &mut dyn Nodes) {
        let unbound = |id: &Id| self.holders.get(id).map_or(0, |it| it.admitted.count - nodes.pods(id) as i32);
        self.kept.take_if(Phase::Granted, |id, kept| !kept.awaits_bind(unbound(id), pass.now));
        let own = self.kept[Phase::Promised].iter().filter(|(_, it)| self.queues[&it.room.fit.queue].pool == pass.pool);
        let mut own = Vec::from_iter(own.map(|(id, promise)| (promise.start, self.waiting[id].order, id.clone())));
        own.sort_unstable();
        // Each review visits all Pods.
        let interval = REVIEW_SECONDS + self.kept[Phase::Promised].len() as i64 / 4;
        for (.., id) in own {
            if self.has_better_flavors_than(&id, &self.kept[Phase::Promised][&id].room, nodes) {
                self.requeue(&id);
                self.tell(nodes);
                continue;
            }
            self.redeem(&id, nodes);
            let Some(mut promise) = self.kept[Phase::Promised].get(&id).cloned() else { continue };
            if promise.is_idle_for(interval, pass.now) {
                let Booking { fit, flavors, placement, .. } = &promise.room;
                let ask = self.ask(&id, fit, flavors, nodes, pass.now);
                let Some(placement) = self.fit_when_left(&ask, (fit, flavors), placement.count, nodes) else {
                    self.requeue(&id);
                    self.tell(nodes);
                    continue;
                };
                promise.renew(self.next_serial, pass.now);
                if std::mem::replace(&mut promise.room.placement, placement) != promise.room.placement {
                    self.promise(&id, promise.clone(), nodes);
                }
            }
            self.wake_at(&promise.room.fit.queue, time::later(promise.since(), interval));
            self.set_aside(&promise.room, 1, pass);
            self.kept.insert(id, promise);
        }
    }

    /// Grants what fits of a promise. The rest stays promised.
    fn redeem(&mut self, id: &Id, nodes: &mut dyn Nodes) {
        let mut promise = self.kept[Phase::Promised][id].clone();
        let Booking { fit, flavors, .. } = &promise.room;
        let ask = self.ask(id, fit, flavors, nodes, self.now);
        let Some(granted) = self.redeemable(&ask, &promise.room, nodes) else { return };
        self.grant(&ask, (fit, flavors), &granted, nodes, self.now);
        if fit.shape.is_array {
            self.clear_hold(id);
        }
        self.kept.insert(id.clone(), promise.clone().grant(time::later(self.now, DUE_SECONDS)));
        let Some(more) = self.waiting.get(id).filter(|_| granted.count < promise.room.placement.count) else { return };
        let rest = &mut promise.room.placement;
        rest.count = (rest.count - granted.count).min(self.wanted(id));
        for node in &granted.nodes {
            rest.nodes.iter().position(|it| it == node).map(|position| rest.nodes.remove(position));
        }
        rest.nodes.truncate(rest.count as usize);
        if let Some(rest) = self.refit(&promise, more) {
            self.delist(id);
            self.promise(id, rest, nodes);
        }
    }

    /// The promised Pods that can start now: all of them, or some of an array.
    fn redeemable(&self, ask: &Ask, booking: &Booking, nodes: &mut dyn Nodes) -> Option<Placement> {
        let (Booking { fit, flavors, placement, .. }, all) = (booking, booking.placement.count);
        let balance = Balance::new(self, &fit.queue, None);
        let quota = fit.most(flavors, |index| balance.surplus((index, 0))).min(self.headroom(&ask.id, fit).pods());
        let whole = (quota >= all).then(|| nodes.fit(ask, (all, all), &[])).flatten();
        let (least, most) = (fit.shape.min_count, quota.min(all - 1).min(self.wanted(&ask.id)));
        let is_earlier = |other: &Id| self.waiting[other].order < ask.waiting.order;
        let is_behind = || self.queues[&fit.queue].spec.strict && self.promised(&fit.queue).any(is_earlier);
        if whole.is_some() || !fit.shape.is_array || most < least || is_behind() {
            return whole;
        }
        nodes.fit(&Ask { preferred: placement.nodes.clone(), ..ask.clone() }, (least, most), &[])
    }

    /// Where the workload starts once the Pods that are leaving have ended.
    fn fit_when_left(
        &self,
        ask: &Ask,
        (fit, flavors): (&Fit, &[usize]),
        count: i32,
        nodes: &mut dyn Nodes,
    ) -> Option<Placement> {
        let mut occupants = Occupants::of(self, nodes);
        occupants.trusts_absence = true;
        let leaving = occupants.leaving(Balance::new(self, &fit.queue, None), i64::MAX);
        let headroom = self.headroom(&ask.id, fit).without(leaving.holders.iter().copied());
        let has_quota = leaving.balance.fits(&fit.amounts(flavors, count)) && headroom.pods() >= count;
        has_quota.then(|| nodes.fit(ask, (count, count), &leaving.pods))?
    }

    /// Charges a promise for the rest of the pass if `sign` is 1, and undoes that if it is -1.
    fn set_aside(&mut self, promise: &Booking, sign: i128, pass: &mut Pass) {
        let (name, mut totals) = (&promise.fit.queue, Totals::default());
        for (index, amount) in promise.fit.amounts(&promise.flavors, promise.placement.count) {
            totals.add(&self.queues[name].layout.quotas[index].0, amount);
        }
        self.charge(name, &totals, sign);
        totals.iter().for_each(|(slot, amount)| self.queue_mut(name).0.promised.add(slot, sign * amount));
        pass.set_aside.push(name.clone());
    }

    /// An earlier leader has stored this hold. The next round renews it before anybody else can take its quota or nodes.
    pub fn restore(&mut self, id: Id, hold: JobHold) {
        self.stored_holds.push((id, hold));
    }

    pub(crate) fn restore_holds(&mut self, nodes: &mut dyn Nodes, now: Instant) {
        self.stored_holds.sort_by_key(|(_, hold)| !hold.preempting);
        for (id, hold) in std::mem::take(&mut self.stored_holds) {
            if self.kept[Phase::Promised].contains_key(&id) {
                continue;
            }
            self.clear_hold(&id);
            let Some(waiting) = self.waiting.get(&id) else { continue };
            let (Some(fit), since) = (self.evaluate(&waiting.shape).0, waiting.since) else { continue };
            let count = hold.count.min(self.wanted(&id)).max(fit.shape.min_count);
            for flavors in fit.flavorings() {
                let names = fit.flavor_names(&flavors, &self.queues[&fit.queue].layout);
                if !hold.flavors.is_empty() && names.iter().any(|(name, flavor)| hold.flavors.get(name) != Some(flavor))
                {
                    continue;
                }
                let ask = Ask { since, preferred: hold.nodes.clone(), ..self.ask(&id, &fit, &flavors, nodes, now) };
                if !hold.preempting {
                    self.request_nodes(&ask, Booking::new(fit, flavors), true, nodes);
                    break;
                }
                if let Some(placement) = self.fit_when_left(&ask, (&fit, &flavors), count, nodes) {
                    let booking = Booking { placement, ..Booking::new(fit, flavors) };
                    self.delist(&id);
                    self.promise(
                        &id,
                        Kept::promise(booking, time::opt(&hold.expected_start).or(Some(now)), now),
                        nodes,
                    );
                    break;
                }
            }
        }
    }

    fn grant(
        &mut self,
        ask: &Ask,
        (fit, flavors): (&Fit, &[usize]),
        placement: &Placement,
        nodes: &mut dyn Nodes,
        now: Instant,
    ) {
        let (id, pods) = (ask.id.clone(), placement.count);
        self.remove_waiting(&id);
        if let Some(held) = self.holders.get(&id).map(|holder| holder.admitted.clone()) {
            self.set_admitted(id.clone(), Admitted { count: held.count + pods, ..held });
            self.decisions.push(Decision::Grow { id, pods });
        } else {
            let admission = Arc::new(self.admission(ask, (fit, flavors), pods, now));
            self.set_admitted(id.clone(), ask.waiting.admitted(&admission));
            self.decisions.push(Decision::Grant { id, admission });
        }
        self.occupy(ask, placement, Phase::Granted, nodes);
        self.note_admission(&fit.queue, now);
    }

    fn admission(&self, ask: &Ask, (fit, flavors): (&Fit, &[usize]), count: i32, now: Instant) -> JobAdmission {
        let quantity = |(name, text): &(String, String)| (name.clone(), resource::Quantity { string: text.clone() });
        let queue = &self.queues[&fit.queue];
        let mut admission = JobAdmission {
            cluster_queue: fit.queue.to_string(),
            time: Some(time::to_time(now)),
            count,
            granted: count.into(),
            requests: fit.shape.requests.iter().map(quantity).collect(),
            flavors: fit.flavor_names(flavors, &queue.layout),
            run_seconds: queue.spec.policy.run_seconds_for(fit.shape.own_limit),
            requeue_after_seconds: queue.spec.policy.requeue_after,
            max_grace_seconds: queue.spec.policy.max_grace_period,
            ..Default::default()
        };
        for flavor in &ask.flavors {
            admission.node_selector.extend(flavor.node_labels.clone());
            for toleration in &flavor.tolerations {
                if !admission.tolerations.contains(toleration) {
                    admission.tolerations.push(toleration.clone());
                }
            }
        }
        admission
    }
}

/// The preemptor may belong to another tenant, so neither it nor its queue is named.
fn preempted(ground: Ground, queue: &str) -> Arc<Notice> {
    let message = match ground {
        Ground::Reclaim => "another queue of the cohort reclaims the quota that it has lent".to_owned(),
        Ground::FairShare => format!("ClusterQueue {queue} uses more than its fair share of the cohort"),
        Ground::InQueue => format!("a workload that ranks higher in ClusterQueue {queue} needs the quota"),
        Ground::PodPriority => "a workload with a higher PriorityClass needs the node".to_owned(),
    };
    Notice::new(reason::PREEMPTED, message)
}
