//! Impersonation: a request that acts as another user (`kubectl --as`).

use api::status::StatusError;

use super::{Attributes, Authorizer};
use crate::context::Identity;

/// Checks that whoever impersonates `identity` may do so for this request. Passes for an identity that is not impersonated.
///
/// # Errors
/// 403, naming the impersonator and the missing permission.
pub(crate) fn require(authorizer: &Authorizer, identity: &Identity, asked: &Attributes<'_>) -> Result<(), StatusError> {
    // SKELETON
    let _ = (authorizer, identity, asked);
    Ok(())
}
