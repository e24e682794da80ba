//! HTTP as registries need it: encrypted, except on this machine itself, and never read without a bound.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use connection_error::{Cause as Connection, NO_ROOTS};
use http_client::{CaError, Proxy, Trust};
use reqwest::header::{LOCATION, RETRY_AFTER};
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;
use tokio::time::timeout;

use super::retry::retry_after;

const CA_HINT: &str = ", or use --registry-ca";
/// Of silence in the middle of a response.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Why a registry did not give what it was asked for.
#[derive(Clone, Debug, PartialEq)]
pub struct Problem {
    pub message: String,
    pub cause: Cause,
}

/// Decides about a retry.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Cause {
    Lasting,
    /// No connection could be made.
    Unreachable,
    Timeout,
    /// Status 429, or another error with a `Retry-After`.
    Throttled(Option<Duration>),
    /// A server error or a broken connection.
    Transient,
}

impl Problem {
    pub fn lasting(message: impl Into<String>) -> Problem {
        Problem { message: message.into(), cause: Cause::Lasting }
    }

    fn timeout(url: &Url, after: Duration) -> Problem {
        Problem {
            message: format!("{}: no response for {} s", without_query(url), after.as_secs()),
            cause: Cause::Timeout,
        }
    }
}

impl From<reqwest::Error> for Problem {
    fn from(error: reqwest::Error) -> Problem {
        // The address alone helps nobody: what went wrong stands at the end of the chain.
        let url = error.url().map(|url| format!("{}: ", without_query(url))).unwrap_or_default();
        let hint = match Connection::of(&error) {
            Connection::ServerCertificate(_) => {
                "; if the registry uses a private CA, pass its certificate with --registry-ca"
            }
            Connection::NoRoots => CA_HINT,
            _ => "",
        };
        let message = format!("{url}{}{hint}", connection_error::explain(&error));
        let cause = match error {
            error if error.is_builder() => Cause::Lasting,
            error if error.is_connect() => Cause::Unreachable,
            _ => Cause::Transient,
        };
        Problem { message, cause }
    }
}

/// Queries can hold tokens.
fn without_query(url: &Url) -> Url {
    let mut url = url.clone();
    url.set_query(None);
    url
}

/// Why no registry can be reached.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("{}: {source}", path.display())]
    Ca { path: PathBuf, source: CaError },
    #[error(transparent)]
    Client(#[from] reqwest::Error),
}

#[derive(Clone)]
pub struct Http {
    /// Goes through the proxies that the environment names (HTTPS_PROXY, NO_PROXY).
    far: Client,
    /// For this machine's own addresses.
    near: Client,
}

impl Http {
    pub fn new(authorities: &[PathBuf]) -> Result<Http, SetupError> {
        let mut trust = Trust::system();
        for file in authorities {
            trust.add_file(file).map_err(|source| SetupError::Ca { path: file.clone(), source })?;
        }
        if trust.roots().is_empty() {
            tracing::warn!(
                "image pulls over HTTPS will fail: {NO_ROOTS}{CA_HINT}; run `raftsman doctor` to check this machine"
            );
        }
        let build = |proxy, https_only| http_client::builder(&trust, proxy).https_only(https_only).build();
        Ok(Http { far: build(Proxy::FromEnvironment, true)?, near: build(Proxy::Direct, false)? })
    }

    /// The address with http in place of https, if a server on this machine speaks only that.
    pub async fn settle(&self, mut url: Url) -> Url {
        if url.scheme() == "https"
            && is_near(&url)
            && let Err(error) = self.near.get(url.clone()).timeout(STALL_TIMEOUT).send().await
            && Connection::of(&error) == Connection::NotTls
        {
            // It fails for addresses without a host only.
            let _ = url.set_scheme("http");
        }
        url
    }
}

/// How the requests for one registry are sent.
pub struct Route<'a> {
    pub http: &'a Http,
    pub registry: &'a Url,
    /// For the headers of each response.
    pub timeout: Duration,
}

impl Route<'_> {
    pub const REDIRECTS_MAX: usize = 10;

    /// Follows redirects. `request` builds each request again, so that it carries only the credentials for its own host.
    pub async fn send(
        &self,
        mut url: Url,
        request: impl Fn(&Client, Url) -> RequestBuilder,
    ) -> Result<Response, Problem> {
        let mut from = self.registry.clone();
        for _ in 0..=Self::REDIRECTS_MAX {
            let sent = timeout(self.timeout, request(self.client(&from, &url)?, url.clone()).send()).await;
            let response = sent.map_err(|_| Problem::timeout(&url, self.timeout))??;
            if !is_near(&url) {
                from = url.clone();
            }
            let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
            match location.and_then(|location| url.join(location.to_str().ok()?).ok()) {
                Some(next) => url = next,
                None => return Ok(response),
            }
        }
        Err(Problem::lasting(format!("{}: more than {} redirects", without_query(&url), Self::REDIRECTS_MAX)))
    }

    /// Only a registry on this machine may lead to another service on it, which may trust all local clients, or to plain HTTP.
    fn client(&self, from: &Url, url: &Url) -> Result<&Client, Problem> {
        if !is_near(url) && url.scheme() == "https" {
            return Ok(&self.http.far);
        }
        if is_near(from) {
            return Ok(&self.http.near);
        }
        let why = if is_near(url) { "is a local address of this host" } else { "is not encrypted" };
        Err(Problem::lasting(format!(
            "refusing to follow a URL from {}: {} {why}",
            super::host(from),
            without_query(url)
        )))
    }
}

/// Whether an address is one of this machine's own that nobody else reaches.
pub fn is_near(url: &Url) -> bool {
    url.host_str().is_some_and(http_client::is_loopback)
}

/// A whole answer, if it is not longer than `most` bytes.
pub async fn read(mut answer: Response, most: usize) -> Result<Vec<u8>, Problem> {
    let mut bytes = Vec::new();
    while let Some(chunk) = chunk(&mut answer, STALL_TIMEOUT).await? {
        if bytes.len() + chunk.len() > most {
            return Err(Problem::lasting(format!(
                "{}: the response is larger than {most} bytes",
                without_query(answer.url())
            )));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

/// The next part of a body; `None` at its end.
pub async fn chunk(response: &mut Response, within: Duration) -> Result<Option<Bytes>, Problem> {
    let chunk = timeout(within, response.chunk()).await;
    Ok(chunk.map_err(|_| Problem::timeout(response.url(), within))??)
}

/// The error that an unsuccessful response stands for. `subject` is what was requested.
pub async fn rejection(response: Response, subject: &str) -> Problem {
    #[derive(Deserialize)]
    struct Errors {
        errors: Vec<Described>,
    }
    #[derive(Deserialize)]
    struct Described {
        #[serde(default)]
        code: String,
        #[serde(default)]
        message: String,
    }
    let status = response.status();
    let delay =
        response.headers().get(RETRY_AFTER).and_then(|value| retry_after(value.to_str().ok()?, SystemTime::now()));
    let cause = match status.as_u16() {
        429 => Cause::Throttled(delay),
        408 | 500.. => delay.map_or(Cause::Transient, |delay| Cause::Throttled(Some(delay))),
        _ => Cause::Lasting,
    };
    let said = read(response, ERROR_BYTES_MAX).await.ok();
    let said = said.and_then(|bytes| serde_json::from_slice::<Errors>(&bytes).ok());
    let said = said.and_then(|said| said.errors.into_iter().next());
    let said = said.map(|said| format!(" ({}: {:.500})", said.code.to_lowercase(), said.message)).unwrap_or_default();
    let message = match status {
        StatusCode::NOT_FOUND => format!("not found{said}"),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            format!("pull access denied, repository does not exist or may require authorization{said}")
        }
        status => format!("unexpected status {status}{said}"),
    };
    Problem { message: format!("{subject}: {message}"), cause }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_registry_leads_neither_to_this_machine_nor_to_plain_http() {
        let http = Http::new(&[]).unwrap();
        let may = |registry: &str, url: &str| {
            let route = Route { http: &http, registry: &registry.parse().unwrap(), timeout: Duration::ZERO };
            route.client(route.registry, &url.parse().unwrap()).is_ok()
        };
        let urls = ["https://b.example", "http://b.example", "https://127.0.0.1:1", "http://localhost"];
        assert_eq!(urls.map(|url| may("https://a.example", url)), [true, false, false, false]);
        assert_eq!(urls.map(|url| may("http://localhost:5000", url)), [true; 4]);
    }
}
