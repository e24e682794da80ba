//! Rejects loopback addresses as backends, through which a Service would expose what a node serves only to itself.

use api::kinds::service::API_SERVICE;
use api::kinds::{endpoint_slice, endpoints};
use api::meta::key_of;
use api::status;
use apiserver_core::model::object::Object;
use proto::core_v1::Endpoints;
use proto::discovery_v1::EndpointSlice;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct LoopbackEndpoints;

impl Plugin for LoopbackEndpoints {
    fn validate(&self, request: &Request<'_>, object: &dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        let mut errors = loopback_errors(object);
        if errors.is_empty() || request.ctx.identity.in_group(apiserver_core::auth::CONTROL_PLANE) {
            return Ok(());
        }
        let target = request.target;
        // The API servers may listen on loopback. Nodes do not route to these objects' backends.
        if key_of(target.namespace, target.name) == API_SERVICE && service_of(object) == Some(target.name) {
            return Ok(());
        }
        let stored = request.old.map(loopback_errors).unwrap_or_default();
        errors.retain(|error| !stored.contains(error));
        if errors.is_empty() { Ok(()) } else { Err(status::invalid(target.resource.info, target.name, &errors)) }
    }
}

fn loopback_errors(object: &dyn Object) -> api::field::Errors {
    let of_slice = || object.downcast_ref::<EndpointSlice>().map(endpoint_slice::loopback_errors);
    object.downcast_ref::<Endpoints>().map(endpoints::loopback_errors).or_else(of_slice).unwrap_or_default()
}

fn service_of(object: &dyn Object) -> Option<&str> {
    let meta = object.metadata();
    match object.downcast_ref::<EndpointSlice>() {
        Some(_) => meta.labels.get(endpoint_slice::SERVICE_NAME).map(String::as_str),
        None => Some(meta.name.as_str()),
    }
}
