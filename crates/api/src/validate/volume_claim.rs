//! The spec of a PersistentVolumeClaim, alone or in the template of an ephemeral volume.

use proto::core_v1::{PersistentVolumeClaimSpec, PersistentVolumeClaimTemplate};

use super::complain;
use super::meta::{annotations, label_selector, labels};
use crate::field::{Error, Errors, Omitted, Path};
use crate::names;
use crate::quantity::Quantity;
use crate::volumes::{ACCESS_MODES, BLOCK, FILESYSTEM, READ_WRITE_ONCE_POD, STORAGE};

pub(super) fn template(template: &PersistentVolumeClaimTemplate, at: &Path<'_>, errors: &mut Errors) {
    let (meta, metadata) = (template.metadata.clone().unwrap_or_default(), at.child("metadata"));
    annotations(&meta.annotations, &metadata.child("annotations"), errors);
    labels(&meta.labels, &metadata.child("labels"), errors);
    let others = [
        ("name", !meta.name.is_empty()),
        ("generateName", !meta.generate_name.is_empty()),
        ("namespace", !meta.namespace.is_empty()),
        ("selfLink", !meta.self_link.is_empty()),
        ("uID", !meta.uid.is_empty()),
        ("resourceVersion", !meta.resource_version.is_empty()),
        ("generation", meta.generation != 0),
        ("creationTimestamp", crate::time::opt(&meta.creation_timestamp).is_some()),
        ("deletionTimestamp", meta.deletion_timestamp.is_some()),
        ("deletionGracePeriodSeconds", meta.deletion_grace_period_seconds.is_some()),
        ("ownerReferences", !meta.owner_references.is_empty()),
        ("finalizers", !meta.finalizers.is_empty()),
        ("managedFields", !meta.managed_fields.is_empty()),
    ];
    for (name, _) in others.into_iter().filter(|(_, is_set)| *is_set) {
        errors.push(Error::forbidden(&metadata.child(name), "cannot be set"));
    }
    spec(&template.spec.clone().unwrap_or_default(), &at.child("spec"), errors);
}

pub(crate) fn spec(spec: &PersistentVolumeClaimSpec, at: &Path<'_>, errors: &mut Errors) {
    access_modes(&spec.access_modes, "at least 1 access mode is required", &at.child("accessModes"), errors);
    if let Some(selector) = &spec.selector {
        label_selector(selector, &at.child("selector"), errors);
    }
    let resources = at.child("resources");
    match spec.resources.as_ref().and_then(|resources| resources.requests.get(STORAGE)) {
        Some(size) => positive(size, &resources.key(STORAGE), errors),
        None => errors.push(Error::required(&resources.key(STORAGE), "")),
    }
    class_name(spec.storage_class_name.as_deref(), &at.child("storageClassName"), errors);
    class_name(spec.volume_attributes_class_name.as_deref(), &at.child("volumeAttributesClassName"), errors);
    volume_mode(spec.volume_mode.as_deref(), &at.child("volumeMode"), errors);
    data_sources(spec, at, errors);
}

fn data_sources(spec: &PersistentVolumeClaimSpec, at: &Path<'_>, errors: &mut Errors) {
    let local = spec.data_source.as_ref().map(|it| (it.api_group.as_deref(), it.kind.as_str(), it.name.as_str()));
    let typed = spec.data_source_ref.as_ref().map(|it| (it.api_group.as_deref(), it.kind.as_str(), it.name.as_str()));
    for (field, source) in [("dataSource", local), ("dataSourceRef", typed)] {
        let Some((group, kind, name)) = source else { continue };
        let at = at.child(field);
        for (field, _) in [("name", name), ("kind", kind)].into_iter().filter(|(_, value)| value.is_empty()) {
            errors.push(Error::required(&at.child(field), ""));
        }
        match group.unwrap_or_default() {
            "" if kind == "PersistentVolumeClaim" => {}
            "" => {
                let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
                errors.push(Error::invalid(&at, kind, detail));
            }
            group => complain(names::dns_subdomain(group), group, &at.child("apiGroup"), errors),
        }
    }
    let namespace = spec.data_source_ref.as_ref().and_then(|source| source.namespace.as_deref());
    if let Some(namespace) = namespace.filter(|namespace| !namespace.is_empty()) {
        complain(names::dns_label(namespace), namespace, &at.child("dataSourceRef.namespace"), errors);
        if local.is_some() {
            let detail = "dataSource may not be specified when dataSourceRef.namespace is specified";
            errors.push(Error::invalid(at, Omitted, detail));
        }
    } else if local.is_some() && typed.is_some() && local != typed {
        errors.push(Error::invalid(at, Omitted, "dataSource must match dataSourceRef"));
    }
}

/// `if_empty` is the detail of the error for an empty list.
pub(crate) fn access_modes(modes: &[String], if_empty: &str, at: &Path<'_>, errors: &mut Errors) {
    if modes.is_empty() {
        errors.push(Error::required(at, if_empty));
    }
    let is_known = |mode: &&String| ACCESS_MODES.contains(&mode.as_str());
    errors
        .extend(modes.iter().filter(|mode| !is_known(mode)).map(|mode| Error::not_supported(at, mode, &ACCESS_MODES)));
    let is_single_pod = |mode: &String| mode == READ_WRITE_ONCE_POD;
    if modes.iter().any(is_single_pod) && !modes.iter().filter(is_known).all(is_single_pod) {
        errors.push(Error::forbidden(at, "may not use ReadWriteOncePod with other access modes"));
    }
}

pub(crate) fn positive(size: &proto::resource::Quantity, at: &Path<'_>, errors: &mut Errors) {
    if !Quantity::try_from(size).is_ok_and(|size| size.signum() > 0) {
        errors.push(Error::invalid(at, &size.string, "must be greater than zero"));
    }
}

pub(crate) fn class_name(name: Option<&str>, at: &Path<'_>, errors: &mut Errors) {
    if let Some(name) = name.filter(|name| !name.is_empty()) {
        complain(names::dns_subdomain(name), name, at, errors);
    }
}

pub(crate) fn volume_mode(mode: Option<&str>, at: &Path<'_>, errors: &mut Errors) {
    if let Some(mode) = mode.filter(|mode| ![BLOCK, FILESYSTEM].contains(mode)) {
        errors.push(Error::not_supported(at, mode, &[BLOCK, FILESYSTEM]));
    }
}
