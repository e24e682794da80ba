//! The smallest requests among waiting shapes. They show without a search that nothing fits a full queue or cohort.

use std::collections::BTreeMap;

use crate::amount::Name;
use crate::fit::Fit;
use crate::nodes::Nodes;

#[derive(Clone, Debug, Default)]
struct Multiset {
    counts: BTreeMap<i128, isize>,
    len: isize,
}

impl Multiset {
    fn add(&mut self, value: i128, times: isize) {
        self.len += times;
        let count = self.counts.entry(value).or_default();
        *count += times;
        if *count == 0 {
            self.counts.remove(&value);
        }
    }

    fn min(&self) -> Option<i128> {
        self.counts.keys().next().copied()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Minima {
    shapes: isize,
    requests: BTreeMap<Name, Multiset>,
    per_pod: BTreeMap<Name, Multiset>,
    time_limits: Multiset,
}

impl Minima {
    /// `times` is 1 to add a shape and -1 to remove it.
    pub fn add(&mut self, fit: &Fit, times: isize) {
        self.shapes += times;
        for (resource, amount) in &fit.least {
            self.requests.entry(resource.clone()).or_default().add(*amount, times);
        }
        for (resource, amount) in &fit.per_pod {
            self.per_pod.entry(resource.clone()).or_default().add(*amount, times);
        }
        // The executors of a driver may pass a reservation with any time limit.
        if let Some(seconds) = fit.shape.creator.as_ref().map(|_| 0).or(fit.time_limit) {
            self.time_limits.add(seconds.into(), times);
        }
    }

    /// Whether there is a resource that every shape needs, and that `is_short` even for the smallest request.
    pub fn excludes_all(&self, is_short: impl Fn(&Name, i128) -> bool) -> bool {
        self.lack(&self.requests, is_short)
    }

    /// True only if no node has room for a Pod of any shape.
    pub fn fit_no_node(&self, nodes: &mut dyn Nodes) -> bool {
        self.lack(&self.per_pod, |resource, least| nodes.headroom(resource) < least)
    }

    fn lack(&self, requests: &BTreeMap<Name, Multiset>, mut is_short: impl FnMut(&Name, i128) -> bool) -> bool {
        let mut needed_by_all = requests.iter().filter(|(_, amounts)| amounts.len == self.shapes);
        needed_by_all.any(|(resource, amounts)| amounts.min().is_some_and(|least| is_short(resource, least)))
    }

    pub fn shortest_time_limit(&self) -> Option<i64> {
        self.time_limits.min().and_then(|seconds| seconds.try_into().ok())
    }
}
