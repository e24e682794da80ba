//! A streamed response (a watch, a followed log) ends when the credential or the permission that opened it has ended, or
//! when the server loses the quorum.
//!
//! | The credential | A watch | A log, download or exec session |
//! |---|---|---|
//! | is an ID token that expires | ends normally | continues for [`OIDC_SESSION`] from its start |
//! | is another that expires | ends normally | fails |
//! | is revoked, also after it has expired | fails | fails |

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::auth::{Authenticator, Credential, Permissions, revocation};
use apiserver_core::model::context::Identity;
use apiserver_core::storage::client::quorum::Quorum;
use axum::body::Body;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Response, Uri};
use http_body::{Body as _, Frame};
use proto::meta_v1::Status;
use tokio::time::{Instant, sleep};

/// How often the credential of an open answer is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// The same for a console session, whose user expects signing out to take effect at once.
const SESSION_LOOK_EVERY: Duration = Duration::from_secs(1);
/// An ID token may last only minutes, and a shell, a copy or a log cannot resume with the next one.
const OIDC_SESSION: Duration = Duration::from_secs(12 * 3600);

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
    let (ending, quorum) = (Ending::of(&response).resumable(), quorum.clone());
    let lost = Box::pin(async move {
        quorum.lost().await;
        Some(ending.frame(quorum_lost()))
    });
    response.map(|body| Body::new(Until(Some((body, lost)))))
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

    fn resumable(self) -> Ending {
        if matches!(self, Ending::Trailers) { Ending::Unavailable } else { self }
    }

    fn frame(self, error: StatusError) -> Result<Frame<Bytes>, axum::Error> {
        let status = match self {
            Ending::Abort => return Err(axum::Error::new(error)),
            Ending::Chunk(encode) => return Ok(Frame::data(encode(error.status()))),
            Ending::Trailers => crate::frontends::grpc_status::grpc(error),
            Ending::Unavailable => tonic::Status::unavailable(error.message()),
        };
        trailers(&status)
    }
}

fn trailers(status: &tonic::Status) -> Result<Frame<Bytes>, axum::Error> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).map_err(axum::Error::new)?;
    Ok(Frame::trailers(trailers))
}

type LastFrame = Option<Result<Frame<Bytes>, axum::Error>>;

/// A stream, and the wait for what interrupts it; `None` after that.
struct Until(Option<(Body, BoxFuture<'static, LastFrame>)>);

impl http_body::Body for Until {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let Some((body, interrupted)) = &mut this.0 else { return Poll::Ready(None) };
        // Before the body, so that a stream that always has data is interrupted too.
        let Poll::Ready(last) = interrupted.as_mut().poll(cx) else { return Pin::new(body).poll_frame(cx) };
        this.0 = None;
        Poll::Ready(last)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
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

/// Why a stream may not continue.
#[derive(Clone)]
pub(crate) enum Lapse {
    /// The client can resume with its next credential.
    Expired,
    Rejected(StatusError),
}

impl From<Lapse> for StatusError {
    fn from(lapse: Lapse) -> StatusError {
        match lapse {
            Lapse::Expired => {
                status::failure(401, "Unauthorized", "the credential of this stream has expired; open it again")
            }
            Lapse::Rejected(error) if is_final(&error) => error,
            Lapse::Rejected(_) => status::failure(401, "Unauthorized", "the credential has expired or was revoked"),
        }
    }
}

/// After any other rejection, such as that of a retired key, the client may already have a replacement.
fn is_final(error: &StatusError) -> bool {
    [status::CREDENTIAL_REVOKED, status::USER_BLOCKED].iter().any(|cause| status::has_cause(error.status(), cause))
}

/// The credential of an open stream. A request whose connection stops speaking HTTP finds it in its extensions.
#[derive(Clone)]
pub(crate) struct Standing {
    pub authenticator: Arc<Authenticator>,
    pub credential: Credential,
    pub identity: Arc<Identity>,
}

impl Standing {
    /// If the response is a stream, it ends with the credential.
    pub fn bound(self, response: Response<Body>, uri: &Uri) -> Response<Body> {
        if response.body().size_hint().exact().is_some() {
            return response;
        }
        let ending = Ending::of(&response);
        let is_watch = match ending {
            Ending::Chunk(_) => true,
            Ending::Trailers | Ending::Unavailable => uri.path().ends_with("/Watch"),
            Ending::Abort => uri.path().starts_with("/ui/rows/"),
        };
        let ended = Box::pin(async move {
            Some(match (self.ended(is_watch).await, ending) {
                (Lapse::Expired, Ending::Trailers) if is_watch => trailers(&tonic::Status::ok("")),
                (Lapse::Expired, _) if is_watch => return None,
                (Lapse::Rejected(error), Ending::Trailers) if is_final(&error) => ending.frame(error),
                (lapse, Ending::Trailers) => ending.resumable().frame(lapse.into()),
                // kubectl exits with 0 after an ERROR event.
                (lapse, _) => Ending::Abort.frame(lapse.into()),
            })
        });
        response.map(|body| Body::new(Until(Some((body, ended)))))
    }

    /// Returns when the stream has to end.
    pub async fn ended(&self, is_watch: bool) -> Lapse {
        let (begun, is_session) = (Instant::now(), self.credential.session.is_some());
        loop {
            sleep(if is_session { SESSION_LOOK_EVERY } else { LOOK_EVERY }).await;
            let mut lapse = self.lapse();
            if is_session && matches!(lapse, Some(Lapse::Expired)) {
                // This refreshes the session. It needs a task, because a stream is not polled while its client reads nothing.
                let this = self.clone();
                threads::spawn(async move { this.authenticator.authenticate(&this.credential).await }).await.ok();
                lapse = self.lapse();
            }
            match lapse {
                Some(Lapse::Expired) if !is_watch && self.has_id_token() && begun.elapsed() < OIDC_SESSION => {}
                Some(lapse) => return lapse,
                None => {}
            }
        }
    }

    fn has_id_token(&self) -> bool {
        self.identity.proof.listed.starts_with(revocation::OIDC)
    }

    fn lapse(&self) -> Option<Lapse> {
        let Standing { authenticator, credential, identity } = self;
        let error = match authenticator.identify(credential) {
            // The stream was authorized with the groups of a token that the session has since replaced.
            Ok(current) if self.has_id_token() && current.groups != identity.groups => {
                return identity.groups.iter().any(|group| !current.in_group(group)).then_some(Lapse::Expired);
            }
            Ok(_) => return None,
            Err(error) => error,
        };
        // An expired token is rejected before revocations are looked up.
        if let Err(revoked) = revocation::check(&authenticator.caches, &identity.proof) {
            return Some(Lapse::Rejected(revoked));
        }
        let has_expired = match credential.origin() {
            None => status::has_cause(error.status(), status::TOKEN_EXPIRED),
            // The provider may also have withdrawn the token's key by now.
            Some(_) if self.has_id_token() => true,
            Some(origin) => authenticator.end_of(&origin) <= authenticator.storage.clock.now().timestamp(),
        };
        Some(if has_expired { Lapse::Expired } else { Lapse::Rejected(error) })
    }
}
