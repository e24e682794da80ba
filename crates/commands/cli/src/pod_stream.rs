//! A client of `pods/exec`, `attach` and `portforward`, over a WebSocket with the protocol `v5.channel.k8s.io`.
//!
//! Dropping a stream resets its connection, so that the Pod never takes input that was cut short for complete.

use std::sync::Arc;
use std::time::Duration;

use api::meta::Object;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use client::servers::Server;
use client::{Client, Config, Identity};
use exit_code::Failure;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use http::{Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::SendRequest;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use proto::core_v1::Pod;
use serde_json::json;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_util::either::Either;

// The first byte of each message.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;
// The same for a forwarded port.
const PORT_DATA: u8 = 0;
const PORT_ERROR: u8 = 1;

pub const EXEC: &str = "exec";
pub const ATTACH: &str = "attach";
pub const PORT_FORWARD: &str = "portforward";

const V5: &str = "v5.channel.k8s.io";

/// The server sends a heartbeat every ten seconds.
const TIMEOUT: Duration = Duration::from_secs(60);
/// For the TCP and TLS handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How much of stderr, or of an error response, is kept.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

type Socket = WebSocketStream<TokioIo<Upgraded>>;
type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}: {1}")]
    Connect(String, Cause),
    /// The request was sent, so a command may have started.
    #[error("{0}: {1}")]
    Unanswered(String, Cause),
    #[error("{1}")]
    Refused(StatusCode, String),
    #[error("the connection to the Pod was lost")]
    Lost,
    /// The command's stderr, or else the server's message.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub fn is_denied(&self) -> bool {
        matches!(self, Error::Refused(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _))
    }

    /// Whether another server may serve the request without running a command twice.
    fn allows_failover(&self, subresource: &str) -> bool {
        match self {
            Error::Connect(..) | Error::Refused(StatusCode::SERVICE_UNAVAILABLE, _) => true,
            Error::Unanswered(..) => subresource != EXEC,
            _ => false,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Connect(..) | Error::Unanswered(..) | Error::Lost => Failure::Unreachable(error.to_string()),
            _ if error.is_denied() => Failure::Denied(error.to_string()),
            _ => Failure::failed(error),
        }
    }
}

/// How a session has ended, or why it was refused.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub struct Status {
    status: String,
    pub message: String,
    code: u16,
    details: Details,
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
struct Details {
    causes: Vec<StatusCause>,
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
struct StatusCause {
    reason: String,
    message: String,
}

impl Status {
    /// `None`: the session has ended before the command did.
    pub fn exit_code(&self) -> Option<u8> {
        if self.status == "Success" {
            return Some(0);
        }
        self.details.causes.iter().find(|cause| cause.reason == "ExitCode")?.message.parse().ok()
    }

    pub fn is_output_still_open(&self) -> bool {
        self.details.causes.iter().any(|cause| cause.reason == api::status::OUTPUT_STILL_OPEN)
    }

    pub fn into_error(self) -> Error {
        match StatusCode::from_u16(self.code) {
            Ok(code) => Error::Refused(code, self.message),
            Err(_) => Error::Failed(self.message),
        }
    }
}

/// Opens a `subresource` of the Pod, at the next server if one has no connection to the Pod's node.
pub async fn open(
    client: &Client,
    config: &Config,
    pod: &Pod,
    subresource: &str,
    query: &[(&str, &str)],
) -> Result<(Input, Output), Error> {
    let pairs = query.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)));
    let query = pairs.collect::<Vec<_>>().join("&");
    let path = format!("/api/v1/namespaces/{}/pods/{}/{subresource}?{query}", pod.namespace(), pod.name());
    let current = client.server();
    let mut opened = upgrade(config, &current, &path).await;
    for other in client.each_server().iter().filter(|server| !server.is(&current)) {
        if opened.as_ref().is_err_and(|error| error.allows_failover(subresource)) {
            match upgrade(config, other, &path).await {
                // That this server is down says less than the earlier error.
                Err(Error::Connect(..)) => {}
                outcome => opened = outcome,
            }
        }
    }
    opened
}

async fn upgrade(config: &Config, server: &Server, path: &str) -> Result<(Input, Output), Error> {
    let unsent = |cause| Error::Connect(server.url.to_string(), cause);
    let unanswered = |cause| Error::Unanswered(server.url.to_string(), cause);
    let request = request(server, path).map_err(unsent)?;
    let mut sender = within(CONNECT_TIMEOUT, connect(config, server)).await.map_err(unsent)?;
    let exchange = async {
        let response = sender.send_request(request).await?;
        let code = response.status();
        if code == StatusCode::SWITCHING_PROTOCOLS {
            let connection = TokioIo::new(hyper::upgrade::on(response).await?);
            let (sink, messages) = WebSocketStream::from_raw_socket(connection, Role::Client, None).await.split();
            return Ok(Ok((Input { sink }, Output { messages, timeout: TIMEOUT, stderr: Vec::new() })));
        }
        let body = Limited::new(response.into_body(), MESSAGE_BYTES_MAX).collect().await?.to_bytes();
        let message = serde_json::from_slice::<Status>(&body).map(|status| status.message);
        let message = message.unwrap_or_else(|_| format!("{} returned {code}", server.url));
        match code {
            StatusCode::GATEWAY_TIMEOUT | StatusCode::BAD_GATEWAY => Err(message.into()),
            _ => Ok(Err(Error::Refused(code, message))),
        }
    };
    within(TIMEOUT, exchange).await.map_err(unanswered)?
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, Cause>>) -> Result<T, Cause> {
    tokio::time::timeout(limit, work).await?
}

async fn connect(config: &Config, server: &Server) -> Result<SendRequest<String>, Cause> {
    let url: Uri = server.url.parse()?;
    let host = url.host().ok_or("the URL has no host")?.trim_matches(['[', ']']);
    let is_plain = url.scheme_str() == Some("http");
    let socket = TcpStream::connect((host, url.port_u16().unwrap_or(if is_plain { 80 } else { 443 }))).await?;
    socket.set_nodelay(true)?;
    socket.set_zero_linger()?;
    let socket = if is_plain {
        Either::Left(socket)
    } else {
        let name = ServerName::try_from(config.server_name.as_deref().unwrap_or(host).to_owned())?;
        Either::Right(TlsConnector::from(Arc::new(tls(config)?)).connect(name, socket).await?)
    };
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    threads::spawn(connection.with_upgrades());
    Ok(sender)
}

fn request(server: &Server, path: &str) -> Result<Request<String>, Cause> {
    let url: Uri = server.url.parse()?;
    let mut request = Request::get(path)
        .header(header::HOST, url.authority().ok_or("the URL has no host")?.as_str())
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, BASE64_STANDARD.encode(rand::random::<[u8; 16]>()))
        .header(header::SEC_WEBSOCKET_PROTOCOL, V5);
    // The token in the kubeconfig may have expired while the Pod was pending.
    if let Some(token) = &server.authorization {
        request = request.header(header::AUTHORIZATION, token.as_bytes());
    }
    Ok(request.body(String::new())?)
}

fn tls(config: &Config) -> Result<ClientConfig, Cause> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(config.ca.as_deref().unwrap_or_default()).flatten());
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
    let Identity::Certificate { certificate, key } = &config.identity else { return Ok(builder.with_no_client_auth()) };
    let chain = CertificateDer::pem_slice_iter(certificate).collect::<Result<_, _>>()?;
    Ok(builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key)?)?)
}

/// The command's stdin, or what is sent to a port. Its methods ignore a broken connection, because [`Output::next`] reports the cause.
pub struct Input {
    sink: SplitSink<Socket, Message>,
}

impl Input {
    pub async fn write(&mut self, bytes: &[u8]) {
        self.send(STDIN, bytes).await;
    }

    pub async fn resize(&mut self, (columns, rows): (u16, u16)) {
        self.send(RESIZE, json!({"Width": columns, "Height": rows}).to_string().as_bytes()).await;
    }

    /// Ends the input. The output continues.
    pub async fn close(&mut self) {
        self.send(CLOSE, &[STDIN]).await;
    }

    /// Ends the whole session. The server delivers the input, and then ends the output.
    pub async fn leave(&mut self) {
        self.sink.send(Message::Close(None)).await.ok();
    }

    /// Makes the server send something.
    pub async fn ping(&mut self) {
        self.sink.send(Message::Ping(Bytes::new())).await.ok();
    }

    async fn send(&mut self, channel: u8, bytes: &[u8]) {
        self.sink.send(Message::binary([&[channel], bytes].concat())).await.ok();
    }
}

/// What a command sends.
pub enum Event {
    Stdout(Bytes),
    Stderr(Bytes),
    Ended(Status),
}

pub struct Output {
    messages: SplitStream<Socket>,
    timeout: Duration,
    stderr: Vec<u8>,
}

impl Output {
    /// For a caller that sends pings: the silence after which the connection counts as lost.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// `None`: the server has closed the WebSocket in order.
    async fn message(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            match tokio::time::timeout(self.timeout, self.messages.next()).await {
                Ok(Some(Ok(Message::Binary(message)))) => return Ok(Some(message)),
                Ok(Some(Ok(Message::Close(_)))) => return Ok(None),
                Ok(Some(Ok(_))) => {}
                _ => return Err(Error::Lost),
            }
        }
    }

    pub async fn event(&mut self) -> Result<Event, Error> {
        loop {
            let message = self.message().await?.ok_or(Error::Lost)?;
            match &message[..] {
                [STDOUT, _, ..] => return Ok(Event::Stdout(message.slice(1..))),
                [STDERR, _, ..] => return Ok(Event::Stderr(message.slice(1..))),
                [STATUS, json @ ..] if !json.is_empty() => {
                    return serde_json::from_slice(json).map(Event::Ended).map_err(|_| Error::Lost);
                }
                _ => {}
            }
        }
    }

    /// The next bytes of stdout. `None`: the server has confirmed a successful end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            match self.event().await? {
                Event::Stdout(bytes) => return Ok(Some(bytes)),
                Event::Stderr(text) => self.stderr.extend(text.iter().take(MESSAGE_BYTES_MAX - self.stderr.len())),
                Event::Ended(status) if status.exit_code() == Some(0) => return Ok(None),
                Event::Ended(status) if self.stderr.is_empty() => return Err(Error::Failed(status.message)),
                Event::Ended(_) => return Err(Error::Failed(self.stderr())),
            }
        }
    }

    /// For a forwarded port: skips the port number with which each of the two channels begins.
    pub async fn skip_port_numbers(&mut self) -> Result<(), Error> {
        for _ in [PORT_DATA, PORT_ERROR] {
            self.message().await?.ok_or(Error::Lost)?;
        }
        Ok(())
    }

    /// The next bytes from a forwarded port. `None`: the connection was closed in order.
    pub async fn next_from_port(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(message) = self.message().await? {
            match &message[..] {
                [PORT_DATA, ..] => return Ok(Some(message.slice(1..))),
                [PORT_ERROR, text @ ..] => return Err(Error::Failed(String::from_utf8_lossy(text).into_owned())),
                _ => {}
            }
        }
        Ok(None)
    }

    /// The beginning of stderr, as one printable line.
    pub fn stderr(&self) -> String {
        api::text::line(&String::from_utf8_lossy(&self.stderr), MESSAGE_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_may_have_started_goes_to_no_other_server() {
        let unanswered = Error::Unanswered(String::new(), "reset".into());
        assert!(!unanswered.allows_failover(EXEC));
        assert!(unanswered.allows_failover(ATTACH));
        assert!(Error::Connect(String::new(), "refused".into()).allows_failover(EXEC));
    }
}
