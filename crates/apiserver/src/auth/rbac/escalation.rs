//! Privilege escalation prevention: nobody grants a permission that they do not hold.

use api::status::StatusError;

use crate::auth::Authorizer;
use crate::context::Identity;
use crate::object::Object;
use crate::registry::Target;

/// Checks a create or update of a role or binding; other kinds pass. `request` is the target of the permit, so its name is
/// empty for a plain create. `new` has its defaults and its namespace, but need not be valid.
///
/// # Errors
/// 403 in Kubernetes' words, or 404 for a binding to a role that does not exist.
pub fn check(
    _authorizer: &Authorizer,
    _identity: &Identity,
    _request: Target<'_>,
    _new: &dyn Object,
    _old: Option<&dyn Object>,
) -> Result<(), StatusError> {
    Ok(()) // SKELETON
}
