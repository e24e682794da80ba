//! The LimitRanges and ResourceQuotas of a namespace, as far as a forecast needs them.

use std::borrow::Cow;
use std::sync::Arc;

use api::limit_range;
use api::meta::Object;
use api::priority::{self, Classes};
use apiserver_core::storage::cache::Caches;
use proto::batch_v1::Job;
use proto::core_v1::{LimitRange, ResourceQuota};
use proto::scheduling_v1::PriorityClass;
use queueing::Workload;

use super::snapshot::all;

pub(super) struct Policies {
    pub limit_ranges: Vec<Arc<LimitRange>>,
    pub quotas: Vec<Arc<ResourceQuota>>,
    /// They decide the scopes of ResourceQuotas, so they are read only if there is one.
    priority_classes: Vec<PriorityClass>,
}

impl Policies {
    pub fn read(caches: &Caches, namespace: &str) -> Policies {
        let quotas = Vec::from_iter(all(caches, namespace).map(Arc::new));
        let priority_classes = if quotas.is_empty() { Vec::new() } else { all(caches, "").collect() };
        Policies { limit_ranges: all(caches, namespace).map(Arc::new).collect(), quotas, priority_classes }
    }

    /// The workload of `job`, with what its Pods use of the ResourceQuotas.
    pub fn counted(&self, mut workload: Workload, job: &Job) -> Workload {
        if let Some(mut pod) = api::job_demand::pod_spec(job).filter(|_| !self.quotas.is_empty()).map(Cow::into_owned) {
            limit_range::apply(&self.limit_ranges, &mut pod);
            let classes = Classes {
                named: self.priority_classes.iter().find(|class| class.name() == pod.priority_class_name),
                default: priority::global_default(self.priority_classes.iter()),
                allows_system: true,
            };
            priority::resolve(&pod, classes).apply(&mut pod);
            workload.count_against(&self.quotas, job, &pod);
        }
        workload
    }
}
