//! How a connection stops speaking HTTP, and for how long it may go on.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::auth::Permissions;
use apiserver_core::storage::client::quorum::Quorum;
use axum::body::Body;
use axum::response::Response;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::future::BoxFuture;
use http::header::{self, HeaderName, HeaderValue};
use http::{HeaderMap, StatusCode};
use hyper::upgrade::OnUpgrade;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::super::Call;
use super::wire::{Framing, Wire};
use crate::frontends::lasting::{Lapse, Standing, quorum_lost};

/// SPDY's name in `Upgrade`, and the header that says what is spoken in it.
const SPDY: &str = "SPDY/3.1";
const SPOKEN_IN_SPDY: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// In a list of protocols: a WebSocket client may name none.
pub const NO_PROTOCOL: &str = "";
/// The largest message of a session's client, as in Kubernetes. Some send a whole file as one.
pub const MESSAGE_MAX: usize = 32 << 20;
/// The same for a relay, whose client has nothing to send.
const IGNORED_MESSAGE_MAX: usize = 64 << 10;

/// The subprotocols that an endpoint accepts.
#[derive(Clone, Copy)]
pub enum Protocols {
    /// The first of these that the client offers.
    Only { websocket: &'static [&'static str], spdy: &'static [&'static str] },
    /// The first that the client offers, or none.
    Any,
}

/// A connection that will speak something else than HTTP.
pub struct Upgrade {
    connection: OnUpgrade,
    handshake: Handshake,
    message_max: usize,
    standing: Option<Standing>,
    is_watch: bool,
    lapsed: Option<oneshot::Sender<Lapse>>,
    draining: CancellationToken,
    quorum: Quorum,
    tasks: TaskTracker,
    place: OwnedSemaphorePermit,
    /// How long the connection outlives its permission.
    grace: Duration,
    /// Tells the caller why the connection has to end.
    interrupt: Option<oneshot::Sender<StatusError>>,
    /// The request's extensions. While they live, the session counts against its caller and is open in the audit log.
    held: http::Extensions,
}

impl Upgrade {
    /// Negotiates the protocol of an exec, attach or port-forward request.
    ///
    /// # Errors
    /// 400 in Kubernetes' words; 429 where too many sessions are open.
    pub fn session(call: &mut Call, ours: Protocols) -> Result<Upgrade, StatusError> {
        let places = call.face.sessions.clone();
        Upgrade::new(
            call,
            ours,
            (places, "too many exec, attach and port-forward sessions are open; close some and try again"),
            MESSAGE_MAX,
        )
    }

    /// The same for a watch or a log.
    pub fn relay(call: &mut Call, ours: Protocols) -> Result<Upgrade, StatusError> {
        let places = call.face.relays.clone();
        let full = "too many WebSocket watches and logs are open; close some, or use plain HTTP";
        Upgrade::new(call, ours, (places, full), IGNORED_MESSAGE_MAX)
    }

    fn new(
        call: &mut Call,
        ours: Protocols,
        (places, full): (Arc<Semaphore>, &str),
        message_max: usize,
    ) -> Result<Upgrade, StatusError> {
        let handshake = Handshake::read(&call.headers, ours)?;
        let connection = call.extensions.remove::<OnUpgrade>().ok_or_else(no_upgrade)?;
        let place = places.try_acquire_owned().map_err(|_| status::too_many_requests(full, 1))?;
        let (standing, draining) = (call.extensions.remove::<Standing>(), call.registry().caches.draining.clone());
        let held = call.extensions.clone();
        Ok(Upgrade {
            connection,
            handshake,
            message_max,
            standing,
            is_watch: false,
            lapsed: None,
            draining,
            quorum: call.registry().committer.storage().quorum.clone(),
            tasks: call.registry().caches.upgraded.clone(),
            place,
            grace: Duration::ZERO,
            interrupt: None,
            held,
        })
    }

    /// The request's permissions, for a caller that stops by itself when they are removed. It then has a few seconds to tell the
    /// client why.
    pub fn enforced_by_caller(&mut self) -> Permissions {
        self.grace = Duration::from_secs(5);
        Permissions::current()
    }

    /// Completes when the permission is removed, the credential ends or this server shuts down or loses the quorum. The caller then has a few
    /// seconds to send the error: kubectl takes a SPDY connection that ends without one for a success.
    pub fn interruption(&mut self) -> BoxFuture<'static, StatusError> {
        let (permissions, (interrupt, interrupted)) = (self.enforced_by_caller(), oneshot::channel());
        self.interrupt = Some(interrupt);
        Box::pin(async move {
            tokio::select! {
                error = permissions.removed() => error,
                Ok(error) = interrupted => error,
            }
        })
    }

    /// Completes when the credential ends. The caller then has a few seconds to close the connection.
    pub(super) fn lapse(&mut self, is_watch: bool) -> oneshot::Receiver<Lapse> {
        let (sender, receiver) = oneshot::channel();
        (self.is_watch, self.lapsed) = (is_watch, Some(sender));
        receiver
    }

    /// What will be spoken.
    pub fn protocol(&self) -> &str {
        &self.handshake.protocol
    }

    /// Whether it is SPDY on the bare connection, not within a WebSocket.
    pub fn is_bare(&self) -> bool {
        self.handshake.key.is_none()
    }

    /// The framing that the protocol of a session calls for.
    pub fn channel_framing(&self) -> Framing {
        match self.protocol() {
            _ if self.is_bare() => Framing::Bare,
            protocol if protocol.ends_with("base64.channel.k8s.io") => Framing::Base64Channels,
            _ => Framing::Binary,
        }
    }

    /// Responds with 101 and gives the connection to `talk`, which is cancelled when the client's credential expires, its
    /// permission is removed, or this server shuts down or loses the quorum.
    pub fn accept<F>(self, framing: Framing, talk: impl FnOnce(Wire) -> F + Send + 'static) -> Response
    where
        F: Future<Output = ()> + Send,
    {
        let response = self.handshake.answer();
        let Upgrade { connection, message_max, standing, draining, quorum, tasks, place, interrupt, held, .. } = self;
        let (permissions, grace, is_watch, lapsed) = (Permissions::current(), self.grace, self.is_watch, self.lapsed);
        tasks.spawn(async move {
            let ended = async {
                let Some(standing) = standing else { return std::future::pending().await };
                let lapse = standing.ended(is_watch).await;
                if let Some(lapsed) = lapsed {
                    lapsed.send(lapse.clone()).ok();
                    tokio::time::sleep(grace).await;
                }
                lapse
            };
            let interrupted = async {
                let error = tokio::select! {
                    lapse = ended => StatusError::from(lapse),
                    () = draining.cancelled() => status::service_unavailable("the API server is shutting down"),
                    () = quorum.lost() => quorum_lost(),
                };
                if let Some(interrupt) = interrupt {
                    // A session that no longer listens may still be sending its status, such as that the agent was lost.
                    interrupt.send(error).ok();
                    tokio::time::sleep(grace).await;
                }
            };
            let forbidden = async {
                permissions.removed().await;
                tokio::time::sleep(grace).await;
            };
            // A client that has gone before it was answered is no news.
            let Ok(connection) = connection.await else { return };
            let wire = Wire::open(connection, framing, message_max).await;
            tokio::select! {
                () = talk(wire) => {}
                () = interrupted => {}
                () = forbidden => {}
            }
            drop((place, held));
        });
        response
    }
}

/// What was agreed on.
struct Handshake {
    protocol: String,
    /// Of a WebSocket, whose client wants it answered.
    key: Option<HeaderValue>,
}

fn no_upgrade() -> StatusError {
    status::bad_request("Upgrade request required")
}

impl Handshake {
    fn read(headers: &HeaderMap, ours: Protocols) -> Result<Handshake, StatusError> {
        let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok()).unwrap_or_default();
        let upgrade = text(header::UPGRADE);
        let (key, spoken) = match headers.get(header::SEC_WEBSOCKET_KEY) {
            _ if upgrade.eq_ignore_ascii_case(SPDY) => (None, SPOKEN_IN_SPDY),
            Some(key) if upgrade.eq_ignore_ascii_case("websocket") && text(header::SEC_WEBSOCKET_VERSION) == "13" => {
                (Some(key.clone()), header::SEC_WEBSOCKET_PROTOCOL)
            }
            _ => return Err(no_upgrade()),
        };
        let theirs = headers.get_all(spoken).iter().filter_map(|value| value.to_str().ok());
        let theirs = theirs.flat_map(|value| value.split(',')).map(str::trim);
        let mut theirs: Vec<&str> = theirs.filter(|protocol| !protocol.is_empty()).collect();
        if theirs.is_empty() {
            theirs.push(NO_PROTOCOL);
        }
        let ours: &[&str] = match ours {
            Protocols::Only { websocket, .. } if key.is_some() => websocket,
            Protocols::Only { spdy, .. } => spdy,
            Protocols::Any => &theirs,
        };
        let protocol = ours.iter().find(|protocol| theirs.contains(protocol)).ok_or_else(|| {
            let (theirs, ours) = (theirs.join(" "), ours.join(" "));
            let ours = ours.trim_end();
            let why = format!("unable to negotiate protocol: client supports [{theirs}], server accepts [{ours}]");
            status::bad_request(why)
        })?;
        Ok(Handshake { protocol: (*protocol).to_owned(), key })
    }

    fn answer(&self) -> Response {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let protocol = HeaderValue::from_str(&self.protocol).expect("the client has sent it in a header");
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        match &self.key {
            Some(key) => {
                headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
                headers.insert(header::SEC_WEBSOCKET_ACCEPT, accepted(key));
                if self.protocol != NO_PROTOCOL {
                    headers.insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
                }
            }
            None => {
                headers.insert(header::UPGRADE, HeaderValue::from_static(SPDY));
                headers.insert(SPOKEN_IN_SPDY, protocol);
            }
        }
        response
    }
}

/// The proof that we have understood a WebSocket's handshake (RFC 6455, 4.2.2).
fn accepted(key: &HeaderValue) -> HeaderValue {
    const MAGIC: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
    let text = [key.as_bytes(), MAGIC].concat();
    let hash = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, &text);
    HeaderValue::from_str(&BASE64_STANDARD.encode(hash)).expect("base64 has no letter that a header may not have")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handshake_is_answered_as_the_standard_shows() {
        let key = HeaderValue::from_static("dGhlIHNhbXBsZSBub25jZQ==");
        assert_eq!(accepted(&key), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn a_protocol_that_both_speak_is_found() {
        let read = |pairs: &[(&'static str, &'static str)], ours: &'static [&'static str]| {
            let pairs =
                pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
            let ours = Protocols::Only { websocket: ours, spdy: ours };
            Handshake::read(&pairs.collect(), ours).map(|handshake| (handshake.protocol, handshake.key.is_some()))
        };
        let websocket = [
            ("upgrade", "websocket"),
            ("sec-websocket-key", "x"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-protocol", "v5.channel.k8s.io, v4.channel.k8s.io"),
        ];
        assert_eq!(read(&websocket, &["v4.channel.k8s.io"]).expect("known"), ("v4.channel.k8s.io".into(), true));
        assert_eq!(
            read(&websocket[..3], &["v4.channel.k8s.io", NO_PROTOCOL]).expect("optional"),
            (String::new(), true)
        );
        assert_eq!(read(&websocket, &[NO_PROTOCOL]).expect_err("it names others").code(), 400);
        assert_eq!(read(&websocket, &["v9.channel.k8s.io"]).expect_err("unknown").code(), 400);
        let spdy = [("upgrade", "SPDY/3.1"), ("x-stream-protocol-version", "v4.channel.k8s.io")];
        assert_eq!(read(&spdy, &["v4.channel.k8s.io"]).expect("known"), ("v4.channel.k8s.io".into(), false));
        for pairs in [vec![], vec![("upgrade", "h2c")], vec![("upgrade", "websocket")]] {
            assert_eq!(read(&pairs, &["v4.channel.k8s.io"]).expect_err("none").message(), "Upgrade request required");
        }
    }
}
