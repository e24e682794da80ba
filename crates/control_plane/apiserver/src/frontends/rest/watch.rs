//! Watches: one JSON object a line for as long as the client listens. Over a WebSocket each event is one message.
//!
//! ```text
//! {"type":"ADDED","object":{"kind":"Job",...}}
//! {"type":"BOOKMARK","object":{"kind":"Job",...,"metadata":{"resourceVersion":"42"}}}
//! {"type":"ERROR","object":{"kind":"Status","code":410,...}}      and the end
//! ```
//!
//! An object's JSON is encoded once, however many clients watch it.

use std::time::Duration;

use api::kind::KindInfo;
use api::status::StatusError;
use apiserver_core::auth::Permit;
use apiserver_core::storage::cache::{WatchEvent, WatchItem, WatchStream};
use axum::body::Body;
use axum::response::Response;
use bytes::{BufMut, Bytes, BytesMut};
use futures::StreamExt;
use proto::meta_v1::Status;
use serde_json::{Value, json};

use super::answer::{self, Wanted};
use super::negotiate::{Encoding, View};
use super::session::Relay;
use super::table::{self, TableMeta};
use super::{Call, envelope, query};
use crate::frontends::lasting::Ending;
use crate::registry::WatchOptions;
use crate::registry::served::Served;

/// A watch without a time limit ends after this long, and up to as long again.
const DEFAULT_SECONDS: u64 = 1_800;

pub async fn serve(mut call: Call, served: Served, permit: Permit<'_>) -> Result<Response, StatusError> {
    let options = query::watch_options(&call.query, served.info)?;
    let writer = Writer::new(&call, served.info, Some(served), &options)?;
    let limit = limit(&call)?;
    let relay = Relay::requested(&mut call)?;
    let stream = call.registry().watch(&call.ctx, permit, options).await?.into_stream();
    Ok(respond(stream, limit, writer, relay))
}

/// A watch whose items do not come straight from the cache. Without `served` the kind has no objects, and `stream` has only
/// bookmarks.
pub fn of_stream(
    mut call: Call,
    info: &'static KindInfo,
    served: Option<Served>,
    options: &WatchOptions,
    stream: WatchStream,
) -> Result<Response, StatusError> {
    let writer = Writer::new(&call, info, served, options)?;
    Ok(respond(stream, limit(&call)?, writer, Relay::requested(&mut call)?))
}

fn limit(call: &Call) -> Result<Duration, StatusError> {
    let asked = call.query.number("timeoutSeconds")?.and_then(|seconds| u64::try_from(seconds).ok());
    // Spread, so that a thousand watches of one restart do not end together.
    let spread = u64::from(call.ctx.now.timestamp_subsec_micros()) % DEFAULT_SECONDS;
    Ok(Duration::from_secs(asked.filter(|seconds| *seconds > 0).unwrap_or(DEFAULT_SECONDS + spread)))
}

fn respond(stream: WatchStream, limit: Duration, mut writer: Writer, relay: Option<Relay>) -> Response {
    let stream = stream.take_until(tokio::time::sleep(limit));
    if let Some(relay) = relay {
        let is_text = !writer.protobuf();
        let messages = stream.flat_map(move |item| futures::stream::iter(writer.messages(&item)));
        return relay.send(is_text, messages.map(Ok));
    }
    let content_type = match writer.protobuf() {
        true => "application/vnd.kubernetes.protobuf;stream=watch",
        false => "application/json",
    };
    let ending = Ending::Chunk(if writer.protobuf() { protobuf_error } else { json_error });
    let lines = stream
        .map(move |item| Ok::<Bytes, std::convert::Infallible>(writer.write(&item)))
        .filter(|chunk| std::future::ready(chunk.as_ref().is_ok_and(|bytes| !bytes.is_empty())));
    let mut response = answer::bytes(200, content_type, Body::from_stream(lines));
    response.extensions_mut().insert(ending);
    response
}

fn json_error(status: &Status) -> Bytes {
    let mut out = BytesMut::new();
    line(&mut out, "ERROR", &answer::status_json(status));
    out.freeze()
}

fn protobuf_error(status: &Status) -> Bytes {
    envelope::watch_frame("ERROR", &envelope::wrap("v1", "Status", prost::Message::encode_to_vec(status)))
}

/// Turns the items of one watch into bytes.
struct Writer {
    info: &'static KindInfo,
    /// `None` for a kind that has no objects.
    served: Option<Served>,
    wanted: Wanted,
    mark_end: bool,
    bookmarks: bool,
    /// No table was sent yet: the first one carries the columns.
    first: bool,
}

impl Writer {
    fn new(
        call: &Call,
        info: &'static KindInfo,
        served: Option<Served>,
        options: &WatchOptions,
    ) -> Result<Self, StatusError> {
        let (mark_end, bookmarks) = (options.mark_initial_end, options.bookmarks);
        Ok(Writer { info, served, wanted: call.wanted()?, mark_end, bookmarks, first: true })
    }

    fn protobuf(&self) -> bool {
        self.wanted.form.encoding == Encoding::Protobuf && self.wanted.form.view == View::Object
    }

    /// One message for each event. A message has its own length, so protobuf needs no length prefix.
    fn messages(&mut self, item: &WatchItem) -> Vec<Vec<u8>> {
        let frames = match item {
            WatchItem::Initial(events) | WatchItem::Events { events, .. } => {
                let frame = |event| {
                    let mut out = BytesMut::new();
                    self.event(&mut out, event);
                    out.freeze()
                };
                events.iter().map(frame).collect()
            }
            _ => vec![self.write(item)],
        };
        let prefix = if self.protobuf() { size_of::<u32>() } else { 0 };
        frames.into_iter().filter(|frame| !frame.is_empty()).map(|frame| frame.slice(prefix..).into()).collect()
    }

    fn write(&mut self, item: &WatchItem) -> Bytes {
        let mut out = BytesMut::new();
        match item {
            WatchItem::Initial(events) | WatchItem::Events { events, .. } => {
                for event in events {
                    self.event(&mut out, event);
                }
            }
            WatchItem::InitialEnd { revision } if self.mark_end => self.bookmark(&mut out, *revision, true),
            WatchItem::InitialEnd { .. } => {}
            WatchItem::Bookmark { revision } if self.bookmarks => self.bookmark(&mut out, *revision, false),
            WatchItem::Bookmark { .. } => {}
            WatchItem::Error(status) if self.protobuf() => return protobuf_error(status),
            WatchItem::Error(status) => return json_error(status),
        }
        out.freeze()
    }

    fn event(&mut self, out: &mut BytesMut, event: &WatchEvent) {
        let word = event.event_type.as_str();
        let Some(served @ Served { info, .. }) = self.served else { return };
        match &self.wanted.form.view {
            View::Object if self.protobuf() => {
                let object = envelope::wrap(&info.api_version(), info.kind, served.cached_message(&event.object));
                out.put(envelope::watch_frame(word, &object));
            }
            View::Object => line(out, word, &served.cached_json(&event.object)),
            View::PartialMetadata(version) => {
                let shown = table::partial_metadata(&event.object.decode(), version);
                line(out, word, shown.to_string().as_bytes());
            }
            View::Table(version) => {
                let object = event.object.decode();
                let meta = TableMeta { resource_version: event.object.revision().to_string(), ..TableMeta::default() };
                let shown = (self.wanted.include, version.as_str());
                let now = chrono::Utc::now();
                let table = table::table(info, std::iter::once(&object), &meta, shown, self.first, now);
                self.first = false;
                line(out, word, table.to_string().as_bytes());
            }
        }
    }

    fn bookmark(&mut self, out: &mut BytesMut, revision: i64, initial_end: bool) {
        let info = self.info;
        let mut metadata = proto::meta_v1::ObjectMeta { resource_version: revision.to_string(), ..Default::default() };
        if initial_end {
            metadata.annotations.insert("k8s.io/initial-events-end".to_string(), "true".to_string());
        }
        let value: Value = match &self.wanted.form.view {
            View::Object if self.protobuf() => {
                let mut raw = BytesMut::new();
                prost::encoding::message::encode(1, &metadata, &mut raw);
                let object = envelope::wrap(&info.api_version(), info.kind, raw.freeze());
                out.put(envelope::watch_frame("BOOKMARK", &object));
                return;
            }
            View::Table(version) => {
                let meta = TableMeta { resource_version: revision.to_string(), ..TableMeta::default() };
                let shown = (self.wanted.include, version.as_str());
                table::table(info, std::iter::empty(), &meta, shown, false, self.wanted.now)
            }
            View::PartialMetadata(version) => json!({
                "kind": "PartialObjectMetadata",
                "apiVersion": format!("meta.k8s.io/{version}"),
                "metadata": bookmark_metadata(&metadata),
            }),
            View::Object => json!({
                "kind": info.kind,
                "apiVersion": info.api_version(),
                "metadata": bookmark_metadata(&metadata),
            }),
        };
        line(out, "BOOKMARK", value.to_string().as_bytes());
    }
}

fn bookmark_metadata(metadata: &proto::meta_v1::ObjectMeta) -> Value {
    let mut value = json!({"resourceVersion": metadata.resource_version, "creationTimestamp": null});
    if !metadata.annotations.is_empty() {
        value["annotations"] = json!(metadata.annotations);
    }
    value
}

fn line(out: &mut BytesMut, event_type: &str, object: &[u8]) {
    out.reserve(object.len() + 40);
    out.put_slice(b"{\"type\":\"");
    out.put_slice(event_type.as_bytes());
    out.put_slice(b"\",\"object\":");
    out.put_slice(object);
    out.put_slice(b"}\n");
}
