//! The resource groups and fair sharing weights of ClusterQueues and Cohorts.

use std::collections::BTreeSet;

use proto::kueue_v1beta2::{FairSharing, FlavorQuotas, ResourceGroup, ResourceQuota};
use proto::resource;

use super::{is_within, validate_reference};
use crate::field::{Error, Errors, Omitted, Path};
use crate::names;
use crate::quantity::Quantity;
use crate::validate::complain;

const GROUPS_MAX: usize = 16;
/// Resources, and flavors, of one group.
const PER_GROUP_MAX: usize = 64;
/// Resources, and flavors, of all groups.
const TOTAL_MAX: usize = 256;
/// Resources times flavors of one group.
const COMBINATIONS_MAX: usize = 512;

/// What the owner of the quota may borrow from and lend to.
#[derive(Clone, Copy)]
pub(super) struct Parent {
    /// `cohort` or `parent`.
    pub noun: &'static str,
    pub is_set: bool,
}

pub(super) fn validate_groups(groups: &[ResourceGroup], parent: Parent, errors: &mut Errors) {
    let at = Path::new("spec.resourceGroups");
    if !is_within(groups.len(), GROUPS_MAX, &at, errors) || !validate_sizes(groups, &at, errors) {
        return;
    }
    let (mut resources, mut flavors) = (BTreeSet::new(), BTreeSet::new());
    for (index, group) in groups.iter().enumerate() {
        let at = at.index(index);
        let (covered_at, flavors_at) = (at.child("coveredResources"), at.child("flavors"));
        for (index, name) in group.covered_resources.iter().enumerate() {
            complain(names::label_key(name), name, &covered_at.index(index), errors);
            if !resources.insert(name) {
                errors.push(Error::duplicate(&covered_at.index(index), name));
            }
        }
        for (index, flavor) in group.flavors.iter().enumerate() {
            let at = flavors_at.index(index);
            validate_flavor(flavor, &group.covered_resources, parent, &at, errors);
            if !flavors.insert(&flavor.name) {
                errors.push(Error::duplicate(&at.child("name"), &flavor.name));
            }
        }
    }
}

/// Returns whether all lists are within their bounds.
fn validate_sizes(groups: &[ResourceGroup], at: &Path<'_>, errors: &mut Errors) -> bool {
    let before = errors.len();
    for (index, group) in groups.iter().enumerate() {
        let at = at.index(index);
        for (field, len) in [("coveredResources", group.covered_resources.len()), ("flavors", group.flavors.len())] {
            if len == 0 {
                errors.push(Error::required(&at.child(field), "must have at least one item"));
            }
            is_within(len, PER_GROUP_MAX, &at.child(field), errors);
        }
        let combinations: usize = group.flavors.iter().map(|flavor| flavor.resources.len()).sum();
        if combinations > COMBINATIONS_MAX {
            let detail =
                format!("must have at most {COMBINATIONS_MAX} flavor-resource combinations, got {combinations}");
            errors.push(Error::invalid(&at, Omitted, &detail));
        }
    }
    let flavors: usize = groups.iter().map(|group| group.flavors.len()).sum();
    let resources: usize = groups.iter().map(|group| group.covered_resources.len()).sum();
    for (what, total) in [("flavors", flavors), ("covered resources", resources)] {
        if total > TOTAL_MAX {
            errors.push(Error::invalid(at, Omitted, &format!("must have at most {TOTAL_MAX} {what}, got {total}")));
        }
    }
    errors.len() == before
}

fn validate_flavor(flavor: &FlavorQuotas, covered: &[String], parent: Parent, at: &Path<'_>, errors: &mut Errors) {
    validate_reference(&flavor.name, &at.child("name"), errors);
    let at = at.child("resources");
    if flavor.resources.len() != covered.len() {
        let detail = "flavors must have the same number of resources as the coveredResources";
        errors.push(Error::invalid(&at, Omitted, detail));
    }
    for (index, (quota, name)) in flavor.resources.iter().zip(covered).enumerate() {
        let at = at.index(index);
        if quota.name != *name {
            errors.push(Error::invalid(&at.child("name"), &quota.name, "must match the name in coveredResources"));
        }
        validate_quota(quota, parent, &at, errors);
    }
}

fn validate_quota(quota: &ResourceQuota, parent: Parent, at: &Path<'_>, errors: &mut Errors) {
    if quota.nominal_quota.is_none() {
        errors.push(Error::required(&at.child("nominalQuota"), ""));
    }
    let nominal = amount(quota.nominal_quota.as_ref(), &at.child("nominalQuota"), errors);
    for (field, limit) in [("borrowingLimit", &quota.borrowing_limit), ("lendingLimit", &quota.lending_limit)] {
        let at = at.child(field);
        let Some(limit) = amount(limit.as_ref(), &at, errors) else { continue };
        if !parent.is_set {
            errors.push(Error::invalid(&at, limit.to_string(), &format!("must be nil when {} is empty", parent.noun)));
        } else if field == "lendingLimit" && nominal.is_some_and(|nominal| limit > nominal) {
            errors.push(Error::invalid(&at, limit.to_string(), "must be less than or equal to the nominalQuota"));
        }
    }
}

/// Reads a quantity that must not be negative. Unreadable ones were rejected when they were decoded.
fn amount(quantity: Option<&resource::Quantity>, at: &Path<'_>, errors: &mut Errors) -> Option<Quantity> {
    let amount = Quantity::try_from(quantity?).ok()?;
    if amount.signum() < 0 {
        errors.push(Error::invalid(at, amount.to_string(), "must be greater than or equal to 0"));
    }
    Some(amount)
}

pub(super) fn default_weight(sharing: &mut Option<FairSharing>) {
    if let Some(sharing) = sharing {
        sharing.weight.get_or_insert_with(|| resource::Quantity { string: "1".to_owned() });
    }
}

pub(super) fn validate_weight(sharing: Option<&FairSharing>, errors: &mut Errors) {
    amount(sharing.and_then(|sharing| sharing.weight.as_ref()), &Path::new("spec.fairSharing.weight"), errors);
}
