//! ResourceQuota arithmetic: what objects use, and whether more fit. The messages are those of Kubernetes.
//!
//! The API server enforces quotas on the objects themselves. The Job controller reads `status.used`, to create only the Pods that
//! will be accepted.

pub(crate) mod scope;
mod usage;

use std::borrow::Borrow;
use std::collections::BTreeSet;

use proto::core_v1::{Container, PodSpec, ResourceQuota, ResourceQuotaSpec, ResourceQuotaStatus};

use crate::cause::{CauseType, Diagnosis};
use crate::meta::Object;
use crate::quantity::Quantity;
use crate::resources::{Amounts, parse_amounts};
pub use usage::{Totals, Usage, kind_of};

/// The limits that every container must state a value for. Otherwise it could use the resource without being charged.
const MUST_SPECIFY: [&str; 6] = ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];

/// Why a quota rejects an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("exceeded quota: {quota}, requested: {requested}, used: {used}, limited: {limited}")]
    Exceeded { quota: String, requested: String, used: String, limited: String },
    #[error("failed quota: {quota}: must specify {missing}")]
    Unspecified { quota: String, missing: String },
}

impl Rejection {
    pub fn diagnosis(&self) -> Diagnosis {
        let Rejection::Exceeded { quota, requested, limited, .. } = self else {
            return Diagnosis::new(self.to_string(), CauseType::QuotaUnspecified);
        };
        // Both are lists of `RESOURCE=AMOUNT`, in the same order.
        let amounts =
            |list: &str| Vec::from_iter(list.split(',').map(|it| Quantity::parse(it.split_once('=')?.1).ok()));
        let is_too_small = amounts(requested).into_iter().zip(amounts(limited)).any(|(wanted, limit)| wanted > limit);
        let why = Diagnosis::new(self.to_string(), CauseType::QuotaExceeded.named(quota));
        if is_too_small { why.with(CauseType::QuotaTooSmall) } else { why }
    }
}

fn amount(amounts: &Amounts, name: &str) -> Quantity {
    amounts.get(name).copied().unwrap_or(Quantity::ZERO)
}

/// Checks that `requested` fits on top of `used`.
///
/// # Errors
/// [`Rejection::Exceeded`], with each limit that it exceeds.
pub fn check(name: &str, quota: &ResourceQuotaSpec, used: &Amounts, requested: &Amounts) -> Result<(), Rejection> {
    let hard = parse_amounts(&quota.hard);
    let exceeds = |name: &&String| amount(used, name).plus(requested[*name]) > amount(&hard, name);
    let exceeded: Vec<&String> = requested.keys().filter(exceeds).collect();
    if exceeded.is_empty() {
        return Ok(());
    }
    let list = |amounts: &Amounts| {
        exceeded.iter().map(|name| format!("{name}={}", amount(amounts, name))).collect::<Vec<_>>().join(",")
    };
    Err(Rejection::Exceeded {
        quota: name.to_owned(),
        requested: list(requested),
        used: list(used),
        limited: list(&hard),
    })
}

/// Checks that a Pod in the quota's scopes states the CPU and memory that the quota limits.
///
/// # Errors
/// [`Rejection::Unspecified`], with the containers that do not.
pub fn check_specified(name: &str, quota: &ResourceQuotaSpec, spec: &PodSpec) -> Result<(), Rejection> {
    let is_specified = |container: &Container, name: &str| match name.strip_prefix("limits.") {
        // Agents do not enforce Pod-level limits, so only the container's own counts.
        Some(resource) => container.resources.iter().any(|own| own.limits.contains_key(resource)),
        None => {
            let resource = name.strip_prefix("requests.").unwrap_or(name);
            container.resources.iter().chain(&spec.resources).any(|own| own.requests.contains_key(resource))
        }
    };
    let mut missing = Vec::new();
    for name in MUST_SPECIFY.into_iter().filter(|name| quota.hard.contains_key(*name)) {
        let lacking = spec.containers.iter().chain(&spec.init_containers).filter(|own| !is_specified(own, name));
        let lacking: BTreeSet<&str> = lacking.map(|container| container.name.as_str()).collect();
        if !lacking.is_empty() {
            missing.push(format!("{name} for: {}", Vec::from_iter(lacking).join(",")));
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(Rejection::Unspecified { quota: name.to_owned(), missing: missing.join("; ") })
}

/// The status of a quota whose objects use `used`.
pub fn status(quota: &ResourceQuotaSpec, used: &Amounts) -> ResourceQuotaStatus {
    let used = quota.hard.keys().map(|name| (name.clone(), amount(used, name).into())).collect();
    ResourceQuotaStatus { hard: quota.hard.clone(), used }
}

/// What is left of the limit `name` according to the quota's status; `None` if the quota has no such limit.
pub fn free(quota: &ResourceQuota, name: &str) -> Option<Quantity> {
    let hard = Quantity::try_from(quota.spec.as_ref()?.hard.get(name)?).ok()?;
    let used = quota.status.as_ref().and_then(|status| Quantity::try_from(status.used.get(name)?).ok());
    Some(hard.minus(used.unwrap_or(Quantity::ZERO)))
}

/// Why not all of some Pods can be created.
#[derive(Clone, Debug, PartialEq)]
pub struct Shortage {
    /// How many can.
    pub fit: usize,
    /// How many cannot.
    pub missing: usize,
    /// What the API server would say of the first one that cannot.
    pub message: String,
    /// The quota whose limit is reached first.
    pub quota: Box<str>,
    /// That limit. Empty if the Pods are rejected whatever the usage is.
    pub resource: Box<str>,
    /// What one Pod uses of it.
    pub per_pod: Quantity,
}

impl Shortage {
    /// None of `pods` can be created until a quota or a limit range changes.
    pub fn of_invalid(pods: usize, message: String) -> Shortage {
        Shortage { fit: 0, missing: pods, message, quota: "".into(), resource: "".into(), per_pod: Quantity::ZERO }
    }
}

/// Checks that `pods` more Pods fit the quotas of a namespace, according to their status. `admitted` is the spec with the
/// defaults of the namespace's LimitRanges and its priority class.
///
/// # Errors
/// The tightest limit.
pub fn check_pods<Q: Borrow<ResourceQuota>>(quotas: &[Q], admitted: &PodSpec, pods: usize) -> Result<(), Shortage> {
    if quotas.is_empty() || pods == 0 {
        return Ok(());
    }
    let usage = Usage::of_pod(admitted, false);
    let mut tightest: Option<Shortage> = None;
    for quota in quotas {
        let quota: &ResourceQuota = quota.borrow();
        let Some(spec) = quota.spec.as_ref().filter(|spec| usage.is_in(spec)) else { continue };
        check_specified(quota.name(), spec, admitted).map_err(|error| Shortage::of_invalid(pods, error.to_string()))?;
        let each = usage.charged_to(spec);
        let fit = |name: &str| amount(&each, name).fits_in(free(quota, name).unwrap_or(Quantity::ZERO));
        let Some((fit, resource)) = each.keys().map(|name| (fit(name), name)).min() else { continue };
        let fit = usize::try_from(fit).unwrap_or(usize::MAX);
        if fit >= tightest.as_ref().map_or(pods, |other| other.fit) {
            continue;
        }
        // The message stays the same once the Pods that fit have been created.
        let mut used = quota.status.as_ref().map(|status| parse_amounts(&status.used)).unwrap_or_default();
        let fitting = each.iter().map(|(name, amount)| (name.clone(), amount.times(fit as i64))).collect();
        crate::resources::add_amounts(&mut used, &fitting);
        tightest = check(quota.name(), spec, &used, &each).err().map(|rejection| Shortage {
            fit,
            missing: pods - fit,
            message: rejection.to_string(),
            quota: quota.name().into(),
            resource: resource.as_str().into(),
            per_pod: each[resource],
        });
    }
    tightest.map_or(Ok(()), Err)
}

/// Part of every message of [`never_fit`] for more than one Pod that exceed a limit.
pub const REQUESTED_BY_GANG: &str = "requested by the whole gang";

/// Why the quotas would reject `pods` Pods that must start together even in an empty namespace.
pub fn never_fit<Q: Borrow<ResourceQuota>>(quotas: &[Q], admitted: &PodSpec, pods: usize) -> Option<String> {
    too_small(quotas, admitted, pods).map(|why| why.message)
}

/// [`never_fit`] with its causes.
pub fn too_small<Q: Borrow<ResourceQuota>>(quotas: &[Q], admitted: &PodSpec, pods: usize) -> Option<Diagnosis> {
    let (usage, times) = (Usage::of_pod(admitted, false), i64::try_from(pods).unwrap_or(i64::MAX));
    quotas.iter().map(Borrow::borrow).find_map(|quota: &ResourceQuota| {
        let (name, spec) = (quota.name(), quota.spec.as_ref().filter(|spec| usage.is_in(spec))?);
        let all = usage.charged_to(spec).into_iter().map(|(name, amount)| (name, amount.times(times))).collect();
        match check_specified(name, spec, admitted).and_then(|()| check(name, spec, &Amounts::new(), &all)).err()? {
            Rejection::Exceeded { requested, limited, .. } if pods > 1 => {
                let message = format!("exceeded quota: {name}, {REQUESTED_BY_GANG}: {requested}, limited: {limited}");
                Some(
                    Diagnosis::new(message, CauseType::QuotaExceeded.named(name)).with(CauseType::QuotaTooSmallForGang),
                )
            }
            rejection => Some(rejection.diagnosis()),
        }
    })
}

#[cfg(test)]
mod tests;
