//! Checks of the objects that callers send as protobuf.

use api::status::StatusError;

use crate::model::context::Identity;
use crate::model::object::AnyObject;
use crate::model::resource::normalized;

/// Applies the rules of the JSON decoder to an object that `sender` sent over gRPC.
///
/// Controllers and agents copy values from stored objects, which an older server hands out unrepaired. Their writes are
/// repaired instead of rejected, because they would retry for ever.
///
/// # Errors
/// 400 BadRequest, as for the same object in JSON.
pub(super) fn checked(sender: &Identity, mut object: AnyObject) -> Result<AnyObject, StatusError> {
    if !crate::auth::is_component(sender) {
        return normalized(object);
    }
    crate::storage::cache::repair(&mut *object);
    Ok(object)
}
