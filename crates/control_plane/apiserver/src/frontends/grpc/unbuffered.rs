//! Response streams that hold no buffer while they wait.
//!
//! tonic gives each stream a buffer of 8 KiB, which grows to the largest message and never shrinks. A node has five streams, and
//! the first message of its network view grows with the cluster. So a handler passes its messages around tonic's encoder, in an
//! extension of the response: it calls [`detach`], and the layer of all services calls [`attach`].

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use bytes::{BufMut, Bytes};
use futures::StreamExt;
use futures::stream::BoxStream;
use http::HeaderMap;
use http_body::Frame;
use parking_lot::Mutex;
use tonic::{Response, Status};

use super::compression::PREFIX;

/// Messages that are ready are sent together, until they have this many bytes.
const BATCH_BYTES: usize = 32 << 10;

/// The encoded messages of a streaming call.
pub(super) type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// An extension must be `Clone` and `Sync`.
#[derive(Clone)]
struct Detached(Arc<Mutex<Option<Messages>>>);

/// The response to give to tonic. Its own stream is empty.
pub(super) fn detach<T: Send + 'static>(
    response: Response<Messages>,
) -> Response<BoxStream<'static, Result<T, Status>>> {
    let (metadata, messages, mut extensions) = response.into_parts();
    extensions.insert(Detached(Arc::new(Mutex::new(Some(messages)))));
    Response::from_parts(metadata, futures::stream::empty().boxed(), extensions)
}

/// Makes the detached messages, if there are any, the body of the response.
pub(super) fn attach(mut response: http::Response<Body>) -> http::Response<Body> {
    let detached = response.extensions_mut().remove::<Detached>();
    if let Some(messages) = detached.and_then(|Detached(messages)| messages.lock().take()) {
        *response.body_mut() = Body::new(Framed::Open(messages));
    }
    response
}

enum Framed {
    Open(Messages),
    /// Only the trailers remain to be sent.
    Closing(Status),
    Closed,
}

impl http_body::Body for Framed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut batch = Vec::new();
        while let Framed::Open(messages) = &mut *self
            && batch.len() < BATCH_BYTES
        {
            match messages.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(message))) => append(&mut batch, &message),
                Poll::Ready(Some(Err(status))) => *self = Framed::Closing(status),
                Poll::Ready(None) => *self = Framed::Closing(Status::ok("")),
                Poll::Pending if batch.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        if !batch.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(batch.into()))));
        }
        let Framed::Closing(status) = std::mem::replace(&mut *self, Framed::Closed) else { return Poll::Ready(None) };
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Framed::Closed)
    }
}

fn append(batch: &mut Vec<u8>, message: &[u8]) {
    batch.reserve(PREFIX + message.len());
    // Not compressed.
    batch.put_u8(0);
    batch.put_u32(u32::try_from(message.len()).expect("streams split what is larger than a few MiB"));
    batch.put_slice(message);
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use http_body_util::BodyExt;
    use proto::BytesCodec;
    use tonic::codec::EncodeBody;

    use super::*;

    async fn frames<B: http_body::Body<Data = Bytes, Error = Status> + Unpin>(
        mut body: B,
    ) -> Vec<Result<Bytes, HeaderMap>> {
        let mut frames = Vec::new();
        while !body.is_end_stream() {
            let frame = body.frame().await.unwrap().unwrap();
            frames.push(frame.into_data().map_err(|frame| frame.into_trailers().unwrap()));
        }
        frames
    }

    #[tokio::test]
    async fn the_frames_are_those_of_tonic() {
        let message = |bytes: usize| Ok(Bytes::from(vec![7; bytes]));
        let failure = || Err(Status::with_details(tonic::Code::Aborted, "100% gone", Bytes::from_static(b"why")));
        let streams = [
            vec![],
            vec![message(0)],
            vec![failure()],
            vec![message(1), message(BATCH_BYTES), message(2), message(3)],
            vec![message(1), failure(), message(2)],
        ];
        for items in streams {
            let messages = || futures::stream::iter(items.clone()).boxed();
            let expected = EncodeBody::new_server(BytesCodec, messages(), None, Default::default(), None);
            assert_eq!(frames(Framed::Open(messages())).await, frames(Box::pin(expected)).await);
        }
    }

    #[tokio::test]
    async fn a_waiting_stream_has_sent_its_messages_and_keeps_none_of_their_memory() {
        let messages = futures::stream::iter([Ok(Bytes::from_static(b"first"))]).chain(futures::stream::pending());
        let mut body = Framed::Open(messages.boxed());
        let sent = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(sent, b"\0\0\0\0\x05first"[..]);
        assert!(body.frame().now_or_never().is_none());
        assert!(sent.is_unique());
    }
}
