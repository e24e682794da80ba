//! What one Pod uses of the ResourceQuotas of its namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::job_demand;
use api::proto::batch_v1::Job;
use api::proto::core_v1::{PodSpec, ResourceQuota};
use api::quantity::Quantity;
use api::quota::{self, Usage};

use crate::amount::Name;
use crate::workload::{Shape, Workload};

/// Whether the engine enforces this limit for queued Jobs.
pub fn counts_limit(name: &str) -> bool {
    quota::kind_of(name).is_some_and(|kind| kind.kind == "Pod")
}

/// One entry of a ResourceQuota's `spec.hard`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Limit {
    pub quota: Name,
    pub resource: Name,
}

/// The amounts in a list of `quota` that the engine counts, in thousandths.
pub(super) fn counted<'a>(
    quota: &'a ResourceQuota,
    amounts: impl IntoIterator<Item = (String, Quantity)> + 'a,
) -> impl Iterator<Item = (Limit, i128)> + 'a {
    amounts.into_iter().filter(|(name, _)| counts_limit(name)).map(|(name, amount)| {
        let limit = Limit { quota: api::meta::Object::name(quota).into(), resource: name.into() };
        (limit, i128::from(amount.millis()))
    })
}

/// What one Pod uses of each limit that covers it. It is empty in a namespace without ResourceQuotas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PodCharge(pub(super) Vec<(Limit, i128)>);

impl PodCharge {
    pub fn of(usage: &Usage, quotas: &[Arc<ResourceQuota>]) -> PodCharge {
        let with_spec = quotas.iter().filter_map(|quota| Some((quota, quota.spec.as_ref()?)));
        PodCharge(with_spec.flat_map(|(quota, spec)| counted(quota, usage.charged_to(spec))).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn limits(&self) -> impl Iterator<Item = &Limit> {
        self.0.iter().map(|(limit, _)| limit)
    }

    pub(crate) fn get(&self, wanted: &Limit) -> i128 {
        self.0.iter().find(|(limit, _)| limit == wanted).map_or(0, |(_, amount)| *amount)
    }

    /// Raises each amount to that of `other`.
    fn cover(&mut self, other: &PodCharge) {
        for (limit, amount) in &other.0 {
            match self.0.iter_mut().find(|(own, _)| own == limit) {
                Some((_, own)) => *own = (*own).max(*amount),
                None => self.0.push((limit.clone(), *amount)),
            }
        }
    }

    /// How many such Pods an empty namespace could take, but at least one.
    fn capacity(&self, quotas: &[Arc<ResourceQuota>]) -> i32 {
        let counts = super::hard_limits(quotas).filter_map(|(limit, hard)| hard.checked_div(self.get(&limit)));
        counts.fold(i32::MAX.into(), i128::min).max(1) as i32
    }
}

/// The charges of a workload's unfinished Pods. They differ only if the namespace's defaults have changed.
#[derive(Default)]
pub(crate) struct PodCharges(BTreeMap<PodCharge, BTreeSet<Arc<str>>>);

impl PodCharges {
    pub fn set(&mut self, key: &Arc<str>, charge: PodCharge) {
        self.remove(key);
        if !charge.is_empty() {
            self.0.entry(charge).or_default().insert(key.clone());
        }
    }

    pub fn remove(&mut self, key: &str) {
        self.0.retain(|_, keys| {
            keys.remove(key);
            !keys.is_empty()
        });
    }

    /// The most that any of them, or `other`, uses of each limit.
    pub fn largest(&self, other: Option<&PodCharge>) -> PodCharge {
        let mut largest = PodCharge::default();
        other.into_iter().chain(self.0.keys()).for_each(|charge| largest.cover(charge));
        largest
    }
}

impl Shape {
    /// What each Pod uses under an admission with this run time. It becomes the deadline of an array's Pods, which puts them in
    /// the scope `Terminating`.
    pub(crate) fn charge_with(&self, run_seconds: Option<i64>) -> &PodCharge {
        self.charge_with_deadline.as_ref().filter(|_| run_seconds.is_some()).unwrap_or(&self.charge)
    }
}

impl Workload {
    /// Makes the workload of `job` count against the ResourceQuotas of its namespace. `pod` is the spec of its Pods, with the
    /// defaults that the API server adds.
    pub fn count_against(&mut self, quotas: &[Arc<ResourceQuota>], job: &Job, pod: &PodSpec) {
        let charge_with = |deadline: Option<i64>| {
            let spec = PodSpec { active_deadline_seconds: pod.active_deadline_seconds.or(deadline), ..pod.clone() };
            PodCharge::of(&Usage::of_pod(&spec, false), quotas)
        };
        match self {
            Workload::Waiting(waiting) => {
                let shape = Arc::make_mut(&mut waiting.shape);
                shape.charge = charge_with(None);
                shape.charge_with_deadline = shape.is_array.then(|| charge_with(Some(1)));
                // A Job that has not asked for its Pods to start together runs in waves if they never could.
                let capacity = shape.charge.capacity(quotas);
                if shape.together == 0 && !shape.is_array && shape.min_count == shape.count && capacity < shape.count {
                    shape.count = capacity;
                    shape.min_count = 1;
                }
            }
            Workload::Admitted(admitted) => {
                let array = job_demand::held(job).filter(|admission| admission.min_count > 0);
                admitted.charge = charge_with(array.and_then(|admission| admission.run_seconds));
                if array.is_none() {
                    admitted.wanted = admitted.wanted.min(admitted.charge.capacity(quotas));
                }
                if let Some(shape) = &mut admitted.shape {
                    Arc::make_mut(shape).charge = admitted.charge.clone();
                }
            }
        }
    }
}
