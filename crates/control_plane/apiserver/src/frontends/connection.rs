//! The port: accepts connections, finds out who is there, and hands requests to the router.
//!
//! One task a connection; HTTP/2 and HTTP/1.1 by what the client speaks. Each request gets its identity and its
//! connection into the extensions before any face sees it. A bad token is answered here, and so is a web page.
//!
//! Everything that a stranger can make us keep is bounded: connections, handshakes, heads, the bytes of bodies
//! (`intake.rs`), and the time that each of them may take.

use std::convert::Infallible;
use std::fmt::Display;
use std::future::Future;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::status::StatusError;
use api::{browser, header_limit};
use apiserver_core::auth::request_info::is_rpc;
use apiserver_core::auth::{Authenticator, Certificate, Credential, audit, session};
use apiserver_core::model::context::Identity;
use apiserver_core::storage::baseline;
use apiserver_core::storage::client::quorum::Quorum;
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use http::header::UPGRADE;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::GracefulConnection;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use tokio_io_timeout::TimeoutStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;
use transport::Line;
use transport::tls::ServerTls;

use crate::frontends::describe::describe;
use crate::frontends::fairness::{Activity, Fairness};
use crate::frontends::grpc::progress::Connection;
use crate::frontends::intake::{self, refusal};
use crate::frontends::lasting::{self, Standing};
use crate::frontends::quorum_gate::{self, is_diagnostic};

/// A client has this long for the TLS handshake, and for the head of each request.
const HEAD: Duration = Duration::from_secs(10);
/// A client that takes nothing of its answer for so long has gone. One that watches may be slow.
const STALLED: Duration = Duration::from_secs(600);
/// A connection on which nobody has shown a credential ends after this.
const STRANGER: Duration = Duration::from_secs(30);
/// Without a quorum, a connection is closed this long after a refusal, so that a load balancer can send its client elsewhere.
const REFUSED: Duration = Duration::from_secs(2);
/// Streams that one HTTP/2 connection may have open. It is the same for everybody, because the limit is announced before a
/// request can show a token.
const STREAMS: u32 = 1024;
/// Bytes of a request's URL and headers that are read. It exceeds the limit on headers, because hyper's own 431 has no message.
const HEAD_BYTES_MAX: usize = 2 * header_limit::BYTES_MAX;

/// What is served, and to whom.
pub(crate) struct Listen {
    pub listener: TcpListener,
    /// `None`: plaintext.
    pub tls: Option<ServerTls>,
    pub router: Router,
    pub authenticator: Arc<Authenticator>,
    /// Whoever shows no credential is admin (`--insecure`).
    pub everybody: bool,
    pub audit: audit::Log,
    pub fairness: Fairness,
    /// The build ID of the console.
    pub console_build: &'static str,
}

/// A listener at work, as its connections share it.
pub(crate) struct Port {
    listen: Listen,
    stop: CancellationToken,
}

/// Serves until `shutdown`, then gives open requests `drain` to end.
pub(crate) async fn serve(port: Arc<Port>, shutdown: impl Future<Output = ()>, drain: Duration) {
    let places = Arc::new(Semaphore::new(connections_max()));
    let tasks = TaskTracker::new();
    tokio::pin!(shutdown);
    loop {
        let accept = async {
            let place = places.clone().acquire_owned().await;
            (place, port.listen.listener.accept().await)
        };
        let (place, stream) = tokio::select! {
            () = &mut shutdown => break,
            (place, accepted) = accept => match accepted {
                Ok((stream, _)) => (place, stream),
                Err(error) => {
                    // Out of file descriptors, most likely: others will be closed.
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            },
        };
        let port = port.clone();
        tasks.spawn(async move {
            // A client that leaves in the middle is no news.
            if let Err(error) = port.connect(stream).await {
                tracing::debug!(error, "connection closed with an error");
            }
            drop(place);
        });
    }
    port.stop.cancel();
    tasks.close();
    if tokio::time::timeout(drain, tasks.wait()).await.is_err() {
        tracing::debug!("closed the remaining open streams at shutdown");
    }
}

/// Half of the files that this process may open: the store, and connections to other servers, need theirs.
fn connections_max() -> usize {
    let (soft, _) = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE).unwrap_or((1024, 1024));
    usize::try_from(soft / 2).unwrap_or(usize::MAX).clamp(1, 20_000)
}

impl Port {
    pub fn new(listen: Listen) -> Arc<Self> {
        Arc::new(Port { listen, stop: CancellationToken::new() })
    }

    fn quorum(&self) -> &Quorum {
        &self.listen.authenticator.storage.quorum
    }

    async fn connect(self: &Arc<Self>, stream: TcpStream) -> Result<(), String> {
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        let source = stream.peer_addr().map_err(|error| error.to_string())?.ip().to_canonical();
        let Some(tls) = &self.listen.tls else { return self.converse(stream, source, None, false).await };
        let handshake = async {
            // A silent connection must not hold a seat.
            stream.readable().await?;
            let accept = transport::handshake::accept(tls.current(), stream);
            let (error, socket) = match self.listen.fairness.handshake(source, accept).await {
                Ok(stream) => return Ok(stream),
                Err(rejected) => rejected,
            };
            transport::handshake::close(socket).await;
            Err(error)
        };
        let stream = tokio::time::timeout(HEAD, handshake).await;
        let stream = stream.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let certificate = shown.and_then(|certificate| Certificate::read(certificate));
        let http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        self.converse(stream, source, certificate.map(Arc::new), http2).await
    }

    /// `http2`: the client has said in the handshake that it speaks nothing else.
    async fn converse<S>(
        self: &Arc<Self>,
        stream: S,
        source: IpAddr,
        certificate: Option<Arc<Certificate>>,
        http2: bool,
    ) -> Result<(), String>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let visitor = Arc::new(Visitor::new(Some(source), certificate, self.listen.everybody));
        let service = service_fn({
            let (port, visitor) = (self.clone(), visitor.clone());
            move |request| {
                let (port, visitor) = (port.clone(), visitor.clone());
                // Boxed, because a stream's task would otherwise keep the handler's memory until the stream ends.
                Box::pin(async move {
                    let answer = std::pin::pin!(port.answer(request, &visitor));
                    Ok::<_, Infallible>(visitor.activity.during(answer).await)
                })
            }
        });
        let mut stream = TimeoutStream::new(stream);
        stream.set_write_timeout(Some(STALLED));
        let (builder, stream) = (builder(), TokioIo::new(Box::pin(stream)));
        match http2 {
            // HTTP/2 knows no upgrades. Where they are possible, HTTP/1.1 is taken, too, whatever the builder is told.
            true => self.attend(builder.http2_only().serve_connection(stream, service), &visitor).await,
            false => self.attend(builder.serve_connection_with_upgrades(stream, service), &visitor).await,
        }
    }

    /// Serves a connection to its end, which comes early if it is idle or nobody shows a credential.
    async fn attend<C>(&self, serving: C, visitor: &Visitor) -> Result<(), String>
    where
        C: GracefulConnection<Error: Display>,
    {
        tokio::pin!(serving);
        let mut is_closing = false;
        let ended = loop {
            tokio::select! {
                ended = &mut serving => break ended,
                () = self.stop.cancelled() => {
                    serving.as_mut().graceful_shutdown();
                    break serving.await;
                }
                () = visitor.is_unwanted() => {
                    serving.as_mut().graceful_shutdown();
                    break tokio::time::timeout(HEAD, serving).await.unwrap_or(Ok(()));
                }
                // Without a deadline: the quorum may return for a request that is already waiting.
                () = visitor.stays_refused(self.quorum()), if !is_closing => {
                    serving.as_mut().graceful_shutdown();
                    is_closing = true;
                }
            }
        };
        ended.map_err(|error| error.to_string())
    }

    /// Serves one request.
    async fn answer<B>(&self, request: Request<B>, visitor: &Visitor) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let is_http = !is_rpc(request.uri());
        let span = tracing::debug_span!("request", method = %request.method(), path = request.uri().path());
        let is_grpc = intake::is_grpc(request.headers());
        let is_exempt = is_diagnostic(request.method(), request.uri());
        let handler = std::pin::pin!(self.dispatch(request, visitor).instrument(span));
        let response = if is_exempt { Ok(handler.await) } else { quorum_gate::serve(self.quorum(), handler).await };
        let mut response = response.unwrap_or_else(|error| {
            visitor.refused.notify_one();
            intake::encode_error(is_grpc, error)
        });
        if is_http {
            browser::add_security_headers(response.headers_mut());
            response.headers_mut().insert(browser::BUILD_HEADER, HeaderValue::from_static(self.listen.console_build));
        }
        response
    }

    /// Until the cache is filled, a certificate may have been revoked. It then serves only to find out why there is no quorum.
    async fn authenticate(
        &self,
        credential: &Credential,
        head: &Parts,
        visitor: &Visitor,
    ) -> Result<Arc<Identity>, StatusError> {
        let authenticator = &self.listen.authenticator;
        if !authenticator.caches.ready()
            && visitor.certificate.is_some()
            && visitor.source.is_some()
            && !is_diagnostic(&head.method, &head.uri)
        {
            authenticator.caches.consistent().await?;
        }
        authenticator.authenticate(credential).await
    }

    /// Finds out who sends this request, and hands it on.
    async fn dispatch<B>(&self, request: Request<B>, visitor: &Visitor) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (mut head, body) = request.into_parts();
        let header_bytes = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        if let Err(error) = header_limit::check(header_bytes) {
            return refusal(&head, error);
        }
        let credential = credential(&mut head, visitor);
        if credential.authorization.is_some() && !head.headers.contains_key("x-forwarded-for") {
            // Some WebSocket libraries always send an origin. A foreign page has no token, and a wrong one never falls back
            // to the browser's cookie or certificate. But a proxy, such as `kubectl proxy`, may have added the token.
            head.headers.remove(http::header::ORIGIN);
        }
        let is_open = self.listen.everybody || self.listen.tls.is_none();
        let identity = match (browser::reject_foreign(&head, is_open), credential.is_shown()) {
            (Err(error), _) => Err(error),
            (Ok(()), false) if self.listen.everybody => Ok(Arc::new(Identity::internal())),
            (Ok(()), _) => self.authenticate(&credential, &head, visitor).await,
        };
        let record = self.listen.audit.begin(describe, &mut head, identity.as_ref().ok(), visitor.source);
        let identity = match identity {
            Ok(identity) => identity,
            Err(error) => return record.observe(async { refusal(&head, error) }).await,
        };
        visitor.known.fetch_or(credential.is_shown(), Ordering::Relaxed);
        let Authenticator { caches, storage, .. } = &*self.listen.authenticator;
        if !baseline::is_reached(caches) && !is_served_below_baseline(&head) {
            let is_authenticated = credential.is_shown() || self.listen.everybody;
            if let Err(error) = Box::pin(baseline::require(caches, storage, is_authenticated)).await {
                return record.observe(async { refusal(&head, error) }).await;
            }
        }
        head.extensions.insert(identity.clone());
        head.extensions.insert(visitor.connection.clone());
        if matches!(head.uri.path(), browser::CODE_PATH | browser::SESSION_PATH) {
            head.extensions.insert(credential.clone());
        }
        if head.headers.contains_key(UPGRADE) && credential.is_shown() {
            let (authenticator, credential) = (self.listen.authenticator.clone(), credential.clone());
            head.extensions.insert(Standing { authenticator, credential, identity: identity.clone() });
        }
        let uri = head.uri.clone();
        let request = Request::from_parts(head, body);
        let response = {
            // Pinned here, because each wrapper that took it by value would double its size.
            let serving =
                std::pin::pin!(self.listen.fairness.serve(&identity, visitor.source, request, &self.listen.router));
            record.observe(lasting::while_permitted(serving)).await
        };
        match credential.is_shown() {
            true => Standing { authenticator: self.listen.authenticator.clone(), credential, identity }
                .bound(response, &uri),
            false => response,
        }
    }
}

/// What an operator needs to find the member that holds the cluster version back, and to remove it.
fn is_served_below_baseline(head: &Parts) -> bool {
    is_diagnostic(&head.method, &head.uri) || head.uri.path() == "/raftsman.v1.MemberService/Remove"
}

/// What authenticates a request. A session does not count for RPCs, some of which issue credentials. Nor does it count for signing
/// in and out, which must also work when it is no longer valid.
fn credential(head: &mut Parts, visitor: &Visitor) -> Credential {
    let authorization = apiserver_core::auth::authorization(&mut head.headers);
    let changes_session = head.uri.path() == browser::SESSION_PATH && head.method != Method::GET;
    let counts = authorization.is_none() && !is_rpc(&head.uri) && !changes_session;
    let session = session::presented(&head.headers).filter(|_| counts).map(|(secret, _)| secret);
    Credential { authorization, session, certificate: visitor.certificate.clone() }
}

/// Who is at the other end of a connection.
struct Visitor {
    /// `None` within this process.
    source: Option<IpAddr>,
    activity: Activity,
    certificate: Option<Arc<Certificate>>,
    connection: Connection,
    /// Whether a good credential was shown.
    known: AtomicBool,
    /// Signals that a request has failed for lack of a quorum.
    refused: Notify,
}

impl Visitor {
    fn new(source: Option<IpAddr>, certificate: Option<Arc<Certificate>>, everybody: bool) -> Self {
        let known = AtomicBool::new(everybody || certificate.is_some());
        Visitor {
            source,
            activity: Activity::default(),
            certificate,
            connection: Connection::new(),
            known,
            refused: Notify::new(),
        }
    }

    /// Returns when the connection should be closed.
    async fn is_unwanted(&self) {
        tokio::select! {
            () = self.stays_unknown() => {}
            () = self.activity.idle() => {}
        }
    }

    async fn stays_refused(&self, quorum: &Quorum) {
        loop {
            self.refused.notified().await;
            tokio::time::sleep(REFUSED).await;
            if quorum.is_lost() {
                return;
            }
        }
    }

    /// Returns when nobody has shown a credential for too long.
    async fn stays_unknown(&self) {
        tokio::time::sleep(STRANGER).await;
        if self.known.load(Ordering::Relaxed) {
            std::future::pending().await
        }
    }
}

/// The way into a server of this process.
#[derive(Clone)]
pub struct Inside(Weak<Port>);

impl Inside {
    pub(crate) fn of(port: &Arc<Port>) -> Self {
        Inside(Arc::downgrade(port))
    }

    /// A line for the holder of a certificate (PEM), who may do what he may do over the network. The certificate is believed:
    /// this process has read it from its own files. The line does not expire with it. `None`: the certificate can't be read.
    pub fn line(&self, certificate: Option<&[u8]>) -> Option<Line> {
        let certificate = match certificate {
            Some(pem) => Some(Arc::new(Certificate::from_pem(pem)?.into_internal())),
            None => None,
        };
        let (port, visitor) = (self.0.clone(), Arc::new(Visitor::new(None, certificate, false)));
        Some(Line::Here(Arc::new(move |request| {
            let (port, visitor) = (port.upgrade()?, visitor.clone());
            Some(Box::pin(async move { port.answer(request, &visitor).await.map(tonic::body::Body::new) }))
        })))
    }
}

impl std::fmt::Debug for Inside {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Inside")
    }
}

fn builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD).max_buf_size(HEAD_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20)
        .keep_alive_interval(Duration::from_secs(30))
        .keep_alive_timeout(Duration::from_secs(20));
    builder
}
