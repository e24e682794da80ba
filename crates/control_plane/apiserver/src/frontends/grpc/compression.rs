//! Requests compressed with gzip. They are decompressed here, once for all services. Responses are never compressed.
//!
//! Each message of a gRPC body starts with five bytes: a flag for "compressed", and the length.

use std::io::Read;

use axum::body::{Body, BodyDataStream};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::read::MultiGzDecoder;
use futures::StreamExt;
use http::HeaderMap;
use tonic::Status;

use crate::frontends::grpc_status::{invalid_argument, too_large};

const ENCODING: &str = "grpc-encoding";
pub(super) const PREFIX: usize = 5;

/// The body without compression. Each message may have `limit` bytes, before and after decompression.
pub(super) fn decompressed(headers: &mut HeaderMap, body: Body, limit: usize) -> Body {
    if headers.get(ENCODING).is_none_or(|encoding| encoding != "gzip") {
        return body;
    }
    headers.remove(ENCODING);
    let messages = Messages { data: body.into_data_stream(), buffer: BytesMut::new(), limit };
    Body::from_stream(futures::stream::try_unfold(messages, |mut messages| async move {
        let next = messages.next().await?;
        Ok::<_, Status>(next.map(|message| (message, messages)))
    }))
}

struct Messages {
    data: BodyDataStream,
    buffer: BytesMut,
    limit: usize,
}

impl Messages {
    /// The next message with its prefix.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if self.buffer.len() >= PREFIX {
                let length = (&self.buffer[1..]).get_u32() as usize;
                if length > self.limit {
                    return Err(too_large(self.limit));
                }
                if self.buffer.len() >= PREFIX + length {
                    let message = self.buffer.split_to(PREFIX + length).freeze();
                    return if message[0] == 1 { inflate(&message[PREFIX..], self.limit) } else { Ok(message) }
                        .map(Some);
                }
            }
            match self.data.next().await {
                Some(data) => self.buffer.put(data.map_err(|error| Status::from_error(error.into()))?),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(invalid_argument("the request body ends in the middle of a message")),
            }
        }
    }
}

fn inflate(compressed: &[u8], limit: usize) -> Result<Bytes, Status> {
    let mut message = vec![0; PREFIX];
    let read = MultiGzDecoder::new(compressed).take(limit as u64 + 1).read_to_end(&mut message);
    let length = read.map_err(|error| invalid_argument(format!("the request is not valid gzip: {error}")))?;
    let length = u32::try_from(length).ok().filter(|_| length <= limit).ok_or_else(|| too_large(limit))?;
    message[1..PREFIX].copy_from_slice(&length.to_be_bytes());
    Ok(message.into())
}
