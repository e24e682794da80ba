//! Per-caller fairness: seats, fair queuing, and caps for each identity.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use http::{Request, Response};
use tower::ServiceExt;

use crate::context::Identity;
use crate::intake::Intake;
use crate::registry::Registry;

/// The limits that an operator can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// Open watches of one user or ServiceAccount.
    pub max_watches: usize,
}

impl Default for Config {
    fn default() -> Self {
        Config { max_watches: 100 }
    }
}

/// Admits the requests of one API server.
pub struct Fairness {
    // SKELETON
    intake: Intake,
    anonymous: Intake,
}

impl Fairness {
    /// `registry` tells who is an admin.
    pub fn new(
        _config: Config,
        _registry: Arc<Registry>,
        _metrics: &mut prometheus_client::registry::Registry,
    ) -> Self {
        let within = Duration::from_secs(30);
        Fairness { intake: Intake::new(128 << 20, within), anonymous: Intake::new(8 << 20, within) }
    }

    /// Passes `request` to `router` when it is the caller's turn, with a bounded body, or responds with 429.
    pub async fn serve<B>(
        &self,
        caller: &Identity,
        _source: Option<IpAddr>,
        request: Request<B>,
        router: &Router,
    ) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (head, body) = request.into_parts();
        let intake = if caller.in_group(crate::auth::AUTHENTICATED) { &self.intake } else { &self.anonymous };
        let (body, _held) = intake.bound(body);
        let response = router.clone().oneshot(Request::from_parts(head, Body::new(body))).await;
        response.unwrap_or_else(|never| match never {})
    }

    /// Runs a TLS handshake when it is the turn of `source`.
    pub async fn handshake<T>(&self, _source: IpAddr, handshake: impl Future<Output = T>) -> T {
        handshake.await
    }
}

/// Tells when a connection has been without requests for too long.
#[derive(Default)]
pub struct Activity {} // SKELETON

impl Activity {
    /// Counts the connection as active until the body of the response has ended.
    pub async fn during(&self, handler: impl Future<Output = Response<Body>>) -> Response<Body> {
        handler.await
    }

    /// Returns when the connection is idle.
    pub async fn idle(&self) {
        std::future::pending().await
    }
}

/// Charges the current request's caller for writing an event of `bytes`.
///
/// # Errors
/// 429 if the caller has exceeded its rate.
pub fn charge_event(_bytes: usize) -> Result<(), StatusError> {
    Ok(())
}
