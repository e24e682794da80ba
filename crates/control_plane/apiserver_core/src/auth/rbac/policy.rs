//! All roles and bindings, indexed by subject.
//!
//! ```text
//!  user or group --> Scopes --+-- ""   (cluster-wide) --> bindings, and their merged Grant
//!                             +-- "a"  (a namespace)  --> bindings, and their merged Grant
//!                             +-- the Grant of all of them, for a request whose namespace is not known yet
//! ```
//!
//! A merged [`Grant`] is computed on first use, and dropped when one of its bindings or roles changes. So a change costs little,
//! and a decision reads a few hash tables however many bindings there are.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use proto::rbac_v1::{PolicyRule, RoleRef, Subject};

use super::grant::{Bit, Grant, Names};
use super::rule;
use crate::auth::Attributes;
use crate::auth::service_account::user_name;
use crate::model::context::Identity;

/// The namespace of ClusterRoles and ClusterRoleBindings.
pub(super) const CLUSTER: &str = "";

/// A RoleBinding or ClusterRoleBinding.
#[derive(Clone, Debug)]
pub(super) struct Binding {
    pub namespace: String,
    pub name: String,
    pub role: RoleRef,
    pub subjects: Vec<Subject>,
}

/// What a subject stands for. A ServiceAccount is a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Holder {
    User(String),
    Group(String),
}

impl Binding {
    /// The namespace and name of its role.
    fn role_key(&self) -> (&str, &str) {
        (if self.role.kind == "Role" { &self.namespace } else { CLUSTER }, &self.role.name)
    }

    pub fn namespace_of<'a>(&'a self, account: &'a Subject) -> &'a str {
        if account.namespace.is_empty() { &self.namespace } else { &account.namespace }
    }

    pub fn holder(&self, subject: &Subject) -> Option<Holder> {
        match (subject.kind.as_str(), self.namespace_of(subject)) {
            ("User", _) => Some(Holder::User(subject.name.clone())),
            ("Group", _) => Some(Holder::Group(subject.name.clone())),
            ("ServiceAccount", namespace) if !namespace.is_empty() => {
                Some(Holder::User(user_name(namespace, &subject.name)))
            }
            _ => None,
        }
    }

    fn holders(&self) -> impl Iterator<Item = Holder> {
        self.subjects.iter().filter_map(|subject| self.holder(subject))
    }
}

struct Role {
    rules: Vec<PolicyRule>,
    grant: OnceLock<Grant>,
}

/// The bindings of one subject in one namespace, or cluster-wide.
#[derive(Default)]
struct Scope {
    bindings: Vec<Arc<Binding>>,
    grant: OnceLock<Grant>,
}

/// All bindings of one subject.
#[derive(Default)]
struct Scopes {
    by_namespace: HashMap<String, Scope>,
    grant: OnceLock<Grant>,
}

#[derive(Default)]
struct Subjects {
    users: HashMap<String, Scopes>,
    groups: HashMap<String, Scopes>,
}

impl Subjects {
    fn of<'a>(&'a self, identity: &Identity) -> impl Iterator<Item = &'a Scopes> {
        let groups = identity.groups.iter().filter_map(|group| self.groups.get(group));
        self.users.get(&identity.name).into_iter().chain(groups)
    }

    /// Applies `change` to the binding's scope of each of its subjects, and drops the grants that were merged from it.
    fn update(&mut self, binding: &Binding, change: impl Fn(&mut Vec<Arc<Binding>>)) {
        for holder in binding.holders() {
            let (table, name) = match holder {
                Holder::User(name) => (&mut self.users, name),
                Holder::Group(name) => (&mut self.groups, name),
            };
            let scopes = table.entry(name.clone()).or_default();
            let scope = scopes.by_namespace.entry(binding.namespace.clone()).or_default();
            change(&mut scope.bindings);
            scope.grant.take();
            scopes.grant.take();
            if scope.bindings.is_empty() {
                scopes.by_namespace.remove(&binding.namespace);
            }
            if scopes.by_namespace.is_empty() {
                table.remove(&name);
            }
        }
    }
}

/// Values by namespace and name.
type Table<T> = HashMap<String, HashMap<String, T>>;

/// Inserts or, with `None`, removes a value. Returns the previous one.
fn replace<T>(table: &mut Table<T>, namespace: &str, name: &str, value: Option<T>) -> Option<T> {
    let names = table.entry(namespace.to_owned()).or_default();
    let previous = match value {
        Some(value) => names.insert(name.to_owned(), value),
        None => names.remove(name),
    };
    if names.is_empty() {
        table.remove(namespace);
    }
    previous
}

/// A set of roles and bindings.
#[derive(Default)]
pub struct Policy {
    roles: Table<Role>,
    bindings: Table<Arc<Binding>>,
    subjects: Subjects,
}

impl Policy {
    /// Adds, replaces or, with `None`, removes a role.
    pub(super) fn set_role(&mut self, namespace: &str, name: &str, rules: Option<Vec<PolicyRule>>) {
        replace(&mut self.roles, namespace, name, rules.map(|rules| Role { rules, grant: OnceLock::new() }));
        let candidates: Vec<_> = match namespace {
            CLUSTER => self.bindings.values().collect(),
            _ => self.bindings.get(namespace).into_iter().collect(),
        };
        for binding in candidates.into_iter().flat_map(HashMap::values) {
            if binding.role_key() == (namespace, name) {
                self.subjects.update(binding, |_| {});
            }
        }
    }

    /// Adds, replaces or, with `None`, removes a binding.
    pub(super) fn set_binding(&mut self, namespace: &str, name: &str, binding: Option<Binding>) {
        let binding = binding.map(Arc::new);
        if let Some(old) = replace(&mut self.bindings, namespace, name, binding.clone()) {
            self.subjects.update(&old, |bindings| bindings.retain(|other| !Arc::ptr_eq(other, &old)));
        }
        if let Some(new) = binding {
            self.subjects.update(&new, |bindings| {
                // A binding may list a subject twice.
                if !bindings.last().is_some_and(|last| Arc::ptr_eq(last, &new)) {
                    bindings.push(new.clone());
                }
            });
        }
    }

    /// The rules of a Role or, in the namespace [`CLUSTER`], of a ClusterRole.
    pub(super) fn role(&self, namespace: &str, name: &str) -> Option<&[PolicyRule]> {
        Some(&self.roles.get(namespace)?.get(name)?.rules)
    }

    /// The rules that a binding grants; `None` if its role does not exist.
    pub(super) fn rules_of(&self, binding: &Binding) -> Option<&[PolicyRule]> {
        let (namespace, name) = binding.role_key();
        self.role(namespace, name)
    }

    /// Whether some binding allows the request. An unknown namespace or name matches if any value would.
    pub fn allows(&self, identity: &Identity, asked: &Attributes<'_>) -> bool {
        let (bit, has_name) = match asked {
            Attributes::Resource(deed) => (Bit::of(deed), deed.name.is_some()),
            Attributes::Path { .. } => (None, true),
        };
        let by_bits = |names: Option<Names>| match names? {
            Names::Listed if has_name => None,
            names => Some(names != Names::None),
        };
        let in_scope = |scope: &Scope| {
            let by_rules = || {
                let rules = scope.bindings.iter().filter_map(|binding| self.rules_of(binding));
                rules.flatten().any(|rule| rule::allows(rule, asked))
            };
            by_bits(bit.map(|bit| self.grant(scope).names(bit))).unwrap_or_else(by_rules)
        };
        self.subjects.of(identity).any(|scopes| match asked.namespace() {
            Some(namespace) => scopes.applying_in(namespace).any(in_scope),
            None => {
                let all = || scopes.by_namespace.values();
                let merge = || Grant::union(all().map(|scope| self.grant(scope)));
                by_bits(bit.map(|bit| scopes.grant.get_or_init(merge).names(bit)))
                    .unwrap_or_else(|| all().any(in_scope))
            }
        })
    }

    fn grant<'a>(&self, scope: &'a Scope) -> &'a Grant {
        scope.grant.get_or_init(|| {
            let roles = scope.bindings.iter().filter_map(|binding| {
                let (namespace, name) = binding.role_key();
                self.roles.get(namespace)?.get(name)
            });
            Grant::union(roles.map(|role| role.grant.get_or_init(|| Grant::compile(&role.rules))))
        })
    }

    /// The bindings that apply to `identity` in `namespace` (`None`: in any): ClusterRoleBindings first, each kind by name.
    pub(super) fn bindings_of(&self, identity: &Identity, namespace: Option<&str>) -> Vec<&Binding> {
        let mut scopes: Vec<&Scope> = Vec::new();
        for subject in self.subjects.of(identity) {
            match namespace {
                Some(namespace) => scopes.extend(subject.applying_in(namespace)),
                None => scopes.extend(subject.by_namespace.values()),
            }
        }
        let mut bindings: Vec<&Binding> = scopes.iter().flat_map(|scope| &scope.bindings).map(Arc::as_ref).collect();
        bindings.sort_unstable_by_key(|binding| (&binding.namespace, &binding.name));
        bindings.dedup_by(|a, b| std::ptr::eq(*a, *b));
        bindings
    }
}

impl Scopes {
    /// The cluster-wide scope, and that of `namespace`.
    fn applying_in<'a>(&'a self, namespace: &str) -> impl Iterator<Item = &'a Scope> + use<'a> {
        let own = if namespace == CLUSTER { None } else { self.by_namespace.get(namespace) };
        self.by_namespace.get(CLUSTER).into_iter().chain(own)
    }
}
