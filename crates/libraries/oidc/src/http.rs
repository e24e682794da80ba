//! Requests to the provider, bounded in time and size.

use std::time::Duration;

use futures::future::BoxFuture;
use http_client::{Proxy, Trust};
use oauth2::{AsyncHttpClient, HttpRequest, HttpResponse};
use reqwest::Url;
use serde::de::DeserializeOwned;

use crate::error::Error;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_MAX: usize = 1 << 20;

/// Checks an issuer URL. It is returned unchanged, because issuers are compared as text.
pub fn parse_issuer(text: &str) -> Result<String, &'static str> {
    let is_plain = text.starts_with("https://") && !text.contains(['?', '#', '@', ' ']) && text.len() <= 512;
    let expected = "expected https://HOST[:PORT][/PATH], of at most 512 characters";
    (is_plain && Url::parse(text).is_ok()).then(|| text.to_owned()).ok_or(expected)
}

pub(crate) struct Http(reqwest::Client);

impl Http {
    /// `ca` is PEM, or empty for the system's CAs.
    pub fn new(ca: &str) -> Result<Http, Error> {
        let mut trust = Trust::default();
        match ca {
            "" => trust = Trust::system(),
            pem => trust.add_pem(pem).map_err(Error::unavailable)?,
        }
        let builder = http_client::builder(&trust, Proxy::FromEnvironment).https_only(true).timeout(TIMEOUT);
        // A refresh token may be good for one use, so it is not risked on a connection that may have gone stale.
        builder.pool_max_idle_per_host(0).build().map(Http).map_err(Error::unavailable)
    }

    pub async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, Error> {
        let response = self.call(http::Request::get(url).body(Vec::new()).map_err(Error::unavailable)?).await?;
        if !response.status().is_success() {
            return Err(Error::Unavailable(format!("{url} responded with {}", response.status())));
        }
        serde_json::from_slice(response.body()).map_err(|error| Error::Unavailable(format!("{url}: {error}")))
    }
}

impl<'c> AsyncHttpClient<'c> for Http {
    type Error = Error;
    type Future = BoxFuture<'static, Result<HttpResponse, Error>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        let client = self.0.clone();
        Box::pin(async move {
            let request = request.try_into().map_err(Error::unavailable)?;
            let mut response = client.execute(request).await.map_err(Error::unavailable)?;
            let (status, url) = (response.status(), response.url().clone());
            if status.is_server_error() || status == http::StatusCode::TOO_MANY_REQUESTS {
                return Err(Error::Unavailable(format!("{url} responded with {status}")));
            }
            let mut whole = HttpResponse::default();
            (*whole.status_mut(), *whole.headers_mut()) = (status, response.headers().clone());
            while let Some(chunk) = response.chunk().await.map_err(Error::unavailable)? {
                if whole.body().len() + chunk.len() > RESPONSE_MAX {
                    return Err(Error::Unavailable(format!("the response of {url} is larger than 1 MiB")));
                }
                whole.body_mut().extend_from_slice(&chunk);
            }
            Ok(whole)
        })
    }
}
