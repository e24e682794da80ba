//! ResourceQuotas. What objects use of them is in [`crate::quota`].

use std::collections::{BTreeMap, BTreeSet};

use proto::core_v1::{
    ResourceQuota, ResourceQuotaList, ResourceQuotaSpec, ResourceQuotaStatus, ScopedResourceSelectorRequirement,
};
use proto::resource;
use serde_json::{Value, json};

use crate::columns::{AGE, NAME, age, column, name};
use crate::field::{Error, Errors, Omitted, Path};
use crate::kind::{DeleteResponse, Kind, KindInfo};
use crate::meta::Object;
use crate::quota::scope::{
    ATTRIBUTES_CLASS, BEST_EFFORT, CROSS_NAMESPACE, NOT_BEST_EFFORT, NOT_TERMINATING, PRIORITY_CLASS, TERMINATING,
};
use crate::resources::parse_amounts;
use crate::time::Instant;
use crate::validate::IMMUTABLE;
use crate::validate::resources::{COUNTS, is_native, is_standard_for_quota, resource_name};
use crate::{quota, unsupported_kinds};

/// The scopes that an object is in or not, without a value.
const PLAIN_SCOPES: [&str; 5] = [TERMINATING, NOT_TERMINATING, BEST_EFFORT, NOT_BEST_EFFORT, CROSS_NAMESPACE];

impl Kind for ResourceQuota {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "ResourceQuota",
        resource: "resourcequotas",
        short_names: &["quota"],
        status: true,
        columns: &[
            NAME,
            column("Request", "string", "Usage and limit of requests and object counts."),
            column("Limit", "string", "Usage and limit of container limits."),
            AGE,
        ],
        delete_response: DeleteResponse::Stored,
        ..KindInfo::CORE
    };
    type List = ResourceQuotaList;

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        self.status = Some(ResourceQuotaStatus::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status = old.status.clone();
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        let Some(spec) = &self.spec else { return };
        validate_amounts(&spec.hard, &Path::new("spec.hard"), errors);
        validate_scopes(spec, errors);
        let rules = spec.scope_selector.iter().flat_map(|selector| &selector.match_expressions);
        rules.clone().for_each(|rule| validate_rule(rule, spec, errors));
        for _ in conflicts(&rules.map(|rule| rule.scope_name.as_str()).collect()) {
            errors.push(Error::invalid(
                &Path::new("spec.scopeSelector.matchExpressions"),
                Omitted,
                "conflicting scopes",
            ));
        }
        if old.and_then(|old| old.spec.as_ref()).is_some_and(|old| scopes(old) != scopes(spec)) {
            errors.push(Error::invalid(&Path::new("spec.scopes"), &spec.scopes, IMMUTABLE));
        }
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec = old.spec.clone();
    }

    fn validate_status(&self, _old: &Self, errors: &mut Errors) {
        if let Some(status) = &self.status {
            validate_amounts(&status.hard, &Path::new("status.hard"), errors);
            validate_amounts(&status.used, &Path::new("status.used"), errors);
        }
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let Some(spec) = self.spec.as_ref().filter(|_| old.is_none_or(|old| old.spec != self.spec)) else {
            return Vec::new();
        };
        let (hard, mut warnings) = (parse_amounts(&spec.hard), Vec::new());
        for resource in ["cpu", "memory", "ephemeral-storage"] {
            let request = hard.get_key_value(&format!("requests.{resource}")).or_else(|| hard.get_key_value(resource));
            if let (Some((name, request)), Some(limit)) = (request, hard.get(&format!("limits.{resource}")))
                && request > limit
            {
                warnings
                    .push(format!("ResourceQuota {name} ({request}) should be less than limits.{resource} ({limit})"));
            }
        }
        warnings.extend(hard.keys().filter(|name| is_probably_misspelled(name)).map(|name| {
            format!(
                "spec.hard[{name}]: limits nothing; count objects as in count/jobs.batch, and devices as in \
                 requests.nvidia.com/gpu"
            )
        }));
        warnings
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let status = self.status.clone().unwrap_or_default();
        let cell = |of_limits: bool| {
            let hard = status.hard.iter().filter(|(name, _)| name.starts_with("limits.") == of_limits);
            let used = |name: &str| status.used.get(name).map_or("0", |used| used.string.as_str());
            json!(
                hard.map(|(name, hard)| format!("{name}: {}/{}", used(name), hard.string))
                    .collect::<Vec<_>>()
                    .join(", ")
            )
        };
        vec![name(self.meta()), cell(false), cell(true), age(self.meta(), now)]
    }
}

/// No object uses this limit, and it does not count a kind that is known to have no objects.
fn is_probably_misspelled(name: &str) -> bool {
    let counted = name.strip_prefix("count/").unwrap_or(name);
    name != crate::files::QUOTA
        && quota::kind_of(name).is_none()
        && unsupported_kinds::ALL.iter().all(|kind| kind.info.group_resource() != counted)
}

fn validate_amounts(list: &BTreeMap<String, resource::Quantity>, at: &Path<'_>, errors: &mut Errors) {
    for (name, amount) in parse_amounts(list) {
        let at = at.key(&name);
        resource_name(&name, &at, errors);
        if !name.contains('/') && !is_standard_for_quota(&name) {
            errors.push(Error::invalid(&at, &name, "must be a standard resource for quota"));
        }
        if amount.signum() < 0 {
            errors.push(Error::invalid(&at, amount.to_string(), "must be greater than or equal to 0"));
        }
        let is_count = COUNTS.contains(&name.as_str()) || (!is_native(&name) && !name.starts_with("requests."));
        if is_count && !amount.is_whole() {
            errors.push(Error::invalid(&at, amount.to_string(), "must be an integer"));
        }
    }
}

fn scopes(spec: &ResourceQuotaSpec) -> BTreeSet<&str> {
    spec.scopes.iter().map(String::as_str).collect()
}

fn is_known(scope: &str) -> bool {
    PLAIN_SCOPES.contains(&scope) || [PRIORITY_CLASS, ATTRIBUTES_CLASS].contains(&scope)
}

/// The standard limits of the quota that cannot be restricted to this scope.
fn unsuited<'a>(scope: &'a str, spec: &'a ResourceQuotaSpec) -> impl Iterator<Item = &'a String> {
    let suited: &[&str] = match scope {
        BEST_EFFORT => &["pods"],
        ATTRIBUTES_CLASS => &["persistentvolumeclaims", "requests.storage"],
        _ => &["pods", "cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"],
    };
    spec.hard
        .keys()
        .filter(move |name| is_known(scope) && is_standard_for_quota(name) && !suited.contains(&name.as_str()))
}

/// The pairs of scopes that exclude each other.
fn conflicts(scopes: &BTreeSet<&str>) -> Vec<[&'static str; 2]> {
    let pairs = [[BEST_EFFORT, NOT_BEST_EFFORT], [TERMINATING, NOT_TERMINATING]];
    pairs.into_iter().filter(|pair| pair.iter().all(|scope| scopes.contains(scope))).collect()
}

fn validate_scopes(spec: &ResourceQuotaSpec, errors: &mut Errors) {
    let mut reject = |detail: &str| errors.push(Error::invalid(&Path::new("spec.scopes"), &spec.scopes, detail));
    for scope in scopes(spec) {
        if !is_known(scope) {
            reject("unsupported scope");
        }
        unsuited(scope, spec).for_each(|_| reject("unsupported scope applied to resource"));
    }
    conflicts(&scopes(spec)).iter().for_each(|_| reject("conflicting scopes"));
}

fn validate_rule(rule: &ScopedResourceSelectorRequirement, spec: &ResourceQuotaSpec, errors: &mut Errors) {
    let at = Path::new("spec.scopeSelector.matchExpressions");
    let (scope, operator) = (rule.scope_name.as_str(), rule.operator.as_str());
    if !is_known(scope) {
        errors.push(Error::invalid(&at.child("scopeName"), scope, "unsupported scope"));
    }
    errors.extend(unsuited(scope, spec).map(|_| Error::invalid(&at, Omitted, "unsupported scope applied to resource")));
    if PLAIN_SCOPES.contains(&scope) && operator != "Exists" {
        let detail = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, \
                      ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or \
                      ResourceQuotaScopeCrossNamespacePodAffinity";
        errors.push(Error::invalid(&at.child("operator"), operator, detail));
    }
    match operator {
        "In" | "NotIn" if rule.values.is_empty() => {
            let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
            errors.push(Error::required(&at.child("values"), detail));
        }
        "Exists" | "DoesNotExist" if !rule.values.is_empty() => {
            let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
            errors.push(Error::invalid(&at.child("values"), &rule.values, detail));
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        _ => errors.push(Error::invalid(&at.child("operator"), operator, "not a valid selector operator")),
    }
}
