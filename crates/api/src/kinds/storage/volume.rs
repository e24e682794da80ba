//! PersistentVolumes. As in a Pod, only the sources that agents can mount are validated.

use proto::core_v1::{
    CsiPersistentVolumeSource, PersistentVolume, PersistentVolumeList, PersistentVolumeSource, PersistentVolumeSpec,
    PersistentVolumeStatus,
};
use serde_json::{Value, json};

use super::{UNSET, modes_cell, phase_cell};
use crate::columns::{AGE, NAME, age, column, name, wide};
use crate::field::{Error, Errors, Omitted, Path};
use crate::kind::{DeleteResponse, Kind, KindInfo, Objects, Right};
use crate::meta::{self, Object};
use crate::names;
use crate::time::Instant;
use crate::validate::{self, complain, immutable, volume_claim};
use crate::volumes::{self, DELETE, FILESYSTEM, RECYCLE, RETAIN, STORAGE, VOLUME_PROTECTION};

const DRIVER_NAME_MAX: usize = 63;

impl Kind for PersistentVolume {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "PersistentVolume",
        resource: "persistentvolumes",
        short_names: &["pv"],
        namespaced: false,
        status: true,
        fields: &[volumes::DELETION_NODE_FIELD],
        columns: &[
            NAME,
            column("Capacity", "string", "Size of the volume. It is not enforced."),
            column("Access Modes", "string", "The ways in which the volume may be used."),
            column("Reclaim Policy", "string", "What happens to the volume when its claim is deleted."),
            column("Status", "string", "Phase of the volume: Pending, Available, Bound, Released or Failed."),
            column("Claim", "string", "The claim that the volume is bound to or reserved for."),
            column("StorageClass", "string", "StorageClass of the volume."),
            column("VolumeAttributesClass", "string", "VolumeAttributesClass of the volume."),
            column("Reason", "string", "Why the volume has failed."),
            AGE,
            wide("VolumeMode", "Filesystem or Block."),
        ],
        agents: &[
            Right { subresource: "", verbs: &["get", "list", "watch"], objects: Objects::OfNode },
            Right { subresource: "status", verbs: &["update"], objects: Objects::OfNode },
        ],
        delete_response: DeleteResponse::Stored,
        ..KindInfo::CORE
    };
    type List = PersistentVolumeList;

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        crate::defaults::text(&mut spec.persistent_volume_reclaim_policy, RETAIN);
        spec.volume_mode.get_or_insert_with(|| FILESYSTEM.to_owned());
        if let Some(host_path) = &mut spec.persistent_volume_source.get_or_insert_default().host_path {
            host_path.r#type.get_or_insert_default();
        }
    }

    fn prepare_create(&mut self) {
        let meta = self.metadata.get_or_insert_default();
        meta::add_finalizer(meta, VOLUME_PROTECTION);
        let (phase, last_phase_transition_time) = ("Pending".to_owned(), meta.creation_timestamp);
        self.status = Some(PersistentVolumeStatus { phase, last_phase_transition_time, ..Default::default() });
    }

    /// A new policy or claim withdraws a deletion in the same write, because the node could start it before the controller reacts.
    fn prepare_update(&mut self, old: &Self) {
        self.status = old.status.clone();
        let deletes = self.spec.as_ref().is_some_and(|spec| spec.persistent_volume_reclaim_policy == DELETE);
        let is_withdrawn = !deletes || volumes::claim_ref(self) != volumes::claim_ref(old);
        if let Some(status) = &mut self.status {
            status.deletion.take_if(|deletion| is_withdrawn && !deletion.started);
        }
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        let spec = self.spec.clone().unwrap_or_default();
        validate_spec(&spec, &Path::new("spec"), errors);
        if let Some(was) = old.and_then(|old| old.spec.as_ref()) {
            validate_change(&spec, was, errors);
        }
    }

    /// A client that does not know `directory` must not drop it, or a node would replace lost data with an empty directory.
    fn prepare_status(&mut self, old: &Self) {
        self.spec = old.spec.clone();
        let (status, was) = (self.status.get_or_insert_default(), old.status.clone().unwrap_or_default());
        crate::defaults::text(&mut status.phase, "Pending");
        status.last_phase_transition_time = status.last_phase_transition_time.or(was.last_phase_transition_time);
        status.directory = status.directory.take().or(was.directory);
        status.deletion = status.deletion.take().or(was.deletion.filter(|deletion| deletion.started));
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let Some(spec) = &self.spec else { return Vec::new() };
        let mut warnings = Vec::new();
        if let (Err(problem), None) = (volumes::backend(self), old) {
            warnings.push(format!("spec: Pods that use this volume will not start: {problem}"));
        }
        let policy = spec.persistent_volume_reclaim_policy.as_str();
        if policy == RECYCLE || (policy == DELETE && !volumes::is_provisioned(self)) {
            warnings.push(format!(
                "spec.persistentVolumeReclaimPolicy: {policy} is not supported for this volume, which will keep its data and \
                 become Failed when its claim is deleted; use Retain"
            ));
        }
        warnings
    }

    fn field(&self, _name: &str) -> String {
        volumes::deletion(self).map(|deletion| deletion.node.clone()).unwrap_or_default()
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let (spec, status) = (self.spec.clone().unwrap_or_default(), self.status.clone().unwrap_or_default());
        vec![
            name(self.meta()),
            json!(volumes::capacity(self).to_string()),
            json!(modes_cell(&spec.access_modes)),
            json!(spec.persistent_volume_reclaim_policy),
            json!(phase_cell(self, &status.phase)),
            json!(spec.claim_ref.map(|claim| format!("{}/{}", claim.namespace, claim.name)).unwrap_or_default()),
            json!(volumes::volume_class(self)),
            json!(spec.volume_attributes_class_name.as_deref().unwrap_or(UNSET)),
            json!(status.reason),
            age(self.meta(), now),
            json!(spec.volume_mode.as_deref().unwrap_or(UNSET)),
        ]
    }
}

fn validate_spec(spec: &PersistentVolumeSpec, at: &Path<'_>, errors: &mut Errors) {
    volume_claim::access_modes(&spec.access_modes, "", &at.child("accessModes"), errors);
    let capacity = at.child("capacity");
    if spec.capacity.is_empty() {
        errors.push(Error::required(&capacity, ""));
    }
    if !spec.capacity.keys().eq([STORAGE]) {
        errors.push(Error::not_supported(&capacity, Omitted, &[STORAGE]));
    }
    for (resource, amount) in &spec.capacity {
        volume_claim::positive(amount, &capacity.key(resource), errors);
    }
    let (policy, policy_at) =
        (spec.persistent_volume_reclaim_policy.as_str(), at.child("persistentVolumeReclaimPolicy"));
    if ![DELETE, RECYCLE, RETAIN].contains(&policy) {
        errors.push(Error::not_supported(&policy_at, policy, &[DELETE, RECYCLE, RETAIN]));
    }
    if let Some(affinity) = &spec.node_affinity {
        let at = at.child("nodeAffinity.required");
        match &affinity.required {
            Some(required) => validate::node_selector(required, &at, errors),
            None => errors.push(Error::required(&at, "must specify required node constraints")),
        }
    }
    let source = spec.persistent_volume_source.clone().unwrap_or_default();
    validate_source(&source, spec.node_affinity.is_some(), at, errors);
    if policy == RECYCLE && source.host_path.is_some_and(|host| host.path == "/") {
        errors.push(Error::forbidden(&policy_at, "may not be 'recycle' for a hostPath mount of '/'"));
    }
    volume_claim::class_name(Some(&spec.storage_class_name), &at.child("storageClassName"), errors);
    volume_claim::volume_mode(spec.volume_mode.as_deref(), &at.child("volumeMode"), errors);
    if let Some(name) = &spec.volume_attributes_class_name {
        let here = at.child("volumeAttributesClassName");
        if name.is_empty() {
            errors.push(Error::required(&here, "an empty string is disallowed"));
        }
        volume_claim::class_name(Some(name), &here, errors);
        if source.csi.is_none() {
            errors.push(Error::required(&at.child("csi"), "has to be specified when using volumeAttributesClassName"));
        }
    }
}

fn validate_source(source: &PersistentVolumeSource, has_affinity: bool, at: &Path<'_>, errors: &mut Errors) {
    // In Kubernetes' order, in which the first source counts and the others are reported.
    let all = [
        (source.host_path.is_some(), "hostPath"),
        (source.gce_persistent_disk.is_some(), "gcePersistentDisk"),
        (source.aws_elastic_block_store.is_some(), "awsElasticBlockStore"),
        (source.glusterfs.is_some(), "glusterfs"),
        (source.flocker.is_some(), "flocker"),
        (source.nfs.is_some(), "nfs"),
        (source.rbd.is_some(), "rbd"),
        (source.quobyte.is_some(), "quobyte"),
        (source.cephfs.is_some(), "cephFS"),
        (source.iscsi.is_some(), "iscsi"),
        (source.cinder.is_some(), "cinder"),
        (source.fc.is_some(), "fc"),
        (source.flex_volume.is_some(), "flexVolume"),
        (source.azure_file.is_some(), "azureFile"),
        (source.vsphere_volume.is_some(), "vsphereVolume"),
        (source.photon_persistent_disk.is_some(), "photonPersistentDisk"),
        (source.portworx_volume.is_some(), "portworxVolume"),
        (source.azure_disk.is_some(), "azureDisk"),
        (source.scale_io.is_some(), "scaleIO"),
        (source.local.is_some(), "local"),
        (source.storageos.is_some(), "storageos"),
        (source.csi.is_some(), "csi"),
    ];
    let mut given = all.into_iter().filter(|(is_given, _)| *is_given).map(|(_, name)| name);
    let Some(first) = given.next() else { return errors.push(Error::required(at, "must specify a volume type")) };
    errors.extend(given.map(|name| Error::forbidden(&at.child(name), "may not specify more than 1 volume type")));
    let here = at.child(first);
    match (first, source) {
        ("hostPath", PersistentVolumeSource { host_path: Some(host), .. }) => validate::host_path(host, &here, errors),
        ("nfs", PersistentVolumeSource { nfs: Some(export), .. }) => validate::nfs(export, &here, errors),
        ("csi", PersistentVolumeSource { csi: Some(csi), .. }) => validate_csi(csi, &here, errors),
        ("local", PersistentVolumeSource { local: Some(local), .. }) => {
            if local.path.is_empty() {
                errors.push(Error::required(&here.child("path"), ""));
            } else if local.path.split('/').any(|part| part == "..") {
                errors.push(Error::invalid(&here.child("path"), &local.path, "must not contain '..'"));
            }
            if !has_affinity {
                errors.push(Error::required(&at.child("nodeAffinity"), "Local volume requires node affinity"));
            }
        }
        _ => {}
    }
}

fn validate_csi(csi: &CsiPersistentVolumeSource, at: &Path<'_>, errors: &mut Errors) {
    let driver = at.child("driver");
    if csi.driver.is_empty() {
        errors.push(Error::required(&driver, ""));
    } else {
        errors.extend((csi.driver.len() > DRIVER_NAME_MAX).then(|| Error::too_long(&driver, DRIVER_NAME_MAX)));
        complain(names::dns_subdomain(&csi.driver.to_lowercase()), &csi.driver, &driver, errors);
    }
    if csi.volume_handle.is_empty() {
        errors.push(Error::required(&at.child("volumeHandle"), ""));
    }
}

fn validate_change(spec: &PersistentVolumeSpec, was: &PersistentVolumeSpec, errors: &mut Errors) {
    if spec.persistent_volume_source != was.persistent_volume_source {
        let detail = "spec.persistentvolumesource is immutable after creation";
        errors.push(Error::forbidden(&Path::new("spec.persistentvolumesource"), detail));
    }
    immutable(&spec.volume_mode, &was.volume_mode, &Path::new("volumeMode"), Clone::clone, errors);
    if was.node_affinity.is_some() {
        immutable(&spec.node_affinity, &was.node_affinity, &Path::new("nodeAffinity"), |_| Omitted, errors);
    }
    if was.volume_attributes_class_name.is_some() && spec.volume_attributes_class_name.is_none() {
        let at = Path::new("spec.volumeAttributesClassName");
        errors.push(Error::forbidden(&at, "update from non-nil value to nil is forbidden"));
    }
}
