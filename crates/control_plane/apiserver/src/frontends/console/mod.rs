//! The web console's part of the API port.
//!
//! ```text
//!  /ui/auth/...             sign_in   codes and sessions
//!  /ui/rows/..., /ui/api/   api       data and actions, for authenticated callers
//!  /ui/...                  assets    the application's files, for everybody
//! ```

pub(crate) mod api;
mod assets;
mod quota;
mod sign_in;
#[cfg(test)]
mod typescript;

use std::sync::Arc;

use ::api::status::{self, StatusError};
use apiserver_core::auth::{AUTHENTICATED, Attributes, Authenticator, impersonation};
use apiserver_core::model::context::{Identity, RequestContext};
pub use assets::Assets;
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::Response;
use http::HeaderValue;
use http::header::CACHE_CONTROL;

use crate::frontends::rest_status::error_response;
use crate::registry::Registry;

/// Everything under `/ui`. The handlers of `data` find a [`RequestContext`] in the request's extensions, and authorize by
/// themselves.
pub(crate) fn router(
    registry: &Arc<Registry>,
    authenticator: Arc<Authenticator>,
    assets: Assets,
    is_tls: bool,
    data: Router,
) -> Router {
    let data = data.layer(from_fn_with_state(registry.clone(), require_caller));
    let endpoints = data.merge(sign_in::router(registry.clone(), authenticator, is_tls));
    endpoints.layer(map_response(forbid_caching)).merge(assets::router(assets))
}

async fn require_caller(State(registry): State<Arc<Registry>>, mut request: Request, next: Next) -> Response {
    match caller(&registry, &request) {
        Ok(ctx) => {
            request.extensions_mut().insert(ctx);
            next.run(request).await
        }
        Err(error) => error_response(&error),
    }
}

fn caller(registry: &Registry, request: &Request) -> Result<RequestContext, StatusError> {
    let caller = request.extensions().get::<Arc<Identity>>().filter(|caller| caller.in_group(AUTHENTICATED));
    let caller = caller.cloned().ok_or_else(status::unauthorized)?;
    let verb = request.method().as_str().to_ascii_lowercase();
    let asked = Attributes::Path { verb: &verb, path: request.uri().path() };
    let identity = impersonation::acting(&registry.authorizer, caller, request.headers(), &asked)?;
    if identity.impersonation.is_some() {
        apiserver_core::auth::audit::impersonating(&identity);
    }
    Ok(RequestContext { identity, now: registry.now(), event_budget: request.extensions().get().cloned() })
}

async fn forbid_caching(mut response: Response) -> Response {
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
