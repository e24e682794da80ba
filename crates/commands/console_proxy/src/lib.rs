//! Serves the console on a loopback port, because browsers do not trust the cluster's CA.
//!
//! ```text
//!  browser --HTTP--> proxy --TLS, verified with the kubeconfig's CA--> any API server
//! ```
//!
//! The proxy adds no credential: any local process can connect to it. Only the browser's own session authenticates a request.
//! The kubeconfig's token is offered only to renew a single sign-on session of the same user.

mod launch;
mod upstream;

use std::net::SocketAddr;
use std::sync::Arc;

use api::browser::{COOKIE_PREFIX, add_security_headers, reject_foreign};
use api::status::{self, StatusError};
use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::response::{IntoResponse, Redirect, Response};
use axum::serve::ListenerExt;
use http::header::{self, HeaderName};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use tokio::net::TcpListener;

pub use launch::{browser, link};
pub use upstream::Upstream;

use exit_code::Failure;
use launch::Ticket;

/// A fixed port keeps bookmarks and open tabs working after a restart.
const DEFAULT_ADDRESS: &str = "127.0.0.1:6480";
/// Bytes of a request body, which is held so that another server can be tried. The API server's limit is lower.
const BODY_MAX: usize = 4 << 20;
/// Request headers that describe the browser's connection to the proxy. Cookies are filtered separately.
const NOT_FORWARDED: [&str; 11] = [
    "connection",
    "content-length",
    "cookie",
    "expect",
    "host",
    "keep-alive",
    "origin",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// A bound port that is yet to be served.
pub struct Proxy {
    listener: TcpListener,
    address: SocketAddr,
    ticket: Option<Ticket>,
}

struct Shared {
    upstream: Upstream,
    ticket: Option<Ticket>,
}

impl Proxy {
    /// Binds `address`, the value of `flag`. Without one it takes the default port, or any free one.
    pub async fn bind(flag: &str, address: Option<&str>) -> Result<Proxy, Failure> {
        let listener = match (TcpListener::bind(address.unwrap_or(DEFAULT_ADDRESS)).await, address) {
            (Err(_), None) => TcpListener::bind("127.0.0.1:0").await,
            (bound, _) => bound,
        };
        let listener = listener.map_err(|error| {
            let address = address.unwrap_or("127.0.0.1");
            Failure::Failed(format!("cannot listen on {address}: {error}; choose a free HOST:PORT with {flag}"))
        })?;
        let address = listener.local_addr().map_err(Failure::failed)?;
        if !address.ip().is_loopback() {
            return Err(Failure::Usage(format!(
                "{flag} must be a loopback address, not {address}, because it has no TLS; from another machine, run \
                 `raftsman ui` there or forward the port with `ssh -L`"
            )));
        }
        Ok(Proxy { listener, address, ticket: None })
    }

    /// Such as `http://127.0.0.1:6480`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Opens the page at `path` in the user's browser, signed in. Returns whether a browser was started.
    pub fn open_browser(&mut self, path: &str) -> bool {
        self.ticket = Ticket::new(self.address, path).ok().filter(|ticket| launch::browser(&ticket.argument()));
        self.ticket.is_some()
    }

    /// Serves until `stop`.
    pub async fn serve(self, upstream: Upstream, stop: impl Future<Output = ()>) -> std::io::Result<()> {
        let router = Router::new().fallback(handle).with_state(Arc::new(Shared { upstream, ticket: self.ticket }));
        let listener = self.listener.tap_io(|stream| {
            stream.set_nodelay(true).ok();
        });
        tokio::select! {
            served = axum::serve(listener, router.into_make_service_with_connect_info::<SocketAddr>()) => served,
            () = stop => Ok(()),
        }
    }
}

async fn handle(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Parts,
    body: Body,
) -> Response {
    let mut response = route(&shared, peer, request, body).await.unwrap_or_else(|error| error_response(&error));
    add_security_headers(response.headers_mut());
    response
}

/// A `Status` in JSON, as the API server reports errors.
fn error_response(error: &StatusError) -> Response {
    let code = StatusCode::from_u16(error.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (code, [(header::CONTENT_TYPE, "application/json")], proto::json::to_vec(error.status())).into_response()
}

async fn route(shared: &Shared, peer: SocketAddr, request: Parts, body: Body) -> Result<Response, StatusError> {
    let ticket = shared.ticket.as_ref().filter(|ticket| ticket.path() == request.uri.path());
    // To a browser, the redirect from a file is cross-site.
    if !ticket.is_some_and(Ticket::is_secret) {
        // The server sees its own name as the host, so it cannot check this.
        reject_foreign(&request, true)?;
    }
    match ticket {
        Some(ticket) => Ok(Redirect::to(&ticket.redeem(peer, &shared.upstream).await).into_response()),
        None if request.uri.path() == "/" => Ok(Redirect::temporary("/ui/").into_response()),
        None => forward(&shared.upstream, request, body).await,
    }
}

async fn forward(upstream: &Upstream, mut request: Parts, body: Body) -> Result<Response, StatusError> {
    let too_large = |_| status::request_entity_too_large(format!("limit is {BODY_MAX}"));
    let body = axum::body::to_bytes(body, BODY_MAX).await.map_err(too_large)?;
    request.headers = forwarded(&request.headers);
    let response = upstream.forward(&request, body).await;
    let mut response = response.map_err(|error| status::failure(502, "BadGateway", error.to_string()))?;
    // Safari drops a `Secure` cookie that arrives over plain HTTP, even on loopback.
    for (_, value) in response.headers_mut().iter_mut().filter(|(name, _)| **name == header::SET_COOKIE) {
        if let Some(Ok(plain)) = value.as_bytes().strip_suffix(b"; Secure").map(HeaderValue::from_bytes) {
            *value = plain;
        }
    }
    *response.version_mut() = request.version;
    Ok(response)
}

/// The browser sends the cookies of every application on this host. The cluster gets only the console's.
fn forwarded(headers: &HeaderMap) -> HeaderMap {
    let lines = headers.get_all(header::COOKIE).into_iter();
    let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).map(<[u8]>::trim_ascii);
    let cookies = cookies.filter(|cookie| cookie.starts_with(COOKIE_PREFIX.as_bytes())).collect::<Vec<_>>();
    let cookies = HeaderValue::from_bytes(&cookies.join(&b"; "[..])).ok().filter(|line| !line.is_empty());
    let is_kept = |name: &HeaderName| !NOT_FORWARDED.contains(&name.as_str());
    let kept = headers.iter().filter(|(name, _)| is_kept(name)).map(|(name, value)| (name.clone(), value.clone()));
    kept.chain(cookies.map(|line| (header::COOKIE, line))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_applications_cookies_are_not_forwarded() {
        let headers =
            [("cookie", "jupyter=1; raftsman-session-a=2;raftsman-session-b=3"), ("host", "x"), ("accept", "y")];
        let headers = headers.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        let kept = forwarded(&HeaderMap::from_iter(headers));
        assert_eq!(kept["cookie"], "raftsman-session-a=2; raftsman-session-b=3");
        assert!(kept.contains_key("accept") && !kept.contains_key("host"));
    }
}
