//! The index must decide like a plain walk over all bindings, after any sequence of changes.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proto::rbac_v1::{PolicyRule, RoleRef, Subject};

use super::policy::{Binding, Policy};
use super::rule;
use crate::auth::{Attributes, Deed};
use crate::model::context::Identity;

const NAMESPACES: &[&str] = &["", "a", "b"];
const NAMES: &[&str] = &["x", "y"];
const USERS: &[&str] = &["x", "y", "system:serviceaccount:a:x"];
const VERBS: &[&str] = &["get", "create", "approve", "*"];
const GROUPS: &[&str] = &["", "batch", "*"];

type Key = (&'static str, &'static str);

#[derive(Clone, Debug)]
enum Step {
    Role(Key, Option<Vec<PolicyRule>>),
    Binding(Key, Option<(RoleRef, Vec<Subject>)>),
    Ask(Identity, Attributes<'static>),
}

fn some(of: &'static [&'static str], at_least: usize) -> impl Strategy<Value = Vec<String>> {
    subsequence(of, at_least..=2).prop_map(|chosen| chosen.into_iter().map(str::to_owned).collect())
}

fn policy_rule() -> impl Strategy<Value = PolicyRule> {
    let resources = some(&["pods", "pods/log", "jobs", "*/status", "widgets", "*"], 1);
    let names = prop_oneof![Just(Vec::new()), some(NAMES, 1)];
    prop_oneof![
        4 => (some(VERBS, 1), some(GROUPS, 1), resources, names).prop_map(|(verbs, api_groups, resources, resource_names)| {
            PolicyRule { verbs, api_groups, resources, resource_names, ..PolicyRule::default() }
        }),
        1 => (some(VERBS, 1), some(&["/a", "/a/*", "*"], 1))
            .prop_map(|(verbs, non_resource_urls)| PolicyRule { verbs, non_resource_urls, ..PolicyRule::default() }),
    ]
}

fn binding() -> impl Strategy<Value = (RoleRef, Vec<Subject>)> {
    let role = (select(&["Role", "ClusterRole"][..]), select(NAMES));
    let subject = (select(&["User", "Group", "ServiceAccount"][..]), select(NAMES), select(NAMESPACES)).prop_map(
        |(kind, name, namespace)| Subject {
            kind: kind.into(),
            name: name.into(),
            namespace: namespace.into(),
            ..Subject::default()
        },
    );
    let role = role.prop_map(|(kind, name)| RoleRef { kind: kind.into(), name: name.into(), ..RoleRef::default() });
    (role, prop::collection::vec(subject, 0..4))
}

fn request() -> impl Strategy<Value = Attributes<'static>> {
    let resources = [("", "pods", ""), ("", "pods", "log"), ("batch", "jobs", "status"), ("batch", "widgets", "")];
    let (namespace, name) = (prop::option::of(select(NAMESPACES)), prop::option::of(select(&["", "x", "y"][..])));
    prop_oneof![
        5 => (select(VERBS), select(resources.to_vec()), namespace, name).prop_map(
            |(verb, (group, resource, subresource), namespace, name)| {
                Attributes::Resource(Deed { verb, group, resource, subresource, namespace, name })
            }
        ),
        1 => (select(VERBS), select(&["/a", "/a/b", "/c"][..])).prop_map(|(verb, path)| Attributes::Path { verb, path }),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let key = || (select(NAMESPACES), select(NAMES));
    let identity = (select(USERS), some(NAMES, 0)).prop_map(|(name, groups)| Identity {
        name: name.into(),
        groups,
        ..Identity::default()
    });
    let rules = prop::option::weighted(0.8, prop::collection::vec(policy_rule(), 1..4));
    prop_oneof![
        1 => (key(), rules).prop_map(|(key, rules)| Step::Role(key, rules)),
        1 => (key(), prop::option::weighted(0.8, binding())).prop_map(|(key, binding)| Step::Binding(key, binding)),
        4 => (identity, request()).prop_map(|(identity, asked)| Step::Ask(identity, asked)),
    ]
}

#[derive(Default)]
struct PlainWalk {
    roles: BTreeMap<(&'static str, String), Option<Vec<PolicyRule>>>,
    bindings: BTreeMap<Key, Option<(RoleRef, Vec<Subject>)>>,
}

impl PlainWalk {
    fn allows(&self, identity: &Identity, asked: &Attributes<'_>) -> bool {
        self.bindings.iter().any(|((namespace, _), binding)| {
            let Some((role, subjects)) = binding else { return false };
            let applies = |subject: &Subject| match subject.kind.as_str() {
                "User" => subject.name == identity.name,
                "Group" => identity.in_group(&subject.name),
                _ => {
                    let home = if subject.namespace.is_empty() { namespace } else { subject.namespace.as_str() };
                    identity.name == format!("system:serviceaccount:{home}:{}", subject.name)
                }
            };
            let rules = self.roles.get(&(if role.kind == "Role" { namespace } else { "" }, role.name.clone()));
            (namespace.is_empty() || asked.namespace().is_none_or(|asked| asked == *namespace))
                && subjects.iter().any(applies)
                && rules.into_iter().flatten().flatten().any(|rule| rule::allows(rule, asked))
        })
    }
}

proptest! {
    #[test]
    fn the_index_decides_like_a_plain_walk(steps in prop::collection::vec(step(), 1..150)) {
        let (mut policy, mut oracle) = (Policy::default(), PlainWalk::default());
        for step in steps {
            match step {
                Step::Role((namespace, name), rules) => {
                    policy.set_role(namespace, name, rules.clone());
                    oracle.roles.insert((namespace, name.to_owned()), rules);
                }
                Step::Binding((namespace, name), binding) => {
                    let indexed = binding.clone().map(|(role, subjects)| {
                        Binding { namespace: namespace.into(), name: name.into(), role, subjects }
                    });
                    policy.set_binding(namespace, name, indexed);
                    oracle.bindings.insert((namespace, name), binding);
                }
                Step::Ask(identity, asked) => {
                    let expected = oracle.allows(&identity, &asked);
                    prop_assert_eq!(policy.allows(&identity, &asked), expected, "{:?} {:?}", identity, asked);
                    prop_assert_eq!(policy.allowed_by(&identity, &asked).is_some(), expected);
                }
            }
        }
    }
}
