//! Applies the rules of the `ephemeralcontainers` subresource, which only Pods have.

use api::ephemeral_containers::update;
use api::field::Errors;
use apiserver_core::model::object::Object;
use proto::core_v1::Pod;

const ONLY_PODS: &str = "only Pods have the subresource";

pub(super) fn prepare(new: &mut dyn Object, old: &dyn Object) {
    let new = new.downcast_mut::<Pod>().expect(ONLY_PODS);
    update::prepare(new, old.downcast_ref().expect(ONLY_PODS));
}

pub(super) fn validate(new: &dyn Object, old: &dyn Object) -> Errors {
    update::validate(new.downcast_ref().expect(ONLY_PODS), old.downcast_ref().expect(ONLY_PODS))
}
