//! PersistentVolumeClaims.

use proto::core_v1::{
    PersistentVolumeClaim, PersistentVolumeClaimList, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus,
    TypedLocalObjectReference, TypedObjectReference,
};
use serde_json::{Value, json};

use super::{UNSET, modes_cell, phase_cell};
use crate::columns::{AGE, NAME, age, column, name, wide};
use crate::field::{Error, Errors, Path, quote};
use crate::kind::{DeleteResponse, Kind, KindInfo, Objects, Right};
use crate::meta::{self, Object};
use crate::quantity::Quantity;
use crate::time::Instant;
use crate::validate::{immutable, volume_claim};
use crate::volumes::{self, BETA_CLASS_ANNOTATION, CLAIM_PROTECTION, FILESYSTEM, STORAGE};

impl Kind for PersistentVolumeClaim {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "PersistentVolumeClaim",
        resource: "persistentvolumeclaims",
        short_names: &["pvc"],
        status: true,
        columns: &[
            NAME,
            column("Status", "string", "Phase of the claim: Pending, Bound or Lost."),
            column("Volume", "string", "The PersistentVolume that the claim is bound to."),
            column("Capacity", "string", "Capacity of the bound volume. It is not enforced."),
            column("Access Modes", "string", "Access modes of the bound volume."),
            column("StorageClass", "string", "StorageClass of the claim."),
            column("VolumeAttributesClass", "string", "VolumeAttributesClass of the claim."),
            AGE,
            wide("VolumeMode", "Filesystem or Block."),
        ],
        agents: &[Right { subresource: "", verbs: &["get"], objects: Objects::OfNode }],
        delete_response: DeleteResponse::Stored,
        ..KindInfo::CORE
    };
    type List = PersistentVolumeClaimList;

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        spec.volume_mode.get_or_insert_with(|| FILESYSTEM.to_owned());
        mirror_data_source(spec);
    }

    fn prepare_create(&mut self) {
        self.status = Some(PersistentVolumeClaimStatus { phase: "Pending".to_owned(), ..Default::default() });
        meta::add_finalizer(self.metadata.get_or_insert_default(), CLAIM_PROTECTION);
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status = old.status.clone();
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        volume_claim::spec(&self.spec.clone().unwrap_or_default(), &Path::new("spec"), errors);
        if let Some(old) = old {
            validate_change(self, old, errors);
        }
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec = old.spec.clone();
        crate::defaults::text(&mut self.status.get_or_insert_default().phase, "Pending");
    }

    fn validate_status(&self, _old: &Self, errors: &mut Errors) {
        for (resource, amount) in self.status.iter().flat_map(|status| &status.capacity) {
            if Quantity::try_from(amount).is_ok_and(|amount| amount.signum() < 0) {
                let detail = "must be a valid resource quantity";
                errors.push(Error::invalid(&Path::new("status.capacity").key(resource), &amount.string, detail));
            }
        }
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.annotation(BETA_CLASS_ANNOTATION).is_some() {
            warnings.push(format!(
                "metadata.annotations[{BETA_CLASS_ANNOTATION}]: deprecated since v1.8; use \"storageClassName\" attribute instead"
            ));
        }
        let size = volumes::request(self);
        if !size.is_whole() {
            let size = quote(&size.to_string());
            warnings.push(format!(
                "spec.resources.requests[storage]: fractional byte value {size} is invalid, must be an integer"
            ));
        }
        let Some(spec) = self.spec.as_ref().filter(|_| old.is_none()) else { return warnings };
        if spec.resources.as_ref().is_some_and(|resources| resources.limits.contains_key(STORAGE)) {
            warnings.push("spec.resources.limits[storage]: has no effect, because capacity is not enforced".to_owned());
        }
        if spec.volume_attributes_class_name.as_ref().is_some_and(|name| !name.is_empty()) {
            warnings.push("spec: unsupported fields are stored but ignored: volumeAttributesClassName".to_owned());
        }
        warnings
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let (spec, status) = (self.spec.clone().unwrap_or_default(), self.status.clone().unwrap_or_default());
        let (capacity, modes) = if spec.volume_name.is_empty() {
            Default::default()
        } else {
            (volumes::size(&status.capacity).to_string(), modes_cell(&status.access_modes))
        };
        vec![
            name(self.meta()),
            json!(phase_cell(self, &status.phase)),
            json!(spec.volume_name),
            json!(capacity),
            json!(modes),
            json!(volumes::claim_class(self).unwrap_or_default()),
            json!(spec.volume_attributes_class_name.as_deref().unwrap_or(UNSET)),
            age(self.meta(), now),
            json!(spec.volume_mode.as_deref().unwrap_or(UNSET)),
        ]
    }
}

/// Fills in each of `dataSource` and `dataSourceRef` from the other.
///
/// Kubernetes silently drops sources that it cannot use. They are kept here, so that such a claim stays Pending with a reason
/// and does not get an empty volume.
fn mirror_data_source(spec: &mut PersistentVolumeClaimSpec) {
    match (spec.data_source.clone(), spec.data_source_ref.clone()) {
        (Some(TypedLocalObjectReference { api_group, kind, name }), None) => {
            spec.data_source_ref = Some(TypedObjectReference { api_group, kind, name, namespace: None });
        }
        (None, Some(TypedObjectReference { api_group, kind, name, namespace }))
            if namespace.as_ref().is_none_or(String::is_empty) =>
        {
            spec.data_source = Some(TypedLocalObjectReference { api_group, kind, name });
        }
        _ => {}
    }
}

fn validate_change(new: &PersistentVolumeClaim, old: &PersistentVolumeClaim, errors: &mut Errors) {
    let (spec, was) = (new.spec.clone().unwrap_or_default(), old.spec.clone().unwrap_or_default());
    let (annotated, was_annotated) = (new.annotation(BETA_CLASS_ANNOTATION), old.annotation(BETA_CLASS_ANNOTATION));
    // The old spec, with the changes that are allowed.
    let mut allowed = was.clone();
    if was.volume_name.is_empty() {
        allowed.volume_name.clone_from(&spec.volume_name);
    }
    let class = spec.storage_class_name.as_deref();
    let sets_class = was.storage_class_name.is_none() && (was_annotated.is_none() || was_annotated == class);
    if sets_class {
        allowed.storage_class_name.clone_from(&spec.storage_class_name);
    }
    if !(sets_class && was_annotated.is_some() && annotated.is_none()) {
        let (now, before) = (annotated.unwrap_or_default(), was_annotated.unwrap_or_default());
        let at = Path::new("metadata.annotations");
        immutable(&now, &before, &at.child(BETA_CLASS_ANNOTATION), |name| (*name).to_owned(), errors);
    }
    let (size, old_size, is_bound) =
        (volumes::request(new), volumes::request(old), volumes::claim_phase(old) == "Bound");
    if is_bound {
        allowed.volume_attributes_class_name.clone_from(&spec.volume_attributes_class_name);
    }
    if is_bound || size == old_size {
        let written = spec.resources.as_ref().and_then(|resources| resources.requests.get(STORAGE));
        let requests = &mut allowed.resources.get_or_insert_default().requests;
        requests.remove(STORAGE);
        requests.extend(written.map(|size| (STORAGE.to_owned(), size.clone())));
    }
    if !meta::same_content(Some(&spec), Some(&allowed)) {
        let detail =
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
        errors.push(Error::forbidden(&Path::new("spec"), detail));
    }
    let capacity = old.status.as_ref().map_or(Quantity::ZERO, |status| volumes::size(&status.capacity));
    if size < old_size && size <= capacity {
        let at = Path::new("spec.resources.requests.storage");
        errors.push(Error::forbidden(&at, "field can not be less than status.capacity"));
    }
    immutable(&spec.volume_mode, &was.volume_mode, &Path::new("volumeMode"), Clone::clone, errors);
}
