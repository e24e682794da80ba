//! A queue's effective quotas, in one array, so that testing a workload needs no lookups by name.

use std::collections::{BTreeMap, BTreeSet};

use api::queue::{CAPACITY_FLAVOR, PODS};

use crate::amount::{self, Amounts, Name, Slot};
use crate::spec::{GroupSpec, Limits, QueueSpec};

/// Larger than any sum of quotas, and small enough for arithmetic.
pub(crate) const UNLIMITED: i128 = i128::MAX / 4;

/// A queue's quota in one slot.
///
/// ```text
///  0 ...... guaranteed ...... nominal ...... ceiling
///  | not lent |  lent to the pool |  borrowed  |        usage above `guaranteed` is drawn from the pool
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Quota {
    pub limits: Limits,
    pub guaranteed: i128,
    pub ceiling: i128,
}

impl Quota {
    fn new(limits: Limits, lends: bool) -> Quota {
        let lent = if lends { limits.lending.unwrap_or(limits.nominal).min(limits.nominal) } else { 0 };
        let ceiling = limits.borrowing.map_or(UNLIMITED, |limit| limits.nominal + limit);
        Quota { limits, guaranteed: limits.nominal - lent, ceiling }
    }

    /// The part of `used` that comes from the pool.
    pub fn drawn(&self, used: i128) -> i128 {
        (used - self.guaranteed).max(0)
    }

    /// What the queue can add to `used`.
    pub fn available(&self, used: i128, pool_free: i128) -> i128 {
        ((self.guaranteed - used).max(0) + pool_free.max(0)).min(self.ceiling - used).max(0)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub resources: Vec<Name>,
    /// Each flavor, as the index of its first resource in [`Layout::quotas`].
    pub flavors: Vec<usize>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    pub groups: Vec<Group>,
    pub quotas: Vec<(Slot, Quota)>,
    /// The resources that its cohort or any member lists. Empty unless a member has quota for a part of the nodes.
    pub cohort_resources: BTreeSet<Name>,
    index: BTreeMap<Slot, usize>,
}

impl Layout {
    /// Adds the `shared` resources that the queue does not list, with a nominal quota of 0. Otherwise they would be unlimited.
    pub fn new(spec: &QueueSpec, shared: &[GroupSpec], lends: bool) -> Layout {
        let mut layout = Layout::default();
        spec.groups.iter().for_each(|group| layout.push(group, lends));
        for group in shared {
            let is_added = |name: &&Name| {
                layout.group_of(name).is_none() && (amount::is_computed(name) || spec.unlisted.allows(name))
            };
            let resources: Vec<Name> = group.resources.iter().filter(is_added).cloned().collect();
            let limits = vec![Limits::default(); resources.len()];
            let flavors = group.flavors.iter().map(|(name, _)| (name.clone(), limits.clone())).collect();
            layout.push(&GroupSpec { resources, flavors }, lends);
        }
        layout
    }

    fn push(&mut self, group: &GroupSpec, lends: bool) {
        if group.resources.is_empty() || group.flavors.is_empty() {
            return;
        }
        let mut flavors = Vec::new();
        for (flavor, limits) in &group.flavors {
            flavors.push(self.quotas.len());
            for (resource, limits) in group.resources.iter().zip(limits) {
                let slot = Slot { flavor: flavor.clone(), resource: resource.clone() };
                self.index.insert(slot.clone(), self.quotas.len());
                self.quotas.push((slot, Quota::new(*limits, lends)));
            }
        }
        self.groups.push(Group { resources: group.resources.clone(), flavors });
    }

    /// The group that covers a resource, and the resource's position in it.
    pub fn group_of(&self, resource: &str) -> Option<(usize, usize)> {
        let position = |group: &Group| group.resources.iter().position(|name| &**name == resource);
        self.groups.iter().enumerate().find_map(|(index, group)| Some((index, position(group)?)))
    }

    /// The slot that a workload with these flavors is charged for a resource. Since its admission, the queue may have begun to
    /// list the resource, or its cohort may have gained or lost its quota.
    pub fn charged_slot(&self, resource: &str, flavors: &BTreeMap<String, String>) -> Option<Slot> {
        let first =
            self.group_of(resource).map(|(group, offset)| &self.quotas[self.groups[group].flavors[0] + offset].0);
        let applies =
            |it: &&String| first.is_none_or(|slot| (&*slot.flavor == CAPACITY_FLAVOR) == (*it == CAPACITY_FLAVOR));
        let granted = flavors.get(resource).filter(applies);
        granted
            .map(|flavor| Slot { flavor: flavor.as_str().into(), resource: resource.into() })
            .or_else(|| first.cloned())
    }

    /// Zero for a slot that the queue does not have.
    pub fn quota(&self, slot: &Slot) -> Quota {
        self.index.get(slot).map_or_else(Quota::default, |index| self.quotas[*index].1)
    }
}

/// The distinct groups among `groups`, each with all the flavors that any of them has for those resources.
pub(crate) fn merge<'a>(groups: impl Iterator<Item = &'a GroupSpec>) -> Vec<GroupSpec> {
    let mut merged: Vec<GroupSpec> = Vec::new();
    for group in groups {
        let Some(same) = merged.iter_mut().find(|known| known.resources == group.resources) else {
            merged.push(group.clone());
            continue;
        };
        for flavor in &group.flavors {
            if same.flavors.iter().all(|(name, _)| *name != flavor.0) {
                same.flavors.push(flavor.clone());
            }
        }
    }
    merged
}

/// The cluster's capacity as quota. It limits Jobs also while no node is ready.
pub(crate) fn capacity_group(capacity: &Amounts) -> GroupSpec {
    let mut capacity = capacity.clone();
    for resource in ["cpu", "memory", PODS] {
        capacity.entry(resource.to_owned()).or_default();
    }
    let limits = capacity.values().map(|amount| Limits { nominal: *amount, ..Default::default() }).collect();
    let resources = capacity.into_keys().map(Name::from).collect();
    GroupSpec { resources, flavors: vec![(CAPACITY_FLAVOR.into(), limits)] }
}
