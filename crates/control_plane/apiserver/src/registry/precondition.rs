//! The preconditions of a Commit on objects that it does not write.

use api::status;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::keys;
use apiserver_core::storage::commit::Condition;

use super::ask::Check;
use super::{Registry, StatusError};

impl Registry {
    pub(super) fn condition(&self, ctx: &RequestContext, check: &Check<'_>) -> Result<Condition, StatusError> {
        let target = check.permit.target();
        let current = self.cached(target);
        self.authorizer.require(&self.caches, &ctx.identity, &check.permit, current.as_deref())?;
        if check.uid.is_empty() && check.resource_version.is_empty() {
            // Asks that there is no such object.
            let key = keys::object(target.resource, target.namespace, target.name);
            return match current {
                Some(_) => Err(status::already_exists(target.resource.info, target.name)),
                None => Ok(Condition { key, revision: 0 }),
            };
        }
        let current = current.ok_or_else(|| status::not_found(target.resource.info, target.name))?;
        let seen = current.revision().to_string();
        if !check.resource_version.is_empty() && check.resource_version != seen {
            return Err(status::conflict(target.resource.info, target.name, status::MODIFIED));
        }
        if !check.uid.is_empty() && check.uid != current.uid() {
            return Err(status::precondition_failed(
                target.resource.info,
                target.name,
                "UID",
                &check.uid,
                &current.uid(),
            ));
        }
        Ok(Condition {
            key: keys::object(target.resource, target.namespace, target.name),
            revision: current.revision(),
        })
    }
}
