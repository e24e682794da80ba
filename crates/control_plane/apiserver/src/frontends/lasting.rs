//! A streamed response (a watch, a followed log) ends when the credential or the permission that opened it has ended, or
//! when the server loses the quorum.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::status::StatusError;
use apiserver_core::auth::{Authenticator, Credential, Permissions, revocation};
use apiserver_core::model::context::Identity;
use apiserver_core::storage::client::quorum::Quorum;
use axum::body::Body;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Response};
use http_body::{Body as _, Frame, SizeHint};
use proto::meta_v1::Status;
use tokio::time::Sleep;

/// How often the credential of an open answer is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// The same for a console session, whose user expects signing out to take effect at once.
const SESSION_LOOK_EVERY: Duration = Duration::from_secs(1);
/// An ID token may last only minutes, and a shell or a copy cannot resume with the next one.
const OIDC_SESSION: Duration = Duration::from_secs(12 * 3600);

/// Ends the answer when `credential` is good no more.
pub(crate) fn bound(
    response: Response<Body>,
    authenticator: Arc<Authenticator>,
    credential: Credential,
) -> Response<Body> {
    // One whose length is known is sent at once.
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| Body::new(Lasting { body, authenticator, credential, look: None }))
}

/// Runs a request's handler. If the response is a stream, it ends when a permission that opened it is removed.
pub(crate) async fn while_permitted(handler: impl Future<Output = Response<Body>>) -> Response<Body> {
    let (response, permissions) = Permissions::collect(handler).await;
    if permissions.is_empty() || response.body().size_hint().exact().is_some() {
        return response;
    }
    let ending = Ending::of(&response);
    let removed = Box::pin(permissions.clone().removed());
    response.map(|body| Body::new(Permitted { open: Some((body, removed)), permissions, ending }))
}

/// If the response is a stream, it ends when the quorum is lost.
pub(crate) fn while_quorum(response: Response<Body>, quorum: &Quorum) -> Response<Body> {
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let ending = match Ending::of(&response) {
        Ending::Trailers => Ending::Unavailable,
        ending => ending,
    };
    let quorum = quorum.clone();
    let lost = Box::pin(async move { quorum.lost().await });
    response.map(|body| Body::new(WithQuorum { open: Some((body, lost)), ending }))
}

/// The error of a request or stream that the loss of the quorum interrupts.
pub(crate) fn quorum_lost() -> StatusError {
    api::status::service_unavailable("etcdserver: no leader: this server lost the quorum during the request")
}

/// How a stream reports the error that ends it. A handler can put one into its response's extensions.
#[derive(Clone, Copy)]
pub(crate) enum Ending {
    /// The response is cut off, so the client cannot take it for complete.
    Abort,
    /// The status of a gRPC call.
    Trailers,
    /// UNAVAILABLE without details. gRPC clients of every release resume after that, as after a broken connection.
    Unavailable,
    /// A last chunk in the stream's own format.
    Chunk(fn(&Status) -> Bytes),
}

impl Ending {
    fn of(response: &Response<Body>) -> Ending {
        let is_grpc =
            response.headers().get(CONTENT_TYPE).is_some_and(|of| of.as_bytes().starts_with(b"application/grpc"));
        response.extensions().get().copied().unwrap_or(if is_grpc { Ending::Trailers } else { Ending::Abort })
    }

    fn frame(self, error: StatusError) -> Result<Frame<Bytes>, axum::Error> {
        let status = match self {
            Ending::Abort => return Err(axum::Error::new(error)),
            Ending::Chunk(encode) => return Ok(Frame::data(encode(error.status()))),
            Ending::Trailers => crate::frontends::grpc_status::grpc(error),
            Ending::Unavailable => tonic::Status::unavailable(error.message()),
        };
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers).map_err(axum::Error::new)?;
        Ok(Frame::trailers(trailers))
    }
}

struct WithQuorum {
    /// The stream, and the wait for the loss; `None` after it.
    open: Option<(Body, BoxFuture<'static, ()>)>,
    ending: Ending,
}

impl http_body::Body for WithQuorum {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let Some((body, lost)) = &mut this.open else { return Poll::Ready(None) };
        if lost.as_mut().poll(cx).is_pending() {
            return Pin::new(body).poll_frame(cx);
        }
        this.open = None;
        Poll::Ready(Some(this.ending.frame(quorum_lost())))
    }

    fn is_end_stream(&self) -> bool {
        self.open.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }
}

struct Permitted {
    /// The stream, and the wait for a removal; `None` after one.
    open: Option<(Body, BoxFuture<'static, StatusError>)>,
    permissions: Permissions,
    ending: Ending,
}

impl http_body::Body for Permitted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let Some((body, removed)) = &mut this.open else { return Poll::Ready(None) };
        let error = match Pin::new(body).poll_frame(cx) {
            // The wake-up may come late, and nothing that was written after the removal may be sent.
            Poll::Ready(Some(Ok(frame))) if frame.is_data() => match this.permissions.check() {
                Ok(()) => return Poll::Ready(Some(Ok(frame))),
                Err(error) => error,
            },
            Poll::Ready(end) => return Poll::Ready(end),
            Poll::Pending => ready!(removed.as_mut().poll(cx)),
        };
        this.open = None;
        Poll::Ready(Some(this.ending.frame(error)))
    }
}

/// The credential of a request whose connection stops speaking HTTP. Such a request finds it in its extensions.
#[derive(Clone)]
pub(crate) struct Standing {
    pub authenticator: Arc<Authenticator>,
    pub credential: Credential,
    pub identity: Arc<Identity>,
}

impl Standing {
    /// Returns when the credential is good no more.
    pub async fn ended(&self) {
        let (proof, begun) = (&self.identity.proof, tokio::time::Instant::now());
        let outlasts_token = || {
            proof.listed.starts_with(revocation::OIDC)
                && proof.session.is_empty()
                && begun.elapsed() < OIDC_SESSION
                && revocation::check(&self.authenticator.caches, proof).is_ok()
        };
        while outlasts_token() || self.authenticator.identify(&self.credential).is_ok() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

struct Lasting {
    body: Body,
    authenticator: Arc<Authenticator>,
    credential: Credential,
    /// Made when the answer first waits for something to say: most never do.
    look: Option<Pin<Box<Sleep>>>,
}

impl http_body::Body for Lasting {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let every = if self.credential.session.is_some() { SESSION_LOOK_EVERY } else { LOOK_EVERY };
        loop {
            // Before the body, so that a stream that always has data is checked too.
            if self.look.as_mut().is_some_and(|look| look.as_mut().poll(cx).is_ready()) {
                if self.authenticator.identify(&self.credential).is_err() {
                    return Poll::Ready(Some(Err(axum::Error::new(
                        "the credential that opened this stream has expired or was revoked",
                    ))));
                }
                self.look = Some(Box::pin(tokio::time::sleep(every)));
                continue;
            }
            match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Pending if self.look.is_none() => self.look = Some(Box::pin(tokio::time::sleep(every))),
                polled => return polled,
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
