//! What the whole API port does about browsers: it rejects requests that foreign pages cause, and sets security headers.

use std::net::IpAddr;

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};

use crate::field::quote;
use crate::status::{self, StatusError};

/// Returns a one-time sign-in code.
pub const CODE_PATH: &str = "/ui/auth/code";
/// Creates, describes, renews and ends a session.
pub const SESSION_PATH: &str = "/ui/auth/session";
/// The response header with the build ID of this server's console. Servers without a console do not send it.
pub const BUILD_HEADER: HeaderName = HeaderName::from_static("raftsman-build");
/// The request header with the page's half of a session.
pub const KEY_HEADER: &str = "raftsman-session-key";
/// The request header in which `raftsman ui` offers its current token, as `Bearer TOKEN`. It authenticates no request, and only
/// replaces the ID token behind a code or session of the same user.
pub const RENEWAL_HEADER: &str = "raftsman-renewal";
/// How the names of session cookies start.
pub const COOKIE_PREFIX: &str = "raftsman-session-";

const SECURITY_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types svelte-trusted-html",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// Whether `path` names a page or file of the console, as opposed to one of its endpoints.
pub fn is_console_file(path: &str) -> bool {
    let directory = |rest: &str| matches!(rest.split('/').next(), Some("api" | "auth" | "rows"));
    path == "/ui" || path.strip_prefix("/ui/").is_some_and(|rest| !directory(rest))
}

/// Rejects a request that a page of another origin has caused. A browser adds its user's certificate and cookies to such a
/// request, and reaches ports that only its own machine can reach.
///
/// Without TLS, the host must also be a loopback name. Otherwise a page could point its own DNS name at this port.
///
/// # Errors
/// 403.
pub fn reject_foreign(request: &Parts, is_plaintext: bool) -> Result<(), StatusError> {
    let text = |name: &str| request.headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let host = request.uri.authority().map(|authority| authority.as_str()).or_else(|| text("host"));
    let reject = |why: String| Err(status::failure(403, "Forbidden", why));
    if let Some(origin) = text("origin")
        && origin.split_once("://").is_none_or(|(_, site)| Some(site) != host)
    {
        return reject(format!("cross-origin requests from {} are not allowed", quote(origin)));
    }
    // The console's files are public, so that a link in a chat message works.
    let is_public = matches!(request.method, Method::GET | Method::HEAD) && is_console_file(request.uri.path());
    // `same-site` includes another port of this host, where a Pod may listen.
    if let Some(site) = text("sec-fetch-site").filter(|site| !is_public && !matches!(*site, "same-origin" | "none")) {
        return reject(format!("cross-origin requests are not allowed (Sec-Fetch-Site is {})", quote(site)));
    }
    match host.map(without_port) {
        Some(name) if is_plaintext && !is_loopback(name) => {
            reject(format!("invalid Host header {}: without TLS, use localhost, 127.0.0.1 or [::1]", quote(name)))
        }
        _ => Ok(()),
    }
}

fn without_port(host: &str) -> &str {
    host.rsplit_once(':').map_or(host, |(name, port)| if port.ends_with(']') { host } else { name })
}

/// Whether `name`, a host without a port, is this machine.
pub fn is_loopback(name: &str) -> bool {
    name == "localhost" || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Adds the headers that every HTTP response has, so that no log or object can be made to run as a page.
pub fn add_security_headers(headers: &mut HeaderMap) {
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache, private"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_rejected(uri: &str, headers: &[(&str, &str)], is_plaintext: bool) -> bool {
        let request =
            headers.iter().fold(http::Request::get(uri), |request, (name, value)| request.header(*name, *value));
        reject_foreign(&request.body(()).expect("a request").into_parts().0, is_plaintext).is_err()
    }

    #[test]
    fn a_foreign_origin_or_host_is_rejected() {
        let site = [("host", "127.0.0.1:6443"), ("origin", "https://evil.example")];
        assert!(is_rejected("/api", &site, true) && is_rejected("/api", &site, false));
        assert!(is_rejected("/api", &[("origin", "null")], false));
        let own = [("host", "raftsman:6443"), ("origin", "https://raftsman:6443")];
        assert!(!is_rejected("/api", &own, false) && is_rejected("/api", &own, true), "DNS rebinding");
        for host in ["localhost:6443", "localhost", "127.0.0.1:1", "[::1]:6443", "[::1]"] {
            assert!(!is_rejected("/api", &[("host", host)], true), "{host}");
        }
        assert!(is_rejected("/api", &[("host", "127.evil.example")], true), "not an address");
        assert!(!is_rejected("http://127.0.0.1:6443/api", &[], true));
        assert!(is_rejected("http://evil.example/api", &[], true));
    }

    #[test]
    fn other_sites_may_only_link_to_the_console() {
        for (site, is_foreign) in [("same-origin", false), ("none", false), ("same-site", true), ("cross-site", true)] {
            let headers = [("sec-fetch-site", site)];
            for path in ["/api", "/version", "/ui/rows/jobs", "/ui/api/me", "/ui/auth/session", "/uix"] {
                assert_eq!(is_rejected(path, &headers, false), is_foreign, "{site} {path}");
            }
            for path in ["/ui", "/ui/", "/ui/jobs/api/rows"] {
                assert!(!is_rejected(path, &headers, false), "{site} {path}");
            }
        }
    }
}
