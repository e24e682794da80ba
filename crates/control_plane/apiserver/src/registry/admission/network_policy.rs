//! Limits the NetworkPolicies of a namespace, and warns about one that the cluster cannot enforce as it is written.

use api::kinds::network_policy::limits;
use api::status;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Part;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::network::decode_policy;
use proto::core_v1::Node;
use proto::networking_v1::NetworkPolicy;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct NetworkPolicyWarnings;

impl Plugin for NetworkPolicyWarnings {
    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let Some(policy) = object.downcast_ref::<NetworkPolicy>() else { return Ok(()) };
        let old = request.old.and_then(|old| old.downcast_ref::<NetworkPolicy>());
        if request.part == Part::Main && old.is_none_or(|old| old.spec != policy.spec) {
            let others = others(request);
            limits::admit(policy, old, &others).map_err(|limit| {
                let cause = format!("the NetworkPolicies of a namespace may have {limit}; delete or merge some");
                status::forbidden(request.target.resource.info, request.target.name, &cause)
            })?;
            effects.warnings.extend(unenforced(request));
            effects.warnings.extend(over_limit(request, policy, &others));
        }
        Ok(())
    }
}

/// Gives counts and no names, because the caller may have no permission to list Nodes.
fn unenforced(request: &Request<'_>) -> Option<String> {
    let caches = &request.registry.caches;
    let nodes = caches.kind(request.registry.resource("", "v1", "nodes")?).view("", 0).objects;
    let enforcing =
        nodes.iter().filter(|node| node.decode().downcast_ref::<Node>().is_some_and(api::network::has_pod_network));
    let (total, without) = (nodes.len(), nodes.len() - enforcing.count());
    let is_default = apiserver_core::storage::network::settings(caches).pod_network;
    if without == total && !(is_default && total == 0) {
        Some(
            "this NetworkPolicy is not enforced, because no node has the Pod network; start `raftsman server` or \
             `raftsman dev` as root with --pod-network"
                .to_owned(),
        )
    } else if without > 0 {
        Some(format!(
            "this NetworkPolicy is not enforced on {without} of {total} nodes, because they have no Pod network; start \
             their agents as root with --pod-network, or keep Pods off them with `requiredNodeFeatures: [PodNetwork]`"
        ))
    } else {
        None
    }
}

/// The other policies of the namespace.
fn others(request: &Request<'_>) -> Vec<NetworkPolicy> {
    let stored = request.registry.caches.kind(resource_of::<NetworkPolicy>()).view(request.target.namespace, 0).objects;
    let others = stored.iter().filter(|object| object.name() != request.target.name);
    others.filter_map(|object| decode_policy(object)).collect()
}

fn over_limit(request: &Request<'_>, policy: &NetworkPolicy, others: &[NetworkPolicy]) -> Option<String> {
    let excess = limits::excess(others.iter().chain([policy]));
    let (name, limit) = excess.iter().find(|(name, _)| *name == request.target.name).or(excess.first())?;
    Some(format!(
        "NetworkPolicy {name:?} isolates its Pods but allows nothing, because the NetworkPolicies of a namespace may have \
         {limit}; delete or shorten some"
    ))
}
