//! One HTTP request to a receiver. Errors never contain any part of the URL or of the response body, which may repeat it.

use std::error::Error as _;
use std::time::{Duration, SystemTime};

use api::time::Instant;
use http::StatusCode;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http_client::{Proxy, Trust};
use pki::seal::ClusterKey;
use reqwest::Url;

use super::credentials::{Credentials, Unreadable};
use super::format;
use crate::storage::webhook_event::{Event, Settings, Webhook};

/// For one attempt, from connecting until the response headers.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
const ERROR_MAX: usize = 200;

/// A failed attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(super) struct Failure {
    pub message: String,
    /// The receiver objects to this particular event, so it will probably never accept it.
    pub rejected: bool,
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
        let client =
            http_client::builder(&trust, Proxy::FromEnvironment).timeout(TIMEOUT).build().map_err(Failure::new)?;
        Ok(Sender { client, url, credentials, settings: webhook.settings.clone() })
    }

    /// Any 2xx status is a success. The response body is not read.
    pub async fn send(&self, event: &Event, now: Instant) -> Result<(), Failure> {
        let body = format::body(event, &self.settings);
        let request = self
            .client
            .post(self.url.clone())
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", &event.id)
            .header("webhook-timestamp", now.timestamp())
            .header("webhook-signature", self.credentials.sign(&event.id, now.timestamp(), &body));
        let response = request.body(body).send().await.map_err(|error| self.describe(&error))?;
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        classify(response.status(), retry_after, now.into())
    }

    fn describe(&self, error: &reqwest::Error) -> Failure {
        if error.is_timeout() {
            return Failure::new(format!("no response within {} seconds", TIMEOUT.as_secs()));
        }
        // The outermost error contains the URL, and a certificate error may contain the host.
        let cause = std::iter::successors(error.source(), |&cause| cause.source()).last();
        let cause = cause.map(ToString::to_string).unwrap_or_default();
        let cause = if cause.contains("not valid for name") { "the certificate is for another host" } else { &cause };
        let step = if error.is_connect() { "cannot connect" } else { "the request failed" };
        Failure::new(api::text::line(&format!("{step}: {cause}"), ERROR_MAX))
    }
}

fn classify(status: StatusCode, retry_after: Option<&str>, now: SystemTime) -> Result<(), Failure> {
    if status.is_success() {
        return Ok(());
    }
    let note = if status.is_redirection() { "; redirects are not followed" } else { "" };
    let delay = |text: &str| match text.trim().parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).ok(),
    };
    Err(Failure {
        message: format!("HTTP {status}{note}"),
        // 401, 403 and 404 usually mean a wrong URL or secret. The backlog must survive until an admin has fixed that.
        rejected: matches!(status.as_u16(), 400 | 413 | 422),
        retry_after: retry_after.and_then(delay).map(|delay| delay.min(RETRY_AFTER_MAX)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_and_retry_after_are_understood() {
        let failure =
            |code, header| classify(StatusCode::from_u16(code).unwrap(), header, SystemTime::UNIX_EPOCH).err();
        assert_eq!(failure(204, None), None);
        assert_eq!([302, 400, 404, 500].map(|code| failure(code, None).unwrap().rejected), [false, true, false, false]);
        let delay = |header| failure(429, Some(header)).unwrap().retry_after.map(|delay| delay.as_secs());
        let headers = ["7", "Thu, 01 Jan 1970 00:01:00 GMT", "99999999999", "-1", "soon"];
        assert_eq!(headers.map(delay), [Some(7), Some(60), Some(3_600), None, None]);
    }
}
