//! What is known of one request, and when it becomes an event.
//!
//! The record is a task-local while the handler runs, so any code on the way can add to it. Its last event is written when it is
//! dropped, which also covers a client that leaves early.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use api::meta::cut;
use api::status::StatusError;
use axum::body::Body;
use chrono::{DateTime, Utc};
use http::header::{UPGRADE, USER_AGENT};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tonic::Code;

use super::event::{self, Event, NAME_MAX, ObjectRef, Outcome, Stage, TEXT_MAX, User};
use super::policy;
use super::writer::Writer;
use crate::auth::request_info::{RequestInfo, is_rpc};
use crate::auth::{AUTHENTICATED, OWN_GROUP};
use crate::model::context::Identity;
use crate::model::resource::Target;

/// The annotation by which Pod Security's `audit` mode reports. It is logged for every caller.
const VIOLATIONS: &str = "pod-security.kubernetes.io/audit-violations";
const DECISION: &str = "authorization.k8s.io/decision";

tokio::task_local! {
    static CURRENT: Arc<Entry>;
}

/// Parses a request line. It is called only when the log is on.
pub type Describe = fn(&Method, &Uri) -> RequestInfo;

/// What is known of one request. It is empty when the log is off.
pub struct Record(Option<Arc<Entry>>);

struct Entry {
    writer: Arc<Writer>,
    describe: Describe,
    method: Method,
    uri: Uri,
    user_agent: Option<HeaderValue>,
    user: Option<Arc<Identity>>,
    source: Option<IpAddr>,
    received: DateTime<Utc>,
    notes: Mutex<Notes>,
}

/// What handlers add.
#[derive(Default)]
struct Notes {
    /// Empty until the request has an event.
    id: String,
    impersonated: Option<Arc<Identity>>,
    /// The first thing that the handler asked permission for.
    target: Option<RequestInfo>,
    name: String,
    namespace: String,
    annotations: BTreeMap<&'static str, String>,
    is_dry_run: bool,
    /// The binding that has allowed the request, and whether its namespace and name were known by then.
    allowed: Option<(String, bool)>,
    is_denied: bool,
    error: Option<Outcome>,
    /// Each object of the request has its own event.
    is_batch: bool,
    /// The writes to log if the client leaves before the response.
    pending: Vec<RequestInfo>,
    state: State,
}

#[derive(Default)]
enum State {
    #[default]
    Handling,
    /// The response has started, and its end is to be logged.
    Streaming(Box<(RequestInfo, Outcome)>),
    Done,
}

impl Record {
    pub(super) fn begin(
        writer: Option<&Arc<Writer>>,
        describe: Describe,
        head: &mut Parts,
        user: Option<&Arc<Identity>>,
        source: Option<IpAddr>,
    ) -> Record {
        let Some(writer) = writer else { return Record(None) };
        let entry = Arc::new(Entry {
            writer: writer.clone(),
            describe,
            method: head.method.clone(),
            uri: head.uri.clone(),
            user_agent: head.headers.get(USER_AGENT).cloned(),
            user: user.cloned(),
            source: source.map(|address| address.to_canonical()),
            received: Utc::now(),
            notes: Mutex::default(),
        });
        // An upgraded connection keeps the request's extensions until it ends.
        if head.headers.contains_key(UPGRADE) {
            head.extensions.insert(entry.clone());
        }
        Record(Some(entry))
    }

    /// Runs `handler`, in which the functions of this module add to the record, and logs the outcome.
    pub async fn observe(self, handler: impl Future<Output = Response<Body>>) -> Response<Body> {
        let Some(entry) = self.0 else { return handler.await };
        let mut response = CURRENT.scope(entry.clone(), handler).await;
        if !entry.responded(&mut response) {
            return response;
        }
        response.map(|body| {
            Body::new(body.map_err(move |error| {
                let _until_the_end = &entry;
                error
            }))
        })
    }
}

impl Entry {
    /// Logs the start of the response. Returns whether its end needs another event.
    fn responded(&self, response: &mut Response<Body>) -> bool {
        let notes = &mut *self.notes.lock();
        notes.state = State::Done;
        let request = self.request(notes);
        let outcome = outcome(response, notes.error.take(), &request, is_rpc(&self.uri));
        let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let streams = outcome.code < 400 && (is_upgrade || request.is_watch() || request.subresource == "log");
        let stage = if streams { Stage::ResponseStarted } else { Stage::ResponseComplete };
        let is_logged = !notes.is_batch && self.log(notes, stage, &request, &outcome);
        if let Some(id) = HeaderValue::from_str(&notes.id).ok().filter(|id| !id.is_empty()) {
            response.headers_mut().insert("audit-id", id);
        }
        if is_logged && streams {
            notes.state = State::Streaming(Box::new((request, outcome)));
        }
        is_logged && streams
    }

    /// The URL's description, completed by what the body told.
    fn request(&self, notes: &mut Notes) -> RequestInfo {
        let mut request = (self.describe)(&self.method, &self.uri);
        match notes.target.take() {
            Some(target) if request.resource == "consoleactions" && !target.is_read() => request = target,
            // The objects that a management RPC touches on the way are not what it is about.
            Some(_) if request.group == OWN_GROUP && request.resource != "manifests" => {}
            Some(target) if is_rpc(&self.uri) => request = target,
            Some(target) if request.name.is_empty() => request.name = target.name,
            _ => {}
        }
        if request.name.is_empty() {
            request.name = std::mem::take(&mut notes.name);
        }
        if request.namespace.is_empty() {
            request.namespace = std::mem::take(&mut notes.namespace);
        }
        request
    }

    fn wants(&self, notes: &Notes, request: &RequestInfo, code: u16) -> bool {
        notes.impersonated.is_some()
            || notes.annotations.contains_key(VIOLATIONS)
            || policy::is_logged(self.user.as_deref(), request, code)
    }

    /// Queues an event if the policy wants one, and returns whether it does.
    fn log(&self, notes: &mut Notes, stage: Stage, request: &RequestInfo, outcome: &Outcome) -> bool {
        if !self.wants(notes, request, outcome.code) {
            return false;
        }
        let is_authenticated = self.user.as_ref().is_some_and(|user| user.in_group(AUTHENTICATED));
        if !is_authenticated && outcome.code >= 400 && !self.writer.admits_unauthenticated() {
            return false;
        }
        if notes.id.is_empty() {
            notes.id = uuid::Uuid::new_v4().to_string();
        }
        let mut annotations: BTreeMap<_, _> = notes.annotations.iter().map(|(key, text)| (*key, &**text)).collect();
        annotations.extend(notes.is_dry_run.then_some(("raftsman.io/dry-run", "true")));
        if outcome.code == 403 && (notes.is_denied || notes.allowed.is_none()) {
            annotations.insert(DECISION, "forbid");
        } else if let Some((reason, _)) = &notes.allowed {
            annotations.insert(DECISION, "allow");
            // Each object of a batch may have another.
            annotations.extend((!notes.is_batch).then_some(("authorization.k8s.io/reason", reason.as_str())));
        }
        let user_agent = String::from_utf8_lossy(self.user_agent.as_ref().map_or(&[][..], HeaderValue::as_bytes));
        self.writer.send(&Event {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level: "Metadata",
            audit_id: &notes.id,
            stage,
            request_uri: event::request_uri(&self.uri),
            verb: &request.verb,
            user: self.user.as_deref().map(User::of).unwrap_or_default(),
            impersonated_user: notes.impersonated.as_deref().map(User::of),
            source_ips: self.source.as_slice(),
            user_agent: cut(&user_agent, NAME_MAX),
            object_ref: ObjectRef::of(request),
            response_status: outcome,
            request_received_timestamp: event::timestamp(self.received),
            stage_timestamp: event::timestamp(Utc::now()),
            annotations,
        });
        true
    }

    fn log_item(&self, notes: &mut Notes, request: &RequestInfo, error: Option<&StatusError>) {
        notes.is_batch = true;
        let outcome = error.map_or_else(|| success(request), Outcome::of_error);
        self.log(notes, Stage::ResponseComplete, request, &outcome);
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut notes = std::mem::take(self.notes.get_mut());
        let (request, outcome) = match std::mem::take(&mut notes.state) {
            State::Handling if !notes.pending.is_empty() => {
                for item in std::mem::take(&mut notes.pending) {
                    self.log(&mut notes, Stage::ResponseComplete, &item, &Outcome::abandoned());
                }
                return;
            }
            State::Handling => (self.request(&mut notes), Outcome::abandoned()),
            State::Streaming(started) => *started,
            State::Done => return,
        };
        self.log(&mut notes, Stage::ResponseComplete, &request, &outcome);
    }
}

/// The result of a request as REST would report it. `error` is the last one that the handler turned into a response.
fn outcome(response: &Response<Body>, error: Option<Outcome>, request: &RequestInfo, is_rpc: bool) -> Outcome {
    let grpc_code = response.headers().get(tonic::Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()));
    let code = match grpc_code {
        None | Some(Code::Ok) if is_rpc && response.status().is_success() => return success(request),
        None | Some(Code::Ok) => response.status().as_u16(),
        Some(Code::InvalidArgument) => 400,
        Some(Code::Unauthenticated) => 401,
        Some(Code::PermissionDenied) => 403,
        Some(Code::NotFound) => 404,
        Some(Code::Unimplemented) => 405,
        Some(Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition) => 409,
        Some(Code::OutOfRange) => 410,
        Some(Code::ResourceExhausted) => 429,
        Some(Code::Unavailable) => 503,
        Some(Code::DeadlineExceeded) => 504,
        Some(_) => 500,
    };
    error.filter(|_| code >= 400).unwrap_or_else(|| Outcome::of_code(code))
}

fn success(request: &RequestInfo) -> Outcome {
    Outcome::of_code(if request.verb == "create" { 201 } else { 200 })
}

fn describe(verb: &str, target: Target<'_>, subresource: &str) -> RequestInfo {
    let info = target.resource.info;
    RequestInfo {
        verb: verb.to_owned(),
        group: info.group.to_owned(),
        version: info.version.to_owned(),
        resource: info.resource.to_owned(),
        subresource: subresource.to_owned(),
        namespace: cut(target.namespace, NAME_MAX).to_owned(),
        name: cut(target.name, NAME_MAX).to_owned(),
    }
}

/// Does nothing outside a request, and when the log is off.
fn note(add: impl FnOnce(&Entry, &mut Notes)) {
    CURRENT.try_with(|entry| add(entry, &mut entry.notes.lock())).ok();
}

/// The current request acts as `identity`, and is allowed to.
pub fn impersonating(identity: &Arc<Identity>) {
    note(|_, notes| notes.impersonated = Some(identity.clone()));
}

/// The current request asks for permission to do `verb` to `target`. Only the first call counts.
pub fn target(verb: &str, target: Target<'_>, subresource: &str) {
    note(|_, notes| {
        notes.target.get_or_insert_with(|| describe(verb, target, subresource));
    });
}

/// The name of the current request's object, if its URL has none. The first one that is not empty counts.
pub fn name(name: &str) {
    note(|_, notes| {
        if notes.name.is_empty() {
            notes.name.push_str(cut(name, NAME_MAX));
        }
    });
}

/// The namespace of an RPC that is not about a stored kind.
pub fn namespace(namespace: &str) {
    note(|_, notes| cut(namespace, NAME_MAX).clone_into(&mut notes.namespace));
}

/// The current request is a dry run.
pub fn dry_run() {
    note(|_, notes| notes.is_dry_run = true);
}

/// Adds an annotation such as `raftsman.io/join-token-id` to the current request's event. Never pass a secret.
pub fn annotate(key: &'static str, value: &str) {
    note(|_, notes| {
        notes.annotations.insert(key, cut(value, TEXT_MAX).to_owned());
    });
}

/// The authorizer allows the current request. The first reason for a request that `is_complete` counts.
pub fn allowed(is_complete: bool, reason: impl FnOnce() -> String) {
    note(|_, notes| {
        if !matches!(notes.allowed, Some((_, true))) {
            notes.allowed = Some((reason(), is_complete));
        }
    });
}

/// The authorizer denies something that the current request has asked for.
pub fn denied() {
    note(|_, notes| notes.is_denied = true);
}

/// The current request creates the credential with this ID.
pub fn issued(id: &str) {
    annotate("authentication.kubernetes.io/issued-credential-id", id);
}

/// The current request revokes the credentials with these IDs.
pub fn revoked(ids: impl Iterator<Item = String>) {
    annotate("raftsman.io/revoked-credential-ids", &ids.collect::<Vec<_>>().join(","));
}

/// The current request fails with `error`.
pub fn failed(error: &StatusError) {
    note(|_, notes| notes.error = Some(Outcome::of_error(error)));
}

/// Announces one write of a request that has many, so that it is logged even if the request is cancelled.
pub fn pending_item(verb: &str, target: Target<'_>, subresource: &str) {
    note(|_, notes| notes.pending.push(describe(verb, target, subresource)));
}

/// Logs one write of a request that has many, in place of the request.
pub fn batch_item(verb: &str, target: Target<'_>, subresource: &str, error: Option<&StatusError>) {
    note(|entry, notes| entry.log_item(notes, &describe(verb, target, subresource), error));
}

/// The same for the object that has been noted since the previous one, in a request that writes them in turn.
pub fn end_batch_item(was_created: bool, error: Option<&StatusError>) {
    note(|entry, notes| {
        let mut request = notes.target.take().unwrap_or_else(|| (entry.describe)(&entry.method, &entry.uri));
        let name = std::mem::take(&mut notes.name);
        if request.name.is_empty() {
            request.name = name;
        }
        if was_created {
            request.verb = "create".to_owned();
        }
        entry.log_item(notes, &request, error);
        notes.annotations.clear();
    });
}
