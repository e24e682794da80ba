//! Request bodies: read with a limit, brought to JSON, decoded strictly or not.

use std::borrow::Cow;
use std::time::Duration;

use api::kind::KindInfo;
use api::status::{self, StatusError};
use apiserver_core::model::object::AnyObject;
use axum::body::Body;
use bytes::{Bytes, BytesMut};
use http_body::Body as _;
use http_body_util::BodyExt;

use super::envelope;
use super::negotiate::Encoding;
use crate::frontends::intake::Refused;
use crate::registry::FieldValidation;
use crate::registry::served::Served;

/// The largest body that is read.
pub const MAX_BYTES: usize = 3 * 1024 * 1024;

/// The same of what everybody may send.
pub const MAX_QUESTION: usize = 64 * 1024;

/// Deeper JSON is refused.
pub const MAX_DEPTH: usize = 10_000;

/// Work on a body that is larger than this must not hold up the other requests of its thread.
const LARGE: usize = 64 * 1024;

/// The whole body. Of one that is too large the rest is read too, up to a bound: a client that is still
/// sending would not see the answer.
pub async fn read(body: Body) -> Result<Bytes, StatusError> {
    read_up_to(MAX_BYTES, body).await
}

/// As [`read`], with another limit.
pub async fn read_up_to(most: usize, mut body: Body) -> Result<Bytes, StatusError> {
    let (mut whole, mut seen) = (BytesMut::new(), 0);
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(unreadable)?.into_data() else { continue };
        seen += data.len();
        if seen <= most {
            whole.extend_from_slice(&data);
        } else {
            whole = BytesMut::new();
        }
        if seen > 8 * most {
            break;
        }
    }
    match seen > most {
        true => Err(status::request_entity_too_large(format!("limit is {most}"))),
        false => Ok(whole.freeze()),
    }
}

/// Reads on for a moment where a body is still coming that nobody wants. Its sender may see no answer before it has sent all.
pub async fn discard(mut body: Body) {
    if !body.is_end_stream() {
        let rest = async { while let Some(Ok(_)) = body.frame().await {} };
        tokio::time::timeout(Duration::from_millis(100), rest).await.ok();
    }
}

/// Why a body ended early: it broke a bound, or the client left.
fn unreadable(error: axum::Error) -> StatusError {
    let error = error.into_inner();
    match error.downcast_ref::<Refused>() {
        Some(refused) => refused.answer.clone(),
        None => status::bad_request(format!("unable to read the body: {error}")),
    }
}

/// Does `work` on a body of so many bytes.
pub fn work_on<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes > LARGE { threads::in_place(work) } else { work() }
}

/// The body's encoding, or 415.
pub fn encoding(content_type: &str) -> Result<Encoding, StatusError> {
    Encoding::of_body(content_type).ok_or_else(|| {
        let supported: Vec<&str> = super::negotiate::MEDIA_TYPES.split(", ").collect();
        status::unsupported_media_type(&supported)
    })
}

/// A JSON or YAML body, as JSON.
pub struct Converted {
    pub json: Bytes,
    /// The repeated keys of a YAML body. Those of a JSON body are still in `json`.
    pub duplicates: Vec<String>,
}

/// Converts a JSON or YAML body. As in Kubernetes, invalid UTF-8 becomes U+FFFD in JSON and is an error in YAML.
pub fn convert(encoding: Encoding, body: &Bytes) -> Result<Converted, String> {
    if encoding == Encoding::Yaml {
        let document = manifest::read_one(body).map_err(|error| format!("error converting YAML to JSON: {error}"))?;
        let duplicates = document.duplicates.iter().map(ToString::to_string).collect();
        return Ok(Converted { json: document.value.to_string().into(), duplicates });
    }
    let json = match String::from_utf8_lossy(body) {
        Cow::Borrowed(_) => body.clone(),
        Cow::Owned(text) => Bytes::from(text),
    };
    if depth(&json) > MAX_DEPTH {
        return Err("exceeded max depth".to_string());
    }
    Ok(Converted { json, duplicates: Vec::new() })
}

/// Like [`convert`], for requests that have no `fieldValidation`. The last of a repeated key wins.
pub fn to_json(encoding: Encoding, body: &Bytes) -> Result<Bytes, String> {
    convert(encoding, body).map(|converted| converted.json)
}

/// The deepest nesting of objects and arrays; strings are skipped.
pub fn depth(json: &[u8]) -> usize {
    let (mut now, mut most, mut quoted, mut escaped) = (0usize, 0, false, false);
    for byte in json {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            b'{' | b'[' if !quoted => {
                now += 1;
                most = most.max(now);
            }
            b'}' | b']' if !quoted => now = now.saturating_sub(1),
            _ => {}
        }
    }
    most
}

/// A decoded body and what the user should hear of it.
pub struct Decoded {
    pub object: AnyObject,
    pub warnings: Vec<String>,
}

/// Decodes `body` into an object of `served`.
pub fn decode(
    served: Served,
    encoding: Encoding,
    body: &Bytes,
    validation: FieldValidation,
) -> Result<Decoded, StatusError> {
    let info = served.info;
    if encoding == Encoding::Protobuf {
        let unknown = envelope::unwrap(body).map_err(|problem| refused(info, info.kind, &problem))?;
        let type_meta = unknown.type_meta.unwrap_or_default();
        check_kind(info, &type_meta.api_version, &type_meta.kind)?;
        return Ok(Decoded { object: served.decode_proto(&unknown.raw)?, warnings: Vec::new() });
    }
    let Converted { json, duplicates } =
        convert(encoding, body).map_err(|problem| refused(info, info.kind, &problem))?;
    let decoded = served.decode_json(&json).map_err(|problem| refused(info, info.kind, &problem.to_string()))?;
    check_kind(info, &decoded.api_version, &decoded.kind)?;
    let warnings = validation.apply(info, [duplicates, decoded.problems].concat())?;
    Ok(Decoded { object: decoded.object, warnings })
}

/// Whether a body's apiVersion and kind, where it has them, are those of its path.
///
/// # Errors
/// 400.
pub fn check_kind(info: &KindInfo, api_version: &str, kind: &str) -> Result<(), StatusError> {
    let wanted = info.api_version();
    let is = |text: &str, wanted: &str| text.is_empty() || text == wanted;
    if is(api_version, &wanted) && is(kind, info.kind) {
        return Ok(());
    }
    let shown = if kind.is_empty() { info.kind } else { kind };
    let problem = format!("expected apiVersion {wanted}, kind {} at this path, got {api_version}, {shown}", info.kind);
    Err(refused(info, shown, &problem))
}

fn refused(info: &KindInfo, kind: &str, problem: &str) -> StatusError {
    let version = api::field::quote(info.version);
    status::bad_request(format!("{kind} in version {version} cannot be handled as a {}: {problem}", info.kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn depth_counts_outside_strings() {
        assert_eq!(depth(br#"{"a":[{"b":"[[[\"{{"}]}"#), 3);
        assert_eq!(depth(b"1"), 0);
        let deep = Bytes::from("[".repeat(MAX_DEPTH + 1));
        assert!(to_json(Encoding::Json, &deep).expect_err("too deep").contains("exceeded max depth"));
    }

    #[tokio::test]
    async fn four_mebibytes_are_too_many() {
        let error = read(Body::from(vec![b' '; 4 << 20])).await.expect_err("too large");
        assert_eq!(error.code(), 413);
        assert_eq!(error.message(), "Request entity too large: limit is 3145728");
        assert_eq!(read(Body::from("{}")).await.expect("small"), "{}");
    }
}
