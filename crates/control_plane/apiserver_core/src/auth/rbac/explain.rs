//! Reasons and rule lists for reviews and the audit log, found by walking the caller's bindings.

use std::collections::HashSet;

use api::field::quote;
use api::kinds::rbac::GROUP;
use proto::rbac_v1::{PolicyRule, Subject};

use super::policy::{Binding, CLUSTER, Holder, Policy};
use super::rule;
use crate::auth::Attributes;
use crate::model::context::Identity;

/// How many missing roles a message names.
const MISSING_ROLES_MAX: usize = 10;

impl Policy {
    /// The binding that allows the request, in Kubernetes' words.
    pub(crate) fn allowed_by(&self, identity: &Identity, asked: &Attributes<'_>) -> Option<String> {
        let allows = |binding: &&Binding| self.rules_of(binding).into_iter().flatten().any(|r| rule::allows(r, asked));
        let binding = self.bindings_of(identity, asked.namespace()).into_iter().find(allows)?;
        let subject = binding.subjects.iter().find(|subject| applies(binding, subject, identity))?;
        let through = match binding.namespace.as_str() {
            CLUSTER => format!("ClusterRoleBinding {}", quote(&binding.name)),
            namespace => format!("RoleBinding {}", quote(&format!("{}/{namespace}", binding.name))),
        };
        let holder = match subject.kind.as_str() {
            "ServiceAccount" => format!("{}/{}", subject.name, binding.namespace_of(subject)),
            _ => subject.name.clone(),
        };
        let role = &binding.role;
        let (role, subject) = (format!("{} {}", role.kind, quote(&role.name)), &subject.kind);
        Some(format!("RBAC: allowed by {through} of {role} to {subject} {}", quote(&holder)))
    }

    /// All rules that `identity` holds in `namespace`.
    pub(crate) fn rules_held(&self, identity: &Identity, namespace: &str) -> Vec<&PolicyRule> {
        let bindings = self.bindings_of(identity, Some(namespace));
        bindings.into_iter().filter_map(|binding| self.rules_of(binding)).flatten().collect()
    }

    /// Names the roles that are bound to `identity` in `namespace` but do not exist.
    pub(crate) fn missing_roles(&self, identity: &Identity, namespace: &str) -> Option<String> {
        let bindings = self.bindings_of(identity, Some(namespace));
        let dangling = bindings.into_iter().filter(|binding| self.rules_of(binding).is_none());
        let mut seen = HashSet::new();
        let errors: Vec<String> = dangling
            .map(|binding| &binding.role)
            .filter(|role| seen.insert((&role.kind, &role.name)))
            .take(MISSING_ROLES_MAX)
            .map(|role| format!("{}.{GROUP} {} not found", role.kind.to_lowercase(), quote(&role.name)))
            .collect();
        match errors.as_slice() {
            [] => None,
            [only] => Some(only.clone()),
            several => Some(format!("[{}]", several.join(", "))),
        }
    }
}

fn applies(binding: &Binding, subject: &Subject, identity: &Identity) -> bool {
    match binding.holder(subject) {
        Some(Holder::User(name)) => name == identity.name,
        Some(Holder::Group(name)) => identity.in_group(&name),
        None => false,
    }
}
