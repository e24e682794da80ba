//! What comes in of request bodies, bounded in time and in sum.
//!
//! A request whose answer has not begun must have sent its body within a time. What it has sent counts until its answer
//! begins, and all bodies together may hold so many bytes. A stream that goes on in both directions is answered at once, and so
//! it is free of both.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::status::{self, StatusError};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http_body::{Body, Frame, SizeHint};
use tokio::time::Sleep;

/// The bodies of some callers.
#[derive(Debug)]
pub(crate) struct Intake {
    /// Bytes that are held now.
    sum: Arc<AtomicUsize>,
    /// So many at the most.
    most: usize,
    /// A body must have come within this time.
    within: Duration,
}

/// What one request holds, until this is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    sum: Arc<AtomicUsize>,
    own: AtomicUsize,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.sum.fetch_sub(*self.own.get_mut(), Ordering::Relaxed);
    }
}

impl Intake {
    pub fn new(most: usize, within: Duration) -> Self {
        Intake { sum: Arc::default(), most, within }
    }

    /// Bounds a request's body for as long as the second value lives.
    pub fn bound<B>(&self, body: B) -> (Bounded<B>, Arc<Held>) {
        let held = Arc::new(Held { sum: self.sum.clone(), own: AtomicUsize::new(0) });
        (Bounded { body, held: Arc::downgrade(&held), most: self.most, within: self.within, late: None }, held)
    }
}

/// A body that ends with a [`Refused`] where it breaks a bound.
pub(crate) struct Bounded<B> {
    body: B,
    held: Weak<Held>,
    most: usize,
    within: Duration,
    /// Made when the body is first waited for: most are there at once.
    late: Option<Pin<Box<Sleep>>>,
}

/// Why a body was not read on. gRPC finds its own form of it as the source.
#[derive(Debug, thiserror::Error)]
#[error("{answer}")]
pub(crate) struct Refused {
    pub answer: StatusError,
    source: tonic::Status,
}

impl From<StatusError> for Refused {
    fn from(answer: StatusError) -> Self {
        Refused { source: crate::grpc::grpc(answer.clone()), answer }
    }
}

/// An error in the form of the caller's protocol.
pub(crate) fn refusal(request: &Parts, error: StatusError) -> http::Response<axum::body::Body> {
    if is_grpc(request) { crate::grpc::grpc(error).into_http() } else { crate::rest::error_response(&error) }
}

fn is_grpc(request: &Parts) -> bool {
    request.headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

impl<B> Body for Bounded<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) else {
            if self.held.strong_count() == 0 {
                return Poll::Pending;
            }
            let within = self.within;
            let late = self.late.get_or_insert_with(|| Box::pin(tokio::time::sleep(within)));
            ready!(late.as_mut().poll(cx));
            if self.held.strong_count() == 0 {
                return Poll::Pending;
            }
            let text = format!("the request body was not received within {} seconds", within.as_secs());
            return Poll::Ready(Some(Err(Refused::from(status::failure(408, "Timeout", text)).into())));
        };
        let length = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()).map_or(0, Bytes::len);
        if let Some(held) = self.held.upgrade().filter(|_| length > 0) {
            held.own.fetch_add(length, Ordering::Relaxed);
            if held.sum.fetch_add(length, Ordering::Relaxed) + length > self.most {
                let answer = status::too_many_requests(
                    "too many request bytes are in flight on this server; try again later",
                    1,
                );
                return Poll::Ready(Some(Err(Refused::from(answer).into())));
            }
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, Full, StreamBody};

    use super::*;

    type Never = StreamBody<futures::stream::Pending<Result<Frame<Bytes>, std::convert::Infallible>>>;

    fn code(error: &(dyn std::error::Error + 'static)) -> u16 {
        error.downcast_ref::<Refused>().expect("a bound").answer.code()
    }

    #[tokio::test]
    async fn a_body_that_does_not_come_is_given_up() {
        let never = || -> Never { StreamBody::new(futures::stream::pending()) };
        let intake = Intake::new(1, Duration::from_millis(50));
        let (mut body, held) = intake.bound(never());
        let error = body.frame().await.expect("an end").expect_err("too late");
        assert_eq!(code(&*error), 408);
        drop(held);
        let (mut body, held) = intake.bound(never());
        drop(held);
        let waited = tokio::time::timeout(Duration::from_millis(200), body.frame()).await;
        assert!(waited.is_err(), "a request that is being answered may send for ever");
    }

    #[tokio::test]
    async fn what_is_held_counts_until_the_answer_begins() {
        let intake = Intake::new(1000, Duration::from_secs(30));
        let large = || Full::new(Bytes::from(vec![0; 500]));
        let (first, one) = intake.bound(large());
        let (second, two) = intake.bound(large());
        let (third, _three) = intake.bound(Full::new(Bytes::from_static(b"x")));
        first.collect().await.expect("room");
        second.collect().await.expect("room");
        assert_eq!(code(&*third.collect().await.expect_err("full")), 429);
        drop((one, two));
        let (again, _held) = intake.bound(large());
        again.collect().await.expect("room again");
    }
}
