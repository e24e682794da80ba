//! A client of `pods/exec` and `pods/attach`, over a WebSocket with the protocol `v5.channel.k8s.io`.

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
use http::{Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Bytes, Incoming};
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

/// The server sends a heartbeat every ten seconds.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How much of stderr, or of an error response, is kept.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

type Socket = WebSocketStream<TokioIo<Upgraded>>;
type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}: {1}")]
    Connect(String, Cause),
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
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Connect(..) | Error::Lost => Failure::Unreachable(error.to_string()),
            _ if error.is_denied() => Failure::Denied(error.to_string()),
            _ => Failure::failed(error),
        }
    }
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Status {
    status: String,
    message: String,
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
        if matches!(opened, Err(Error::Connect(..) | Error::Refused(StatusCode::SERVICE_UNAVAILABLE, _))) {
            opened = upgrade(config, other, &path).await.or(opened);
        }
    }
    let (sink, messages) = opened?.split();
    Ok((Input(sink), Output { messages, stderr: Vec::new() }))
}

async fn upgrade(config: &Config, server: &Server, path: &str) -> Result<Socket, Error> {
    let attempt = async {
        let response = request(config, server, path).await?;
        let code = response.status();
        if code == StatusCode::SWITCHING_PROTOCOLS {
            let connection = TokioIo::new(hyper::upgrade::on(response).await?);
            return Ok(Ok(WebSocketStream::from_raw_socket(connection, Role::Client, None).await));
        }
        let body = Limited::new(response.into_body(), MESSAGE_BYTES_MAX).collect().await?.to_bytes();
        let message = serde_json::from_slice::<Status>(&body).map(|status| status.message);
        Ok::<_, Cause>(Err(Error::Refused(code, message.unwrap_or_else(|_| format!("{} returned {code}", server.url)))))
    };
    let responded = tokio::time::timeout(TIMEOUT, attempt).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    responded.map_err(|cause| Error::Connect(server.url.to_string(), cause))?
}

async fn request(config: &Config, server: &Server, path: &str) -> Result<Response<Incoming>, Cause> {
    let url: Uri = server.url.parse()?;
    let authority = url.authority().ok_or("the URL has no host")?;
    let (host, is_plain) = (authority.host().trim_matches(['[', ']']), url.scheme_str() == Some("http"));
    let socket = TcpStream::connect((host, url.port_u16().unwrap_or(if is_plain { 80 } else { 443 }))).await?;
    socket.set_nodelay(true)?;
    let socket = if is_plain {
        Either::Left(socket)
    } else {
        let name = ServerName::try_from(config.server_name.as_deref().unwrap_or(host).to_owned())?;
        Either::Right(TlsConnector::from(Arc::new(tls(config)?)).connect(name, socket).await?)
    };
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    threads::spawn(connection.with_upgrades());
    let mut request = Request::get(path)
        .header(header::HOST, authority.as_str())
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, BASE64_STANDARD.encode(rand::random::<[u8; 16]>()))
        .header(header::SEC_WEBSOCKET_PROTOCOL, "v5.channel.k8s.io");
    // The token in `config` may have expired while the Pod was pending.
    if let Some(token) = &server.authorization {
        request = request.header(header::AUTHORIZATION, token.as_bytes());
    }
    Ok(sender.send_request(request.body(String::new())?).await?)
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

/// The command's stdin. Its methods ignore a broken connection, because [`Output::next`] reports the cause.
pub struct Input(SplitSink<Socket, Message>);

impl Input {
    pub async fn write(&mut self, bytes: &[u8]) {
        self.send(STDIN, bytes).await;
    }

    pub async fn resize(&mut self, (columns, rows): (u16, u16)) {
        self.send(RESIZE, json!({"Width": columns, "Height": rows}).to_string().as_bytes()).await;
    }

    pub async fn close(mut self) {
        self.send(CLOSE, &[STDIN]).await;
    }

    async fn send(&mut self, channel: u8, bytes: &[u8]) {
        self.0.send(Message::binary([&[channel], bytes].concat())).await.ok();
    }
}

pub struct Output {
    messages: SplitStream<Socket>,
    stderr: Vec<u8>,
}

impl Output {
    /// The next bytes of stdout. `None`: the server has confirmed a successful end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while let Ok(Some(Ok(message))) = tokio::time::timeout(TIMEOUT, self.messages.next()).await {
            let Message::Binary(message) = message else { continue };
            match &message[..] {
                [STDOUT, _, ..] => return Ok(Some(message.slice(1..))),
                [STDERR, text @ ..] => self.stderr.extend(text.iter().take(MESSAGE_BYTES_MAX - self.stderr.len())),
                [STATUS, json @ ..] if !json.is_empty() => {
                    let Status { status, message } = serde_json::from_slice(json).map_err(|_| Error::Lost)?;
                    let cause = if self.stderr.is_empty() { message } else { self.stderr() };
                    return if status == "Success" { Ok(None) } else { Err(Error::Failed(cause)) };
                }
                _ => {}
            }
        }
        Err(Error::Lost)
    }

    /// The beginning of stderr, as one printable line.
    pub fn stderr(&self) -> String {
        api::text::line(&String::from_utf8_lossy(&self.stderr), MESSAGE_BYTES_MAX)
    }
}
