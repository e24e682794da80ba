//! The admission chain: the plugins that may change or reject an object before it is stored.
//!
//! ```text
//!  authorized --> admit --> defaults of the kind --> mutate --> validation of the kind --> validate --> Txn
//! ```
//!
//! Every create and update passes through it, from REST, gRPC and Commit, including those of controllers. Deletions do not.
//!
//! Plugins read the watch cache and have no side effects. The chain runs again after a conflict, and a rejection is final only
//! on a cache that is as new as the store. To add a plugin, implement [`Plugin`] in a file here and list it in [`CHAIN`].

mod aggregation;
mod capacity;
pub(crate) mod cluster_ip;
mod copied_template;
mod ephemeral_containers;
mod escalation;
mod files;
mod limit_ranger;
mod loopback_endpoints;
mod memory_retry;
mod namespace_lifecycle;
mod network_policy;
mod node_restriction;
mod pod_cidr;
mod pod_security;
mod priority;
pub(super) mod queue;
mod requirements;
mod run_names;
mod service_account;
mod storage;
mod toleration;

use apiserver_core::model::context::RequestContext;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{Part, Target};
use apiserver_core::storage::commit::Condition;

use super::{Registry, StatusError};

/// The plugins, in the order in which each phase calls them.
const CHAIN: &[&dyn Plugin] = &[
    &node_restriction::NodeRestriction,
    &namespace_lifecycle::NamespaceLifecycle,
    &toleration::DefaultToleration,
    &copied_template::CopiedTemplate,
    &run_names::RunNames,
    &service_account::ServiceAccount,
    &pod_cidr::PodCidr,
    &priority::Priority,
    &limit_ranger::LimitRanger,
    &pod_security::PodSecurity,
    &storage::Storage,
    &files::Files,
    &ephemeral_containers::EphemeralContainers,
    &network_policy::NetworkPolicyWarnings,
    &escalation::Escalation,
    &aggregation::Aggregation,
    &cluster_ip::ClusterIp,
    &loopback_endpoints::LoopbackEndpoints,
    &queue::Queue,
    &memory_retry::MemoryRetry,
    &requirements::Requirements,
    &capacity::Capacity,
];

/// One write that is being admitted.
pub(super) struct Request<'a> {
    pub registry: &'a Registry,
    pub ctx: &'a RequestContext,
    /// The name is set, also when it was generated.
    pub target: Target<'a>,
    /// The name for which the request was authorized; empty for a plain create.
    pub authorized_name: &'a str,
    /// What the write may change; [`Part::Main`] for a create. With [`Part::Status`] and [`Part::Metadata`], both objects may
    /// lack their spec.
    pub part: Part,
    /// The stored object; `None` for a create.
    pub old: Option<&'a dyn Object>,
}

/// What plugins add to a write.
#[derive(Default)]
pub(super) struct Effects {
    /// For the caller.
    pub warnings: Vec<String>,
    /// Revisions of other keys that the decision depends on. The store compares them in the same Txn.
    pub conditions: Vec<Condition>,
    /// The write may only be accepted on a cache that is as new as the store.
    pub needs_fresh: bool,
    /// The limited places that the write takes.
    pub slots: Vec<super::guards::Slot>,
}

/// A step of the chain. The first error rejects the write.
pub(super) trait Plugin {
    /// Sees the object as it was sent, before the kind's defaults.
    fn admit(&self, _: &Request<'_>, _: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        Ok(())
    }

    /// Sees the object with the kind's defaults, before it is validated.
    fn mutate(&self, _: &Request<'_>, _: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        Ok(())
    }

    /// Sees the valid object.
    fn validate(&self, _: &Request<'_>, _: &dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        Ok(())
    }
}

/// One pass of a write through the chain.
pub(super) struct Admission<'a> {
    request: Request<'a>,
    effects: Effects,
}

impl<'a> Admission<'a> {
    /// Runs the first phase.
    pub fn admit(request: Request<'a>, object: &mut dyn Object) -> Result<Self, StatusError> {
        let mut effects = Effects::default();
        for plugin in CHAIN {
            plugin.admit(&request, object, &mut effects)?;
        }
        Ok(Admission { request, effects })
    }

    /// Runs the second phase.
    pub fn mutate(&mut self, object: &mut dyn Object) -> Result<(), StatusError> {
        for plugin in CHAIN {
            plugin.mutate(&self.request, object, &mut self.effects)?;
        }
        Ok(())
    }

    /// Runs the last phase.
    pub fn validate(mut self, object: &dyn Object) -> Result<Effects, StatusError> {
        for plugin in CHAIN {
            plugin.validate(&self.request, object, &mut self.effects)?;
        }
        Ok(self.effects)
    }
}
