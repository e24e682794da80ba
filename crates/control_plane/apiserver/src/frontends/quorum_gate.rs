//! What a server does with requests while it has no quorum.
//!
//! Its cache then misses new work and revocations. So it refuses requests before it authenticates them, interrupts those in
//! progress, and ends its streams. Only what an operator needs to find the cause is exempt.

use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::storage::client::quorum::Quorum;
use axum::body::Body;
use http::{Method, Response, Uri};

use crate::frontends::describe::describe;
use crate::frontends::lasting;

/// A request waits this long for the quorum to return. That also paces the clients' retries.
const HOLD: Duration = Duration::from_millis(500);

/// Whether a request is served without a quorum: health, metrics, discovery, and the parts of `raftsman status`.
pub(super) fn is_diagnostic(method: &Method, uri: &Uri) -> bool {
    // Clients take a response to these as a sign that the server is up to date.
    const NEED_QUORUM: [&str; 4] =
        ["WatchService/Progress", "ClusterService/WatchServers", "CertificateService/Check", "JoinService/CheckNode"];
    let (request, path) = (describe(method, uri), uri.path());
    match request.resource.as_str() {
        "" => !path.starts_with("/ui/") && !NEED_QUORUM.contains(&path.trim_start_matches("/raftsman.v1.")),
        "clusterstatus" | "certificates" | "members" | "tenancy" => request.is_read(),
        _ => false,
    }
}

/// Runs the handler of a request that needs a quorum.
///
/// # Errors
/// [`status::no_quorum`] if the handler has not started. Another 503 if it was interrupted, because a write may then be stored.
pub(super) async fn serve(
    quorum: &Quorum,
    handler: impl Future<Output = Response<Body>>,
) -> Result<Response<Body>, StatusError> {
    if quorum.is_lost() && tokio::time::timeout(HOLD, quorum.present()).await.is_err() {
        return Err(status::no_quorum());
    }
    tokio::select! {
        biased;
        response = handler => Ok(lasting::while_quorum(response, quorum)),
        () = quorum.lost() => Err(lasting::quorum_lost()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::BodyExt;

    use super::*;

    #[test]
    fn only_health_status_metrics_and_discovery_are_exempt() {
        let rest = |path: &str| is_diagnostic(&Method::GET, &path.parse().unwrap());
        let rpc = |name: &str| is_diagnostic(&Method::POST, &format!("/raftsman.v1.{name}").parse().unwrap());
        for path in ["/readyz", "/livez", "/metrics", "/version", "/apis", "/grpc.health.v1.Health/Check"] {
            assert!(rest(path), "{path}");
        }
        for name in ["StatusService/Get", "MemberService/List", "CertificateService/List", "ClusterService/Servers"] {
            assert!(rpc(name), "{name}");
        }
        for path in ["/api/v1/secrets?resourceVersion=0", "/api/v1/namespaces/a/pods/b/exec", "/ui/rows/jobs"] {
            assert!(!rest(path), "{path}");
        }
        for name in ["CertificateService/Renew", "MemberService/Remove", "WatchService/Progress", "FileService/Read"] {
            assert!(!rpc(name), "{name}");
        }
    }

    #[tokio::test]
    async fn only_a_request_that_has_not_started_is_reported_as_safe_to_retry() {
        let quorum = Quorum::default();
        let interrupted = serve(&quorum, async {
            quorum.set_lost(true);
            std::future::pending().await
        });
        let error = interrupted.await.unwrap_err();
        assert_eq!((error.code(), error.retry_after_seconds(), status::is_no_quorum(error.status())), (503, 0, false));
        let error = serve(&quorum, async { panic!("the handler has run") }).await.unwrap_err();
        assert_eq!((error.code(), error.retry_after_seconds(), status::is_no_quorum(error.status())), (503, 1, true));
    }

    #[tokio::test]
    async fn a_stream_that_always_has_data_ends_with_an_error() {
        let quorum = Quorum::default();
        let lines = futures::stream::repeat(Ok::<_, std::convert::Infallible>(Bytes::from_static(b"line")));
        let mut body = serve(&quorum, async { Response::new(Body::from_stream(lines)) }).await.unwrap().into_body();
        assert!(body.frame().await.unwrap().is_ok());
        quorum.set_lost(true);
        assert!(body.frame().await.unwrap().is_err());
    }
}
