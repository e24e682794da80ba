//! A blocking REST client that keeps one HTTP/2 connection for each kubeconfig. It shares no code with the product's client.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{LazyLock, Mutex, mpsc};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http_body_util::{BodyExt, Full};
use serde_json::Value;
use tokio::runtime::Runtime;
use tonic::body::Body;
use tonic::codegen::Bytes;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tower::ServiceExt;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than the server's own limit for a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
/// How often a request is sent while the server responds with `Retry-After`, as in client-go.
const ATTEMPTS: u32 = 10;

/// Drives all connections. Callers block on a channel, so they may be inside another runtime.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime starts")
});
static OPEN: Mutex<BTreeMap<Target, Channel>> = Mutex::new(BTreeMap::new());

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{request}: {cause}")]
    Transport { request: String, cause: String },
    #[error("{request}: {code} {body}")]
    Status { request: String, code: u16, body: String },
}

impl Error {
    pub fn is_not_found(&self) -> bool {
        matches!(self, Error::Status { code: 404, .. })
    }
}

/// Lets the closure of `eventually` use `?`.
impl From<Error> for String {
    fn from(error: Error) -> String {
        error.to_string()
    }
}

/// The server and credentials of a kubeconfig's first cluster and user. Renewed credentials make another target.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    server: String,
    ca: Vec<u8>,
    certificate_and_key: Option<(Vec<u8>, Vec<u8>)>,
    token: Option<String>,
}

impl Target {
    fn read(kubeconfig: &Path) -> Target {
        let read = |path: &Path| std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let config: Value = serde_saphyr::from_slice(&read(kubeconfig)).expect("a kubeconfig is YAML");
        let (cluster, user) = (&config["clusters"][0]["cluster"], &config["users"][0]["user"]);
        let pem = |section: &Value, key: &str| match section[format!("{key}-data")].as_str() {
            Some(data) => Some(BASE64_STANDARD.decode(data).expect("embedded PEM is base64")),
            None => Some(read(&kubeconfig.with_file_name("").join(section[key].as_str()?))),
        };
        Target {
            server: cluster["server"].as_str().expect("a kubeconfig names the server").to_owned(),
            ca: pem(cluster, "certificate-authority").expect("a kubeconfig names the CA"),
            certificate_and_key: pem(user, "client-certificate").zip(pem(user, "client-key")),
            token: user["token"].as_str().map(str::to_owned),
        }
    }

    fn channel(&self) -> Channel {
        let connect = || {
            let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.ca));
            if let Some((certificate, key)) = &self.certificate_and_key {
                tls = tls.identity(Identity::from_pem(certificate, key));
            }
            let endpoint = Endpoint::from_shared(self.server.clone()).and_then(|endpoint| endpoint.tls_config(tls));
            Ok::<_, tonic::transport::Error>(endpoint?.connect_timeout(CONNECT_TIMEOUT).connect_lazy())
        };
        let open = || OPEN.lock().expect("no thread panics with the lock");
        let known = open().get(self).cloned();
        known.unwrap_or_else(|| {
            let channel = connect().unwrap_or_else(|error| panic!("{}: {error:?}", self.server));
            open().entry(self.clone()).or_insert(channel).clone()
        })
    }

    /// Makes the next request connect again.
    fn disconnect(&self) {
        OPEN.lock().expect("no thread panics with the lock").remove(self);
    }
}

#[derive(Clone)]
pub struct Request {
    method: &'static str,
    path: String,
    content_type: &'static str,
    body: Bytes,
    user: Option<String>,
}

impl Request {
    pub fn get(path: &str) -> Request {
        Request {
            method: "GET",
            path: path.to_owned(),
            content_type: "application/json",
            body: Bytes::new(),
            user: None,
        }
    }

    /// The body of a `PATCH` is a JSON merge patch.
    pub fn write(method: &'static str, path: &str, body: &Value) -> Request {
        let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        Request { method, path: path.to_owned(), content_type, body: body.to_string().into(), user: None }
    }

    /// Impersonates an administrator with this name, if there is one.
    pub fn by_admin(self, user: Option<&str>) -> Request {
        Request { user: user.map(str::to_owned), ..self }
    }

    fn line(&self) -> String {
        format!("{} {}", self.method, self.path)
    }

    fn broken(&self, cause: impl std::fmt::Debug) -> Error {
        Error::Transport { request: self.line(), cause: format!("{cause:?}") }
    }

    async fn send_once(&self, target: &Target) -> Result<http::Response<Body>, Error> {
        let mut request = http::Request::builder().method(self.method).uri(&self.path);
        request = request.header("content-type", self.content_type).header("accept", "application/json, */*");
        if let Some(user) = &self.user {
            request = request.header("impersonate-user", user).header("impersonate-group", "system:masters");
        }
        if let Some(token) = &target.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(Body::new(Full::new(self.body.clone()))).map_err(|error| self.broken(error))?;
        let sent = tokio::time::timeout(REQUEST_TIMEOUT, target.channel().oneshot(request)).await;
        let response =
            sent.map_err(|error| self.broken(error)).and_then(|sent| sent.map_err(|error| self.broken(error)));
        response.inspect_err(|_| target.disconnect())
    }

    /// Returns the body of a successful response.
    async fn send(&self, target: &Target) -> Result<Body, Error> {
        let mut attempt = 1;
        loop {
            let response = match self.send_once(target).await {
                // The connection may be left from a server that has been replaced. A write is never sent twice.
                Err(_) if self.method == "GET" => self.send_once(target).await?,
                response => response?,
            };
            let code = response.status();
            if code.is_success() {
                return Ok(response.into_body());
            }
            let delay = response.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse().ok());
            match delay {
                Some(seconds) if attempt < ATTEMPTS => tokio::time::sleep(Duration::from_secs(seconds)).await,
                _ => {
                    let body = self.text(response.into_body()).await?;
                    return Err(Error::Status { request: self.line(), code: code.as_u16(), body });
                }
            }
            attempt += 1;
        }
    }

    async fn text(&self, body: Body) -> Result<String, Error> {
        let read = tokio::time::timeout(REQUEST_TIMEOUT, body.collect()).await.map_err(|error| self.broken(error))?;
        Ok(String::from_utf8_lossy(&read.map_err(|error| self.broken(error))?.to_bytes()).into_owned())
    }

    /// Sends the request, and returns the whole response body.
    pub fn call(self, kubeconfig: &Path) -> Result<String, Error> {
        let (target, (result, receiver)) = (Target::read(kubeconfig), mpsc::channel());
        RUNTIME.spawn(async move { result.send(async { self.text(self.send(&target).await?).await }.await) });
        receiver.recv().expect("the request does not panic")
    }

    /// Sends the request, and passes on the lines of the response body until it ends or fails.
    pub fn stream(self, kubeconfig: &Path) -> Lines {
        let (target, (lines, receiver)) = (Target::read(kubeconfig), mpsc::channel());
        let task = RUNTIME.spawn(async move {
            let mut body = self.send(&target).await.ok()?;
            let mut buffer = Vec::new();
            loop {
                buffer.extend_from_slice(&body.frame().await?.ok()?.into_data().ok()?);
                while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                    lines.send(buffer.drain(..=end).collect()).ok()?;
                }
            }
        });
        Lines { receiver, task }
    }
}

/// A streaming response. Dropping it cancels the request.
pub struct Lines {
    pub receiver: mpsc::Receiver<Vec<u8>>,
    task: tokio::task::JoinHandle<Option<()>>,
}

impl Drop for Lines {
    fn drop(&mut self) {
        self.task.abort();
    }
}
