//! Applies the rules of the `ephemeralcontainers` subresource, which only Pods have.

use api::ephemeral_containers;
use api::field::Errors;
use proto::core_v1::Pod;

use crate::object::Object;

const ONLY_PODS: &str = "only Pods have the subresource";

pub(super) fn prepare(new: &mut dyn Object, old: &dyn Object) {
    let new = new.downcast_mut::<Pod>().expect(ONLY_PODS);
    ephemeral_containers::prepare_update(new, old.downcast_ref().expect(ONLY_PODS));
}

pub(super) fn validate(new: &dyn Object, old: &dyn Object) -> Errors {
    ephemeral_containers::validate_update(new.downcast_ref().expect(ONLY_PODS), old.downcast_ref().expect(ONLY_PODS))
}
