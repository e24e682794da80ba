//! Stops callers from granting permissions that they do not hold. The rules are in `auth/rbac/escalation.rs`.

use apiserver_core::auth::rbac::escalation;
use apiserver_core::model::object::Object;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct Escalation;

impl Plugin for Escalation {
    /// As in Kubernetes, this comes before validation.
    fn mutate(&self, request: &Request<'_>, object: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        let Request { registry, ctx, authorized_name, old, .. } = *request;
        escalation::check(&registry.authorizer, &ctx.identity, authorized_name, object, old)
    }
}
