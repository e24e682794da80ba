//! Volumes of a Pod, and where containers find them.
//!
//! Only the sources that agents can mount are validated. The others are stored as they are, with a warning.

use std::collections::BTreeSet;

use proto::core_v1::{
    Container, EmptyDirVolumeSource, HostPathVolumeSource, NfsVolumeSource, Pod, Volume, VolumeSource,
};

use super::{complain, files, path, projection, volume_claim};
use crate::field::{Error, Errors, Path, quote};
use crate::meta::Object;
use crate::quantity::Quantity;
use crate::{names, volumes};

const HOST_PATH_TYPES: [&str; 8] =
    ["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];

/// All volumes. Returns the names of those without fault: what containers may mount.
pub(super) fn volumes<'a>(all: &'a [Volume], at: &Path<'_>, errors: &mut Errors) -> BTreeSet<&'a str> {
    let mut sound = BTreeSet::new();
    for (i, volume) in all.iter().enumerate() {
        let at = at.index(i);
        let before = errors.len();
        let name = at.child("name");
        if let Some(given) = &volume.volume_source {
            source(given, &at, errors);
        }
        match volume.name.as_str() {
            "" => errors.push(Error::required(&name, "")),
            text => complain(names::dns_label(text), text, &name, errors),
        }
        if sound.contains(volume.name.as_str()) {
            errors.push(Error::duplicate(&name, &volume.name));
        }
        if errors.len() == before {
            sound.insert(volume.name.as_str());
        }
    }
    sound
}

/// One source, of which the first that is given is looked into.
fn source(source: &VolumeSource, at: &Path<'_>, errors: &mut Errors) {
    let given = [
        (source.empty_dir.is_some(), "emptyDir"),
        (source.host_path.is_some(), "hostPath"),
        (source.secret.is_some(), "secret"),
        (source.nfs.is_some(), "nfs"),
        (source.persistent_volume_claim.is_some(), "persistentVolumeClaim"),
        (source.downward_api.is_some(), "downwardAPI"),
        (source.config_map.is_some(), "configMap"),
        (source.projected.is_some(), "projected"),
        (source.ephemeral.is_some(), "ephemeral"),
        (source.files.is_some(), "files"),
        (source.node_cache.is_some(), "nodeCache"),
    ];
    for (_, name) in given.into_iter().filter(|(given, _)| *given).skip(1) {
        errors.push(Error::forbidden(&at.child(name), "may not specify more than 1 volume type"));
    }
    if let Some(empty) = &source.empty_dir {
        empty_dir(empty, &at.child("emptyDir"), errors);
    } else if let Some(host) = &source.host_path {
        host_path(host, &at.child("hostPath"), errors);
    } else if let Some(secret) = &source.secret {
        projection::secret(secret, &at.child("secret"), errors);
    } else if let Some(export) = &source.nfs {
        nfs(export, &at.child("nfs"), errors);
    } else if let Some(claim) = &source.persistent_volume_claim {
        if claim.claim_name.is_empty() {
            errors.push(Error::required(&at.child("persistentVolumeClaim.claimName"), ""));
        }
    } else if let Some(downward) = &source.downward_api {
        projection::downward_api(downward, &at.child("downwardAPI"), errors);
    } else if let Some(map) = &source.config_map {
        projection::config_map(map, &at.child("configMap"), errors);
    } else if let Some(projected) = &source.projected {
        projection::projected(projected, &at.child("projected"), errors);
    } else if let Some(source) = &source.files {
        files::source(source, &at.child("files"), errors);
    } else if let Some(ephemeral) = &source.ephemeral {
        let at = at.child("ephemeral.volumeClaimTemplate");
        match &ephemeral.volume_claim_template {
            Some(template) => volume_claim::template(template, &at, errors),
            None => errors.push(Error::required(&at, "")),
        }
    }
}

/// The rules for ephemeral volumes that depend on the Pod's name, which a template does not have.
pub(crate) fn ephemeral_claim_names(pod: &Pod, errors: &mut Errors) {
    let Some(spec) = pod.spec.as_ref().filter(|_| !pod.name().is_empty()) else { return };
    let list = Path::new("spec.volumes");
    let claims = || {
        let all = spec.volumes.iter().enumerate();
        all.filter_map(|(i, volume)| Some((i, volume, volumes::claim_name(pod.name(), volume)?)))
    };
    let mut created = BTreeSet::new();
    for (i, volume, name) in claims().filter(|(_, volume, _)| volumes::is_ephemeral(volume)) {
        for problem in names::dns_subdomain(&name).into_iter().filter(|_| !volume.name.is_empty()) {
            let detail = format!("PVC name {}: {problem}", quote(&name));
            errors.push(Error::invalid(&list.index(i).child("name"), &volume.name, &detail));
        }
        created.insert(name);
    }
    for (i, _, name) in claims().filter(|(_, volume, name)| !volumes::is_ephemeral(volume) && created.contains(name)) {
        let detail = "must not reference a PVC that gets created for an ephemeral volume";
        errors.push(Error::invalid(&list.index(i).child("persistentVolumeClaim.claimName"), &*name, detail));
    }
}

pub(crate) fn nfs(source: &NfsVolumeSource, at: &Path<'_>, errors: &mut Errors) {
    for (name, value) in [("server", &source.server), ("path", &source.path)] {
        if value.is_empty() {
            errors.push(Error::required(&at.child(name), ""));
        }
    }
    if !source.path.starts_with('/') {
        errors.push(Error::invalid(&at.child("path"), &source.path, "must be an absolute path"));
    }
}

fn empty_dir(source: &EmptyDirVolumeSource, at: &Path<'_>, errors: &mut Errors) {
    let limit = source.size_limit.as_ref().and_then(|limit| Quantity::try_from(limit).ok());
    if limit.is_some_and(|limit| limit.signum() < 0) {
        errors.push(Error::forbidden(&at.child("sizeLimit"), "SizeLimit field must be a valid resource quantity"));
    }
}

pub(crate) fn host_path(source: &HostPathVolumeSource, at: &Path<'_>, errors: &mut Errors) {
    if source.path.is_empty() {
        return errors.push(Error::required(&at.child("path"), ""));
    }
    path::no_backsteps(&source.path, &at.child("path"), errors);
    if let Some(kind) = source.r#type.as_deref().filter(|kind| !HOST_PATH_TYPES.contains(kind)) {
        errors.push(Error::not_supported(&at.child("type"), kind, &HOST_PATH_TYPES));
    }
}

/// A container's mounts; `volumes` are the names of those that it may mount.
pub(super) fn mounts(container: &Container, volumes: &BTreeSet<&str>, at: &Path<'_>, errors: &mut Errors) {
    let is_privileged = container.security_context.as_ref().is_some_and(|context| context.privileged == Some(true));
    let mut paths = BTreeSet::new();
    for (i, mount) in container.volume_mounts.iter().enumerate() {
        let here = at.index(i);
        if mount.name.is_empty() {
            errors.push(Error::required(&here.child("name"), ""));
        }
        if !volumes.contains(mount.name.as_str()) {
            errors.push(Error::not_found(&here.child("name"), &mount.name));
        }
        if mount.mount_path.is_empty() {
            errors.push(Error::required(&here.child("mountPath"), ""));
        }
        if !paths.insert(&mount.mount_path) {
            errors.push(Error::invalid(&here.child("mountPath"), &mount.mount_path, "must be unique"));
        }
        if !mount.sub_path.is_empty() && !mount.sub_path_expr.is_empty() {
            let detail = "subPathExpr and subPath are mutually exclusive";
            errors.push(Error::invalid(&here.child("subPathExpr"), &mount.sub_path_expr, detail));
        }
        // Kubernetes leaves the index out of these paths.
        path::descending(&mount.sub_path, &at.child("subPath"), errors);
        path::descending(&mount.sub_path_expr, &at.child("subPathExpr"), errors);
        propagation(mount.mount_propagation.as_deref(), is_privileged, &at.child("mountPropagation"), errors);
    }
}

/// Whether a container sees what is mounted on the node later, and the other way round.
fn propagation(how: Option<&str>, is_privileged: bool, at: &Path<'_>, errors: &mut Errors) {
    const WAYS: [&str; 3] = ["Bidirectional", "HostToContainer", "None"];
    match how {
        Some(how) if !WAYS.contains(&how) => errors.push(Error::not_supported(at, how, &WAYS)),
        Some("Bidirectional") if !is_privileged => {
            let detail = "Bidirectional mount propagation is available only to privileged containers";
            errors.push(Error::forbidden(at, detail));
        }
        _ => {}
    }
}
