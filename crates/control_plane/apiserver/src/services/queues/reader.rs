//! What the caller may see.

use std::collections::HashMap;

use api::kind::Kind;
use api::meta::Object;
use api::status::StatusError;
use apiserver_core::model::context::Identity;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::storage::cache::{CachedObject, Filter};
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue};

use super::snapshot::Snapshot;
use crate::registry::Registry;

pub(super) struct Reader<'a> {
    registry: &'a Registry,
    identity: &'a Identity,
    /// By kind, then by namespace.
    readable: HashMap<&'static str, HashMap<String, bool>>,
}

impl<'a> Reader<'a> {
    pub fn new(registry: &'a Registry, identity: &'a Identity) -> Reader<'a> {
        Reader { registry, identity, readable: HashMap::new() }
    }

    /// # Errors
    /// 403, as the equivalent REST request would get.
    pub fn require<K: Kind>(&self, verb: &str, namespace: &str, name: &str) -> Result<(), StatusError> {
        self.check(verb, Target { resource: resource_of::<K>(), namespace, name })
    }

    /// A node's permission for its own objects does not count.
    fn check(&self, verb: &str, target: Target<'_>) -> Result<(), StatusError> {
        let permit = self.registry.authorizer.permit(self.identity, verb, target, "")?;
        self.registry.authorizer.require_all(self.identity, &permit, &Filter::default())
    }

    /// Whether the caller may get the ClusterQueue, or one of its LocalQueues.
    pub fn may_see(&self, snapshot: &Snapshot, cluster_queue: &str) -> bool {
        let mut locals = snapshot.local_queues.values().filter(|local| local.cluster_queue() == cluster_queue);
        self.require::<ClusterQueue>("get", "", cluster_queue).is_ok()
            || locals.any(|it| self.require::<LocalQueue>("get", it.queue.namespace(), it.queue.name()).is_ok())
    }

    /// Whether the caller may get or list all objects of its kind in its namespace.
    pub fn may_read(&mut self, object: &CachedObject) -> bool {
        let (resource, namespace) = (object.resource(), object.namespace());
        if let Some(known) = self.readable.get(resource.info.kind).and_then(|of_kind| of_kind.get(namespace)) {
            return *known;
        }
        let may = ["get", "list"].iter().any(|verb| self.check(verb, Target { resource, namespace, name: "" }).is_ok());
        self.readable.entry(resource.info.kind).or_default().insert(namespace.to_owned(), may);
        may
    }
}
