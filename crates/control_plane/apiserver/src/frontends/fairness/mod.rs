//! Per-caller fairness: seats, fair queuing, and caps for each identity.
//!
//! ```text
//!  control plane, admins ------------------------------------------------------------> router
//!  everybody else --> caps of its account --> a seat of its level (fair queue) ------> router
//!                          | exceeded              | queue full, or waited too long
//!                          +-------- 429 ----------+
//! ```

mod account;
mod activity;
mod cost;
mod level;
mod response;
mod seats;

use std::borrow::Cow;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use account::{Account, Accounts, EVENTS_PER_SECOND};
pub use activity::Activity;
use api::status::StatusError;
use apiserver_core::auth::request_info::RequestInfo;
use apiserver_core::auth::{AUTHENTICATED, Authorizer, CONTROL_PLANE, MASTERS, SIMULATED_NODES};
use apiserver_core::model::context::{EventBudget, Identity};
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use http::header::UPGRADE;
use http::request::Parts;
use http::{Request, Response, Version};
use http_body_util::BodyExt;
use level::{Level, Metrics, Reason};
use prometheus_client::metrics::gauge::Gauge;
use seats::{Claim, Seats, Size};
use tower::ServiceExt;

use crate::frontends::describe::describe;
use crate::frontends::intake::{Allowance, Charge, Intake, Usage, refusal};

/// A request that lasts longer than this is waiting for its client, an agent or a quorum, and gives its seat back.
const SEAT_HELD: Duration = Duration::from_secs(1);
/// The same for a TLS handshake.
const HANDSHAKE_SEAT_HELD: Duration = Duration::from_millis(100);
const HANDSHAKES: Size = Size { seats: 256, share: 128, queue: usize::MAX };
/// A 429 is delayed by this, which slows down a client that ignores `Retry-After`.
const REJECTION_DELAY: Duration = Duration::from_millis(250);
/// A client has this long for the body of a request.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes of the bodies of one caller's pending requests.
const BODY_BYTES: usize = 16 << 20;
/// Bytes of responses that one caller has not read yet.
const RESPONSE_BYTES: usize = 256 << 20;
/// Upgraded connections of one caller, except watches.
const SESSIONS: usize = 250;
/// Log streams of one caller. `raftsman job logs --follow` opens up to the 1,024 that one connection allows.
const LOGS: usize = 2048;
/// Watches of one node. It has one for each Pod with a subdomain.
const NODE_WATCHES: usize = 1000;
/// Bytes of files that have not been read yet: of one caller, and of all users or all nodes.
const FILE_RESPONSE_BYTES: (usize, usize) = (32 << 20, 256 << 20);
const FILES_PATH: &str = "/raftsman.v1.FileService/";
const LOG_UPLOAD_PATH: &str = "/raftsman.v1.LogArchiveService/Upload";

/// The limits that an operator can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// Open watches of one user or ServiceAccount.
    pub max_watches: usize,
}

impl Default for Config {
    fn default() -> Self {
        Config { max_watches: 100 }
    }
}

/// Admits the requests of one API server.
pub struct Fairness {
    authorizer: Authorizer,
    exempt: Intake,
    nodes: Class,
    users: Class,
    anonymous: Class,
    /// Transfers have their own accounts, so that they never use up the body memory of a Lease renewal.
    user_files: Class,
    node_files: Class,
    node_leases: Arc<Level>,
    node_status: Arc<Level>,
    /// Log uploads can wait long for a bucket, so they share neither seats nor body memory with heartbeats and Pod statuses.
    node_logs: Arc<Level>,
    log_intake: Intake,
    handshakes: Seats,
}

/// Callers that have the same limits, and share the memory for request bodies.
struct Class {
    accounts: Accounts,
    level: Arc<Level>,
    intake: Intake,
    max_watches: usize,
    /// Whether a request takes seats in proportion to its CPU time, instead of one.
    is_metered: bool,
    /// For transfers: the unread responses of all callers.
    unread: Option<Usage>,
}

impl Fairness {
    /// `authorizer` tells who is an admin.
    pub fn new(config: Config, authorizer: Authorizer, metrics: &mut prometheus_client::registry::Registry) -> Self {
        let metrics = Metrics::register(metrics);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let level = |name, per_core: usize, queue| Arc::new(Level::new(name, per_core * cores, queue, &metrics));
        let people = |level, body_bytes| Class {
            accounts: Accounts::new(100, cost::EXPENSIVE, Instant::now()),
            level,
            intake: Intake::new(body_bytes, BODY_TIMEOUT),
            max_watches: config.max_watches,
            is_metered: true,
            unread: None,
        };
        let transfers = |name| Class {
            accounts: Accounts::new(1, 1, Instant::now()),
            level: level(name, 8, 128),
            intake: Intake::new(128 << 20, BODY_TIMEOUT).for_slow_links(),
            max_watches: 0,
            is_metered: false,
            unread: Some(Usage::default()),
        };
        Fairness {
            authorizer,
            exempt: Intake::new(128 << 20, BODY_TIMEOUT),
            nodes: Class {
                accounts: Accounts::new(1000, 1, Instant::now()),
                level: level("nodes", 32, 1024),
                intake: Intake::new(128 << 20, BODY_TIMEOUT),
                max_watches: NODE_WATCHES,
                is_metered: false,
                unread: None,
            },
            users: people(level("users", 16, 128), 128 << 20),
            anonymous: people(level("anonymous", 8, 128), 8 << 20),
            user_files: transfers("files"),
            node_files: transfers("node-files"),
            // A renewal mostly waits for the store, which batches concurrent requests.
            node_leases: level("node-leases", 128, 128),
            node_status: level("node-status", 16, 128),
            node_logs: level("node-logs", 16, 128),
            log_intake: Intake::new(64 << 20, BODY_TIMEOUT).for_slow_links(),
            handshakes: Seats::new(HANDSHAKES, Gauge::default(), Gauge::default()),
        }
    }

    /// Passes `request` to `router` when it is the caller's turn, with a bounded body, or responds with 429.
    pub async fn serve<B>(
        &self,
        caller: &Identity,
        source: Option<IpAddr>,
        request: Request<B>,
        router: &Router,
    ) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (head, body) = request.into_parts();
        let Some((class, account)) = self.classify(caller, source, &head) else {
            // An admin's upload must not take the control plane's body memory.
            let intake = if head.uri.path().starts_with(FILES_PATH) { &self.user_files.intake } else { &self.exempt };
            let (body, _held) = intake.bound(body, None);
            return route(router, head, Body::new(body)).await;
        };
        // Boxed, so that the future of an exempt request stays small.
        Box::pin(self.serve_limited(class, account, head, Body::new(body), router)).await
    }

    /// `None` for a caller that is exempt.
    fn classify(&self, caller: &Identity, source: Option<IpAddr>, head: &Parts) -> Option<(&Class, Arc<Account>)> {
        if caller.in_group(CONTROL_PLANE) || caller.in_group(SIMULATED_NODES) {
            return None;
        }
        let is_transfer = head.uri.path().starts_with(FILES_PATH);
        let (nodes, users) =
            if is_transfer { (&self.node_files, &self.user_files) } else { (&self.nodes, &self.users) };
        let (class, name) = if caller.node().is_some() && !caller.in_group(MASTERS) {
            (nodes, Cow::Borrowed(caller.name.as_str()))
        } else if self.authorizer.is_cluster_admin(caller) {
            // An admin may impersonate anybody, so the header needs no check. Others are charged for whom they act as.
            let user = head.headers.get("impersonate-user")?.to_str().ok()?;
            if head.headers.get_all("impersonate-group").iter().any(|group| group == MASTERS) {
                return None;
            }
            (users, Cow::Borrowed(user))
        } else if caller.in_group(AUTHENTICATED) {
            (users, Cow::Borrowed(caller.name.as_str()))
        } else {
            (&self.anonymous, Cow::Owned(source.map(|address| address.to_string()).unwrap_or_default()))
        };
        Some((class, class.accounts.of(&name, Instant::now())))
    }

    async fn serve_limited(
        &self,
        class: &Class,
        account: Arc<Account>,
        mut head: Parts,
        body: Body,
        router: &Router,
    ) -> Response<Body> {
        let request = describe(&head.method, &head.uri);
        let is_node = std::ptr::eq(class, &self.nodes);
        let is_renewal = head.headers.contains_key(proto::LEASE_RENEWAL_HEADER);
        let (level, intake) = match request.resource.as_str() {
            "leases" if is_node => (&self.node_leases, &class.intake),
            "commits" | "nodes" if is_node && is_renewal => (&self.node_leases, &class.intake),
            "nodes" if is_node => (&self.node_status, &class.intake),
            _ if is_node && head.uri.path() == LOG_UPLOAD_PATH => (&self.node_logs, &self.log_intake),
            _ => (&class.level, &class.intake),
        };
        let rejected = level.rejected(Reason::BodyBytes).clone();
        let allowance = Allowance { usage: account.body_bytes.clone(), most: BODY_BYTES, rejected };
        let (mut body, _held) = intake.bound(body, Some(allowance));
        let admitted = async {
            let stream = check_caps(class, level, &account, &request, &head)?;
            // HTTP/2 has one flow-control window for the connection. Unread bodies would block those of running requests.
            let seat = level.seat(&account, body.read_ahead(head.version == Version::HTTP_2)).await?;
            Ok((stream, seat))
        };
        let (stream, seat) = match admitted.await {
            Ok(admitted) => admitted,
            Err(error) => return reject(&head, Body::new(body), error).await,
        };
        // An upgraded connection keeps the request's extensions until it ends.
        let stream = stream.map(Arc::new);
        if let Some(stream) = &stream {
            head.extensions.insert(stream.clone());
        }
        head.extensions.insert::<Arc<dyn EventBudget>>(Arc::new(EventRate(account.clone(), level.clone())));
        let routed = route(router, head, Body::new(body));
        let response = if class.is_metered {
            seated(seat, SEAT_HELD, cost::metered(&account.width, routed)).await
        } else {
            seated(seat, SEAT_HELD, routed).await
        };
        let response = match &class.unread {
            Some(unread) => response.map(|body| Body::new(response::Counted::new(body, unread.clone(), ()))),
            None => response,
        };
        response.map(|body| Body::new(response::Counted::new(body, account.response_bytes.clone(), stream)))
    }

    /// Runs a TLS handshake when it is the turn of `source`.
    pub async fn handshake<T>(&self, source: IpAddr, handshake: impl Future<Output = T>) -> T {
        let claim = self.handshakes.claim(&source.to_string().into(), &Arc::new(AtomicUsize::new(1)));
        let mut claim = claim.expect("the queue for handshakes has no limit");
        claim.granted().await;
        seated(claim, HANDSHAKE_SEAT_HELD, handshake).await
    }
}

/// Returns the charge for a request that opens a watch, a session or a log.
fn check_caps(
    class: &Class,
    level: &Level,
    account: &Account,
    request: &RequestInfo,
    head: &Parts,
) -> Result<Option<Charge>, StatusError> {
    if account.response_bytes.get() > RESPONSE_BYTES {
        let message = format!("this caller has not read {} MiB of earlier responses", RESPONSE_BYTES >> 20);
        return Err(level.reject(Reason::ResponseBytes, message));
    }
    let (own, all) = FILE_RESPONSE_BYTES;
    if class.unread.as_ref().is_some_and(|unread| unread.get() > all || account.response_bytes.get() > own) {
        return Err(
            level.reject(Reason::ResponseBytes, "this server is sending too many files; try again later".to_owned())
        );
    }
    let open = |usage: &Usage, most, reason, what| {
        let message = || format!("this caller already has {most} {what} open on this server; close some and try again");
        usage.add_within(1, most).map(Some).ok_or_else(|| level.reject(reason, message()))
    };
    // A node at its cap of watches must still get its network view. Agents open one.
    if request.resource == "networkviews" && !class.is_metered {
        Ok(None)
    } else if request.is_watch() {
        open(&account.watches, class.max_watches, Reason::Watches, "watches")
    } else if head.headers.contains_key(UPGRADE) {
        open(&account.sessions, SESSIONS, Reason::Sessions, "exec, attach, port-forward and WebSocket log sessions")
    } else if request.subresource == "log" {
        open(&account.logs, LOGS, Reason::Logs, "log streams")
    } else {
        Ok(None)
    }
}

async fn route(router: &Router, head: Parts, body: Body) -> Response<Body> {
    router.clone().oneshot(Request::from_parts(head, body)).await.unwrap_or_else(|never| match never {})
}

/// Runs `work`, and gives the seat back when it ends or after `held`.
async fn seated<T>(seat: Claim<'_>, held: Duration, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    if let Ok(result) = tokio::time::timeout(held, &mut work).await {
        return result;
    }
    drop(seat);
    work.await
}

/// Discards the body during the delay, because a client that is still sending may not see the response.
async fn reject(head: &Parts, mut body: Body, error: StatusError) -> Response<Body> {
    let discard = async {
        while let Some(Ok(_)) = body.frame().await {}
        std::future::pending::<()>().await;
    };
    tokio::time::timeout(REJECTION_DELAY, discard).await.ok();
    refusal(head, error)
}

/// The rate of Events of a caller that is not exempt.
struct EventRate(Arc<Account>, Arc<Level>);

impl EventBudget for EventRate {
    fn charge(&self, bytes: usize) -> Result<(), StatusError> {
        let EventRate(account, level) = self;
        if account.events.lock().take_on_credit(account.event_rate, bytes.div_ceil(1024) as f64, Instant::now()) {
            return Ok(());
        }
        let message = format!("this caller writes more than {EVENTS_PER_SECOND} events of 1 KiB per second");
        Err(level.reject(Reason::Events, message))
    }
}
