//! All kinds that are stored and served: a file or folder for each, and one table of them. Every other list of kinds is made
//! from this table.

mod config_map;
pub(crate) mod cron_job;
pub mod endpoint_slice;
pub mod endpoints;
pub mod event;
pub mod job;
pub mod kueue;
mod lease;
mod limit_range;
mod namespace;
pub mod network_policy;
pub(crate) mod node;
pub(crate) mod pod;
mod pod_template;
mod priority_class;
pub mod rbac;
mod resource_quota;
mod secret;
pub mod service;
mod service_account;
mod storage;

pub use event::EVENT_V1;

use crate::kind::{Kind, KindInfo};

/// Calls a macro with the messages of all kinds, in the order of discovery.
#[macro_export]
macro_rules! each_kind {
    ($with:ident) => {
        $with! {
            core_v1::ConfigMap,
            core_v1::Endpoints,
            core_v1::Event,
            // The watch cache applies a revision in this order, and these two must not lag behind their Namespace.
            core_v1::LimitRange,
            core_v1::ResourceQuota,
            core_v1::Namespace,
            core_v1::Node,
            core_v1::PersistentVolumeClaim,
            core_v1::PersistentVolume,
            core_v1::Pod,
            core_v1::PodTemplate,
            core_v1::Secret,
            core_v1::ServiceAccount,
            core_v1::Service,
            batch_v1::CronJob,
            batch_v1::Job,
            coordination_v1::Lease,
            discovery_v1::EndpointSlice,
            kueue_v1beta2::ClusterQueue,
            kueue_v1beta2::Cohort,
            kueue_v1beta2::LocalQueue,
            kueue_v1beta2::ResourceFlavor,
            kueue_v1beta2::WorkloadPriorityClass,
            networking_v1::NetworkPolicy,
            rbac_v1::ClusterRoleBinding,
            rbac_v1::ClusterRole,
            rbac_v1::RoleBinding,
            rbac_v1::Role,
            scheduling_v1::PriorityClass,
            storage_v1::StorageClass,
        }
    };
}

macro_rules! all {
    ($($module:ident::$kind:ident,)*) => {
        /// The names of all kinds.
        pub static ALL: &[&KindInfo] = &[$(proto::$module::$kind::INFO),*];
    };
}
each_kind!(all);

#[cfg(test)]
mod columns_tests;
#[cfg(test)]
mod tests;
