//! What the user should hear although an object is accepted (`Warning: 299`), as far as several kinds share it: what a Pod's spec,
//! alone or in a template, asks for in vain, and what is odd about it without being wrong.

use std::collections::{BTreeMap, BTreeSet};

use proto::core_v1::{Container, PodSpec, VolumeMount, VolumeSource};
use proto::meta_v1::LabelSelector;
use proto::resource;

use crate::field::{Path, quote};
use crate::names;
use crate::quantity::Quantity;

/// Tells of a name that is used where only DNS labels are.
pub(crate) fn name(name: &str, used_in: &str, warnings: &mut Vec<String>) {
    let problems = names::dns_label(name);
    if !problems.is_empty() {
        warnings.push(format!(
            "metadata.name: this is used in {used_in}, which can result in surprising behavior; a DNS label is recommended: [{}]",
            problems.join(" ")
        ));
    }
}

/// `at` is the spec.
pub(crate) fn pod_spec(spec: &PodSpec, at: &Path<'_>, warnings: &mut Vec<String>) {
    let ignored = ignored(spec);
    if !ignored.is_empty() {
        warnings.push(format!("{at}: unsupported fields are stored but ignored: {}", ignored.join(", ")));
    }
    let foreign = spec.volumes.iter().filter(|volume| volume.volume_source.as_ref().is_some_and(is_foreign));
    let foreign: Vec<String> = foreign.map(|volume| format!("volumes[{}]", volume.name)).collect();
    if !foreign.is_empty() {
        warnings.push(format!(
            "{at}: the Pod will not start because these volumes have unsupported types: {}",
            foreign.join(", ")
        ));
    }
    for (name, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
        for (i, container) in containers.iter().enumerate() {
            self::container(container, &at.child(name).index(i), warnings);
        }
    }
    without_selector(spec, at, warnings);
}

/// Rules about other Pods that mean no Pod.
fn without_selector(spec: &PodSpec, at: &Path<'_>, warnings: &mut Vec<String>) {
    let mut tell = |at: Path<'_>, selector: &Option<LabelSelector>| {
        if selector.is_none() {
            warnings.push(format!("{}: a null labelSelector results in matching no pod", at.child("labelSelector")));
        }
    };
    let spread = at.child("topologySpreadConstraints");
    for (i, constraint) in spec.topology_spread_constraints.iter().enumerate() {
        tell(spread.index(i), &constraint.label_selector);
    }
    let affinity = spec.affinity.clone().unwrap_or_default();
    let (near, far) = (affinity.pod_affinity.unwrap_or_default(), affinity.pod_anti_affinity.unwrap_or_default());
    let required = [
        (near.required_during_scheduling_ignored_during_execution, "affinity.podAffinity"),
        (far.required_during_scheduling_ignored_during_execution, "affinity.podAntiAffinity"),
    ];
    for (terms, name) in required {
        let at = at.child(name);
        let here = at.child("requiredDuringSchedulingIgnoredDuringExecution");
        for (i, term) in terms.iter().enumerate() {
            tell(here.index(i), &term.label_selector);
        }
    }
    let preferred = [
        (near.preferred_during_scheduling_ignored_during_execution, "affinity.podAffinity"),
        (far.preferred_during_scheduling_ignored_during_execution, "affinity.podAntiAffinity"),
    ];
    for (terms, name) in preferred {
        let at = at.child(name);
        let here = at.child("preferredDuringSchedulingIgnoredDuringExecution");
        for (i, weighted) in terms.iter().enumerate() {
            let term = weighted.pod_affinity_term.clone().unwrap_or_default();
            tell(here.index(i).child("podAffinityTerm"), &term.label_selector);
        }
    }
}

/// The fields that neither the scheduler nor any agent reads. The Pod runs all the same.
pub fn ignored(spec: &PodSpec) -> Vec<String> {
    let context = spec.security_context.clone().unwrap_or_default();
    let asked = [
        (spec.os.as_ref().is_some_and(|os| os.name != "linux"), "os"),
        (spec.runtime_class_name.is_some(), "runtimeClassName"),
        (!spec.priority_class_name.is_empty(), "priorityClassName"),
        (spec.host_users == Some(false), "hostUsers"),
        (!spec.resource_claims.is_empty(), "resourceClaims"),
        (context.sysctls.iter().any(|sysctl| !is_of_pod(&sysctl.name) && !is_of_network(&sysctl.name)), "securityContext.sysctls"),
        (context.app_armor_profile.is_some(), "securityContext.appArmorProfile"),
        (context.se_linux_options.is_some(), "securityContext.seLinuxOptions"),
        (context.windows_options.is_some(), "securityContext.windowsOptions"),
    ];
    let mut ignored = listed(&asked, "");
    for (name, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
        for container in containers {
            ignored.extend(ignored_of(container, &format!("{name}[{}].", container.name)));
        }
    }
    ignored
}

fn ignored_of(container: &Container, at: &str) -> Vec<String> {
    let context = container.security_context.clone().unwrap_or_default();
    let propagates = |mount: &VolumeMount| mount.mount_propagation.as_deref() == Some("Bidirectional");
    let asked = [
        (container.volume_mounts.iter().any(propagates), "volumeMounts.mountPropagation"),
        (!container.volume_devices.is_empty(), "volumeDevices"),
        (container.resources.as_ref().is_some_and(|asked| !asked.claims.is_empty()), "resources.claims"),
        (!container.resize_policy.is_empty(), "resizePolicy"),
        (context.proc_mount.as_deref() == Some("Unmasked"), "securityContext.procMount"),
        (context.app_armor_profile.is_some(), "securityContext.appArmorProfile"),
        (context.se_linux_options.is_some(), "securityContext.seLinuxOptions"),
        (context.windows_options.is_some(), "securityContext.windowsOptions"),
    ];
    listed(&asked, at)
}

/// Parameters of the kernel that can differ from Pod to Pod: those of shared memory and messages.
const SYSCTLS: [&str; 8] = [
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.sem",
    "kernel.shm_rmid_forced",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
];

/// Whether a sysctl belongs to a network namespace. A node without the Pod network reports it as ignored.
pub fn is_of_network(sysctl: &str) -> bool {
    sysctl.starts_with("net.") || sysctl.starts_with("net/")
}

/// Whether a Pod can have this parameter of the kernel for itself.
pub fn is_of_pod(sysctl: &str) -> bool {
    let name = sysctl.replace('/', ".");
    SYSCTLS.contains(&name.as_str()) || name.starts_with("fs.mqueue.")
}

fn listed(asked: &[(bool, &str)], at: &str) -> Vec<String> {
    asked.iter().filter(|(asked, _)| *asked).map(|(_, name)| format!("{at}{name}")).collect()
}

/// A volume of a cloud or a storage network. Agents refuse to start a Pod that has one.
fn is_foreign(source: &VolumeSource) -> bool {
    source.empty_dir.is_none()
        && source.host_path.is_none()
        && source.secret.is_none()
        && source.config_map.is_none()
        && source.downward_api.is_none()
        && source.projected.is_none()
}

fn container(container: &Container, at: &Path<'_>, warnings: &mut Vec<String>) {
    if let Some(asked) = &container.resources {
        let resources = at.child("resources");
        fractions(&asked.limits, &resources.child("limits"), warnings);
        fractions(&asked.requests, &resources.child("requests"), warnings);
    }
    let mut seen = BTreeSet::new();
    for (i, variable) in container.env.iter().enumerate() {
        let before = format!("$({})", variable.name);
        let builds_on_it =
            variable.value_from.is_none() && variable.value != before && variable.value.contains(&before);
        if !seen.insert(&variable.name) && !builds_on_it {
            warnings.push(format!(
                "{}: hides previous definition of {}, which may be dropped when using apply",
                at.child("env").index(i),
                quote(&variable.name)
            ));
        }
    }
}

/// Bytes come whole: `100m` of memory is a tenth of a byte.
fn fractions(amounts: &BTreeMap<String, resource::Quantity>, at: &Path<'_>, warnings: &mut Vec<String>) {
    for name in ["memory", "ephemeral-storage"] {
        let amount = amounts.get(name).and_then(|amount| Quantity::parse(&amount.string).ok());
        if let Some(amount) = amount.filter(|amount| !amount.is_whole()) {
            let shown = quote(&amount.to_string());
            warnings.push(format!("{}: fractional byte value {shown} is invalid, must be an integer", at.key(name)));
        }
    }
}
