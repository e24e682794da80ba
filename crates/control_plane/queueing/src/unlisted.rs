//! The use of resources that a queue does not list. It is neither limited nor charged, but must not keep an owner off the nodes.
//!
//! | A workload that | Is | Example, in a cohort with GPU quotas |
//! |---|---|---|
//! | Requests nothing listed, or an unlisted device for which the cohort has quota | Uncovered | A CPU sweep |
//! | Requests a larger part of an unlisted resource than of any listed one | Oversized | One GPU and all CPUs of a node |
//! | Does neither | | One GPU of eight, and an eighth of the CPUs |
//!
//! On these grounds a workload evicts only those in a row above its own, so they cannot form a loop.

use crate::amount::{self, Amounts};
use crate::layout::Layout;
use crate::state::{Engine, Queue};
use crate::workload::Admitted;

/// What a queue's admitted workloads request of the resources that it does not list.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnlistedUse {
    pub all: Amounts,
    /// Without the uncovered workloads.
    pub covered: Amounts,
    pub uncovered_workloads: i128,
}

pub(crate) fn is_device(resource: &str) -> bool {
    resource.contains('/') && !amount::is_computed(resource)
}

fn requested(requests: &Amounts) -> impl Iterator<Item = (&str, i128)> + Clone {
    requests.iter().map(|(name, amount)| (name.as_str(), *amount)).filter(|(_, amount)| *amount > 0)
}

impl Layout {
    /// A limit on the number of Jobs or Pods is neither listed nor unlisted, because it owns no part of a node.
    pub fn lists(&self, resource: &str) -> bool {
        !amount::is_computed(resource) && self.group_of(resource).is_some()
    }

    pub fn omits(&self, resource: &str) -> bool {
        !amount::is_computed(resource) && self.group_of(resource).is_none()
    }

    pub fn covers(&self, requests: &Amounts) -> bool {
        let mut resources = requested(requests).map(|(resource, _)| resource);
        let is_foreign = |it: &str| is_device(it) && self.omits(it) && self.cohort_resources.contains(it);
        self.cohort_resources.is_empty() || (!resources.clone().any(is_foreign) && resources.any(|it| self.lists(it)))
    }
}

impl Queue {
    /// Adds a workload if `sign` is 1, and removes it if it is -1.
    pub fn count_unlisted(&mut self, admitted: &Admitted, sign: i128) {
        let (is_covered, unlisted) = (self.layout.covers(&admitted.requests), &mut self.unlisted);
        unlisted.uncovered_workloads += sign * i128::from(!is_covered);
        for (resource, amount) in requested(&admitted.requests).filter(|it| self.layout.omits(it.0)) {
            for sums in std::iter::once(&mut unlisted.all).chain(is_covered.then_some(&mut unlisted.covered)) {
                *sums.entry(resource.to_owned()).or_default() += sign * amount * i128::from(admitted.count);
                sums.retain(|_, sum| *sum != 0);
            }
        }
    }
}

impl Engine {
    /// How much of an unlisted resource comes with these amounts: the same part of the cluster, after the cohort's quotas.
    fn allowance(&self, queue: &Queue, resource: &str, amounts: &Amounts) -> Option<i128> {
        let owned = self.pools[&queue.pool].lendable.get(resource).unwrap_or(&0);
        let unowned = (self.capacity.get(resource)? - owned).max(0);
        // An amount of zero counts, so that a quota of zero has an allowance of zero.
        let listed = amounts.iter().filter(|(name, _)| queue.layout.lists(name));
        listed.filter_map(|(name, amount)| Some(unowned.saturating_mul(*amount) / self.capacity.get(name)?)).max()
    }

    /// The resources in which a Pod with these requests is oversized.
    pub(crate) fn oversized<'a>(&'a self, queue: &'a Queue, requests: &'a Amounts) -> impl Iterator<Item = &'a str> {
        let unlisted = requested(requests).filter(|it| queue.layout.omits(it.0));
        unlisted.filter_map(|(name, amount)| (amount > self.allowance(queue, name, requests)?).then_some(name))
    }

    /// How much more of an unlisted resource a queue's covered workloads use than comes with its nominal quotas.
    pub(crate) fn overuse(&self, queue: &Queue, resource: &str) -> i128 {
        let Some(used) = queue.unlisted.covered.get(resource) else { return 0 };
        let mut nominal = Amounts::new();
        for (slot, quota) in &queue.layout.quotas {
            *nominal.entry(slot.resource.to_string()).or_default() += quota.limits.nominal;
        }
        used - self.allowance(queue, resource, &nominal).unwrap_or(*used)
    }
}
