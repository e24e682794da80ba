//! Which nodes a Pod wants, and which other Pods it wants near itself or far away.

use std::collections::BTreeSet;

use proto::core_v1::{
    Affinity, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodAffinityTerm,
    WeightedPodAffinityTerm,
};
use proto::meta_v1::LabelSelector;

use super::complain;
use super::meta::label_selector;
use crate::field::{Error, Errors, Path};
use crate::names;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(super) fn affinity(affinity: &Affinity, at: &Path<'_>, errors: &mut Errors) {
    if let Some(nodes) = &affinity.node_affinity {
        node_affinity(nodes, &at.child("nodeAffinity"), errors);
    }
    if let Some(near) = &affinity.pod_affinity {
        let preferred = &near.preferred_during_scheduling_ignored_during_execution;
        let required = &near.required_during_scheduling_ignored_during_execution;
        pod_affinity(required, preferred, &at.child("podAffinity"), errors);
    }
    if let Some(far) = &affinity.pod_anti_affinity {
        let preferred = &far.preferred_during_scheduling_ignored_during_execution;
        let required = &far.required_during_scheduling_ignored_during_execution;
        pod_affinity(required, preferred, &at.child("podAntiAffinity"), errors);
    }
}

fn weight(weight: i32, at: &Path<'_>, errors: &mut Errors) {
    if !(1..=100).contains(&weight) {
        errors.push(Error::invalid(&at.child("weight"), weight, "must be in the range 1-100"));
    }
}

pub(crate) fn node_selector(selector: &NodeSelector, at: &Path<'_>, errors: &mut Errors) {
    let terms = at.child("nodeSelectorTerms");
    if selector.node_selector_terms.is_empty() {
        errors.push(Error::required(&terms, "must have at least one node selector term"));
    }
    for (i, term) in selector.node_selector_terms.iter().enumerate() {
        node_term(term, &terms.index(i), errors);
    }
}

fn node_affinity(node: &NodeAffinity, at: &Path<'_>, errors: &mut Errors) {
    if let Some(selector) = &node.required_during_scheduling_ignored_during_execution {
        node_selector(selector, &at.child(REQUIRED), errors);
    }
    let preferred = at.child(PREFERRED);
    for (i, term) in node.preferred_during_scheduling_ignored_during_execution.iter().enumerate() {
        let at = preferred.index(i);
        weight(term.weight, &at, errors);
        node_term(&term.preference.clone().unwrap_or_default(), &at.child("preference"), errors);
    }
}

fn node_term(term: &NodeSelectorTerm, at: &Path<'_>, errors: &mut Errors) {
    let expressions = at.child("matchExpressions");
    for (i, requirement) in term.match_expressions.iter().enumerate() {
        node_requirement(requirement, &expressions.index(i), errors);
    }
    let fields = at.child("matchFields");
    for (i, requirement) in term.match_fields.iter().enumerate() {
        let at = fields.index(i);
        match requirement.operator.as_str() {
            "In" | "NotIn" if requirement.values.len() != 1 => {
                let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
                errors.push(Error::required(&at.child("values"), detail));
            }
            "In" | "NotIn" => {}
            other => errors.push(Error::invalid(&at.child("operator"), other, "not a valid selector operator")),
        }
        if requirement.key != "metadata.name" {
            errors.push(Error::invalid(&at.child("key"), &requirement.key, "not a valid field selector key"));
        }
    }
}

fn node_requirement(requirement: &NodeSelectorRequirement, at: &Path<'_>, errors: &mut Errors) {
    let values = at.child("values");
    match (requirement.operator.as_str(), requirement.values.len()) {
        ("In" | "NotIn", 0) => {
            errors.push(Error::required(&values, "must be specified when `operator` is 'In' or 'NotIn'"));
        }
        ("Exists" | "DoesNotExist", 1..) => {
            let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.push(Error::forbidden(&values, detail));
        }
        ("Gt" | "Lt", count) if count != 1 => {
            let detail = "must be specified single value when `operator` is 'Lt' or 'Gt'";
            errors.push(Error::required(&values, detail));
        }
        ("In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt", _) => {}
        (other, _) => errors.push(Error::invalid(&at.child("operator"), other, "not a valid selector operator")),
    }
    complain(names::label_key(&requirement.key), &requirement.key, &at.child("key"), errors);
    for (i, value) in requirement.values.iter().enumerate() {
        complain(names::label_value(value), value, &values.index(i), errors);
    }
}

/// What is said of other Pods is said in the same words whether they shall be near or far.
fn pod_affinity(
    required: &[PodAffinityTerm],
    preferred: &[WeightedPodAffinityTerm],
    at: &Path<'_>,
    errors: &mut Errors,
) {
    let here = at.child(REQUIRED);
    for (i, term) in required.iter().enumerate() {
        pod_term(term, &here.index(i), errors);
    }
    let here = at.child(PREFERRED);
    for (i, weighted) in preferred.iter().enumerate() {
        let at = here.index(i);
        weight(weighted.weight, &at, errors);
        pod_term(&weighted.pod_affinity_term.clone().unwrap_or_default(), &at.child("podAffinityTerm"), errors);
    }
}

fn pod_term(term: &PodAffinityTerm, at: &Path<'_>, errors: &mut Errors) {
    let selectors = [(&term.label_selector, "labelSelector"), (&term.namespace_selector, "namespaceSelector")];
    for (selector, name) in selectors {
        if let Some(selector) = selector {
            label_selector(selector, &at.child(name), errors);
        }
    }
    for namespace in &term.namespaces {
        // Kubernetes calls the field so here.
        complain(names::dns_label(namespace), namespace, &at.child("namespace"), errors);
    }
    label_keys(&term.match_label_keys, &term.mismatch_label_keys, term.label_selector.as_ref(), at, errors);
    let topology = at.child("topologyKey");
    if term.topology_key.is_empty() {
        errors.push(Error::required(&topology, "can not be empty"));
    }
    complain(names::label_key(&term.topology_key), &term.topology_key, &topology, errors);
}

/// Labels of the Pod itself that others must share with it, or must not.
pub(super) fn label_keys(
    shared: &[String],
    unshared: &[String],
    selector: Option<&LabelSelector>,
    at: &Path<'_>,
    errors: &mut Errors,
) {
    for (keys, name) in [(shared, "matchLabelKeys"), (unshared, "mismatchLabelKeys")] {
        let at = at.child(name);
        if !keys.is_empty() && selector.is_none() {
            errors.push(Error::forbidden(&at, "must not be specified when labelSelector is not set"));
            continue;
        }
        for (i, key) in keys.iter().enumerate() {
            complain(names::label_key(key), key, &at.index(i), errors);
        }
    }
    // A new Pod's selector has got the shared labels already. One that stands there twice was given by hand, too.
    if let Some(selector) = selector {
        let mut seen: BTreeSet<&String> = selector.match_labels.keys().collect();
        for key in selector.match_expressions.iter().map(|expression| &expression.key) {
            let is_new = seen.insert(key);
            if let Some(i) = shared.iter().rposition(|shared| shared == key).filter(|_| !is_new) {
                // Kubernetes leaves the name of the list out of this path.
                errors.push(Error::invalid(&at.index(i), key, "exists in both matchLabelKeys and labelSelector"));
            }
        }
    }
    let at = at.child("matchLabelKeys");
    for (i, key) in shared.iter().enumerate().filter(|(_, key)| unshared.contains(key)) {
        errors.push(Error::invalid(&at.index(i), key, "exists in both matchLabelKeys and mismatchLabelKeys"));
    }
}
