//! A preemptor's Pods must fit the ResourceQuotas of its namespace, or its victims would stop for nothing.

use std::sync::Arc;

use api::meta::split_key;
use api::proto::core_v1::ResourceQuota;
use api::quota::{self, Usage};
use api::resources::{Amounts, add_amounts};

use crate::amount::Name;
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

    /// Whether the namespace takes `count` more Pods once those that are `gone` have ended, beside the Pods of other
    /// preemptors and those that have been granted but are not on nodes yet.
    pub(crate) fn fits_namespace<'a>(
        &self,
        ask: &Ask,
        count: i32,
        gone: impl Iterator<Item = (&'a Holder, Option<i32>)>,
        nodes: &dyn Nodes,
    ) -> bool {
        let namespace = ask.waiting.shape.namespace();
        let Some(quotas) = self.resource_quotas.get(namespace) else { return true };
        let mut changes: Vec<(Option<&Arc<Shape>>, i64)> = Vec::new();
        changes
            .extend(gone.map(|(it, pods)| (it.admitted.shape.as_ref(), -i64::from(pods.unwrap_or(it.admitted.count)))));
        changes.extend(self.promises.values().map(|it| (Some(&it.fit.shape), it.placement.count.into())));
        for id in self.locals_in(namespace).flat_map(|(_, local)| &local.holders) {
            let admitted = &self.holders[id].admitted;
            changes.push((admitted.shape.as_ref(), i64::from(admitted.count) - nodes.pods(id) as i64));
        }
        let usage = |shape: &Shape| Usage::of_pod(&shape.pod().spec.unwrap_or_default(), false);
        let own = usage(&ask.waiting.shape);
        let changes = changes.into_iter().filter_map(|(shape, pods)| {
            shape.filter(|shape| pods != 0 && shape.namespace() == namespace).map(|shape| (usage(shape), pods))
        });
        let changes: Vec<(Usage, i64)> = changes.chain([(own.clone(), count.into())]).collect();
        quotas.iter().filter_map(|quota| Some((quota, quota.spec.as_ref()?))).all(|(quota, spec)| {
            let mut added = Amounts::new();
            for (usage, pods) in &changes {
                let amounts = usage.charged_to(spec).into_iter().map(|(name, each)| (name, each.times(*pods)));
                add_amounts(&mut added, &amounts.collect());
            }
            let is_free = |name: &String| {
                quota::free(quota, name)
                    .zip(added.get(name))
                    .is_none_or(|(free, added)| free.minus(*added).signum() >= 0)
            };
            own.charged_to(spec).keys().all(is_free)
        })
    }

    /// Whether these Pods would take room in a ResourceQuota that a preemptor counts on.
    pub(crate) fn crowds_preemptor(&self, ask: &Ask, count: i32, nodes: &dyn Nodes) -> bool {
        let namespace = ask.waiting.shape.namespace();
        self.promises.values().any(|promise| promise.fit.shape.namespace() == namespace)
            && !self.fits_namespace(ask, count, std::iter::empty(), nodes)
    }
}

impl Shape {
    fn namespace(&self) -> &str {
        split_key(&self.local_queue).0
    }
}
