//! The door: what is decided of a request before a byte of its body is read.
//!
//! ```text
//!  rest, grpc --> enter: for whom does the caller act?
//!                        may he do this, as far as the request's line tells?   --> RequestContext
//!             --> the body, within the bounds of intake.rs
//!             --> Registry::permit: may he do it to this very object?          --> Permit
//! ```

use std::sync::Arc;

use api::status::StatusError;
use api::time::Instant;
use http::request::Parts;

use crate::auth::{Attributes, Authorizer, impersonation};
use crate::model::context::{Identity, RequestContext};

/// Lets a request in that `asked` describes.
///
/// # Errors
/// 403 Forbidden in Kubernetes' words; 400 for malformed impersonation headers.
pub fn enter(
    authorizer: &Authorizer,
    now: Instant,
    request: &Parts,
    asked: &Attributes<'_>,
) -> Result<RequestContext, StatusError> {
    // The listener has put the identity there.
    let caller = request.extensions.get::<Arc<Identity>>().cloned();
    let caller = caller.unwrap_or_else(|| Arc::new(Identity::anonymous()));
    let identity = impersonation::acting(authorizer, caller, &request.headers, asked)?;
    if identity.impersonation.is_some() {
        crate::auth::audit::impersonating(&identity);
    }
    authorizer.authorize(&identity, asked)?;
    Ok(RequestContext { identity, now, event_budget: request.extensions.get().cloned() })
}
