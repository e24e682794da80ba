//! Sends one HTTP request, and limits the time without progress instead of the total time.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, Limited, StreamBody};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
};
use tokio::sync::Notify;

pub(super) const STALL_MAX: Duration = Duration::from_secs(120);
/// A response that has begun may pause for at least this long.
const BODY_STALL_MIN: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 4 << 10;
/// An error includes the response's body, which can be a whole web page.
const REASON_CHARS_MAX: usize = 500;

/// Makes `object_store` use this client.
#[derive(Debug)]
pub(super) struct Connector(pub HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

/// Fails after `stall` without progress. The request's body must be one `Bytes`.
pub(super) async fn send(
    client: &reqwest::Client,
    request: HttpRequest,
    stall: Duration,
) -> Result<HttpResponse, HttpError> {
    let (head, body) = request.into_parts();
    let body = body.as_bytes().cloned().unwrap_or_default();
    // The kernel buffers megabytes, and their progress is not visible here, so each chunk adds a second. The kernel itself
    // closes a connection on which they make none.
    let limit = STALL_MAX.min(stall + Duration::from_secs((body.len() / CHUNK_BYTES) as u64));
    let mut request = reqwest::Request::try_from(http::Request::from_parts(head, "")).map_err(broken)?;
    let progress = Arc::new(Notify::new());
    if matches!(*request.method(), http::Method::PUT | http::Method::POST) {
        request.headers_mut().insert(http::header::CONTENT_LENGTH, body.len().into());
        let progress = progress.clone();
        let chunks = (0..body.len()).step_by(CHUNK_BYTES).map(move |start| {
            progress.notify_one();
            Ok::<_, Infallible>(body.slice(start..body.len().min(start + CHUNK_BYTES)))
        });
        *request.body_mut() = Some(reqwest::Body::wrap_stream(stream::iter(chunks)));
    }
    let mut sent = pin!(client.execute(request));
    let response: http::Response<reqwest::Body> = loop {
        tokio::select! {
            biased;
            response = &mut sent => break response.map_err(broken)?.into(),
            moved = within(limit, progress.notified()) => moved?,
        }
    };
    let next = move |mut body: reqwest::Body| async move {
        let frame = within(stall.max(BODY_STALL_MIN), body.frame()).await?.transpose().map_err(broken)?;
        Ok::<_, HttpError>(frame.map(|frame| (frame, body)))
    };
    Ok(response.map(|body| HttpResponseBody::new(StreamBody::new(stream::try_unfold(body, next)))))
}

async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, HttpError> {
    let stalled = || io::Error::other(format!("no progress for {} s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(|_| HttpError::new(HttpErrorKind::Timeout, stalled()))
}

/// Is retried, which is safe for all our requests. The URL can contain a token.
fn broken(error: reqwest::Error) -> HttpError {
    HttpError::new(HttpErrorKind::Request, error.without_url())
}

/// An error that is not retried.
pub(super) fn permanent(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Unknown, error.into())
}

pub(super) async fn read(body: HttpResponseBody, bytes_max: usize) -> Result<Bytes, HttpError> {
    Ok(Limited::new(body, bytes_max).collect().await.map_err(permanent)?.to_bytes())
}

/// The text of the first XML element of this name, still escaped.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    xml.split_once(&format!("<{name}>"))?.1.split_once('<').map(|(value, _)| value)
}

/// The service's error code and message if it responded, and otherwise the innermost cause.
pub(super) fn cause(error: &object_store::Error) -> String {
    let text = error.to_string();
    // The rest of the body is left out, because a signature error repeats the request with its session token.
    let reason = match (element(&text, "Code"), element(&text, "Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.to_owned(),
        _ => connection_error::explain(error),
    };
    reason.chars().map(|char| if char.is_control() { ' ' } else { char }).take(REASON_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use http_client::{Proxy, Trust};

    use super::*;

    #[tokio::test]
    async fn a_server_that_never_responds_is_given_up() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = http_client::builder(&Trust::default(), Proxy::Direct).build().unwrap();
        let request = http::Request::put(format!("http://{}", listener.local_addr().unwrap()));
        let sent = send(&client, request.body(vec![0; CHUNK_BYTES].into()).unwrap(), Duration::ZERO).await;
        assert!(sent.unwrap_err().to_string().ends_with("no progress for 1 s"));
    }
}
