//! What containers and Pods ask for: limits and requests.

use std::collections::BTreeMap;

use proto::core_v1::{PodSpec, ResourceRequirements};
use proto::resource;

use super::complain;
use crate::field::{Error, Errors, Path};
use crate::names;
use crate::quantity::Quantity;

type Quantities = BTreeMap<String, resource::Quantity>;

/// Whose limits and requests these are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Of {
    Container,
    Pod,
}

/// Limits and requests of a container: known names, no negative amounts, no request above its limit.
pub(super) fn of_container(asked: &ResourceRequirements, at: &Path<'_>, errors: &mut Errors) {
    requirements(asked, Of::Container, at, errors);
}

/// What a Pod needs beside what its containers ask for.
pub(super) fn overhead(overhead: &Quantities, at: &Path<'_>, errors: &mut Errors) {
    let asked = ResourceRequirements { limits: overhead.clone(), ..Default::default() };
    requirements(&asked, Of::Container, at, errors);
}

/// Limits and requests of a Pod as a whole, which hold those of its containers.
pub(super) fn of_pod(spec: &PodSpec, at: &Path<'_>, errors: &mut Errors) {
    let Some(asked) = &spec.resources else { return };
    requirements(asked, Of::Pod, at, errors);
    let own = amounts(&asked.requests);
    for (name, sum) in crate::resources::requests_of_containers(spec) {
        if let Some(request) = own.get(name.as_str()).filter(|request| sum > **request) {
            let detail = format!("must be greater than or equal to aggregate container requests of {sum}");
            errors.push(Error::invalid(&at.child("requests").key(&name), request.to_string(), &detail));
        }
    }
}

fn requirements(asked: &ResourceRequirements, of: Of, at: &Path<'_>, errors: &mut Errors) {
    let (limits_at, requests_at) = (at.child("limits"), at.child("requests"));
    let (limits, requests) = (amounts(&asked.limits), amounts(&asked.requests));
    for (name, limit) in &limits {
        amount(name, *limit, of, &limits_at.key(name), errors);
    }
    for (name, request) in &requests {
        amount(name, *request, of, &requests_at.key(name), errors);
        // Of CPU, memory and disk more may be limited than is requested. Devices and huge pages are given or not.
        let divisible = is_native(name) && !is_huge_page(name);
        match limits.get(name) {
            Some(limit) if request > limit || (!divisible && request != limit) => {
                let rule = if divisible { "less than or equal to" } else { "equal to" };
                let detail = format!("must be {rule} {name} limit of {limit}");
                errors.push(Error::invalid(&requests_at, request.to_string(), &detail));
            }
            None if !divisible => {
                errors.push(Error::required(&limits_at, "Limit must be set for non overcommitable resources"));
            }
            _ => {}
        }
    }
}

/// Unreadable amounts are refused when they are decoded.
fn amounts(all: &Quantities) -> BTreeMap<&str, Quantity> {
    let parse = |amount: &resource::Quantity| Quantity::parse(&amount.string).ok();
    all.iter().filter_map(|(name, amount)| Some((name.as_str(), parse(amount)?))).collect()
}

pub(crate) fn is_huge_page(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// Names without a domain, or of Kubernetes' own.
pub(crate) fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// The names without a domain that quotas know, apart from huge pages and [`COUNTS`].
const QUOTA_AMOUNTS: [&str; 10] = [
    "cpu",
    "memory",
    "ephemeral-storage",
    "requests.cpu",
    "requests.memory",
    "requests.ephemeral-storage",
    "requests.storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
];

/// The names without a domain that count objects.
pub(crate) const COUNTS: [&str; 9] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

/// Whether quotas know this name although it has no domain.
pub(crate) fn is_standard_for_quota(name: &str) -> bool {
    let is_huge_page = is_huge_page(name.strip_prefix("requests.").unwrap_or(name));
    QUOTA_AMOUNTS.contains(&name) || COUNTS.contains(&name) || is_huge_page
}

/// Whether a container can request this name although it has no domain.
pub(crate) fn is_standard_for_containers(name: &str) -> bool {
    matches!(name, "cpu" | "memory" | "ephemeral-storage") || is_huge_page(name)
}

/// A resource name in a quota or limit range: a standard one, or one with a domain.
pub(crate) fn resource_name(name: &str, at: &Path<'_>, errors: &mut Errors) {
    let problems = names::label_key(name);
    if !problems.is_empty() {
        complain(problems, name, at, errors);
    } else if !name.contains('/') && name != "storage" && !is_standard_for_quota(name) {
        errors.push(Error::invalid(at, name, "must be a standard resource type or fully qualified"));
    }
}

fn amount(name: &str, amount: Quantity, of: Of, at: &Path<'_>, errors: &mut Errors) {
    let standard = is_standard_for_containers(name);
    let problems = names::label_key(name);
    if !problems.is_empty() {
        complain(problems, name, at, errors);
    } else if !name.contains('/') && !standard {
        errors.push(Error::invalid(at, name, "must be a standard resource for containers"));
    } else if name == crate::queue::JOBS {
        errors.push(Error::invalid(at, name, "is counted by queues, and may not be requested"));
    } else if of == Of::Pod && (!standard || name == "ephemeral-storage") {
        errors.push(Error::not_supported(at, name, &["cpu", "hugepages-", "memory"]));
    }
    if amount.signum() < 0 {
        errors.push(Error::invalid(at, amount.to_string(), "must be greater than or equal to 0"));
    }
    if !is_native(name) && !amount.is_whole() {
        errors.push(Error::invalid(at, amount.to_string(), "must be an integer"));
    }
}
