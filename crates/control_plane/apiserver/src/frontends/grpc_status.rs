//! The registry's errors as gRPC: the code that fits, the message of REST, and the Status object as a detail.

use api::status::StatusError;
use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use prost::Message;
use proto::meta_v1::{self, StatusCause};
use tonic::{Code, Status};

/// `google.rpc.Status`, as grpc-status-details-bin carries it.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

const STATUS_TYPE: &str = "type.googleapis.com/k8s.io.apimachinery.pkg.apis.meta.v1.Status";

/// Bytes of an error's headers. Stock clients accept 8 KiB of metadata, which must also hold the fixed headers and warnings.
const METADATA_MAX: usize = 6000;
/// Bytes of an error inside a message. A Commit may return 100 of them.
const EMBEDDED_MAX: usize = 32 << 10;
/// Bytes of the message of a shortened error. The headers hold it three times.
const MESSAGE_MAX: usize = 600;
/// Bytes of each other text in a shortened error.
const TEXT_MAX: usize = 400;

/// The gRPC error, shortened if it would not fit a stock client's metadata.
pub(crate) fn grpc(error: StatusError) -> Status {
    apiserver_core::auth::audit::failed(&error);
    let (code, retry_after) = (code(&error), i64::from(error.retry_after_seconds()));
    let fits = |status: &meta_v1::Status| {
        let mut headers = HeaderMap::new();
        status.encoded_len() <= METADATA_MAX
            && with_details(code, status).add_header(&mut headers).is_ok()
            && headers.values().map(HeaderValue::len).sum::<usize>() <= METADATA_MAX
    };
    let mut status = with_details(code, &shortened(error.into_status(), fits));
    if retry_after > 0 {
        status.metadata_mut().insert("retry-after", retry_after.into());
        status.metadata_mut().insert("grpc-retry-pushback-ms", (retry_after * 1000).into());
    }
    status
}

/// The error as a field of a response message.
pub(crate) fn embedded(error: StatusError) -> meta_v1::Status {
    shortened(error.into_status(), |status| status.encoded_len() <= EMBEDDED_MAX)
}

/// INVALID_ARGUMENT.
pub(crate) fn invalid_argument(problem: impl ToString) -> Status {
    grpc(api::status::bad_request(problem.to_string()))
}

/// Replaces tonic's OUT_OF_RANGE for an oversized request, because that code means an expired revision here.
pub(crate) fn correct_too_large(response: Response<Body>, limit: usize) -> Response<Body> {
    match Status::from_header_map(response.headers()) {
        Some(status) if status.code() == Code::OutOfRange && status.details().is_empty() => {
            too_large(limit).into_http()
        }
        _ => response,
    }
}

/// RESOURCE_EXHAUSTED for a request above `limit` bytes.
pub(crate) fn too_large(limit: usize) -> Status {
    grpc(api::status::request_entity_too_large(format!("limit is {limit}")))
}

fn with_details(code: Code, status: &meta_v1::Status) -> Status {
    let details = RpcStatus {
        code: code.into(),
        message: status.message.clone(),
        details: vec![Any { type_url: STATUS_TYPE.to_string(), value: status.encode_to_vec().into() }],
    };
    Status::with_details(code, &status.message, details.encode_to_vec().into())
}

/// `status` if it fits. Otherwise its texts are shortened, and it keeps the first causes that fit.
fn shortened(mut status: meta_v1::Status, fits: impl Fn(&meta_v1::Status) -> bool) -> meta_v1::Status {
    if fits(&status) {
        return status;
    }
    let message = elide(&status.message, MESSAGE_MAX);
    status.message = format!("{message} (shortened)");
    // A continue token is useless in part.
    status.metadata.take_if(|metadata| metadata.r#continue.len() > TEXT_MAX);
    let Some(details) = &mut status.details else { return status };
    details.name = elide(&details.name, TEXT_MAX);
    let causes = std::mem::take(&mut details.causes);
    let total = causes.len();
    for (before, cause) in causes.into_iter().enumerate() {
        let cause =
            StatusCause { field: elide(&cause.field, TEXT_MAX), message: elide(&cause.message, TEXT_MAX), ..cause };
        let mut longer = status.clone();
        longer.message = format!("{message} (shortened; the details have {} of {total} causes)", before + 1);
        longer.details.get_or_insert_default().causes.push(cause);
        if !fits(&longer) {
            break;
        }
        status = longer;
    }
    status
}

/// At most `max` bytes of `text`. The middle is left out, because the reason usually follows a quoted value.
pub(crate) fn elide(text: &str, max: usize) -> String {
    const GAP: &str = " ... ";
    if text.len() <= max {
        return text.to_owned();
    }
    let tail = text.ceil_char_boundary(text.len() - max / 3);
    format!("{}{GAP}{}", api::meta::cut(text, max - max / 3 - GAP.len()), &text[tail..])
}

fn code(error: &StatusError) -> Code {
    match (error.code(), error.reason()) {
        (400 | 422, _) => Code::InvalidArgument,
        (401, _) => Code::Unauthenticated,
        (403, _) => Code::PermissionDenied,
        (404, _) => Code::NotFound,
        (409, "AlreadyExists") => Code::AlreadyExists,
        (409, _) => Code::Aborted,
        (410, _) => Code::OutOfRange,
        (412, _) => Code::FailedPrecondition,
        (413 | 429 | 431, _) => Code::ResourceExhausted,
        (405, _) => Code::Unimplemented,
        (503, _) => Code::Unavailable,
        (504, _) => Code::DeadlineExceeded,
        _ => Code::Internal,
    }
}

#[cfg(test)]
mod tests {
    use api::field::{Error, Path};

    use super::*;

    fn sent(error: StatusError) -> (usize, meta_v1::Status) {
        let (status, mut headers) = (grpc(error), HeaderMap::new());
        status.add_header(&mut headers).expect("valid headers");
        let details = RpcStatus::decode(status.details()).expect("a google.rpc.Status");
        assert_eq!(details.message, status.message(), "Python's rpc_status insists on this");
        let inner = meta_v1::Status::decode(details.details[0].value.clone()).expect("a Status");
        (headers.values().map(HeaderValue::len).sum(), inner)
    }

    #[test]
    fn every_error_fits_and_keeps_its_first_cause() {
        for (letter, length, count) in [("a", 9, 1), ("a", 300, 10), ("a", 9, 900), ("日", 100_000, 3), (" ", 5000, 9)]
        {
            let value = letter.repeat(length);
            let error = |at| Error::invalid(&Path::new("env").index(at), &value, "must be lowercase");
            let whole = api::status::invalid_kind("batch", "Job", &value, &(0..count).map(error).collect::<Vec<_>>());
            let (bytes, status) = sent(whole.clone());
            assert!(bytes <= METADATA_MAX, "{bytes} bytes for {count} x {length}");
            assert_eq!(status == *whole.status(), count == 1);
            let causes = status.details.expect("details").causes;
            assert!(causes[0].field == "env[0]" && causes[0].message.ends_with("must be lowercase"), "{causes:?}");
            assert!(count == 1 || status.message.ends_with(&format!("have {} of {count} causes)", causes.len())));
        }
    }
}
