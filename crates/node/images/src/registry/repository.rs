//! One repository of a registry, asked with one login. A host that it redirects to gets only its own credentials and tokens.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderValue, RANGE};
use reqwest::{Client, Method, Response, StatusCode, Url};
use tokio::sync::OnceCell;

use super::auth::{Challenge, unauthorized};
use super::http::{Cause, Http, Problem, Route, STALL_TIMEOUT, chunk, is_near, read, rejection};
use super::progress::Progress;
use super::retry::Retry;
use super::{DOCKER_HUB, Place, host};
use crate::credentials::Login;
use crate::digest::Digest;
use crate::logins::Logins;
use crate::name::Version;

/// Registries take no longer manifests than this.
const DOCUMENT_BYTES_MAX: usize = 4 << 20;

const DOCUMENTS: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";

pub struct Repository {
    http: Http,
    place: Place,
    /// The registry's address, once it is known whether it speaks TLS.
    url: OnceCell<Url>,
    login: Option<Login>,
    /// For the hosts that it redirects to.
    logins: Arc<Logins>,
    /// The login of a Pod that was used at any host.
    pod_login: Mutex<Option<Login>>,
    /// The latest `Authorization` header for each origin.
    authorizations: Mutex<HashMap<String, HeaderValue>>,
    /// Learns how each request ends.
    pub progress: Arc<Progress>,
}

/// An answer's body, from where it was asked for.
pub struct Blob {
    answer: Response,
    /// Bytes that we have already.
    skip: u64,
    /// For the next bytes.
    timeout: Duration,
}

impl Repository {
    /// `is_pods`: the login is a Pod's, not the node's.
    pub(super) fn new(
        http: Http,
        place: Place,
        login: Option<Login>,
        is_pods: bool,
        logins: Arc<Logins>,
    ) -> Repository {
        let pod_login = Mutex::new(login.clone().filter(|_| is_pods));
        let progress = Arc::new(Progress::new(&host(&place.url)));
        Repository {
            http,
            place,
            url: OnceCell::new(),
            login,
            logins,
            pod_login,
            authorizations: Mutex::default(),
            progress,
        }
    }

    /// The Pod's own login that the responses so far depended on. `None`: every Pod on this node would have got them.
    pub fn pod_login(&self) -> Option<Login> {
        self.pod_login.lock().clone()
    }

    /// An index or a manifest with its digest.
    pub async fn document(&self, version: &Version) -> Result<(Vec<u8>, Digest), Problem> {
        let bytes = self.whole(&manifest(version)).await?;
        let digest = Digest::of(&bytes);
        match version {
            Version::Digest(wanted) if *wanted != digest => Err(mismatch("manifest", wanted, &digest)),
            _ => Ok((bytes, digest)),
        }
    }

    /// Only the digest of an index or a manifest. Docker Hub counts how many are read, but not how often this is asked. `None`: the
    /// registry does not say.
    pub async fn digest(&self, version: &Version) -> Result<Option<Digest>, Problem> {
        let what = &manifest(version);
        self.retried(|timeout| async move {
            let answer = self.ask(&Method::HEAD, what, 0, timeout).await?;
            if !answer.status().is_success() {
                // Some registries have no HEAD. The GET that follows shows any real error.
                let problem = rejection(answer, &self.name()).await;
                return if matches!(problem.cause, Cause::Throttled(_)) { Err(problem) } else { Ok(None) };
            }
            let told = answer.headers().get("docker-content-digest");
            Ok(told.and_then(|digest| Digest::parse(digest.to_str().ok()?).ok()))
        })
        .await
    }

    /// A small blob, whole: an image's configuration.
    pub async fn configuration(&self, digest: &Digest) -> Result<Vec<u8>, Problem> {
        let bytes = self.whole(&format!("blobs/{digest}")).await?;
        let is = Digest::of(&bytes);
        if is == *digest { Ok(bytes) } else { Err(mismatch("configuration", digest, &is)) }
    }

    /// One attempt to get a blob from byte `from` on. The caller checks the digest. `timeout` is for the first byte.
    pub async fn blob(&self, digest: &Digest, from: u64, timeout: Duration) -> Result<Blob, Problem> {
        let answer = self.get(&format!("blobs/{digest}"), from, timeout).await?;
        // Some registries always begin at the beginning.
        let skip = if answer.status() == StatusCode::PARTIAL_CONTENT { 0 } else { from };
        Ok(Blob { answer, skip, timeout })
    }

    async fn whole(&self, what: &str) -> Result<Vec<u8>, Problem> {
        self.retried(|timeout| async move { read(self.get(what, 0, timeout).await?, DOCUMENT_BYTES_MAX).await }).await
    }

    async fn retried<T, F>(&self, attempt: impl Fn(Duration) -> F) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let mut retry = Retry::document();
        loop {
            let problem = match attempt(retry.timeout()).await {
                Ok(value) => {
                    self.progress.advanced();
                    return Ok(value);
                }
                Err(problem) => problem,
            };
            self.progress.failed(&problem);
            let delay = retry.after(&problem)?;
            tracing::info!(repository = %self, problem = problem.message, ?delay, "a registry request failed; retrying");
            tokio::time::sleep(delay).await;
        }
    }

    async fn get(&self, what: &str, from: u64, timeout: Duration) -> Result<Response, Problem> {
        let answer = self.ask(&Method::GET, what, from, timeout).await?;
        if answer.status().is_success() { Ok(answer) } else { Err(rejection(answer, &self.name()).await) }
    }

    /// Logs in, once, at each host that asks for it: also in the middle of a long pull, when a token has expired.
    async fn ask(&self, method: &Method, what: &str, from: u64, timeout: Duration) -> Result<Response, Problem> {
        let base = self.url.get_or_init(|| self.http.settle(self.place.url.clone())).await;
        let route = Route { http: &self.http, registry: base, timeout };
        let mut url = base.clone();
        url.set_path(&format!("/v2/{}/{what}", self.place.path));
        if let Some(registry) = &self.place.mirrored {
            // Some mirrors have the images of several registries.
            url.query_pairs_mut().append_pair("ns", registry);
        }
        let request = |client: &Client, url: Url| {
            let authorization = self.authorizations.lock().get(&origin(&url)).cloned();
            let mut request = client.request(method.clone(), url).header(ACCEPT, DOCUMENTS);
            if from > 0 {
                request = request.header(RANGE, format!("bytes={from}-"));
            }
            authorization.into_iter().fold(request, |request, value| request.header(AUTHORIZATION, value))
        };
        let mut challenged: Vec<String> = Vec::new();
        loop {
            let response = route.send(url, &request).await?;
            url = response.url().clone();
            if response.status() != StatusCode::UNAUTHORIZED || challenged.len() > Route::REDIRECTS_MAX {
                return Ok(response);
            }
            let login = self.login_for(base, &url).await;
            if challenged.contains(&origin(&url)) {
                let sent = self.authorizations.lock().get(&origin(&url)).cloned();
                let sent_password = sent.is_some_and(|header| header.as_bytes().starts_with(b"Basic "));
                return if sent_password { Err(unauthorized(&url, login.as_ref())) } else { Ok(response) };
            }
            // A remote host gains nothing from having been reached through a local mirror.
            let route = Route { registry: if is_near(&url) { base } else { &url }, ..route };
            let challenge =
                Challenge { route: &route, response: &response, login: login.as_ref(), path: &self.place.path };
            let authorization = challenge.answer().await?;
            self.authorizations.lock().insert(origin(&url), authorization);
            challenged.push(origin(&url));
        }
    }

    async fn login_for(&self, base: &Url, url: &Url) -> Option<Login> {
        if url.origin() == base.origin() {
            return self.login.clone();
        }
        if url.scheme() != "https" && !is_near(url) {
            return None;
        }
        let host = if origin(url) == DOCKER_HUB { "docker.io".to_owned() } else { host(url) };
        let path = url.path().strip_prefix("/v2/").unwrap_or_default();
        let (login, is_pods) = self.logins.find(&host, path).await.into_iter().next()?;
        if is_pods {
            *self.pod_login.lock() = Some(login.clone());
        }
        Some(login)
    }

    fn name(&self) -> String {
        format!("{}/{}", host(&self.place.url), self.place.path)
    }
}

impl Blob {
    /// The next bytes; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        loop {
            let Some(mut chunk) = chunk(&mut self.answer, self.timeout).await? else { return Ok(None) };
            self.timeout = STALL_TIMEOUT;
            let known = usize::try_from(self.skip).unwrap_or(usize::MAX).min(chunk.len());
            self.skip -= known as u64;
            let new = chunk.split_off(known);
            if !new.is_empty() {
                return Ok(Some(new));
            }
        }
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.login.as_ref().map(|login| format!("{}@", login.user)).unwrap_or_default();
        write!(f, "{user}{}/v2/{}", origin(&self.place.url), self.place.path)
    }
}

/// Scheme, host and port.
fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

fn manifest(version: &Version) -> String {
    match version {
        Version::Tag(tag) => format!("manifests/{tag}"),
        Version::Digest(digest) => format!("manifests/{digest}"),
    }
}

fn mismatch(what: &str, wanted: &Digest, is: &Digest) -> Problem {
    Problem::lasting(format!("digest mismatch: the {what} has digest {is}, expected {wanted}"))
}
