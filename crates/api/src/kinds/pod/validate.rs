//! What is wrong with a Pod.

use proto::core_v1::{Pod, PodSpec};

use crate::field::{Error, Errors, Path};
use crate::validate::{pod_spec, trimmed_images};

/// A new Pod.
pub(super) fn create(pod: &Pod, errors: &mut Errors) {
    let spec = super::spec(pod);
    let at = Path::new("spec");
    whole(spec, errors);
    crate::validate::ephemeral_claim_names(pod, errors);
    if !spec.ephemeral_containers.is_empty() {
        errors.push(Error::forbidden(&at.child("ephemeralContainers"), "cannot be set on create"));
    }
    if !spec.node_name.is_empty() && !spec.scheduling_gates.is_empty() {
        let detail = "cannot be set until all schedulingGates have been cleared";
        errors.push(Error::forbidden(&at.child("nodeName"), detail));
    }
}

fn whole(spec: &PodSpec, errors: &mut Errors) {
    let at = Path::new("spec");
    pod_spec::pod_spec(spec, &at, false, errors);
    trimmed_images(&spec.containers, &at.child("containers"), errors);
    trimmed_images(&spec.init_containers, &at.child("initContainers"), errors);
}

/// A new version of `old`.
pub(super) fn update(new: &Pod, old: &Pod, errors: &mut Errors) {
    let spec = super::spec(new);
    whole(spec, errors);
    super::update::spec(spec, super::spec(old), errors);
}
