//! What comes in of request bodies, bounded in time and in sum.
//!
//! A request whose answer has not begun must have sent its body within a time. What it has sent counts until its answer
//! begins, and all bodies together may hold so many bytes. A stream that goes on in both directions is answered at once, and so
//! it is free of both.

use std::collections::VecDeque;
use std::convert::Infallible;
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
use prometheus_client::metrics::counter::Counter;
use tokio::time::Sleep;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Frames that are buffered for a waiting request: enough for the largest body in frames of the usual 16 KiB.
const FRAMES_AHEAD: usize = 512;

/// How much of something is in use. Clones count together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Usage(Arc<AtomicUsize>);

/// A part of a [`Usage`], until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    usage: Usage,
    amount: AtomicUsize,
}

impl Usage {
    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub fn add(&self, amount: usize) -> Charge {
        self.0.fetch_add(amount, Ordering::Relaxed);
        Charge { usage: self.clone(), amount: amount.into() }
    }

    /// `None` if the usage would exceed `most`.
    pub fn add_within(&self, amount: usize, most: usize) -> Option<Charge> {
        let charge = self.add(0);
        charge.grow_within(amount, most).then_some(charge)
    }
}

impl Charge {
    fn grow_within(&self, amount: usize, most: usize) -> bool {
        let grown = |used: usize| Some(used + amount).filter(|used| *used <= most);
        let fits = self.usage.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grown).is_ok();
        if fits {
            self.amount.fetch_add(amount, Ordering::Relaxed);
        }
        fits
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.usage.0.fetch_sub(*self.amount.get_mut(), Ordering::Relaxed);
    }
}

/// The bodies of some callers.
#[derive(Debug)]
pub(crate) struct Intake {
    /// Bytes that are held now.
    sum: Usage,
    /// So many at the most.
    most: usize,
    /// A body must have come within this time.
    within: Duration,
    /// Whether that time restarts with each frame of data.
    restarts: bool,
}

/// One caller's limit within an [`Intake`].
#[derive(Debug)]
pub(crate) struct Allowance {
    pub usage: Usage,
    pub most: usize,
    /// Counts the bodies that are refused for lack of room.
    pub rejected: Counter,
}

/// What one request holds, until this is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    of_all: Charge,
    most: usize,
    of_caller: Option<(Charge, Allowance)>,
}

impl Held {
    fn grow(&self, bytes: usize) -> Result<(), StatusError> {
        let problem = match &self.of_caller {
            Some((charge, Allowance { most, .. })) if !charge.grow_within(bytes, *most) => {
                format!("this caller has {} MiB of request bodies in flight; try again later", most >> 20)
            }
            _ if self.of_all.grow_within(bytes, self.most) => return Ok(()),
            _ => "too many request bytes are in flight on this server; try again later".to_owned(),
        };
        if let Some((_, allowance)) = &self.of_caller {
            allowance.rejected.inc();
        }
        Err(throttled(problem))
    }
}

impl Intake {
    pub fn new(most: usize, within: Duration) -> Self {
        Intake { sum: Usage::default(), most, within, restarts: false }
    }

    /// Limits only the time without progress.
    pub fn for_slow_links(self) -> Self {
        Intake { restarts: true, ..self }
    }

    /// Bounds a request's body for as long as the second value lives.
    pub fn bound<B>(&self, body: B, allowance: Option<Allowance>) -> (Bounded<B>, Arc<Held>) {
        let of_caller = allowance.map(|allowance| (allowance.usage.add(0), allowance));
        let held = Arc::new(Held { of_all: self.sum.add(0), most: self.most, of_caller });
        let (ahead, within, restarts) = (VecDeque::new(), self.within, self.restarts);
        (Bounded { body, held: Arc::downgrade(&held), within, restarts, late: None, ahead, has_ended: false }, held)
    }
}

/// A body that ends with a [`Refused`] where it breaks a bound.
pub(crate) struct Bounded<B> {
    body: B,
    held: Weak<Held>,
    within: Duration,
    restarts: bool,
    /// Made when the body is first waited for: most are there at once.
    late: Option<Pin<Box<Sleep>>>,
    /// Frames that [`Bounded::read_ahead`] has received.
    ahead: VecDeque<Result<Frame<Bytes>, BoxError>>,
    has_ended: bool,
}

/// 429 for a request that was not executed because of a limit on callers. Its group tells clients that they can repeat it.
pub(crate) fn throttled(message: String) -> StatusError {
    let mut status = status::too_many_requests(message, 1).into_status();
    status.details.get_or_insert_default().group = "flowcontrol.apiserver.k8s.io".to_owned();
    StatusError::from_status(status)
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
        Refused { source: crate::frontends::grpc_status::grpc(answer.clone()), answer }
    }
}

/// An error in the form of the caller's protocol.
pub(crate) fn refusal(request: &Parts, error: StatusError) -> http::Response<axum::body::Body> {
    encode_error(is_grpc(&request.headers), error)
}

/// As [`refusal`], where the request has been consumed.
pub(crate) fn encode_error(is_grpc: bool, error: StatusError) -> http::Response<axum::body::Body> {
    if is_grpc {
        crate::frontends::grpc_status::grpc(error).into_http()
    } else {
        crate::frontends::rest_status::error_response(&error)
    }
}

pub(crate) fn is_grpc(headers: &http::HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

impl<B> Bounded<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    /// If `enabled`, buffers the body within its bounds until this future is dropped.
    pub async fn read_ahead(&mut self, enabled: bool) -> Infallible {
        while enabled && !self.has_ended && self.ahead.len() < FRAMES_AHEAD {
            let frame = std::future::poll_fn(|cx| self.poll_bounded(cx)).await;
            self.has_ended = !matches!(frame, Some(Ok(_)));
            self.ahead.extend(frame);
        }
        std::future::pending().await
    }

    fn poll_bounded(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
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
        if self.restarts && length > 0 {
            self.late = None;
        }
        if let Some(Err(error)) = self.held.upgrade().filter(|_| length > 0).map(|held| held.grow(length)) {
            return Poll::Ready(Some(Err(Refused::from(error).into())));
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }
}

impl<B> Body for Bounded<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match self.ahead.pop_front() {
            None if !self.has_ended => self.poll_bounded(cx),
            frame => Poll::Ready(frame),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ahead.is_empty() && (self.has_ended || self.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        if self.ahead.is_empty() { self.body.size_hint() } else { SizeHint::default() }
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
        let (mut body, held) = intake.bound(never(), None);
        let error = body.frame().await.expect("an end").expect_err("too late");
        assert_eq!(code(&*error), 408);
        drop(held);
        let (mut body, held) = intake.bound(never(), None);
        drop(held);
        let waited = tokio::time::timeout(Duration::from_millis(200), body.frame()).await;
        assert!(waited.is_err(), "a request that is being answered may send for ever");
    }

    #[tokio::test]
    async fn a_slow_link_is_given_up_only_when_it_stalls() {
        let (sender, frames) = futures::channel::mpsc::unbounded::<Result<_, Infallible>>();
        let intake = Intake::new(9, Duration::from_millis(50)).for_slow_links();
        let (mut body, _held) = intake.bound(StreamBody::new(frames), None);
        for _ in 0..4 {
            assert!(futures::poll!(body.frame()).is_pending());
            tokio::time::sleep(Duration::from_millis(30)).await;
            sender.unbounded_send(Ok(Frame::data(Bytes::from_static(b"x")))).unwrap();
            body.frame().await.unwrap().unwrap();
        }
        assert_eq!(code(&*body.frame().await.unwrap().unwrap_err()), 408);
    }

    #[tokio::test]
    async fn what_is_held_counts_until_the_answer_begins() {
        let intake = Intake::new(1000, Duration::from_secs(30));
        let large = || Full::new(Bytes::from(vec![0; 500]));
        let (first, one) = intake.bound(large(), None);
        let (second, two) = intake.bound(large(), None);
        let (third, _three) = intake.bound(Full::new(Bytes::from_static(b"x")), None);
        first.collect().await.expect("room");
        second.collect().await.expect("room");
        assert_eq!(code(&*third.collect().await.expect_err("full")), 429);
        drop((one, two));
        let (again, _held) = intake.bound(large(), None);
        again.collect().await.expect("room again");
    }

    #[tokio::test]
    async fn a_caller_has_its_own_limit_which_also_holds_for_reading_ahead() {
        let (intake, usage, rejected) =
            (Intake::new(1000, Duration::from_secs(30)), Usage::default(), Counter::default());
        let allowance = || Some(Allowance { usage: usage.clone(), most: 500, rejected: rejected.clone() });
        let body = || Full::new(Bytes::from(vec![7; 400]));
        let (mut first, _first) = intake.bound(body(), allowance());
        tokio::time::timeout(Duration::from_millis(10), first.read_ahead(true)).await.expect_err("it never returns");
        let (second, _second) = intake.bound(body(), allowance());
        assert_eq!(code(&*second.collect().await.expect_err("above the allowance")), 429);
        let (other, _other) = intake.bound(body(), None);
        other.collect().await.expect("the refused bytes take no room");
        assert_eq!(first.collect().await.expect("buffered").to_bytes(), vec![7; 400]);
        assert_eq!((usage.get(), rejected.get()), (400, 1));
    }
}
