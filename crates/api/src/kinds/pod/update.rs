//! What may change in a Pod's spec: images, a deadline that comes nearer, further tolerations. While gates hold it back, also
//! where it may be placed, as long as fewer nodes are left than before.

use proto::core_v1::{Affinity, Container, NodeSelectorTerm, PodSpec, Toleration};

use crate::field::{Error, Errors, Omitted, Path};
use crate::meta::same_content;
use crate::silence;

pub(super) fn spec(new: &PodSpec, old: &PodSpec, errors: &mut Errors) {
    let at = Path::new("spec");
    let containers = [
        (&new.containers, &old.containers, "containers"),
        (&new.init_containers, &old.init_containers, "initContainers"),
    ];
    for (new, old, name) in containers {
        if new.len() != old.len() {
            let detail = "pod updates may not add or remove containers";
            return errors.push(Error::forbidden(&at.child(name), detail));
        }
    }
    deadline(new.active_deadline_seconds, old.active_deadline_seconds, &at.child("activeDeadlineSeconds"), errors);
    tolerations(new, old, &at.child("tolerations"), errors);
    for (i, gate) in new.scheduling_gates.iter().enumerate() {
        if !old.scheduling_gates.iter().any(|old| old.name == gate.name) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{}'", gate.name);
            errors.push(Error::forbidden(&at.child("schedulingGates").index(i).child("name"), &detail));
        }
    }
    let mut allowed = PodSpec {
        active_deadline_seconds: new.active_deadline_seconds,
        tolerations: new.tolerations.clone(),
        scheduling_gates: new.scheduling_gates.clone(),
        ..old.clone()
    };
    adopt_images(&mut allowed.containers, &new.containers);
    adopt_images(&mut allowed.init_containers, &new.init_containers);
    if !old.scheduling_gates.is_empty() {
        placement(new, old, &at, errors);
        allowed.node_selector = new.node_selector.clone();
        let node_affinity = new.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone());
        let affinity = Affinity { node_affinity, ..old.affinity.clone().unwrap_or_default() };
        // An affinity without content and none at all are one.
        allowed.affinity = Some(affinity).filter(|affinity| new.affinity.is_some() || *affinity != Affinity::default());
    }
    if !same_content(Some(&allowed), Some(new)) {
        let detail = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";
        errors.push(Error::forbidden(&at, detail));
    }
}

fn adopt_images(to: &mut [Container], from: &[Container]) {
    for (to, from) in to.iter_mut().zip(from) {
        to.image = from.image.clone();
    }
}

fn deadline(new: Option<i64>, old: Option<i64>, at: &Path<'_>, errors: &mut Errors) {
    match (new, old) {
        (Some(new), Some(old)) if new > old => {
            errors.push(Error::invalid(at, new, "must be less than or equal to previous value"));
        }
        (None, Some(_)) => {
            errors.push(Error::invalid(at, Omitted, "must not update from a positive integer to nil value"));
        }
        _ => {}
    }
}

fn tolerations(new: &PodSpec, old: &PodSpec, at: &Path<'_>, errors: &mut Errors) {
    let timeless = |toleration: &Toleration| Toleration { toleration_seconds: None, ..toleration.clone() };
    let stays = |old: &Toleration| new.tolerations.iter().any(|new| timeless(new) == timeless(old));
    if !old.tolerations.iter().all(stays) {
        let detail = "existing toleration can not be modified except its tolerationSeconds";
        errors.push(Error::forbidden(at, detail));
    }
    if !old.node_name.is_empty() && silence::is_shortened(&new.tolerations, &old.tolerations) {
        let detail = "a pod that is bound to a node may not shorten its toleration of node.kubernetes.io/unreachable, \
                      because the node enforces the duration that the pod started with";
        errors.push(Error::forbidden(at, detail));
    }
}

/// Whoever holds a Pod back may leave it fewer nodes, and never others: somebody may count on what it asked for.
fn placement(new: &PodSpec, old: &PodSpec, at: &Path<'_>, errors: &mut Errors) {
    if old.node_selector.iter().any(|(key, value)| new.node_selector.get(key) != Some(value)) {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.push(Error::invalid(&at.child("nodeSelector"), Omitted, detail));
    }
    let (before, after) = (required(old), required(new));
    let at = at.child("affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms");
    if before.is_empty() {
        return;
    }
    if before.len() != after.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        return errors.push(Error::invalid(&at, Omitted, detail));
    }
    for (i, (old, new)) in before.iter().zip(after).enumerate() {
        // A term that asks for nothing fits no node. With a requirement it would fit some.
        let was_empty = old.match_expressions.is_empty() && old.match_fields.is_empty();
        let kept = new.match_expressions.starts_with(&old.match_expressions)
            && new.match_fields.starts_with(&old.match_fields);
        if !kept || (was_empty && new != old) {
            let detail = "only additions are allowed (no mutations or deletions)";
            errors.push(Error::invalid(&at.index(i), Omitted, detail));
        }
    }
}

/// The terms of which a node must fulfil one.
fn required(spec: &PodSpec) -> &[NodeSelectorTerm] {
    let node = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = node.and_then(|node| node.required_during_scheduling_ignored_during_execution.as_ref());
    required.map_or(&[], |required| &required.node_selector_terms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec_of(json: &str) -> PodSpec {
        proto::json::decode::<proto::core_v1::Pod>(json.as_bytes()).expect("valid JSON").value.spec.unwrap_or_default()
    }

    fn faults(old: &str, new: &str) -> Vec<String> {
        let mut errors = Errors::new();
        spec(&spec_of(new), &spec_of(old), &mut errors);
        errors.into_iter().map(|error| error.field).collect()
    }

    #[test]
    fn a_pod_at_a_gate_may_be_left_fewer_nodes() {
        let old = r#"{"spec":{"schedulingGates":[{"name":"g"}],"nodeSelector":{"a":"b"}}}"#;
        assert_eq!(faults(old, r#"{"spec":{"nodeSelector":{"a":"b","c":"d"}}}"#), [""; 0]);
        assert_eq!(faults(old, r#"{"spec":{"nodeSelector":{"c":"d"}}}"#), ["spec.nodeSelector"]);
        let more = r#"{"spec":{"schedulingGates":[{"name":"g"},{"name":"h"}],"nodeSelector":{"a":"b"}}}"#;
        assert_eq!(faults(old, more), ["spec.schedulingGates[1].name"]);
        assert_eq!(faults(r#"{"spec":{"nodeSelector":{"a":"b"}}}"#, r#"{"spec":{}}"#), ["spec"], "no gate holds it");
    }

    #[test]
    fn a_deadline_only_comes_nearer() {
        let (early, late) = (r#"{"spec":{"activeDeadlineSeconds":5}}"#, r#"{"spec":{"activeDeadlineSeconds":6}}"#);
        assert_eq!(faults(late, early), [""; 0]);
        assert_eq!(faults(early, late), ["spec.activeDeadlineSeconds"]);
        assert_eq!(faults(early, r#"{"spec":{}}"#), ["spec.activeDeadlineSeconds"]);
    }
}
