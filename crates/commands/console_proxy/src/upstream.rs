//! Plain HTTP requests to the cluster's API servers, with failover.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::browser::{CODE_PATH, KEY_HEADER, RENEWAL_HEADER, SESSION_PATH};
use axum::body::Body;
use bytes::Bytes;
use client::servers::Server;
use client::{Client, Config};
use exit_code::Failure;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use serde::Deserialize;
use tonic::codegen::Service;

const CODE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a request waits for the credential plugin, for example after the machine was suspended.
const TOKEN_WAIT: Duration = Duration::from_secs(5);
/// Bytes of the response with a code.
const CODE_RESPONSE_MAX: usize = 64 << 10;

/// Why no server has responded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot reach {server}: {cause}")]
    Unreachable { server: Arc<str>, cause: String },
    #[error(transparent)]
    Config(#[from] client::Error),
}

/// The API servers of a kubeconfig, and those that they tell of.
pub struct Upstream {
    /// Has the user's credentials. It follows the list of servers and changes of the kubeconfig, and requests codes.
    client: Client,
    server_name: Option<String>,
    anonymous: Mutex<Anonymous>,
}

/// Connections without any credential.
#[derive(Default)]
struct Anonymous {
    /// The CA that they trust.
    authority: Vec<u8>,
    servers: HashMap<Arc<str>, Server>,
}

/// A code, or the `Status` of an error.
#[derive(Default, Deserialize)]
#[serde(default)]
struct CodeResponse {
    /// A string, or the number of an HTTP status.
    code: serde_json::Value,
    message: String,
    #[serde(rename = "tokenExpires")]
    token_expires: Option<String>,
}

impl Upstream {
    /// `server_name` is the kubeconfig's `tls-server-name`.
    pub fn new(client: Client, server_name: Option<String>) -> Upstream {
        Upstream { client, server_name, anonymous: Mutex::default() }
    }

    /// A one-time sign-in code for the kubeconfig's user; `None` if the cluster has no authentication.
    pub async fn code(&self) -> Result<Option<String>, Failure> {
        Ok(self.code_with_expiry().await?.0)
    }

    /// Also returns when the ID token behind the code expires, if it has one.
    pub async fn code_with_expiry(&self) -> Result<(Option<String>, Option<String>), Failure> {
        let timed_out = |_| Failure::Unreachable("the request for a sign-in code timed out".to_owned());
        tokio::time::timeout(CODE_TIMEOUT, self.request_code()).await.map_err(timed_out)?
    }

    async fn request_code(&self) -> Result<(Option<String>, Option<String>), Failure> {
        // This finds a running server, learns of the others, and explains a bad credential as every command does.
        self.client.servers().await?;
        let request = Request::post(CODE_PATH).body(()).expect("the path is valid").into_parts().0;
        let response = self.send(&request, Bytes::new(), true, |server| Ok(server.clone())).await;
        let (head, body) = response.map_err(Failure::failed)?.into_parts();
        let body = axum::body::to_bytes(body, CODE_RESPONSE_MAX).await.map_err(Failure::failed)?;
        let CodeResponse { code, message, token_expires } = serde_json::from_slice(&body).unwrap_or_default();
        match head.status.as_u16() {
            200 | 201 => Ok((code.as_str().map(str::to_owned), token_expires)),
            401 | 403 => Err(Failure::Denied(message)),
            status => Err(Failure::Failed(format!("cannot get a sign-in code (HTTP {status}): {message}"))),
        }
    }

    /// Sends a browser's request. If its session is rejected and can be renewed, sends it again.
    pub(super) async fn forward(&self, request: &Parts, body: Bytes) -> Result<Response<Body>, Error> {
        if self.client.server().authorization.is_none() || request.headers.contains_key(http::header::AUTHORIZATION) {
            return self.send_anonymously(request, body).await;
        }
        if request.method == Method::POST && request.uri.path() == SESSION_PATH {
            return self.offer_token(request.clone(), body).await;
        }
        let response = self.send_anonymously(request, body.clone()).await?;
        if response.status() != StatusCode::UNAUTHORIZED || !request.headers.contains_key(KEY_HEADER) {
            return Ok(response);
        }
        let mut renewal = request.clone();
        (renewal.method, renewal.uri) = (Method::PUT, http::Uri::from_static(SESSION_PATH));
        let renewed = self.offer_token(renewal, Bytes::new()).await?;
        match renewed.status().as_u16() {
            200 => self.send_anonymously(request, body).await,
            429 | 500.. => Ok(renewed),
            _ => Ok(response),
        }
    }

    async fn offer_token(&self, mut request: Parts, body: Bytes) -> Result<Response<Body>, Error> {
        // A call with an expired token waits for the next one.
        tokio::time::timeout(TOKEN_WAIT, self.client.servers()).await.ok();
        if let Some(Ok(mut token)) =
            self.client.server().authorization.map(|token| HeaderValue::from_bytes(token.as_bytes()))
        {
            token.set_sensitive(true);
            request.headers.insert(RENEWAL_HEADER, token);
        }
        self.send_anonymously(&request, body).await
    }

    async fn send_anonymously(&self, request: &Parts, body: Bytes) -> Result<Response<Body>, Error> {
        let is_read = matches!(request.method, Method::GET | Method::HEAD);
        self.send(request, body, is_read, |server| self.anonymous(&server.url)).await
    }

    /// Tries the servers in turn. A request that is not `repeatable` goes to another one only if it cannot have had an effect.
    async fn send(
        &self,
        request: &Parts,
        body: Bytes,
        repeatable: bool,
        connection: impl Fn(&Server) -> Result<Server, client::Error>,
    ) -> Result<Response<Body>, Error> {
        // A single server gets a second try, because it closes idle connections.
        let mut tries = self.client.each_server().len().max(2);
        let mut unavailable = None;
        loop {
            let server = self.client.server();
            let (error, may_repeat) = match exchange(connection(&server)?, request, body.clone()).await {
                Ok(response) if matches!(response.status().as_u16(), 503 | 504) => {
                    let cause = response.status().to_string();
                    let is_unprocessed = response.status() == StatusCode::SERVICE_UNAVAILABLE
                        && response.headers().contains_key(http::header::RETRY_AFTER);
                    unavailable = Some(response);
                    (Error::Unreachable { server: server.url.clone(), cause }, repeatable || is_unprocessed)
                }
                Ok(response) => return Ok(response),
                Err(error) => {
                    let is_unsent = connection_error::find::<tonic::ConnectError>(&*error).is_some();
                    let cause = connection_error::root(&*error).to_string();
                    (Error::Unreachable { server: server.url.clone(), cause }, repeatable || is_unsent)
                }
            };
            self.client.move_on(&server);
            tries -= 1;
            if tries == 0 || !may_repeat {
                // A server's own explanation says more than that another one is down.
                return unavailable.ok_or(error);
            }
        }
    }

    fn anonymous(&self, url: &Arc<str>) -> Result<Server, client::Error> {
        let authority = self.client.authority();
        let mut anonymous = self.anonymous.lock().unwrap_or_else(PoisonError::into_inner);
        if anonymous.authority != authority {
            *anonymous = Anonymous { authority: authority.clone(), servers: HashMap::new() };
        }
        if let Some(server) = anonymous.servers.get(url) {
            return Ok(server.clone());
        }
        let (servers, server_name) = (vec![url.to_string()], self.server_name.clone());
        let server =
            Client::connect(&Config { servers, ca: Some(authority), server_name, ..Config::default() })?.server();
        anonymous.servers.insert(url.clone(), server.clone());
        Ok(server)
    }
}

async fn exchange(server: Server, head: &Parts, body: Bytes) -> Result<Response<Body>, axum::BoxError> {
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    let request = Request::builder().method(head.method.clone()).uri(path).version(Version::HTTP_2);
    let mut request = request.body(tonic::body::Body::new(Body::from(body)))?;
    *request.headers_mut() = head.headers.clone();
    if let Some(token) = &server.authorization {
        request.headers_mut().insert(http::header::AUTHORIZATION, HeaderValue::from_bytes(token.as_bytes())?);
    }
    let mut line = server.line;
    std::future::poll_fn(|context| line.poll_ready(context)).await?;
    Ok(line.call(request).await?.map(Body::new))
}
