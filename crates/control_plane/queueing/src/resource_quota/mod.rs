//! A ResourceQuota is one more limit in every fit, search for victims and promise.
//!
//! Its usage is what the engine has granted and promised, plus the namespace's other Pods. The status of a ResourceQuota lags
//! behind all of these, so no decision reads it.

mod charge;
mod kept_room;
mod reservation;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use api::meta::split_key;
use api::proto::core_v1::ResourceQuota;
use api::resources::parse_amounts;

pub(crate) use self::charge::{Limit, PodCharges};
pub use self::charge::{PodCharge, counts_limit};
pub use self::kept_room::KeptRoom;
use self::reservation::Reservation;
use crate::amount::Name;
use crate::fit::Fit;
use crate::kept::{Phase, Timeout};
use crate::notice::{Notice, reason};
use crate::state::{Class, Engine, Holder};
use crate::workload::{Admitted, Id, Shape};

/// In thousandths.
type Amounts = BTreeMap<Limit, i128>;

/// The limits of one namespace, and their usage.
#[derive(Clone, Debug, Default)]
pub(crate) struct Namespace {
    hard: Amounts,
    /// By holders and by `other_pods`.
    used: Amounts,
    used_by_others: Amounts,
    /// By key, the Pods that no admission covers: unqueued ones, those that have ended and still use `count/pods`, and queued
    /// bare Pods, which count from their creation.
    other_pods: HashMap<Arc<str>, PodCharge>,
    reservation: Option<Reservation>,
    timeout: Timeout,
}

fn hard_limits(quotas: &[Arc<ResourceQuota>]) -> impl Iterator<Item = (Limit, i128)> {
    let with_spec = quotas.iter().filter_map(|quota| Some((quota, quota.spec.as_ref()?)));
    with_spec.flat_map(|(quota, spec)| charge::counted(quota, parse_amounts(&spec.hard)))
}

/// A negative number of Pods is subtracted. No zeros remain.
fn add(used: &mut Amounts, charge: &PodCharge, pods: i128) {
    for (limit, amount) in &charge.0 {
        *used.entry(limit.clone()).or_default() += amount * pods;
    }
    used.retain(|_, used| *used != 0);
}

/// What is free of one limit that covers a workload's Pods.
#[derive(Clone)]
struct Free<'a> {
    limit: &'a Limit,
    per_pod: i128,
    amount: i128,
}

/// What a workload may use of its ResourceQuotas. It is empty, and so unlimited, if none covers its Pods.
#[derive(Clone)]
pub(crate) struct Headroom<'a> {
    namespace: &'a str,
    free: Vec<Free<'a>>,
}

impl<'a> Headroom<'a> {
    /// How many of its Pods fit.
    pub fn pods(&self) -> i32 {
        self.free.iter().map(|free| free.amount / free.per_pod).fold(i32::MAX.into(), i128::min).max(0) as i32
    }

    /// The limits that do not have room for so many of its Pods.
    pub fn short(&self, pods: i32) -> impl Iterator<Item = &'a Limit> {
        self.free.iter().filter(move |free| free.amount < free.per_pod * i128::from(pods)).map(|free| free.limit)
    }

    /// Whether the end of this holder's Pods would bring so many Pods nearer to fitting.
    pub fn is_relieved_by(&self, holder: &Holder, pods: i32) -> bool {
        let Admitted { charge, .. } = &holder.admitted;
        holder.admitted.namespace() == self.namespace && self.short(pods).any(|limit| charge.get(limit) > 0)
    }

    fn add(&mut self, charge: &PodCharge, pods: i32) {
        self.free.iter_mut().for_each(|free| free.amount += charge.get(free.limit) * i128::from(pods));
    }

    /// Adds what holders return: some Pods each, or all that it holds. A holder may appear more than once.
    #[must_use]
    pub fn without<'h>(mut self, gone: impl Iterator<Item = (&'h Holder, Option<i32>)>) -> Self {
        let mut returned = BTreeMap::<u64, i32>::new();
        let namespace = self.namespace;
        let is_limited = !self.free.is_empty();
        for (holder, pods) in
            gone.take_while(|_| is_limited).filter(|(holder, _)| holder.admitted.namespace() == namespace)
        {
            let before = returned.entry(holder.serial).or_default();
            let pods = pods.unwrap_or(i32::MAX).min(holder.admitted.count - *before);
            *before += pods;
            self.add(&holder.admitted.charge, pods);
        }
        self
    }
}

fn exceeded(limit: &Limit, message: String) -> Diagnosis {
    Diagnosis::new(message, CauseType::QuotaExceeded.named(&*limit.quota))
}

impl Engine {
    /// The workloads of the namespace must then be set again, after [`crate::Workload::count_against`], and so must its other Pods.
    pub fn set_resource_quotas(&mut self, namespace: &str, quotas: &[Arc<ResourceQuota>]) {
        let hard = BTreeMap::from_iter(hard_limits(quotas));
        if self.resource_quotas.get(namespace).map_or(!hard.is_empty(), |known| known.hard != hard) {
            self.change_namespace(namespace, |known| known.hard = hard);
            self.check_classes(namespace);
        }
    }

    /// Takes the classes out of line that can no longer fit, and puts back those that can. Others keep what they have reserved.
    fn check_classes(&mut self, namespace: &str) {
        let classes = self.locals_in(namespace).flat_map(|(_, local)| &local.classes);
        let has_changed = |(shape, class): &(&Arc<Shape>, &Class)| {
            let is_too_large = |notice: &Notice| notice.why.has(CauseType::QuotaTooSmall);
            let (_, notice) = self.evaluate(shape);
            (is_too_large(&notice) || is_too_large(&class.notice)) && notice != class.notice
        };
        for shape in Vec::from_iter(classes.filter(has_changed).map(|(shape, _)| shape.clone())) {
            let Some(mut class) = self.local_mut(&shape.local_queue).classes.remove(&shape) else { continue };
            self.list(&class, -1);
            for (_, id) in &class.members {
                self.stop_reserving(id);
                self.release_resource_quota(id);
            }
            let (fit, notice) = self.evaluate(&shape);
            self.offer(&mut class, fit, notice);
            self.parked.remove(&shape);
            self.touch_local(&shape.local_queue);
            self.local_mut(&shape.local_queue).classes.insert(shape, class);
        }
    }

    /// Records what a Pod uses that no Job's admission covers. `key` is `namespace/name`.
    pub fn set_other_pod(&mut self, key: &Arc<str>, charge: PodCharge) {
        let (namespace, _) = split_key(key);
        let known = self.resource_quotas.get(namespace).and_then(|known| known.other_pods.get(key));
        if known.map_or(charge.is_empty(), |known| *known == charge) {
            return;
        }
        self.change_namespace(namespace, |known| {
            if let Some(old) = known.other_pods.remove(key) {
                add(&mut known.used, &old, -1);
                add(&mut known.used_by_others, &old, -1);
            }
            add(&mut known.used, &charge, 1);
            add(&mut known.used_by_others, &charge, 1);
            known.other_pods.extend((!charge.is_empty()).then(|| (key.clone(), charge)));
        });
    }

    /// The keys of the Pods that [`Engine::set_other_pod`] has recorded.
    pub fn other_pods(&self, namespace: &str) -> Vec<Arc<str>> {
        self.resource_quotas.get(namespace).into_iter().flat_map(|known| known.other_pods.keys().cloned()).collect()
    }

    /// For a forecast, which knows only some holders and no Pods: the rest of `status.used` stays in use.
    pub fn assume_reported_usage(&mut self, namespace: &str, quotas: &[Arc<ResourceQuota>]) {
        let with_status = quotas.iter().filter_map(|quota| Some((quota, quota.status.as_ref()?)));
        for (limit, reported) in
            with_status.flat_map(|(quota, status)| charge::counted(quota, parse_amounts(&status.used)))
        {
            let used = self.resource_quotas.entry(namespace.into()).or_default().used.entry(limit).or_default();
            *used = reported.max(*used);
        }
    }

    /// Adds a holder's Pods if `sign` is 1, and removes them if it is -1.
    pub(crate) fn charge_namespace(&mut self, admitted: &Admitted, sign: i128) {
        if !admitted.charge.is_empty() {
            let pods = sign * i128::from(admitted.count);
            self.change_namespace(admitted.namespace(), |known| add(&mut known.used, &admitted.charge, pods));
        }
    }

    fn change_namespace(&mut self, name: &str, change: impl FnOnce(&mut Namespace)) {
        let known = self.resource_quotas.entry(name.into()).or_default();
        change(known);
        if let Some(reservation) = &mut known.reservation {
            reservation.review_at = Some(self.now);
        } else if known.hard.is_empty() && known.used.is_empty() {
            self.resource_quotas.remove(name);
        }
        self.wake_namespace(name, self.now);
    }

    /// Makes `decide` look at every queue that the namespace uses. They may belong to different pools.
    pub(crate) fn wake_namespace(&mut self, name: &str, at: api::time::Instant) {
        let specs = self.locals_in(name).filter_map(|(_, local)| local.spec.as_ref());
        let queues: Vec<Name> = specs.map(|spec| spec.cluster_queue.clone()).collect();
        queues.iter().for_each(|queue| self.wake_at(queue, at));
    }

    /// Fails if the workload would not fit its ResourceQuotas even in an empty namespace.
    pub(crate) fn check_resource_quotas(&self, fit: &Fit) -> Result<(), Arc<Notice>> {
        let Some(known) = self.resource_quotas.get(fit.shape.namespace()) else { return Ok(()) };
        let pods = fit.shape.min_count;
        let exceeds =
            |limit: &&Limit| known.hard.get(limit).is_some_and(|hard| fit.charge.get(limit) * i128::from(pods) > *hard);
        let Some(limit @ Limit { quota, resource }) = fit.charge.limits().find(exceeds) else { return Ok(()) };
        let why = exceeded(limit, format!("the request exceeds {resource} of ResourceQuota {quota}"));
        Err(Notice::new(reason::EXCEEDS_MAX_QUOTA, why.with(CauseType::QuotaTooSmall)))
    }

    /// What is neither used nor promised to others. A workload that has a promise counts only those that are due before its own.
    pub(crate) fn headroom<'a>(&'a self, id: &Id, fit: &'a Fit) -> Headroom<'a> {
        let namespace = fit.shape.namespace();
        let mut headroom = Headroom { namespace, free: Vec::new() };
        let Some(known) = self.resource_quotas.get(namespace) else { return headroom };
        for (limit, per_pod) in &fit.charge.0 {
            let used = known.used.get(limit).copied().unwrap_or_default();
            headroom.free.extend(known.hard.get(limit).map(|hard| Free {
                limit,
                per_pod: *per_pod,
                amount: hard - used,
            }));
        }
        let promises = &self.kept[Phase::Promised];
        let turn = |id: &Id| Some((promises.get(id)?.start, self.waiting[id].order));
        let own_turn = turn(id);
        for (other, promise) in promises.iter().filter(|(_, promise)| promise.room.fit.shape.namespace() == namespace) {
            if own_turn.is_none() || turn(other) < own_turn {
                headroom.add(&promise.room.fit.charge, -promise.room.placement.count);
            }
        }
        headroom
    }

    /// Why a ResourceQuota holds a waiting workload back, if one does.
    pub(crate) fn resource_quota_shortage(&self, id: &Id, fit: &Fit) -> Option<Diagnosis> {
        let limit = self.unreserved_headroom(id, fit).short(fit.shape.min_count).next()?;
        let remark = if &*limit.resource == "count/pods" {
            ", which counts finished Pods until they or their Jobs are deleted"
        } else if self.resource_quotas[fit.shape.namespace()].could_fit(fit) {
            ""
        } else {
            ", of which unqueued Pods leave too little"
        };
        Some(exceeded(limit, format!("waiting for {} in ResourceQuota {}{remark}", limit.resource, limit.quota)))
    }
}

impl Shape {
    pub(crate) fn namespace(&self) -> &str {
        split_key(&self.local_queue).0
    }
}

impl Admitted {
    pub(crate) fn namespace(&self) -> &str {
        split_key(&self.local_queue).0
    }
}
