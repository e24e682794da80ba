//! Privilege escalation prevention: nobody grants a permission that they do not hold.
//!
//! | To write | the caller needs, besides the verb of the request |
//! |---|---|
//! | a role | all of its rules, or `escalate` on it |
//! | a ClusterRole that aggregates | every permission, or `escalate` on it |
//! | a binding | all rules of its role in the binding's scope, or `bind` on that role |

use api::field::quote;
use api::kind::{Kind, KindInfo};
use api::kinds::rbac::GROUP;
use api::status::{self, StatusError};
use proto::meta_v1::ObjectMeta;
use proto::rbac_v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef};

use super::policy::{CLUSTER, Policy};
use super::{coverage, rule};
use crate::auth::{Attributes, Authorizer, Deed, everything};
use crate::model::context::Identity;
use crate::model::object::Object;

/// Checks a create or update of a role or binding; other kinds pass. `request_name` is empty for a plain create, as in
/// authorization. `new` has its defaults and its namespace, but need not be valid.
///
/// # Errors
/// 403 in Kubernetes' words, or 404 for a binding to a role that does not exist.
pub fn check(
    authorizer: &Authorizer,
    identity: &Identity,
    request_name: &str,
    new: &dyn Object,
    old: Option<&dyn Object>,
) -> Result<(), StatusError> {
    if new.kind().group != GROUP || everything(identity) || old.is_some_and(|old| only_cleans_up(new, old)) {
        return Ok(());
    }
    let writer = Writer { authorizer, identity, object: new };
    if let Some(binding) = new.downcast_ref::<RoleBinding>() {
        return writer.may_bind(&binding.role_ref.clone().unwrap_or_default());
    }
    if let Some(binding) = new.downcast_ref::<ClusterRoleBinding>() {
        return writer.may_bind(&binding.role_ref.clone().unwrap_or_default());
    }
    if writer.may("escalate", new.kind(), request_name) {
        return Ok(());
    }
    let policy = authorizer.index().policy();
    if let Some(role) = new.downcast_ref::<Role>() {
        writer.holds(&policy, &role.rules)?;
    }
    if let Some(role) = new.downcast_ref::<ClusterRole>() {
        writer.holds(&policy, &role.rules)?;
    }
    if (aggregates(new) || old.is_some_and(aggregates)) && writer.holds(&policy, &rule::full_authority()).is_err() {
        return Err(writer.forbidden("must have cluster-admin privileges to use the aggregationRule"));
    }
    Ok(())
}

fn aggregates(object: &dyn Object) -> bool {
    let aggregation = object.downcast_ref::<ClusterRole>().and_then(|role| role.aggregation_rule.as_ref());
    aggregation.is_some_and(|aggregation| !aggregation.cluster_role_selectors.is_empty())
}

/// Whether an update changes nothing but owners and finalizers, as a garbage collector does.
fn only_cleans_up(new: &dyn Object, old: &dyn Object) -> bool {
    let (mut new, before) = (new.clone_box(), old.metadata().clone());
    let meta = new.metadata_mut();
    *meta = ObjectMeta {
        owner_references: before.owner_references,
        finalizers: before.finalizers,
        managed_fields: before.managed_fields,
        resource_version: before.resource_version,
        ..std::mem::take(meta)
    };
    new.same(old)
}

/// A caller who writes a role or binding.
struct Writer<'a> {
    authorizer: &'a Authorizer,
    identity: &'a Identity,
    object: &'a dyn Object,
}

impl Writer<'_> {
    fn namespace(&self) -> &str {
        &self.object.metadata().namespace
    }

    fn may(&self, verb: &str, kind: &KindInfo, name: &str) -> bool {
        let (namespace, name) = (Some(self.namespace()), Some(name));
        let deed = Deed { verb, group: GROUP, resource: kind.resource, subresource: "", namespace, name };
        self.authorizer.index().policy().allows(self.identity, &Attributes::Resource(deed))
    }

    fn may_bind(&self, role: &RoleRef) -> Result<(), StatusError> {
        let (kind, namespace) = match role.kind.as_str() {
            "ClusterRole" => (ClusterRole::INFO, CLUSTER),
            "Role" if self.namespace() != CLUSTER => (Role::INFO, self.namespace()),
            // Validation rejects it.
            _ => return Ok(()),
        };
        if self.may("bind", kind, &role.name) {
            return Ok(());
        }
        let policy = self.authorizer.index().policy();
        let rules = policy.role(namespace, &role.name).ok_or_else(|| status::not_found(kind, &role.name))?;
        self.holds(&policy, rules)
    }

    fn holds(&self, policy: &Policy, rules: &[PolicyRule]) -> Result<(), StatusError> {
        let held = policy.rules_held(self.identity, self.namespace());
        let missing = coverage::missing(&held, rules).map_err(|error| self.forbidden(&error.to_string()))?;
        if missing.is_empty() {
            return Ok(());
        }
        let groups: Vec<String> = self.identity.groups.iter().map(|group| quote(group)).collect();
        let unresolved = policy.missing_roles(self.identity, self.namespace());
        Err(self.forbidden(&format!(
            "user {} (groups=[{}]) is attempting to grant RBAC permissions not currently held:\n{}{}",
            quote(&self.identity.name),
            groups.join(" "),
            coverage::describe(&missing),
            unresolved.map(|errors| format!("; resolution errors: [{errors}]")).unwrap_or_default(),
        )))
    }

    fn forbidden(&self, cause: &str) -> StatusError {
        status::forbidden(self.object.kind(), &self.object.metadata().name, cause)
    }
}
