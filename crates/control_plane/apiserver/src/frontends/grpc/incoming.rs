//! Checks of the objects that callers send as protobuf.

use api::status::StatusError;
use apiserver_core::model::context::Identity;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Resource, normalized};
use bytes::Bytes;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::frontends::grpc_status::invalid_argument;
use crate::registry::{Sent, decode};

/// Applies the rules of the JSON decoder to an object that `sender` sent over gRPC.
///
/// Controllers and agents copy values from stored objects, and an outdated agent may still hold unrepaired ones. Their writes
/// are repaired instead of rejected, because they would retry for ever.
///
/// # Errors
/// 400 BadRequest, as for the same object in JSON.
pub(super) fn checked(sender: &Identity, mut object: AnyObject) -> Result<AnyObject, StatusError> {
    if !apiserver_core::auth::is_component(sender) {
        return normalized(object);
    }
    apiserver_core::storage::cache::repair(&mut *object);
    Ok(object)
}

/// As [`checked`], for an encoded object. That of a controller or an agent is never rejected, so it is decoded only when it is needed.
///
/// # Errors
/// 400 BadRequest.
pub(super) fn sent(sender: &Identity, resource: &'static Resource, message: Bytes) -> Result<Sent, StatusError> {
    if apiserver_core::auth::is_component(sender) {
        return Ok(Sent::Encoded { resource, message });
    }
    checked(sender, decode(resource, &message)?).map(Sent::Decoded)
}

/// The schema version that a call states. Controllers and agents mean every omission, whatever their release.
pub(super) fn schema_version(sender: &Identity, metadata: &MetadataMap) -> Result<Option<u32>, Status> {
    if apiserver_core::auth::is_component(sender) {
        return Ok(Some(proto::CLUSTER_VERSION));
    }
    let Some(stated) = metadata.get(proto::SCHEMA_HEADER) else { return Ok(None) };
    let invalid =
        || invalid_argument(format!("{}: must be a number, such as {}", proto::SCHEMA_HEADER, proto::CLUSTER_VERSION));
    stated.to_str().ok().and_then(|text| text.parse().ok()).map(Some).ok_or_else(invalid)
}
