//! Refuses new Jobs while a server's memory or the store is nearly full. Accepted Jobs still get their Pods.

use api::advice::Command;
use api::kind::Kind;
use api::status;
use apiserver_core::auth::{Attributes, Deed, OWN_GROUP, is_component};
use apiserver_core::model::object::Object;
use proto::batch_v1::Job;

use super::{Effects, Plugin, Request};
use crate::capacity::{Resource, free_space_advice, prune_command};
use crate::registry::StatusError;

pub(super) struct Capacity;

impl Plugin for Capacity {
    fn validate(&self, request: &Request<'_>, _: &dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        let (registry, target, identity) = (request.registry, request.target, &request.ctx.identity);
        // Clients that create a Job if it is absent must still get AlreadyExists.
        if request.old.is_some() || target.resource.info.kind != Job::INFO.kind || registry.cached(target).is_some() {
            return Ok(());
        }
        let Some(resource) = registry.capacity.exhausted(&registry.caches) else { return Ok(()) };
        let read_status = Attributes::Resource(Deed::cluster_wide("get", OWN_GROUP, "clusterstatus"));
        // The CronJob controller copies the message to where tenants read it.
        let advice = if !is_component(identity) && registry.authorizer.authorize(identity, &read_status).is_ok() {
            free_space_advice(&registry.capacity.namespaces.get(&registry.caches))
        } else {
            let (prune, status) = (prune_command(target.namespace), Command::new("raftsman status"));
            format!("delete finished Jobs with {prune}, or ask an administrator to run {status}")
        };
        let what = if resource == Resource::Memory { "a server's memory" } else { "the store" };
        // Clients retry 429 and 503 without showing the message.
        Err(status::failure(
            403,
            "ClusterFull",
            format!("new Jobs are refused because {what} is nearly full; {advice}"),
        ))
    }
}
