//! `pods/NAME/log`: what a container printed, as a stream of plain text.

use api::status::{self, StatusError};
use apiserver_core::agents::LaterWarnings;
use apiserver_core::auth::Permit;
use axum::body::Body;
use axum::response::Response;
use futures::TryStreamExt;
use proto::raftsman_v1::OutputRequest;

use super::query::Query;
use super::{Call, answer};

pub async fn serve(call: Call, permit: Permit<'_>) -> Result<Response, StatusError> {
    let request = options(&call.query, permit.target().namespace, permit.target().name)?;
    let logs = call.registry().read_output(&call.ctx, permit, request, LaterWarnings::Inline).await?;
    // An error aborts the response: HTTP/2 resets the stream, and HTTP/1.1 closes the connection without the last chunk.
    let data = logs
        .chunks
        .map_ok(|chunk| chunk.data)
        .inspect_err(|error| tracing::info!(%error, "a log stream was interrupted"));
    let response = answer::bytes(200, "text/plain", Body::from_stream(data));
    Ok(answer::with_warnings(response, &[logs.opening.warning]))
}

/// The options of `kubectl logs`.
fn options(query: &Query, namespace: &str, name: &str) -> Result<OutputRequest, StatusError> {
    let since_time = match query.get("sinceTime") {
        "" => None,
        text => Some(api::time::parse_rfc3339(text).ok_or_else(|| {
            status::bad_request(format!("parsing time {} as RFC 3339 failed", api::field::quote(text)))
        })?),
    };
    Ok(OutputRequest {
        namespace: namespace.to_string(),
        pod: name.to_string(),
        container: query.get("container").to_string(),
        follow: query.flag("follow"),
        previous: query.flag("previous"),
        timestamps: query.flag("timestamps"),
        tail_lines: query.number("tailLines")?,
        since_seconds: query.number("sinceSeconds")?,
        since_time: since_time.map(api::time::to_time),
        limit_bytes: query.number("limitBytes")?,
        ..OutputRequest::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_kubectl_sends() {
        let query = Query::parse("container=c1&follow=true&tailLines=5&timestamps=true&sinceSeconds=3600");
        let got = options(&query, "default", "p1").expect("valid");
        assert!(got.follow && got.timestamps && !got.previous);
        assert_eq!((got.tail_lines, got.since_seconds, got.container.as_str()), (Some(5), Some(3600), "c1"));
    }

    #[test]
    fn refusals() {
        let refused = |text: &str| {
            let request = options(&Query::parse(text), "default", "p1");
            request.and_then(|request| apiserver_core::agents::log_request::validate(&request)).expect_err("refused")
        };
        assert_eq!(
            refused("tailLines=-1").message(),
            "PodLogOptions \"p1\" is invalid: tailLines: Invalid value: -1: must be greater than or equal to 0"
        );
        assert_eq!(refused("sinceSeconds=1&sinceTime=2026-01-01T00:00:00Z").code(), 422);
        assert_eq!(refused("sinceTime=yesterday").code(), 400);
    }
}
