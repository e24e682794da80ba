//! The checks that the level `restricted` adds: no root, no capabilities, and only volumes that the cluster manages.

use std::collections::BTreeSet;

use proto::core_v1::VolumeSource;

use super::subject::{Subject, named, non_empty, plural, quoted, users, violation};
use super::{Violation, baseline};

pub(super) fn privilege_escalation(pod: &Subject<'_>) -> Option<Violation> {
    let names = pod.containers_where(|own| own.and_then(|own| own.allow_privilege_escalation) != Some(false));
    let who = named("container", &non_empty(names)?);
    violation(
        "allowPrivilegeEscalation != false",
        format!("{who} must set securityContext.allowPrivilegeEscalation=false"),
    )
}

pub(super) fn capabilities(pod: &Subject<'_>) -> Option<Violation> {
    let keeping = pod.containers_where(|own| {
        let capabilities = own.and_then(|own| own.capabilities.as_ref());
        !capabilities.is_some_and(|capabilities| capabilities.drop.iter().any(|name| name == "ALL"))
    });
    let keeping = non_empty(keeping)
        .map(|names| format!(r#"{} must set securityContext.capabilities.drop=["ALL"]"#, named("container", &names)));
    let problems = keeping.into_iter().chain(baseline::added_capabilities(pod, &["NET_BIND_SERVICE"]));
    violation("unrestricted capabilities", non_empty(problems.collect())?.join("; "))
}

/// The type of a volume that is not allowed.
fn forbidden_type(source: &VolumeSource) -> Option<&'static str> {
    let allowed = [
        source.config_map.is_some(),
        source.csi.is_some(),
        source.downward_api.is_some(),
        source.empty_dir.is_some(),
        source.ephemeral.is_some(),
        source.files.is_some(),
        source.image.is_some(),
        source.node_cache.is_some(),
        source.persistent_volume_claim.is_some(),
        source.projected.is_some(),
        source.secret.is_some(),
    ];
    let forbidden = [
        (source.host_path.is_some(), "hostPath"),
        (source.aws_elastic_block_store.is_some(), "awsElasticBlockStore"),
        (source.azure_disk.is_some(), "azureDisk"),
        (source.azure_file.is_some(), "azureFile"),
        (source.cephfs.is_some(), "cephfs"),
        (source.cinder.is_some(), "cinder"),
        (source.fc.is_some(), "fc"),
        (source.flex_volume.is_some(), "flexVolume"),
        (source.flocker.is_some(), "flocker"),
        (source.gce_persistent_disk.is_some(), "gcePersistentDisk"),
        (source.git_repo.is_some(), "gitRepo"),
        (source.glusterfs.is_some(), "glusterfs"),
        (source.iscsi.is_some(), "iscsi"),
        (source.nfs.is_some(), "nfs"),
        (source.photon_persistent_disk.is_some(), "photonPersistentDisk"),
        (source.portworx_volume.is_some(), "portworxVolume"),
        (source.quobyte.is_some(), "quobyte"),
        (source.rbd.is_some(), "rbd"),
        (source.scale_io.is_some(), "scaleIO"),
        (source.storageos.is_some(), "storageos"),
        (source.vsphere_volume.is_some(), "vsphereVolume"),
    ];
    let found = forbidden.into_iter().find_map(|(is_set, name)| is_set.then_some(name));
    found.or_else(|| (!allowed.contains(&true)).then_some("unknown"))
}

pub(super) fn volume_types(pod: &Subject<'_>) -> Option<Violation> {
    let volumes = pod.spec.volumes.iter().filter_map(|volume| {
        Some((volume.name.as_str(), volume.volume_source.as_ref().map_or(Some("unknown"), forbidden_type)?))
    });
    let (names, types): (Vec<&str>, BTreeSet<&str>) = volumes.unzip();
    let (who, noun) = (users("volume", &non_empty(names)?), plural("restricted volume type", types.len()));
    violation("restricted volume types", format!("{who} {noun} {}", quoted(types)))
}

pub(super) fn non_root(pod: &Subject<'_>) -> Option<Violation> {
    const REASON: &str = "runAsNonRoot != true";
    let disabled = pod.setters(|pod| pod.run_as_non_root.filter(|it| !it), |own| own.run_as_non_root.filter(|it| !it));
    if let Some(found) = disabled.any() {
        return violation(REASON, format!("{} must not set securityContext.runAsNonRoot=false", found.who()));
    }
    let of_pod = pod.context().and_then(|context| context.run_as_non_root);
    let unset = non_empty(pod.containers_where(|own| own.and_then(|own| own.run_as_non_root).or(of_pod).is_none()))?;
    violation(REASON, format!("pod or {} must set securityContext.runAsNonRoot=true", named("container", &unset)))
}

pub(super) fn root_user(pod: &Subject<'_>) -> Option<Violation> {
    let found =
        pod.setters(|pod| pod.run_as_user.filter(|uid| *uid == 0), |own| own.run_as_user.filter(|uid| *uid == 0));
    violation("runAsUser=0", format!("{} must not set runAsUser=0", found.any()?.who()))
}

pub(super) fn seccomp(pod: &Subject<'_>) -> Option<Violation> {
    baseline::seccomp(pod).or_else(|| {
        let of_pod = pod.context().is_some_and(|context| context.seccomp_profile.is_some());
        let unset = pod.containers_where(|own| !of_pod && own.is_none_or(|own| own.seccomp_profile.is_none()));
        let who = named("container", &non_empty(unset)?);
        let detail =
            format!(r#"pod or {who} must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost""#);
        violation("seccompProfile", detail)
    })
}
