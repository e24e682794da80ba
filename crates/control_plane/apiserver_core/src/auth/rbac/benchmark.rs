//! A synthetic cluster for `raftsman bench authorization`.

use std::time::{Duration, Instant};

use proto::rbac_v1::{PolicyRule, RoleRef, Subject};

use super::defaults;
use super::policy::{Binding, CLUSTER, Policy};
use crate::auth::{AUTHENTICATED, Attributes, Deed};
use crate::model::context::Identity;

const BINDINGS_PER_NAMESPACE: usize = 10;
const GROUPS_PER_CALLER: usize = 4;
const VERBS: [&str; 5] = ["get", "list", "watch", "create", "delete"];
const RESOURCES: [(&str, &str); 4] = [("batch", "jobs"), ("", "pods"), ("", "secrets"), ("", "configmaps")];

/// The default roles, and bindings of users and groups to them and to Roles with `resourceNames`. One in a hundred is cluster-wide.
pub struct Workload {
    policy: Policy,
    namespaces: Vec<String>,
    callers: Vec<Identity>,
}

/// One timed decision.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// Whether the request was allowed.
    pub allowed: bool,
    /// How long that took to decide.
    pub elapsed: Duration,
}

impl Workload {
    /// Indexes `bindings` bindings.
    pub fn new(bindings: usize) -> Self {
        let count = bindings.div_ceil(BINDINGS_PER_NAMESPACE).max(1);
        let namespaces: Vec<String> = (0..count).map(|number| format!("team-{number}")).collect();
        let mut policy = defaults::policy();
        let one = |text: &str| vec![text.to_owned()];
        let (verbs, api_groups, resources, resource_names) = (one("get"), one(""), one("secrets"), one("report"));
        let rule = PolicyRule { verbs, api_groups, resources, resource_names, ..PolicyRule::default() };
        namespaces.iter().for_each(|namespace| policy.set_role(namespace, "reader", Some(vec![rule.clone()])));
        let group = |number: usize| format!("group-{}", number % count);
        for number in 0..bindings {
            let (namespace, (kind, role)) = match number % 100 {
                99 => (CLUSTER, ("ClusterRole", "view")),
                _ => {
                    let roles = [("ClusterRole", "view"), ("ClusterRole", "edit"), ("Role", "reader")];
                    (namespaces[number / BINDINGS_PER_NAMESPACE].as_str(), roles[number % roles.len()])
                }
            };
            let subject = |kind: &str, name| Subject { kind: kind.to_owned(), name, ..Subject::default() };
            let binding = Binding {
                namespace: namespace.to_owned(),
                name: format!("binding-{number}"),
                role: RoleRef { kind: kind.to_owned(), name: role.to_owned(), ..RoleRef::default() },
                subjects: vec![subject("User", format!("user-{number}")), subject("Group", group(number))],
            };
            policy.set_binding(namespace, &binding.name.clone(), Some(binding));
        }
        let caller = |number: usize| Identity {
            name: format!("user-{number}"),
            groups: (0..GROUPS_PER_CALLER).map(|k| group(number * 7 + k)).chain([AUTHENTICATED.to_owned()]).collect(),
            ..Identity::default()
        };
        Workload { policy, callers: (0..bindings.max(1)).map(caller).collect(), namespaces }
    }

    /// Decides the request that `random` selects. Half are in the caller's own namespace.
    pub fn decide(&self, random: u64) -> Sample {
        let part = |shift: u32, bound: usize| usize::try_from((random >> shift) & 0xff_ffff).unwrap_or(0) % bound;
        let caller = part(0, self.callers.len());
        let own = caller / BINDINGS_PER_NAMESPACE;
        let namespace = &self.namespaces[if random >> 63 == 0 { own } else { part(20, self.namespaces.len()) }];
        let (verb, (group, resource)) = (VERBS[part(32, VERBS.len())], RESOURCES[part(40, RESOURCES.len())]);
        let name = Some(if matches!(verb, "get" | "delete") { "report" } else { "" });
        let deed = Deed { verb, group, resource, subresource: "", namespace: Some(namespace), name };
        let begun = Instant::now();
        let allowed = std::hint::black_box(self.policy.allows(&self.callers[caller], &Attributes::Resource(deed)));
        Sample { allowed, elapsed: begun.elapsed() }
    }
}
