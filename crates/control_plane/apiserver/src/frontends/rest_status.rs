//! Errors as HTTP responses.

use api::status::StatusError;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, StatusCode};

/// A Status as the body of an error, always in JSON, which every client reads.
pub fn error_response(error: &StatusError) -> Response {
    apiserver_core::auth::audit::failed(error);
    let code = StatusCode::from_u16(error.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response =
        (code, [(CONTENT_TYPE, "application/json")], proto::json::to_vec(&error.kubernetes_status())).into_response();
    let seconds = error.retry_after_seconds();
    if seconds > 0 {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}
