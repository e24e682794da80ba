//! Carries out a start: a grant, or evictions and a promise.
//!
//! A promise keeps the preemptor's quota and nodes until its victims have stopped. Each pass checks that it can still be kept.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::proto::batch_v1::{JobAdmission, JobHold};
use api::proto::resource;
use api::time::{self, Instant};

use crate::amount::Totals;
use crate::balance::Balance;
use crate::candidates::{DUE_SECONDS, Occupants, Victim};
use crate::fit::Fit;
use crate::nodes::{Ask, Nodes, Placement};
use crate::notice::{self, Notice, reason};
use crate::pass::Pass;
use crate::room::Rooms;
use crate::search::{Findings, Search, Start};
use crate::spec::Ground;
use crate::state::{Decision, Engine, Promise, Reserver};
use crate::workload::{Admitted, Id};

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
        let preemption = match way {
            Ok(placement) => return self.grant(&ask, (&fit, &flavors), &placement, nodes, pass.now),
            Err(preemption) => preemption,
        };
        let earlier =
            self.promised(&fit.queue).filter(|_| self.queues[&fit.queue].spec.strict).map(|id| self.promises[id].due);
        let start = earlier.chain([time::later(pass.now, preemption.grace)]).max();
        let hold =
            notice::hold(fit.flavor_names(&flavors, &self.queues[&fit.queue].layout), &preemption.placement, start);
        let promise = Promise::new(fit.clone(), flavors, preemption.placement, hold, pass.now);
        self.set_aside(&promise, 1, pass);
        self.promise(&ask, promise, nodes);
        for Victim { candidate, ground, workload, pods, .. } in preemption.victims {
            let notice = preempted(ground, workload.as_ref().map_or("", |id| &self.holders[id].admitted.cluster_queue));
            let preemptor = (fit.queue.clone(), ground);
            match workload {
                Some(id) if pods.is_none() => self.evict(&id, notice, Some(preemptor)),
                array => {
                    nodes.preempt(&ask, &candidate.pods, &notice.why.message);
                    self.decisions.extend(array.map(|id| Decision::Shrink { id, preemptor }));
                }
            }
        }
    }

    fn promise(&mut self, ask: &Ask, promise: Promise, nodes: &mut dyn Nodes) {
        self.delist(&ask.id);
        self.tell(nodes);
        nodes.keep(ask, &promise.placement, true);
        self.wake_at(&promise.fit.queue, time::later(promise.reviewed, REVIEW_SECONDS));
        self.decisions.push(Decision::Wait { id: ask.id.clone(), notice: promise.notice.clone() });
        self.promises.insert(ask.id.clone(), promise);
    }

    /// Ends outranked promises, whose workloads would be admitted only to be preempted. They stay if no workload of higher
    /// priority can start without them either, because their victims would then have stopped for nothing.
    pub(crate) fn yield_promises(&mut self, pass: &mut Pass, nodes: &mut dyn Nodes) {
        let now = pass.now;
        let is_due = |promise: &Promise| promise.yields_from.is_some_and(|at| at <= now);
        let names = self.promises.values().filter(|it| is_due(it)).map(|it| it.fit.queue.clone());
        for name in BTreeSet::from_iter(names.filter(|name| self.queues[name].pool == pass.pool)) {
            let outranked: BTreeMap<Id, Promise>;
            (outranked, self.promises) =
                std::mem::take(&mut self.promises).into_iter().partition(|(_, it)| is_due(it) && it.fit.queue == name);
            for (id, promise) in &outranked {
                nodes.withdraw(id);
                self.set_aside(promise, -1, pass);
            }
            let lowest = outranked.keys().map(|id| self.waiting[id].preemption_priority()).min();
            let (queue, findings) = (&self.queues[&name], &mut Findings::default());
            let rooms = &Rooms::new(queue, &self.pools[&pass.pool], None, now);
            let rival = Search { engine: self, queue, rooms, hold: None, nodes, findings, is_contended: true, now }
                .startable_above(lowest);
            self.searches_paid_until = findings.effort.paid_until(self.searches_paid_until.max(now));
            for (id, promise) in outranked {
                self.promises.insert(id.clone(), Promise { yields_from: findings.effort.retry_at, ..promise.clone() });
                if Some(self.waiting[&id].preemption_priority()) < rival {
                    self.requeue(&id);
                } else {
                    nodes.keep(&self.ask(&id, &promise.fit, &promise.flavors, nodes, now), &promise.placement, true);
                    self.set_aside(&promise, 1, pass);
                }
            }
            self.tell(nodes);
        }
    }

    /// Admits the preemptors whose victims have stopped, and gives up those whose victims never will. The one with the earliest expected
    /// start goes first, so that a slow victim delays only its own preemptor.
    pub(crate) fn keep_promises(&mut self, pass: &mut Pass, nodes: &mut dyn Nodes) {
        let lacks_pods = |id: &Id| self.holders.get(id).is_some_and(|it| (nodes.pods(id) as i32) < it.admitted.count);
        self.starting.retain(|id, until| pass.now < *until && lacks_pods(id));
        let own = self.promises.iter().filter(|(_, promise)| self.queues[&promise.fit.queue].pool == pass.pool);
        let mut own: Vec<(Id, Promise)> = own.map(|(id, promise)| (id.clone(), promise.clone())).collect();
        own.sort_by_key(|(id, promise)| (promise.due, self.waiting[id].order));
        // Each review visits all Pods.
        let interval = REVIEW_SECONDS + self.promises.len() as i64 / 4;
        for (id, mut promise) in own {
            let (Promise { fit, flavors, .. }, count) = (&promise, promise.placement.count);
            let ask = self.ask(&id, fit, flavors, nodes, pass.now);
            let has_quota = Balance::new(self, &fit.queue, None).fits(&fit.amounts(flavors, count));
            if let Some(placement) = has_quota.then(|| nodes.fit(&ask, (count, count), &[])).flatten() {
                self.grant(&ask, (fit, flavors), &placement, nodes, pass.now);
                self.starting.insert(id, time::later(pass.now, DUE_SECONDS));
                continue;
            }
            if !(0..interval).contains(&(pass.now - promise.reviewed).num_seconds()) {
                let Some(placement) = self.fit_when_left(&ask, (fit, flavors), count, nodes) else {
                    self.requeue(&id);
                    self.tell(nodes);
                    continue;
                };
                if placement != promise.placement {
                    nodes.withdraw(&id);
                    nodes.keep(&ask, &placement, true);
                }
                (promise.placement, promise.reviewed) = (placement, pass.now);
            }
            self.wake_at(&promise.fit.queue, time::later(promise.reviewed, interval));
            self.set_aside(&promise, 1, pass);
            self.promises.insert(id, promise);
        }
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
        leaving.balance.fits(&fit.amounts(flavors, count)).then(|| nodes.fit(ask, (count, count), &leaving.pods))?
    }

    /// Charges a promise for the rest of the pass if `sign` is 1, and undoes that if it is -1.
    fn set_aside(&mut self, promise: &Promise, sign: i128, pass: &mut Pass) {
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
            let Some(waiting) = self.waiting.get(&id).filter(|_| !self.promises.contains_key(&id)) else { continue };
            let (Some(fit), since) = (self.evaluate(&waiting.shape).0, waiting.since) else { continue };
            let count = hold.count.min(self.wanted(&id)).max(fit.shape.min_count);
            for flavors in fit.flavorings() {
                let names = fit.flavor_names(&flavors, &self.queues[&fit.queue].layout);
                if !hold.flavors.is_empty() && names != hold.flavors {
                    continue;
                }
                let ask = Ask { since, preferred: hold.nodes.clone(), ..self.ask(&id, &fit, &flavors, nodes, now) };
                if !hold.preempting {
                    nodes.reserve(&ask, true);
                    self.set_reserver(&fit.queue.clone(), Some(Reserver { id, fit, flavors }));
                    break;
                }
                if let Some(placement) = self.fit_when_left(&ask, (&fit, &flavors), count, nodes) {
                    let hold = notice::hold(names, &placement, time::opt(&hold.expected_start));
                    self.promise(&ask, Promise::new(fit, flavors, placement, hold, now), nodes);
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
        self.note_grant(ask);
        self.remove_waiting(&id);
        if let Some(held) = self.holders.get(&id).map(|holder| holder.admitted.clone()) {
            self.set_admitted(id.clone(), Admitted { count: held.count + pods, ..held });
            self.decisions.push(Decision::Grow { id, pods });
        } else {
            let admission = Arc::new(self.admission(ask, (fit, flavors), pods, now));
            self.set_admitted(id.clone(), ask.waiting.admitted(&admission));
            self.decisions.push(Decision::Grant { id, admission });
        }
        self.tell(nodes);
        nodes.keep(ask, placement, false);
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
            run_seconds: queue.spec.policy.run_seconds(fit.shape.has_own_limit),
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
