//! RoleBindings and ClusterRoleBindings.

use proto::meta_v1::ObjectMeta;
use proto::rbac_v1::{ClusterRoleBinding, ClusterRoleBindingList, RoleBinding, RoleBindingList, RoleRef, Subject};
use serde_json::{Value, json};

use super::GROUP;
use crate::columns::{AGE, Column, NAME, age, column, name, wide};
use crate::field::{Error, Errors, Omitted, Path};
use crate::kind::{Kind, KindInfo};
use crate::meta::Object;
use crate::names;
use crate::time::Instant;
use crate::validate::{Name, complain};

const COLUMNS: &[Column] = &[
    NAME,
    column("Role", "string", "Kind and name of the role that is granted."),
    AGE,
    wide("Users", "The users that receive the role."),
    wide("Groups", "The groups that receive the role."),
    wide("ServiceAccounts", "The ServiceAccounts that receive the role."),
];

/// The two kinds differ only in their scope.
macro_rules! binding {
    ($kind:ident, $list:ident, $resource:literal, namespaced: $namespaced:literal) => {
        impl Kind for $kind {
            const INFO: &'static KindInfo = &KindInfo {
                group: GROUP,
                kind: stringify!($kind),
                resource: $resource,
                namespaced: $namespaced,
                columns: COLUMNS,
                create_on_update: true,
                ..KindInfo::CORE
            };
            type List = $list;
            const NAMES: Name = Name::PathSegment;

            fn set_defaults(&mut self) {
                default_groups(self.role_ref.get_or_insert_default(), &mut self.subjects);
            }

            fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
                validate_role_ref(&self.role_ref.clone().unwrap_or_default(), $namespaced, errors);
                let at = Path::new("subjects");
                for (index, subject) in self.subjects.iter().enumerate() {
                    validate_subject(subject, $namespaced, &at.index(index), errors);
                }
                if old.is_some_and(|old| old.role_ref != self.role_ref) {
                    errors.push(Error::invalid(&Path::new("roleRef"), Omitted, "cannot change roleRef"));
                }
            }

            fn cells(&self, now: Instant) -> Vec<Value> {
                cells(self.meta(), self.role_ref.as_ref(), &self.subjects, now)
            }
        }
    };
}

binding!(RoleBinding, RoleBindingList, "rolebindings", namespaced: true);
binding!(ClusterRoleBinding, ClusterRoleBindingList, "clusterrolebindings", namespaced: false);

fn default_groups(role: &mut RoleRef, subjects: &mut [Subject]) {
    let people = subjects.iter_mut().filter(|subject| matches!(subject.kind.as_str(), "User" | "Group"));
    for group in people.map(|subject| &mut subject.api_group).chain([&mut role.api_group]) {
        if group.is_empty() {
            *group = GROUP.to_owned();
        }
    }
}

fn validate_role_ref(role: &RoleRef, namespaced: bool, errors: &mut Errors) {
    let at = Path::new("roleRef");
    if role.api_group != GROUP {
        errors.push(Error::not_supported(&at.child("apiGroup"), &role.api_group, &[GROUP]));
    }
    let kinds: &[&str] = if namespaced { &["Role", "ClusterRole"] } else { &["ClusterRole"] };
    if !kinds.contains(&role.kind.as_str()) {
        errors.push(Error::not_supported(&at.child("kind"), &role.kind, kinds));
    }
    if role.name.is_empty() {
        errors.push(Error::required(&at.child("name"), ""));
    }
    complain(names::path_segment(&role.name), &role.name, &at.child("name"), errors);
}

fn validate_subject(subject: &Subject, namespaced: bool, at: &Path<'_>, errors: &mut Errors) {
    if subject.name.is_empty() {
        errors.push(Error::required(&at.child("name"), ""));
    }
    let is_account = subject.kind == "ServiceAccount";
    if !is_account && !matches!(subject.kind.as_str(), "User" | "Group") {
        errors.push(Error::not_supported(&at.child("kind"), &subject.kind, &["ServiceAccount", "User", "Group"]));
        return;
    }
    if is_account && !subject.name.is_empty() {
        complain(names::dns_subdomain(&subject.name), &subject.name, &at.child("name"), errors);
    }
    let group = if is_account { "" } else { GROUP };
    if subject.api_group != group {
        errors.push(Error::not_supported(&at.child("apiGroup"), &subject.api_group, &[group]));
    }
    if is_account && !namespaced && subject.namespace.is_empty() {
        errors.push(Error::required(&at.child("namespace"), ""));
    }
}

fn cells(meta: &ObjectMeta, role: Option<&RoleRef>, subjects: &[Subject], now: Instant) -> Vec<Value> {
    let shown = |subject: &Subject| match subject.kind.as_str() {
        "ServiceAccount" => format!("{}/{}", subject.namespace, subject.name),
        _ => subject.name.clone(),
    };
    let of_kind = |kind: &str| {
        let names: Vec<String> = subjects.iter().filter(|subject| subject.kind == kind).map(shown).collect();
        json!(names.join(", "))
    };
    let role = role.map(|role| format!("{}/{}", role.kind, role.name)).unwrap_or_default();
    vec![name(meta), json!(role), age(meta, now), of_kind("User"), of_kind("Group"), of_kind("ServiceAccount")]
}
