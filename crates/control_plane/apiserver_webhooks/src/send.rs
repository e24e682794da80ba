//! One HTTP request to a receiver. Errors never contain any part of the URL or of a header. The response body may repeat
//! those, so it is shown only if it is a known error code.

use std::error::Error as _;
use std::time::{Duration, SystemTime};

use api::time::Instant;
use connection_error::{Cause, Defect};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use http_client::{Proxy, Trust};
use pki::seal::ClusterKey;
use reqwest::Url;

use super::credentials::{Credentials, Unreadable};
use super::format;
use crate::webhook_event::{Event, EventType, Settings, Webhook};

/// For one attempt, from connecting until the response headers.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The caller of a test waits for 30 seconds, and must get the result before that.
const TEST_TIMEOUT: Duration = Duration::from_secs(25);
/// For the body of an error response.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
const BODY_MAX: usize = 256;
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
const ERROR_MAX: usize = 200;
/// The response bodies with which Slack's incoming webhooks explain an error.
const SLACK_ERRORS: [&str; 20] = [
    "action_prohibited",
    "channel_is_archived",
    "channel_not_found",
    "invalid_attachments",
    "invalid_blocks",
    "invalid_blocks_format",
    "invalid_payload",
    "invalid_token",
    "missing_text_or_fallback_or_attachments",
    "no_active_hooks",
    "no_service",
    "no_service_id",
    "no_team",
    "no_text",
    "posting_to_general_channel_denied",
    "rate_limited",
    "rollup_error",
    "team_disabled",
    "too_many_attachments",
    "user_not_found",
];

/// A failed attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(super) struct Failure {
    pub message: String,
    /// The receiver objects to this particular event, so it will probably never accept it.
    pub rejected: bool,
    /// The receiver wants no more events at this URL.
    pub gone: bool,
    /// How long the receiver wants to get no requests.
    pub retry_after: Option<Duration>,
}

impl Failure {
    pub fn new(message: impl ToString) -> Failure {
        Failure { message: message.to_string(), ..Failure::default() }
    }
}

/// An HTTP client for one webhook.
pub(super) struct Sender {
    client: reqwest::Client,
    url: Url,
    headers: HeaderMap,
    credentials: Credentials,
    settings: Settings,
}

/// The certificates of a PEM text; `None` if it has none, or an invalid one.
pub(super) fn parse_ca(pem: &str) -> Option<Trust> {
    let mut trust = Trust::default();
    trust.add_pem(pem).ok().map(|()| trust)
}

impl Sender {
    pub async fn new(webhook: &Webhook, cluster_key: Option<&ClusterKey>) -> Result<Sender, Failure> {
        let credentials = Credentials::open(webhook, cluster_key).map_err(Failure::new)?;
        let url = Url::parse(&credentials.url).map_err(|_| Failure::new(Unreadable))?;
        let trust = if webhook.settings.ca.is_empty() && url.scheme() == "https" {
            threads::blocking(Trust::system).await.map_err(Failure::new)?
        } else {
            parse_ca(&webhook.settings.ca).unwrap_or_default()
        };
        let client = http_client::builder(&trust, Proxy::FromEnvironment).build().map_err(Failure::new)?;
        let headers = header_map(&credentials).ok_or_else(|| Failure::new(Unreadable))?;
        Ok(Sender { client, url, headers, credentials, settings: webhook.settings.clone() })
    }

    /// Any 2xx status is a success.
    pub async fn send(&self, event: &Event, now: Instant) -> Result<(), Failure> {
        let timeout = if event.r#type == EventType::Test { TEST_TIMEOUT } else { TIMEOUT };
        let body = format::body(event, &self.settings);
        let request = self
            .client
            .post(self.url.clone())
            .timeout(timeout)
            .headers(self.headers.clone())
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", &event.id)
            .header("webhook-timestamp", now.timestamp())
            .header("webhook-signature", self.credentials.sign(&event.id, now.timestamp(), &body));
        let response = request.body(body).send().await.map_err(|error| describe(&error, timeout))?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let retry_after = response.headers().get(RETRY_AFTER).cloned();
        let body = tokio::time::timeout(BODY_TIMEOUT, short_body(response)).await.ok().flatten().unwrap_or_default();
        Err(classify(status, retry_after.as_ref().and_then(|value| value.to_str().ok()), &body, now.into()))
    }
}

fn header_map(credentials: &Credentials) -> Option<HeaderMap> {
    let header = |(name, value): (&String, &String)| {
        let mut value = HeaderValue::from_str(value).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::from_bytes(name.as_bytes()).ok()?, value))
    };
    credentials.headers.iter().map(header).collect()
}

/// `None` if the body is longer than [`BODY_MAX`], or incomplete.
async fn short_body(mut response: reqwest::Response) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.ok()? {
        if body.len() + chunk.len() > BODY_MAX {
            return None;
        }
        body.extend_from_slice(&chunk);
    }
    Some(body)
}

fn describe(error: &reqwest::Error, timeout: Duration) -> Failure {
    if error.is_timeout() {
        return Failure::new(format!("no response within {} seconds", timeout.as_secs()));
    }
    // The outermost error contains the URL, and a certificate error may contain the host.
    let cause = match Cause::of(error) {
        Cause::ServerCertificate(Defect::WrongName) => "the certificate is for another host".to_owned(),
        _ => error.source().map(connection_error::explain).unwrap_or_default(),
    };
    let step = if error.is_connect() { "cannot connect" } else { "the request failed" };
    Failure::new(api::text::line(&format!("{step}: {cause}"), ERROR_MAX))
}

/// Describes a response that is not a success.
fn classify(status: StatusCode, retry_after: Option<&str>, body: &[u8], now: SystemTime) -> Failure {
    let note = if status.is_redirection() { "; redirects are not followed" } else { "" };
    let code = SLACK_ERRORS.into_iter().find(|code| code.as_bytes() == body.trim_ascii());
    let code = code.map(|code| format!(": {code}")).unwrap_or_default();
    let delay = |text: &str| match text.trim().parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).ok(),
    };
    Failure {
        message: format!("HTTP {status}{code}{note}"),
        // 401, 403 and 404 usually mean a wrong URL or secret. The backlog must survive until an admin has fixed that.
        rejected: matches!(status.as_u16(), 400 | 413 | 422),
        gone: status == StatusCode::GONE,
        retry_after: retry_after.and_then(delay).map(|delay| delay.min(RETRY_AFTER_MAX)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(code: u16, retry_after: Option<&str>, body: &str) -> Failure {
        classify(StatusCode::from_u16(code).unwrap(), retry_after, body.as_bytes(), SystemTime::UNIX_EPOCH)
    }

    #[test]
    fn statuses_and_retry_after_are_understood() {
        let failures = [302, 400, 404, 410, 500].map(|code| failure(code, None, ""));
        assert_eq!(failures.each_ref().map(|it| it.rejected), [false, true, false, false, false]);
        assert_eq!(failures.map(|it| it.gone), [false, false, false, true, false]);
        let delay = |header| failure(429, Some(header), "").retry_after.map(|delay| delay.as_secs());
        let headers = ["7", "Thu, 01 Jan 1970 00:01:00 GMT", "99999999999", "-1", "soon"];
        assert_eq!(headers.map(delay), [Some(7), Some(60), Some(3_600), None, None]);
    }

    #[test]
    fn a_body_is_shown_only_if_it_is_a_known_error_code() {
        assert_eq!(failure(404, None, "no_service_id\n").message, "HTTP 404 Not Found: no_service_id");
        for body in ["s3cret_token", "no_service for /hooks/s3cret", ""] {
            assert_eq!(failure(404, None, body).message, "HTTP 404 Not Found");
        }
    }

    #[tokio::test]
    async fn a_long_body_is_not_kept() {
        let read = |bytes: usize| short_body(http::Response::new("x".repeat(bytes)).into());
        assert_eq!(read(BODY_MAX).await.map(|body| body.len()), Some(BODY_MAX));
        assert_eq!(read(BODY_MAX + 1).await, None);
    }
}
