//! The LimitRanges and ResourceQuotas of a namespace, as far as a forecast needs them.

use std::sync::Arc;

use api::limit_range;
use apiserver_core::storage::cache::Caches;
use proto::batch_v1::Job;
use proto::core_v1::{LimitRange, ResourceQuota};
use queueing::Workload;

use super::snapshot::all;

pub(super) struct Policies {
    pub limit_ranges: Vec<Arc<LimitRange>>,
    pub quotas: Vec<Arc<ResourceQuota>>,
}

impl Policies {
    pub fn read(caches: &Caches, namespace: &str) -> Policies {
        Policies {
            limit_ranges: all(caches, namespace).map(Arc::new).collect(),
            quotas: all(caches, namespace).map(Arc::new).collect(),
        }
    }

    /// The workload of `job`, with what its Pods use of the ResourceQuotas.
    pub fn counted(&self, mut workload: Workload, job: &Job) -> Workload {
        let template = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
        if let Some(mut pod) = template.filter(|_| !self.quotas.is_empty()).cloned() {
            limit_range::apply(&self.limit_ranges, &mut pod);
            workload.count_against(&self.quotas, job, &pod);
        }
        workload
    }
}
