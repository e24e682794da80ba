//! Rules compiled to bits: for each known resource, one bit per known verb.
//!
//! A lookup costs the same however many rules were merged. What the bits cannot tell (other verbs and resources, URLs, and
//! particular names) is left to the rules themselves.

use std::collections::HashMap;
use std::sync::LazyLock;

use api::kind;
use proto::rbac_v1::PolicyRule;

use super::rule::{ALL, has, has_resource};
use crate::auth::{Deed, OWN_GROUP};

const VERBS: [&str; 12] = [
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
    "impersonate",
    "bind",
    "escalate",
    ALL,
];

/// API group, resource and subresource.
type Resource<'a> = (&'a str, &'a str, &'a str);

/// Resources that are asked about often, but are not stored.
const UNSTORED: [Resource<'static>; 5] = [
    (ALL, ALL, ""),
    ("", "users", ""),
    ("", "groups", ""),
    (OWN_GROUP, "commits", ""),
    ("authorization.k8s.io", "selfsubjectaccessreviews", ""),
];

/// Each known resource, and its place in a [`Grant`].
static RESOURCES: LazyLock<HashMap<Resource<'static>, usize>> = LazyLock::new(|| {
    let stored = kind::ALL.iter().copied().chain([&kind::EVENT_V1]).flat_map(|info| {
        let subresources = info.subresources.iter().map(|subresource| subresource.name);
        subresources.chain(info.status.then_some("status")).chain([""]).map(|name| (info.group, info.resource, name))
    });
    stored.chain(UNSTORED).zip(0..).collect()
});

/// The position of a known verb on a known resource.
#[derive(Clone, Copy)]
pub(super) struct Bit {
    resource: usize,
    verb: u16,
}

impl Bit {
    pub fn of(deed: &Deed<'_>) -> Option<Bit> {
        let resources: &HashMap<Resource<'_>, usize> = &RESOURCES;
        let verb = 1 << VERBS.iter().position(|verb| *verb == deed.verb)?;
        Some(Bit { resource: *resources.get(&(deed.group, deed.resource, deed.subresource))?, verb })
    }
}

/// For which objects a verb is granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Names {
    All,
    /// Only those that some rule lists in `resourceNames`.
    Listed,
    None,
}

#[derive(Clone, Copy, Default)]
struct Verbs {
    all_names: u16,
    listed_names: u16,
}

/// What some rules allow together.
pub(super) struct Grant(Box<[Verbs]>);

impl Grant {
    fn empty() -> Self {
        Grant(vec![Verbs::default(); RESOURCES.len()].into())
    }

    pub fn compile(rules: &[PolicyRule]) -> Self {
        let mut grant = Grant::empty();
        for rule in rules {
            let granted = VERBS.iter().enumerate().filter(|(_, verb)| has(&rule.verbs, verb));
            let bits = granted.fold(0, |bits, (position, _)| bits | (1 << position));
            for ((group, resource, subresource), index) in RESOURCES.iter() {
                if has(&rule.api_groups, group) && has_resource(&rule.resources, resource, subresource) {
                    let Verbs { all_names, listed_names } = &mut grant.0[*index];
                    *if rule.resource_names.is_empty() { all_names } else { listed_names } |= bits;
                }
            }
        }
        grant
    }

    pub fn union<'a>(grants: impl Iterator<Item = &'a Grant>) -> Self {
        let mut union = Grant::empty();
        for grant in grants {
            for (sum, verbs) in union.0.iter_mut().zip(&grant.0) {
                sum.all_names |= verbs.all_names;
                sum.listed_names |= verbs.listed_names;
            }
        }
        union
    }

    pub fn names(&self, bit: Bit) -> Names {
        let verbs = self.0[bit.resource];
        if verbs.all_names & bit.verb != 0 {
            Names::All
        } else if verbs.listed_names & bit.verb != 0 {
            Names::Listed
        } else {
            Names::None
        }
    }
}
