//! Warnings (`Warning: 299`) about a Pod spec, alone or in a template: what has no effect, what is missing, and what to do about it.
//!
//! This file needs only the spec. Its submodules are called by the API server's admission, which knows the cluster and the caller.

mod add_ons;
mod hosts;
mod kueue;
mod missing;
mod mounts;
mod nodes;
mod references;

use std::collections::{BTreeMap, BTreeSet};

use proto::core_v1::{Container, PodSpec, VolumeMount, VolumeSource};
use proto::meta_v1::LabelSelector;
use proto::resource;

use crate::field::{Path, quote};
use crate::names;
use crate::quantity::Quantity;
pub use add_ons::add_ons;
pub use kueue::{Carrier, kueue};
pub use missing::{Defined, Found, Lookup, missing};
pub use nodes::{AnyNode, unschedulable, without_pod_network, without_root};

const LINUX_ONLY: &str = "all nodes run Linux";
const DEVICES: &str = "request devices in a container's limits, such as `nvidia.com/gpu: 1`";
const CONFINEMENT: &str = "restrict containers with seccompProfile and capabilities";
const USER_NAMESPACE: &str = "Pods get no user namespace, so use runAsUser to avoid root";
const MOUNT_ON_NODE: &str = "mount the storage on the nodes, and use hostPath or a PersistentVolumeClaim";

/// A field that has no effect, and what to do instead.
type Ignored = (String, &'static str);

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
    for (advice, fields) in by_advice(ignored_with_advice(spec)) {
        warnings.push(format!("{at}: unsupported fields are stored but ignored: {fields}; {advice}"));
    }
    let unsupported = spec.volumes.iter().filter_map(|volume| {
        Some((format!("volumes[{}]", volume.name), unsupported_volume(volume.volume_source.as_ref()?)?))
    });
    for (advice, volumes) in by_advice(unsupported) {
        warnings.push(format!(
            "{at}: the Pod will not start because these volumes have unsupported types: {volumes}; {advice}"
        ));
    }
    if !matches!(spec.scheduler_name.as_str(), "" | "default-scheduler") {
        warnings.push(format!(
            "{at}.schedulerName: Pods stay Pending unless you run the scheduler {}; remove the field to use the built-in one",
            quote(&spec.scheduler_name)
        ));
    }
    if spec.resources.as_ref().is_some_and(|resources| !resources.limits.is_empty()) {
        warnings
            .push(format!("{at}.resources.limits: Pod-level limits are not enforced; set limits on each container"));
    }
    for (name, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
        for (i, container) in containers.iter().enumerate() {
            self::container(container, &at.child(name).index(i), warnings);
            mounts::check(spec, container, &at.child(name).index(i), warnings);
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

/// Joins the fields that share their advice.
fn by_advice(fields: impl IntoIterator<Item = Ignored>) -> impl Iterator<Item = (&'static str, String)> {
    let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (field, advice) in fields {
        groups.entry(advice).or_default().push(field);
    }
    groups.into_iter().map(|(advice, fields)| (advice, fields.join(", ")))
}

/// The fields that neither the scheduler nor any agent reads. The Pod runs all the same.
pub fn ignored(spec: &PodSpec) -> Vec<String> {
    ignored_with_advice(spec).into_iter().map(|(field, _)| field).collect()
}

fn ignored_with_advice(spec: &PodSpec) -> Vec<Ignored> {
    let context = spec.security_context.clone().unwrap_or_default();
    let has_node_sysctl = context.sysctls.iter().any(|sysctl| !is_of_pod(&sysctl.name) && !is_of_network(&sysctl.name));
    let asked = [
        (spec.os.as_ref().is_some_and(|os| os.name != "linux"), "os", LINUX_ONLY),
        (
            spec.runtime_class_name.is_some(),
            "runtimeClassName",
            "containers share the node's kernel, so remove the field. GPUs need only a limit such as `nvidia.com/gpu: 1`",
        ),
        (spec.host_users == Some(false), "hostUsers", USER_NAMESPACE),
        (!spec.resource_claims.is_empty(), "resourceClaims", DEVICES),
        (has_node_sysctl, "securityContext.sysctls", "set all but the IPC and net.* parameters on the nodes"),
        (context.app_armor_profile.is_some(), "securityContext.appArmorProfile", CONFINEMENT),
        (context.se_linux_options.is_some(), "securityContext.seLinuxOptions", CONFINEMENT),
        (context.windows_options.is_some(), "securityContext.windowsOptions", LINUX_ONLY),
    ];
    let mut ignored = listed(&asked, "");
    for (name, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
        for container in containers {
            ignored.extend(ignored_of(container, &format!("{name}[{}].", container.name)));
        }
    }
    ignored
}

fn ignored_of(container: &Container, at: &str) -> Vec<Ignored> {
    let context = container.security_context.clone().unwrap_or_default();
    let propagates = |mount: &VolumeMount| mount.mount_propagation.as_deref() == Some("Bidirectional");
    let asked = [
        (
            container.volume_mounts.iter().any(propagates),
            "volumeMounts.mountPropagation",
            "Bidirectional acts as HostToContainer, so mount on the node what other containers must see",
        ),
        (!container.volume_devices.is_empty(), "volumeDevices", "use a Filesystem volume and volumeMounts"),
        (container.resources.as_ref().is_some_and(|asked| !asked.claims.is_empty()), "resources.claims", DEVICES),
        (!container.resize_policy.is_empty(), "resizePolicy", "create a new Pod to change its resources"),
        (context.proc_mount.as_deref() == Some("Unmasked"), "securityContext.procMount", USER_NAMESPACE),
        (context.app_armor_profile.is_some(), "securityContext.appArmorProfile", CONFINEMENT),
        (context.se_linux_options.is_some(), "securityContext.seLinuxOptions", CONFINEMENT),
        (context.windows_options.is_some(), "securityContext.windowsOptions", LINUX_ONLY),
    ];
    listed(&asked, at)
}

/// The fields that defaulting removes, as Kubernetes does while their feature gates are off. `spec` has no defaults yet.
pub fn dropped(spec: &PodSpec, at: &Path<'_>) -> Vec<String> {
    let projected = spec.volumes.iter().filter_map(|volume| volume.volume_source.as_ref()?.projected.as_ref());
    let sources = || projected.clone().flat_map(|projected| &projected.sources);
    let mut hooks = spec.init_containers.iter().chain(&spec.containers).flat_map(|container| &container.lifecycle);
    let asked = [
        (spec.scheduling_group.is_some(), "schedulingGroup", "make the Pods wait for each other when they start"),
        (sources().any(|source| source.cluster_trust_bundle.is_some()), "clusterTrustBundle", "project a ConfigMap"),
        (sources().any(|source| source.pod_certificate.is_some()), "podCertificate", "project a Secret"),
        (hooks.any(|hooks| hooks.stop_signal.is_some()), "lifecycle.stopSignal", "set STOPSIGNAL in the image"),
    ];
    let warning = |(field, advice): Ignored| format!("{at}: the unsupported field {field} is dropped; {advice}");
    listed(&asked, "").into_iter().map(warning).collect()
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

fn listed(asked: &[(bool, &str, &'static str)], at: &str) -> Vec<Ignored> {
    asked.iter().filter(|(asked, ..)| *asked).map(|(_, name, advice)| (format!("{at}{name}"), *advice)).collect()
}

/// What to use instead of a volume that agents cannot mount; `None` if they can.
fn unsupported_volume(source: &VolumeSource) -> Option<&'static str> {
    let supported = [
        source.empty_dir.is_some(),
        source.host_path.is_some(),
        source.secret.is_some(),
        source.config_map.is_some(),
        source.downward_api.is_some(),
        source.projected.is_some(),
        source.persistent_volume_claim.is_some(),
        source.ephemeral.is_some(),
        source.files.is_some(),
        source.node_cache.is_some(),
        source.nfs.is_some(),
    ];
    if supported.contains(&true) {
        None
    } else if source.git_repo.is_some() {
        Some("clone the repository into an emptyDir in an init container")
    } else if source.image.is_some() {
        Some("copy the image's files into an emptyDir in an init container")
    } else if source.csi.as_ref().is_some_and(|csi| csi.driver.starts_with("secrets-store")) {
        Some("use a secret volume")
    } else {
        Some(MOUNT_ON_NODE)
    }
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
