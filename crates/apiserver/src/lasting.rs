//! An answer that goes on for long (a watch, a log that is followed) ends when the credential that opened it has ended.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::Response;
use http_body::{Body as _, Frame, SizeHint};
use tokio::time::Sleep;

use crate::auth::{Authenticator, Credential};

/// How often the credential of an open answer is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(10);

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
    handler.await // SKELETON
}

/// The credential of a request whose connection stops speaking HTTP. Such a request finds it in its extensions.
#[derive(Clone)]
pub(crate) struct Standing {
    pub authenticator: Arc<Authenticator>,
    pub credential: Credential,
}

impl Standing {
    /// Returns when the credential is good no more.
    pub async fn ended(&self) {
        while self.authenticator.identify(&self.credential).is_ok() {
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
        loop {
            if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
                return Poll::Ready(frame);
            }
            let look = self.look.get_or_insert_with(|| Box::pin(tokio::time::sleep(LOOK_EVERY)));
            ready!(look.as_mut().poll(cx));
            self.look = None;
            if self.authenticator.identify(&self.credential).is_err() {
                return Poll::Ready(Some(Err(axum::Error::new(
                    "the credential that opened this stream has expired or was revoked",
                ))));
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
