//! A new object needs a namespace that exists and is not being deleted.

use api::status;
use apiserver_core::model::keys;
use apiserver_core::model::object::Object;
use apiserver_core::storage::commit::Condition;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct NamespaceLifecycle;

impl Plugin for NamespaceLifecycle {
    fn admit(&self, request: &Request<'_>, _: &mut dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let target = request.target;
        if request.old.is_some() || !target.resource.info.namespaced {
            return Ok(());
        }
        let namespaces = apiserver_core::model::strategy::namespaces();
        let namespace = request.registry.caches.kind(namespaces).get(target.namespace);
        let namespace = namespace.ok_or_else(|| status::not_found(namespaces.info, target.namespace))?;
        if namespace.field("status.phase") == "Terminating" {
            return Err(status::namespace_terminating(target.resource.info, target.name, target.namespace));
        }
        // The cache may not yet show that the namespace was deleted or relabelled, so the store compares its revision.
        let key = keys::object(namespaces, "", target.namespace);
        effects.conditions.push(Condition { key, revision: namespace.revision() });
        Ok(())
    }
}
