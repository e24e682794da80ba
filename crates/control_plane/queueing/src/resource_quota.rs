//! A preemptor's Pods must fit the ResourceQuotas of its namespace, or its victims would stop for nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::meta::split_key;
use api::proto::core_v1::ResourceQuota;
use api::quota::{self, Usage};
use api::resources::parse_amounts;
use api::time::Instant;

use crate::amount::Name;
use crate::kept::Phase;
use crate::nodes::{Ask, Nodes};
use crate::state::{Engine, Holder};
use crate::workload::Shape;

impl Engine {
    /// The ResourceQuotas of a namespace, with their status.
    pub fn set_resource_quotas(&mut self, namespace: &str, quotas: Vec<Arc<ResourceQuota>>) {
        self.resource_quotas.remove(namespace);
        self.resource_quotas.extend((!quotas.is_empty()).then(|| (namespace.into(), quotas)));
        let specs = self.locals_in(namespace).filter_map(|(_, local)| local.spec.as_ref());
        let queues: Vec<Name> = specs.map(|spec| spec.cluster_queue.clone()).collect();
        self.dirty.extend(queues);
    }

    /// Must precede the grant.
    pub(crate) fn note_grant(&mut self, ask: &Ask) {
        if self.resource_quotas.contains_key(ask.waiting.shape.namespace()) {
            self.recent_grants.add(&ask.id, self.holders.get(&ask.id).map_or(0, |it| it.admitted.count), self.now);
        }
    }

    /// When [`Engine::fits_namespace`] may find more room although nothing has changed.
    pub(crate) fn namespace_retry_at(&self, ask: &Ask) -> Option<Instant> {
        self.resource_quotas.get(ask.waiting.shape.namespace()).and(self.recent_grants.expired_by(self.now))
    }

    /// Whether the namespace takes `count` more Pods once those that are `gone` have ended, beside the Pods of other
    /// preemptors and those that have been granted but are not on nodes yet.
    pub(crate) fn fits_namespace<'a>(
        &'a self,
        shape: &'a Arc<Shape>,
        count: i32,
        gone: impl Iterator<Item = (&'a Holder, Option<i32>)>,
        nodes: &dyn Nodes,
    ) -> bool {
        let namespace = shape.namespace();
        let Some(quotas) = self.resource_quotas.get(namespace) else { return true };
        let gone = gone.map(|(it, pods)| (it.admitted.shape.as_ref(), -pods.unwrap_or(it.admitted.count), 0));
        let promised = self.kept.rooms(Phase::Promised).map(|it| (Some(&it.fit.shape), it.placement.count, 0));
        let holders = self.locals_in(namespace).flat_map(|(_, local)| &local.holders);
        let held = holders.map(|id| {
            let admitted = &self.holders[id].admitted;
            (admitted.shape.as_ref(), admitted.count, self.recent_grants.reported(id, nodes.pods(id)))
        });
        // By shape: the Pods that there will be, and those that the status should show by now.
        let mut pods = BTreeMap::from([(shape, (i64::from(count), 0))]);
        for (shape, future, placed) in gone.chain(promised).chain(held) {
            if let Some(shape) = shape.filter(|shape| shape.namespace() == namespace) {
                let sum = pods.entry(shape).or_default();
                *sum = (sum.0 + i64::from(future), sum.1 + placed as i64);
            }
        }
        quotas.iter().filter_map(|quota| Some((quota, quota.spec.as_ref()?))).all(|(quota, spec)| {
            let charged = |shape: &Shape| Usage::of_pod(&shape.pod().spec.unwrap_or_default(), false).charged_to(spec);
            let each = Vec::from_iter(pods.iter().map(|(shape, pods)| (charged(shape), *pods)));
            let hard = parse_amounts(&spec.hard);
            charged(shape).keys().all(|name| {
                // The status includes unqueued Pods, but may not show the latest queued ones yet.
                let Some((mut by_status, mut by_grants)) = quota::free(quota, name).zip(hard.get(name).copied()) else {
                    return true;
                };
                for (amount, (future, placed)) in
                    each.iter().filter_map(|(amounts, pods)| Some((amounts.get(name)?, pods)))
                {
                    (by_status, by_grants) =
                        (by_status.minus(amount.times(future - placed)), by_grants.minus(amount.times(*future)));
                }
                by_status.signum() >= 0 && by_grants.signum() >= 0
            })
        })
    }

    /// Whether these Pods would take room in a ResourceQuota that a preemptor counts on.
    pub(crate) fn crowds_preemptor(&self, ask: &Ask, count: i32, nodes: &dyn Nodes) -> bool {
        let namespace = ask.waiting.shape.namespace();
        let starting = self.kept[Phase::Granted].keys().filter_map(|id| self.holders.get(id)?.admitted.shape.as_ref());
        self.kept
            .rooms(Phase::Promised)
            .map(|promise| &promise.fit.shape)
            .chain(starting)
            .any(|it| it.namespace() == namespace)
            && !self.fits_namespace(&ask.waiting.shape, count, std::iter::empty(), nodes)
    }
}

impl Shape {
    fn namespace(&self) -> &str {
        split_key(&self.local_queue).0
    }
}
