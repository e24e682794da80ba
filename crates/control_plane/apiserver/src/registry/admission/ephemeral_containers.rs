//! Rejects an ephemeral container on a node whose agent is outdated, and warns about one that comes too late to run.

use api::{node_features, status};
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{self, Part, Target};
use proto::core_v1::{Node, Pod};

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct EphemeralContainers;

impl Plugin for EphemeralContainers {
    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let pod = object.downcast_ref::<Pod>().filter(|_| request.part == Part::EphemeralContainers);
        let Some((pod, spec)) = pod.and_then(|pod| Some((pod, pod.spec.as_ref()?))) else { return Ok(()) };
        let before = request.old.and_then(|old| old.downcast_ref::<Pod>()?.spec.as_ref());
        if before.is_some_and(|before| before.ephemeral_containers.len() == spec.ephemeral_containers.len()) {
            return Ok(());
        }
        effects.warnings.extend(api::ephemeral_containers::update::warning(pod));
        let resource = resource::find("", "v1", "nodes").expect("Nodes are served");
        let node = request.registry.cached(Target { resource, namespace: "", name: &spec.node_name });
        let Some(node) = node.and_then(|node| node.decode().downcast::<Node>()) else { return Ok(()) };
        if !node_features::is_outdated(&node) {
            return Ok(());
        }
        let cause = format!(
            "node {} has an agent older than {}; upgrade it, or use kubectl debug --copy-to",
            spec.node_name,
            proto::BASELINE_RELEASE
        );
        Err(status::forbidden(request.target.resource.info, request.target.name, &cause))
    }
}
