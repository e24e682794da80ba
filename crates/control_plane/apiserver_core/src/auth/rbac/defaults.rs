//! The default ClusterRoles and ClusterRoleBindings (`defaults.yaml`), and their reconciliation with the stored ones.
//!
//! Reconciliation only adds: missing objects, labels, rules, selectors and subjects come back, and an operator's additions stay.

use std::sync::LazyLock;

use api::kind::Kind;
use api::meta::Object as _;
use proto::meta_v1::ObjectMeta;
use proto::rbac_v1::{ClusterRole, ClusterRoleBinding};

use super::policy::{Binding, CLUSTER, Policy};
use super::{aggregation, coverage};

/// The annotation that, set to `false`, exempts an object from reconciliation.
const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
const BOOTSTRAPPING: (&str, &str) = ("kubernetes.io/bootstrapping", "rbac-defaults");

pub struct Defaults {
    pub roles: Vec<ClusterRole>,
    pub bindings: Vec<ClusterRoleBinding>,
}

pub static DEFAULTS: LazyLock<Defaults> = LazyLock::new(|| {
    let documents = manifest::read(include_bytes!("defaults.yaml")).expect("a unit test reads this file");
    let mut roles: Vec<ClusterRole> = of_kind(&documents);
    roles.sort_by(|a, b| a.name().cmp(b.name()));
    for aggregated in aggregation::outdated(&roles) {
        let index = roles.partition_point(|role| role.name() < aggregated.name());
        roles[index] = aggregated;
    }
    Defaults { roles, bindings: of_kind(&documents) }
});

fn of_kind<K: Kind>(documents: &[manifest::Document]) -> Vec<K> {
    let decode = |document: &manifest::Document| {
        let decoded = proto::json::decode::<K>(document.value.to_string().as_bytes());
        let mut object = decoded.expect("a unit test reads this file").value;
        let meta = object.metadata_mut();
        meta.labels.insert(BOOTSTRAPPING.0.to_owned(), BOOTSTRAPPING.1.to_owned());
        meta.annotations.insert(AUTOUPDATE.to_owned(), "true".to_owned());
        object.set_defaults();
        object
    };
    documents.iter().filter(|document| document.value["kind"] == K::INFO.kind).map(decode).collect()
}

/// The defaults as a policy of their own.
pub(super) fn policy() -> Policy {
    let mut policy = Policy::default();
    for role in &DEFAULTS.roles {
        policy.set_role(CLUSTER, role.name(), Some(role.rules.clone()));
    }
    for stored in &DEFAULTS.bindings {
        let (role, subjects) = (stored.role_ref.clone().unwrap_or_default(), stored.subjects.clone());
        let binding = Binding { namespace: CLUSTER.to_owned(), name: stored.name().to_owned(), role, subjects };
        policy.set_binding(CLUSTER, stored.name(), Some(binding));
    }
    policy
}

/// The defaults that apply beside `stored`: all of them until they have been stored, which takes one transaction.
pub(crate) fn unless_stored(stored: &Policy) -> Option<&'static Policy> {
    static POLICY: LazyLock<Policy> = LazyLock::new(policy);
    stored.role(CLUSTER, "cluster-admin").is_none().then(|| &*POLICY)
}

/// What must happen to a stored object.
#[derive(Debug, PartialEq)]
pub enum Repair<K> {
    Create(K),
    Update(K),
    Delete(K),
}

pub trait Reconciled: Kind {
    /// Adds what `self` lacks of `default`. Returns false if that needs a change to an immutable field.
    fn complete_from(&mut self, default: &Self) -> bool;
}

impl Reconciled for ClusterRole {
    fn complete_from(&mut self, default: &Self) -> bool {
        if let Some(wanted) = &default.aggregation_rule {
            let selectors = &mut self.aggregation_rule.get_or_insert_default().cluster_role_selectors;
            add_missing(selectors, &wanted.cluster_role_selectors);
        } else {
            self.aggregation_rule = None;
            let missing = coverage::missing(&self.rules.iter().collect::<Vec<_>>(), &default.rules);
            add_missing(&mut self.rules, missing.as_deref().unwrap_or(&default.rules));
        }
        true
    }
}

impl Reconciled for ClusterRoleBinding {
    fn complete_from(&mut self, default: &Self) -> bool {
        add_missing(&mut self.subjects, &default.subjects);
        self.role_ref == default.role_ref
    }
}

fn add_missing<T: Clone + PartialEq>(list: &mut Vec<T>, wanted: &[T]) {
    for entry in wanted {
        if !list.contains(entry) {
            list.push(entry.clone());
        }
    }
}

pub fn repair<K: Reconciled>(default: &K, stored: Option<K>) -> Option<Repair<K>> {
    let Some(stored) = stored else { return Some(Repair::Create(default.clone())) };
    if stored.is_deleting() || stored.meta().annotations.get(AUTOUPDATE).is_some_and(|value| value == "false") {
        return None;
    }
    let mut repaired = stored.clone();
    if !repaired.complete_from(default) {
        return Some(Repair::Delete(stored));
    }
    let ObjectMeta { mut labels, mut annotations, .. } = default.meta().clone();
    let meta = repaired.metadata_mut();
    labels.append(&mut meta.labels);
    annotations.append(&mut meta.annotations);
    (meta.labels, meta.annotations) = (labels, annotations);
    (repaired != stored).then_some(Repair::Update(repaired))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role(name: &str) -> &'static ClusterRole {
        DEFAULTS.roles.iter().find(|role| role.name() == name).unwrap()
    }

    #[test]
    fn the_defaults_are_valid_and_each_role_includes_the_lesser_one() {
        for role in &DEFAULTS.roles {
            assert_eq!(api::kind::validate_create(role), [], "{}", role.name());
            assert_eq!(repair(role, Some(role.clone())), None);
        }
        for binding in &DEFAULTS.bindings {
            assert_eq!(api::kind::validate_create(binding), [], "{}", binding.name());
            role(&binding.role_ref.as_ref().unwrap().name);
        }
        let lacks = |holder, other| {
            !coverage::missing(&role(holder).rules.iter().collect::<Vec<_>>(), &role(other).rules).unwrap().is_empty()
        };
        for (greater, lesser) in [("cluster-admin", "admin"), ("admin", "edit"), ("edit", "view")] {
            assert!(!lacks(greater, lesser) && lacks(lesser, greater), "{greater} and {lesser}");
        }
    }
}
