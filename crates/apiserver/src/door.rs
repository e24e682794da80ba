//! The door: what is decided of a request before a byte of its body is read.
//!
//! ```text
//!  rest, grpc --> enter: for whom does the caller act?
//!                        may he do this, as far as the request's line tells?   --> RequestContext
//!             --> the body, within the bounds of intake.rs
//!             --> Registry::permit: may he do it to this very object?          --> Permit
//! ```

use std::net::IpAddr;
use std::sync::Arc;

use api::status::{self, StatusError};
use http::header;
use http::request::Parts;

use crate::auth::{Attributes, impersonation};
use crate::context::{Identity, RequestContext};
use crate::registry::Registry;

/// Lets a request in that `asked` describes.
///
/// # Errors
/// 403 Forbidden in Kubernetes' words; 400 for malformed impersonation headers.
pub(crate) fn enter(
    registry: &Registry,
    request: &Parts,
    asked: &Attributes<'_>,
) -> Result<RequestContext, StatusError> {
    // The listener has put the identity there.
    let caller = request.extensions.get::<Arc<Identity>>().cloned();
    let caller = caller.unwrap_or_else(|| Arc::new(Identity::anonymous()));
    let identity = impersonation::acting(&registry.authorizer, caller, &request.headers, asked)?;
    if identity.impersonation.is_some() {
        crate::audit::impersonating(&identity);
    }
    registry.authorizer.authorize(&identity, asked)?;
    Ok(RequestContext::new(identity, registry.now()))
}

/// Refuses what a web page of another site sends: a browser adds its user's certificate to that, and reaches ports that only
/// its own machine can reach. `open`: this server takes everybody for the admin, so it must be called by a loopback name, or a
/// page whose name was made to point here would be let in.
///
/// # Errors
/// 403.
pub(crate) fn refuse_pages(request: &Parts, open: bool) -> Result<(), StatusError> {
    let text = |name| request.headers.get(name).and_then(|value| value.to_str().ok());
    let host = request.uri.authority().map(|authority| authority.as_str()).or_else(|| text(header::HOST));
    let refuse = |why: String| Err(status::failure(403, "Forbidden", why));
    if let Some(origin) = text(header::ORIGIN)
        && origin.split_once("://").map(|(_, site)| site) != host
    {
        return refuse(format!("cross-origin requests from {} are not allowed", api::field::quote(origin)));
    }
    let local = |name: &str| {
        name == "localhost"
            || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    };
    let name = host
        .map(|host| host.rsplit_once(':').map_or(host, |(name, port)| if port.ends_with(']') { host } else { name }));
    match name {
        Some(name) if open && !local(name) => refuse(format!(
            "invalid Host header {}: without authentication, use localhost, 127.0.0.1 or [::1]",
            api::field::quote(name)
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_other_sites_are_refused() {
        let refused = |uri: &str, headers: &[(&str, &str)], open| {
            let mut request = http::Request::get(uri);
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            refuse_pages(&request.body(()).expect("a request").into_parts().0, open).is_err()
        };
        let site = [("host", "127.0.0.1:6443"), ("origin", "https://evil.example")];
        assert!(refused("/api", &site, true) && refused("/api", &site, false));
        let own = [("host", "raftsman:6443"), ("origin", "https://raftsman:6443")];
        assert!(!refused("/api", &own, false) && refused("/api", &own, true), "a name that was made to point here");
        for host in ["localhost:6443", "localhost", "127.0.0.1:1", "[::1]:6443", "[::1]"] {
            assert!(!refused("/api", &[("host", host)], true), "{host}");
        }
        assert!(refused("/api", &[("host", "127.evil.example")], true), "no address");
        assert!(!refused("http://127.0.0.1:6443/api", &[], true) && refused("http://evil.example/api", &[], true));
    }
}
