//! When and where a Pod may be placed: scheduling gates, tolerations, and how evenly Pods are spread.

use std::collections::BTreeSet;

use proto::core_v1::{PodSchedulingGate, Toleration, TopologySpreadConstraint};

use super::affinity::label_keys;
use super::complain;
use super::meta::label_selector;
use crate::field::{Error, Errors, Path};
use crate::names;

/// Gates that hold a Pod back from scheduling.
pub(super) fn gates(gates: &[PodSchedulingGate], at: &Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (i, gate) in gates.iter().enumerate() {
        let at = at.index(i);
        complain(names::label_key(&gate.name), &gate.name, &at, errors);
        if !seen.insert(&gate.name) {
            errors.push(Error::duplicate(&at, &gate.name));
        }
    }
}

/// Tolerations of taints.
pub(crate) fn tolerations(all: &[Toleration], at: &Path<'_>, errors: &mut Errors) {
    for (i, toleration) in all.iter().enumerate() {
        let at = at.index(i);
        let (operator, effect) = (at.child("operator"), at.child("effect"));
        if toleration.key.is_empty() {
            if toleration.operator != "Exists" {
                let detail =
                    "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
                errors.push(Error::invalid(&operator, toleration.operator.as_str(), detail));
            }
        } else {
            complain(names::label_key(&toleration.key), &toleration.key, &at.child("key"), errors);
        }
        if toleration.toleration_seconds.is_some() && toleration.effect != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.push(Error::invalid(&effect, toleration.effect.as_str(), detail));
        }
        match toleration.operator.as_str() {
            "Equal" | "" => {
                let problems = names::label_value(&toleration.value);
                if !problems.is_empty() {
                    errors.push(Error::invalid(&operator, &toleration.value, &problems.join(";")));
                }
            }
            "Exists" if !toleration.value.is_empty() => {
                let detail = "value must be empty when `operator` is 'Exists'";
                errors.push(Error::invalid(&operator, toleration.value.as_str(), detail));
            }
            "Exists" => {}
            other @ ("Lt" | "Gt") => {
                errors.push(Error::not_supported(&operator, other, &["Equal", "Exists", "Lt", "Gt"]));
            }
            other => errors.push(Error::not_supported(&operator, other, &["Equal", "Exists"])),
        }
        let effects = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
        if !toleration.effect.is_empty() && !effects.contains(&toleration.effect.as_str()) {
            errors.push(Error::not_supported(&effect, toleration.effect.as_str(), &effects));
        }
    }
}

const DO_NOT_SCHEDULE: &str = "DoNotSchedule";

/// How evenly Pods are spread.
pub(super) fn spread(all: &[TopologySpreadConstraint], at: &Path<'_>, errors: &mut Errors) {
    for (i, constraint) in all.iter().enumerate() {
        let at = at.index(i);
        let (key, action) = (constraint.topology_key.as_str(), constraint.when_unsatisfiable.as_str());
        positive(constraint.max_skew, &at.child("maxSkew"), errors);
        if key.is_empty() {
            errors.push(Error::required(&at.child("topologyKey"), "can not be empty"));
        }
        let actions = [DO_NOT_SCHEDULE, "ScheduleAnyway"];
        if !actions.contains(&action) {
            errors.push(Error::not_supported(&at.child("whenUnsatisfiable"), action, &actions));
        }
        if all[i + 1..].iter().any(|other| (&*other.topology_key, &*other.when_unsatisfiable) == (key, action)) {
            let pair = format!("{{{key}, {action}}}");
            errors.push(Error::duplicate(&at.child("{topologyKey, whenUnsatisfiable}"), &pair));
        }
        if let Some(domains) = constraint.min_domains {
            let at = at.child("minDomains");
            positive(domains, &at, errors);
            if action != DO_NOT_SCHEDULE {
                let detail = format!("can only use minDomains if whenUnsatisfiable={DO_NOT_SCHEDULE}, not {action}");
                errors.push(Error::invalid(&at, domains, &detail));
            }
        }
        let policies = [
            (&constraint.node_affinity_policy, "nodeAffinityPolicy"),
            (&constraint.node_taints_policy, "nodeTaintsPolicy"),
        ];
        for (policy, name) in policies {
            if let Some(policy) = policy.as_deref().filter(|policy| !["Honor", "Ignore"].contains(policy)) {
                errors.push(Error::not_supported(&at.child(name), policy, &["Honor", "Ignore"]));
            }
        }
        let selector = constraint.label_selector.as_ref();
        label_keys(&constraint.match_label_keys, &[], selector, &at, errors);
        if let Some(selector) = selector {
            label_selector(selector, &at.child("labelSelector"), errors);
        }
    }
}

fn positive(number: i32, at: &Path<'_>, errors: &mut Errors) {
    if number <= 0 {
        errors.push(Error::invalid(at, number, "must be greater than zero"));
    }
}
