//! Keeps the nodes' subnets apart. Only the allocator changes a `spec.podCIDR`, and nobody sets one that another node has.

use api::field::{Error, Path};
use api::network::{overlaps, pod_cidr};
use api::status;
use apiserver_core::model::context::Identity;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Part;
use proto::core_v1::Node;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct PodCidr;

impl Plugin for PodCidr {
    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let Some(node) = object.downcast_ref::<Node>().filter(|_| request.part == Part::Main) else { return Ok(()) };
        let old = request.old.and_then(|old| old.downcast_ref::<Node>()).and_then(pod_cidr);
        if pod_cidr(node) == old || request.ctx.identity.name == Identity::internal().name {
            return Ok(());
        }
        let at = Path::new("spec.podCIDRs");
        let reject = |error| Err(status::invalid(object.kind(), request.target.name, &[error]));
        let (None, Some(subnet)) = (old, pod_cidr(node)) else {
            return reject(Error::forbidden(&at, r#"node updates may not change podCIDR except from "" to valid"#));
        };
        effects.needs_fresh = true;
        let others = request.registry.caches.kind(request.target.resource).view("", 0).objects;
        let collides = |other: &Node| pod_cidr(other).is_some_and(|other| overlaps(other, subnet));
        match others.iter().find(|other| other.decode().downcast_ref::<Node>().is_some_and(collides)) {
            Some(other) if other.name() != request.target.name => {
                let detail = format!("overlaps the podCIDR of node {}", other.name());
                reject(Error::invalid(&at, subnet.to_string().as_str(), &detail))
            }
            _ => Ok(()),
        }
    }
}
