//! Counts the large parts of a response until they have been sent, so that a client that does not read cannot fill the memory.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};

use crate::frontends::intake::{Charge, Usage};

/// Smaller parts are not worth counting.
const LARGE: usize = 64 << 10;

pub(super) struct Counted<T> {
    body: Body,
    unsent: Usage,
    /// Of a body that is complete but that the connection has not asked for yet.
    whole: Option<Charge>,
    _held: T,
}

impl<T> Counted<T> {
    /// `held` lives as long as the response.
    pub fn new(body: Body, unsent: Usage, held: T) -> Counted<T> {
        let size = body.size_hint().exact().and_then(|size| usize::try_from(size).ok());
        Counted { whole: size.filter(|size| *size >= LARGE).map(|size| unsent.add(size)), body, unsent, _held: held }
    }
}

/// The connection drops this when it has written the bytes.
struct Part {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<T: Unpin> http_body::Body for Counted<T> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.whole = None;
        let count = |bytes: Bytes| match bytes.len() {
            size @ LARGE.. => Bytes::from_owner(Part { bytes, _charge: self.unsent.add(size) }),
            _ => bytes,
        };
        Poll::Ready(frame.map(|frame| Ok(frame?.map_data(count))))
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
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn a_large_response_counts_until_its_bytes_are_dropped() {
        let unsent = Usage::default();
        let mut body = Counted::new(Body::from(vec![0; LARGE]), unsent.clone(), ());
        assert_eq!((unsent.get(), body.size_hint().exact()), (LARGE, Some(LARGE as u64)));
        let frame = body.frame().await;
        drop(body);
        assert_eq!(unsent.get(), LARGE);
        drop(frame);
        assert_eq!(unsent.get(), 0);
    }
}
