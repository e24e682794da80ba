//! A Pod's spec, alone or in a template.
//!
//! Most fields that neither the scheduler nor any agent honours are taken as they are. [`crate::warnings`] tells of them.

use proto::core_v1::{DeadlineSignal, PodGang, PodSpec, PodTemplateSpec};

use super::meta::{annotations, labels};
use super::{affinity, complain, container, dns, files, one_of, resources, scheduling, security, volume};
use crate::deadline_signal::SIGNALS;
use crate::field::{Error, Errors, Path};
use crate::{job_gang, names, node_features};

/// Linux takes no longer hostname.
const HOSTNAME_MAX: usize = 64;

/// What a template belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// A Job, whose own rule for the restart policy follows.
    Job,
    /// A PodTemplate.
    Template,
}

/// A template: its labels, annotations and spec.
pub(crate) fn template(template: &PodTemplateSpec, at: &Path<'_>, owner: Owner, errors: &mut Errors) {
    if let Some(meta) = &template.metadata {
        // Kubernetes leaves `metadata` out of these paths.
        labels(&meta.labels, &at.child("labels"), errors);
        annotations(&meta.annotations, &at.child("annotations"), errors);
    }
    let empty = PodSpec::default();
    let spec = template.spec.as_ref().unwrap_or(&empty);
    pod_spec(spec, &at.child("spec"), owner == Owner::Job, errors);
    if !spec.ephemeral_containers.is_empty() {
        let detail = "ephemeral containers not allowed in pod template";
        errors.push(Error::forbidden(&at.child("spec.ephemeralContainers"), detail));
    }
}

/// A spec. `owner_says_restart`: the restart policy's rule is the owner's, so nothing is said of it here.
pub(crate) fn pod_spec(spec: &PodSpec, at: &Path<'_>, owner_says_restart: bool, errors: &mut Errors) {
    let volumes = volume::volumes(&spec.volumes, &at.child("volumes"), errors);
    if spec.containers.is_empty() {
        errors.push(Error::required(&at.child("containers"), ""));
    }
    container::containers(spec, &volumes, at, errors);
    files::pod_spec(spec, at, errors);
    resources::of_pod(spec, &at.child("resources"), errors);
    resources::overhead(&spec.overhead, &at.child("overhead"), errors);
    let policies = ["Always", "OnFailure", "Never"];
    if !(owner_says_restart && spec.restart_policy.is_empty()) {
        one_of(&spec.restart_policy, &policies, &at.child("restartPolicy"), errors);
    }
    let policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    one_of(&spec.dns_policy, &policies, &at.child("dnsPolicy"), errors);
    dns::config(spec.dns_config.as_ref(), &spec.dns_policy, &at.child("dnsConfig"), errors);
    dns::host_aliases(&spec.host_aliases, &at.child("hostAliases"), errors);
    labels(&spec.node_selector, &at.child("nodeSelector"), errors);
    security::of_pod(spec, &at.child("securityContext"), errors);
    if let Some(affinity) = &spec.affinity {
        affinity::affinity(affinity, &at.child("affinity"), errors);
    }
    crate::avoidance::validate_pod(spec, at, errors);
    scheduling::gates(&spec.scheduling_gates, &at.child("schedulingGates"), errors);
    scheduling::spread(&spec.topology_spread_constraints, &at.child("topologySpreadConstraints"), errors);
    scheduling::tolerations(&spec.tolerations, &at.child("tolerations"), errors);
    for (i, gate) in spec.readiness_gates.iter().enumerate() {
        let name = &gate.condition_type;
        complain(names::label_key(name), name, &at.child("readinessGates").index(i).child("conditionType"), errors);
    }
    deadline(spec.active_deadline_seconds, &at.child("activeDeadlineSeconds"), errors);
    deadline(spec.start_deadline_seconds, &at.child("startDeadlineSeconds"), errors);
    deadline(spec.run_deadline_seconds, &at.child("runDeadlineSeconds"), errors);
    deadline(spec.stall_deadline_seconds, &at.child("stallDeadlineSeconds"), errors);
    deadline_signal(spec.deadline_signal.as_ref(), &at.child("deadlineSignal"), errors);
    required_features(&spec.required_node_features, &at.child("requiredNodeFeatures"), errors);
    if let Some(gang) = &spec.gang {
        pod_gang(gang, &at.child("gang"), errors);
    }
    named(spec, at, errors);
}

fn pod_gang(gang: &PodGang, at: &Path<'_>, errors: &mut Errors) {
    if gang.name.is_empty() {
        errors.push(Error::required(&at.child("name"), ""));
    } else {
        complain(names::dns_subdomain(&gang.name), &gang.name, &at.child("name"), errors);
    }
    if !(1..=job_gang::MIN_COUNT_MAX).contains(&gang.min_count) {
        let detail = format!("must be between 1 and {}, inclusive", job_gang::MIN_COUNT_MAX);
        errors.push(Error::invalid(&at.child("minCount"), gang.min_count, &detail));
    }
    if !gang.topology_key.is_empty() {
        complain(names::label_key(&gang.topology_key), &gang.topology_key, &at.child("topologyKey"), errors);
    }
}

fn required_features(features: &[String], at: &Path<'_>, errors: &mut Errors) {
    if features.len() > node_features::KNOWN.len() {
        return errors.push(Error::too_many(at, features.len(), node_features::KNOWN.len()));
    }
    for (i, feature) in features.iter().enumerate() {
        one_of(feature, node_features::KNOWN, &at.index(i), errors);
    }
}

/// So many seconds as a Pod may be given.
pub(crate) fn deadline(seconds: Option<i64>, at: &Path<'_>, errors: &mut Errors) {
    if let Some(seconds) = seconds.filter(|seconds| !(1..=i64::from(i32::MAX)).contains(seconds)) {
        errors.push(Error::invalid(at, seconds, "must be between 1 and 2147483647, inclusive"));
    }
}

pub(crate) fn deadline_signal(signal: Option<&DeadlineSignal>, at: &Path<'_>, errors: &mut Errors) {
    let Some(DeadlineSignal { signal, seconds_before }) = signal else { return };
    one_of(signal, SIGNALS, &at.child("signal"), errors);
    deadline(Some(*seconds_before), &at.child("secondsBefore"), errors);
}

/// What a spec is called, and what it names elsewhere.
fn named(spec: &PodSpec, at: &Path<'_>, errors: &mut Errors) {
    let runtime_class = spec.runtime_class_name.as_deref().unwrap_or_default();
    let subdomains = [
        (spec.service_account_name.as_str(), "serviceAccountName"),
        (&spec.node_name, "nodeName"),
        (&spec.priority_class_name, "priorityClassName"),
        (runtime_class, "runtimeClassName"),
    ];
    for (text, name) in subdomains.into_iter().filter(|(text, _)| !text.is_empty()) {
        complain(names::dns_subdomain(text), text, &at.child(name), errors);
    }
    let labels = [(&spec.hostname, "hostname"), (&spec.subdomain, "subdomain")];
    for (text, name) in labels.into_iter().filter(|(text, _)| !text.is_empty()) {
        complain(names::dns_label(text), text, &at.child(name), errors);
    }
    if let Some(name) = &spec.hostname_override {
        hostname_override(name, spec, &at.child("hostnameOverride"), errors);
    }
    if let Some(policy) = &spec.preemption_policy {
        one_of(policy, &["PreemptLowerPriority", "Never"], &at.child("preemptionPolicy"), errors);
    }
}

/// The name that a Pod gives itself instead of all others that it would have.
fn hostname_override(name: &str, spec: &PodSpec, at: &Path<'_>, errors: &mut Errors) {
    let others = [(spec.set_hostname_as_fqdn == Some(true), "setHostnameAsFQDN"), (spec.host_network, "hostNetwork")];
    for (_, other) in others.into_iter().filter(|(is_set, _)| *is_set) {
        errors.push(Error::forbidden(at, &format!("may not be specified when {other} is true")));
    }
    if name.len() > HOSTNAME_MAX {
        errors.push(Error::too_long(at, HOSTNAME_MAX));
    }
    complain(names::dns_subdomain(name), name, at, errors);
}
