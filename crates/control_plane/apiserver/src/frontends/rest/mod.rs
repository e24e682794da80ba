//! The REST face: Kubernetes' HTTP API on top of the registry.
//!
//! ```text
//!  request -> path::parse -> Route -> door::enter     who may not do this at all is sent away here
//!     discovery, openapi, health, version        documents made here
//!     Resource(path) -> registry.resource(..)    unknown: NotFound, or a page that is not found
//!        GET       read::{get, list}  watch::serve   pods/log   session::{exec, attach, forward}
//!                  usage::serve       unsupported::serve, for Deployments and the like
//!                  workloads::serve   visibility::serve, computed from queued Jobs
//!        POST      write::create      subresource::{bind, evict, token}, review, runs
//!        PUT       write::update      PATCH  write::patch -> patch::{json, merge, strategic}, apply
//!        DELETE    delete::{one, collection}
//!     -> answer::{object, list, error}           JSON, YAML, protobuf, Table, PartialObjectMetadata
//! ```
//!
//! What is allowed, defaulted, validated and stored is the registry's; this face
//! only translates. Every failure is a `Status`, except for paths that do not exist.

mod answer;
mod apply;
mod body;
mod delete;
mod discovery;
mod document;
mod envelope;
mod health;
mod log;
mod negotiate;
mod openapi;
mod patch;
mod path;
mod query;
mod read;
mod review;
mod runs;
mod session;
mod subresource;
mod table;
mod unsupported;
mod usage;
mod visibility;
mod watch;
mod workloads;
mod write;
mod yaml;

use std::sync::Arc;

use answer::Wanted;
use api::browser;
use api::kind::KindInfo;
use api::selector::FieldSelector;
use api::status::{self, StatusError};
use apiserver_core::auth::request_info::RequestInfo;
use apiserver_core::auth::{Attributes, Authenticator, Deed, OWN_GROUP, Permit, door};
use apiserver_core::metrics::{self, Requests, SharedRegistry};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Part, Target};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
pub(crate) use body::read_up_to as read_body;
use http::{Extensions, HeaderMap, Method, Request, header};
use path::{ResourcePath, Route};
use query::Query;
pub(crate) use runs::{BODY_MAX as CHANGES_BODY_MAX, Changes};
use tokio::sync::Semaphore;
pub(crate) use yaml::from_json as yaml_of;

use crate::frontends::backends::Backends;
use crate::frontends::rest_status::error_response;
use crate::registry::served::Served;
use crate::registry::{FieldValidation, Registry, WriteOptions};

/// What every handler sees.
struct Face {
    registry: Arc<Registry>,
    authenticator: Arc<Authenticator>,
    /// `gitVersion` of `/version`.
    version: String,
    requests: Requests,
    metrics: SharedRegistry,
    openapi: document::Documents,
    /// Places for sessions, see `session/`.
    sessions: Arc<Semaphore>,
    /// The same for watches and logs over a WebSocket.
    relays: Arc<Semaphore>,
}

/// The REST frontend. Requests carry `Arc<Identity>` in their extensions;
/// one without is anonymous. What was answered is counted in `requests`; `/metrics` shows all of `metrics`.
pub(crate) fn router(backends: &Backends, requests: Requests, metrics: SharedRegistry) -> Router {
    let openapi = document::Documents::default();
    let sessions = Arc::new(Semaphore::new(session::SESSIONS_MAX));
    let relays = Arc::new(Semaphore::new(session::RELAYS_MAX));
    let face = Arc::new(Face {
        registry: backends.registry.clone(),
        authenticator: backends.authenticator.clone(),
        version: backends.version.clone(),
        requests,
        metrics,
        openapi,
        sessions,
        relays,
    });
    Router::new().fallback(handle).with_state(face)
}

/// A request that was let in, taken apart.
struct Call {
    face: Arc<Face>,
    ctx: RequestContext,
    method: Method,
    /// Kubernetes' word for what it wants to do.
    verb: &'static str,
    /// The name that a list or watch selects with `metadata.name`; empty otherwise.
    selected: String,
    headers: HeaderMap,
    query: Query,
    /// What the listener knows of the connection.
    extensions: Extensions,
    body: Body,
}

impl Call {
    fn registry(&self) -> &Registry {
        &self.face.registry
    }

    /// Leave to do to `target` what this request wants to do.
    fn permit<'a>(&self, target: Target<'a>, subresource: &'a str) -> Result<Permit<'a>, StatusError> {
        self.registry().permit(&self.ctx, self.verb, target, subresource)
    }

    /// The same for a request in `group`, which may be another than the one that the object is stored in.
    fn permit_in<'a>(&self, group: &'a str, target: Target<'a>) -> Result<Permit<'a>, StatusError> {
        self.registry().authorizer.permit_in(&self.ctx.identity, group, self.verb, target, "")
    }

    fn header(&self, name: header::HeaderName) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Whether the client requests an upgrade to a WebSocket.
    fn is_websocket(&self) -> bool {
        self.header(header::UPGRADE).eq_ignore_ascii_case("websocket")
            && self.header(header::CONNECTION).to_ascii_lowercase().contains("upgrade")
    }

    fn accept(&self) -> &str {
        self.header(header::ACCEPT)
    }

    /// How to write. Who does not say his name goes by that of his program.
    fn write_options(&self, kind: &str) -> Result<(WriteOptions, FieldValidation), StatusError> {
        let (mut options, validation) = query::write_options(&self.query, kind)?;
        if options.field_manager.is_empty() {
            options.field_manager = query::program(self.header(header::USER_AGENT));
        }
        Ok((options, validation))
    }

    /// The form of the answer, or 406.
    fn wanted(&self) -> Result<Wanted, StatusError> {
        let form = negotiate::form(self.accept()).ok_or_else(|| {
            let supported: Vec<&str> = negotiate::MEDIA_TYPES.split(", ").collect();
            status::not_acceptable(&supported)
        })?;
        let include = self.query.get("includeObject");
        let include = table::Include::parse(include).ok_or_else(|| {
            let field = api::field::Path::new("includeObject");
            let error = api::field::Error::not_supported(&field, include, &["Metadata", "None", "Object"]);
            status::invalid_kind("meta.k8s.io", "TableOptions", "", &[error])
        })?;
        let gzip = self.header(header::ACCEPT_ENCODING).contains("gzip");
        Ok(Wanted { form, include, gzip, now: self.ctx.now })
    }
}

async fn handle(State(face): State<Arc<Face>>, request: Request<Body>) -> Response {
    let (mut parts, body) = request.into_parts();
    // HEAD is GET without its body, which the server leaves out.
    if parts.method == Method::HEAD {
        parts.method = Method::GET;
    }
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    let path = parts.uri.path().to_owned();
    let route = path::parse(&path);
    let verb = verb(&route, &parts.method, &query);
    let selected = selected(verb, &query);
    let counted = counted(&face.registry, &route, verb);
    let (begun, under_way) = (std::time::Instant::now(), face.requests.begin(counted.verb));
    let response = match door::enter(
        &face.registry.authorizer,
        face.registry.now(),
        &parts,
        &asked(&route, verb, &path, &selected),
    ) {
        Err(error) => {
            body::discard(body).await;
            Err(error)
        }
        Ok(ctx) => {
            let (method, headers, extensions) = (parts.method.clone(), parts.headers, parts.extensions);
            let call = Call { face: face.clone(), ctx, method, verb, selected, headers, query, extensions, body };
            match route {
                Route::Resource(path) => serve(call, path).await,
                Route::Health if call.method == Method::GET => {
                    Ok(health::serve(&face.registry, &call.query, &path).await)
                }
                route => document::serve(&call, &route),
            }
        }
    };
    let response = response.unwrap_or_else(|error| error_response(&error));
    drop(under_way);
    face.requests.answered(counted, response.status(), begun.elapsed());
    tracing::debug!(method = %parts.method, uri = %parts.uri, code = response.status().as_u16(), "request");
    response
}

/// What the request wants to do, in Kubernetes' words; for what is no resource it is the method.
fn verb(route: &Route, method: &Method, query: &Query) -> &'static str {
    let collection = matches!(route, Route::Resource(path) if path.name.is_empty());
    match *method {
        // Who runs a command does more than read, though a WebSocket begins with GET.
        Method::GET if is_session(route) => "create",
        Method::GET if collection && query.flag("watch") => "watch",
        Method::GET if collection => "list",
        Method::GET => "get",
        Method::POST if matches!(route, Route::Resource(_)) => "create",
        Method::POST => "post",
        Method::PUT if matches!(route, Route::Resource(_)) => "update",
        Method::PUT => "put",
        Method::PATCH => "patch",
        Method::DELETE if collection => "deletecollection",
        Method::DELETE => "delete",
        _ => "other",
    }
}

fn is_session(route: &Route) -> bool {
    matches!(route, Route::Resource(path) if path.resource == "pods" && session::SUBRESOURCES.contains(&path.subresource.as_str()))
}

/// The only name that a list or watch can return; empty if there is none.
fn selected(verb: &str, query: &Query) -> String {
    let fields = FieldSelector::parse(query.get("fieldSelector")).ok().filter(|_| matches!(verb, "list" | "watch"));
    fields.as_ref().and_then(FieldSelector::single_name).unwrap_or_default().to_owned()
}

/// What the authorizer is asked before the body is read.
fn asked<'a>(route: &'a Route, verb: &'a str, path: &'a str, selected: &'a str) -> Attributes<'a> {
    let Route::Resource(at) = route else { return Attributes::Path { verb, path } };
    Attributes::Resource(
        runs::authorized_as(Deed {
            verb,
            group: &at.group,
            resource: &at.resource,
            subresource: &at.subresource,
            namespace: Some(&at.namespace),
            name: Some(if at.name.is_empty() { selected } else { &at.name }),
        })
        .scoped(),
    )
}

/// The request in Kubernetes' terms, as far as its method and URL tell.
pub(crate) fn describe(method: &Method, uri: &http::Uri) -> RequestInfo {
    let method = if method == Method::HEAD { &Method::GET } else { method };
    if let Some(request) = describe_console(method, uri.path()) {
        return request;
    }
    let route = path::parse(uri.path());
    let verb = verb(&route, method, &Query::parse(uri.query().unwrap_or_default())).to_owned();
    let Route::Resource(ResourcePath { group, version, namespace, resource, name, subresource }) = route else {
        return RequestInfo { verb, ..RequestInfo::default() };
    };
    RequestInfo { verb, group, version, resource, subresource, namespace, name }
}

/// What the console's endpoints count as for fairness and audit. Their handlers authorize the objects that they touch.
fn describe_console(method: &Method, path: &str) -> Option<RequestInfo> {
    let own = |verb, resource| Attributes::Resource(Deed::cluster_wide(verb, OWN_GROUP, resource));
    Some(RequestInfo::from(&match (method.as_str(), path) {
        ("POST", browser::CODE_PATH) => own("create", "consolecodes"),
        ("POST", browser::SESSION_PATH) => own("create", "consolesessions"),
        ("PUT", browser::SESSION_PATH) => own("update", "consolesessions"),
        ("DELETE", browser::SESSION_PATH) => own("delete", "consolesessions"),
        ("GET", "/ui/api/download") => {
            Attributes::Resource(Deed { verb: "get", resource: "pods", subresource: "log", ..Deed::default() })
        }
        ("GET", "/ui/api/result" | "/ui/api/parameters" | "/ui/api/files" | "/ui/api/preview") => {
            own("get", api::files::RESOURCE)
        }
        ("GET", _) if path == "/ui/api/logs" || path.starts_with("/ui/rows/") => {
            Attributes::Path { verb: "watch", path }
        }
        ("POST", _) if path.starts_with("/ui/api/") => own("create", "consoleactions"),
        _ => return None,
    }))
}

/// What a request counts as. Only names of ours become series, never what a caller invents.
fn counted(registry: &Registry, route: &Route, verb: &str) -> metrics::Call {
    let verb = match verb {
        _ if is_session(route) => "CONNECT",
        "list" => "LIST",
        "watch" => "WATCH",
        "get" => "GET",
        "create" | "post" => "POST",
        "update" | "put" => "PUT",
        "patch" => "PATCH",
        "delete" | "deletecollection" => "DELETE",
        _ => "OTHER",
    };
    let Route::Resource(path) = route else { return metrics::Call { verb, ..Default::default() } };
    let served = Served::find(registry, &path.group, &path.version, &path.resource);
    let is_workload =
        |info: &&KindInfo| workloads::is_served(&path.group, &path.resource) && info.version == path.version;
    let info = served.map(|served| served.info).or_else(|| api::workload::VERSIONS.into_iter().find(is_workload));
    let Some(info) = info else { return metrics::Call { verb, ..Default::default() } };
    let mut subresources = info.subresources.iter().map(|known| known.name).chain(info.status.then_some("status"));
    metrics::Call {
        verb,
        group: info.group,
        version: info.version,
        resource: info.resource,
        subresource: subresources.find(|name| *name == path.subresource).unwrap_or_default(),
    }
}

/// A request for a resource, a subresource or a review.
async fn serve(call: Call, path: ResourcePath) -> Result<Response, StatusError> {
    if let Some(review) = review::Review::find(&path) {
        return match call.method {
            Method::POST => review.serve(call, &path.namespace).await,
            _ => Err(status::method_not_allowed()),
        };
    }
    if path.group == usage::GROUP {
        return usage::serve(call, &path).await;
    }
    if path.group == visibility::GROUP {
        return visibility::serve(call, path).await;
    }
    if workloads::is_served(&path.group, &path.resource) {
        return workloads::serve(call, &path).await;
    }
    if let Some(kind) = api::unsupported_kinds::find(&path.group, &path.version, &path.resource) {
        return unsupported::serve(call, kind, &path).await;
    }
    let registry = call.face.registry.clone();
    if (path.group.as_str(), path.version.as_str(), path.resource.as_str()) == ("", "v1", "bindings")
        && path.name.is_empty()
    {
        return match call.method {
            Method::POST => subresource::bind(call, &path).await,
            _ => Err(status::method_not_allowed()),
        };
    }
    let Some(served) = Served::find(&registry, &path.group, &path.version, &path.resource) else {
        // A group that is not served at all is no resource's path.
        let known = call.registry().resources().iter().any(|resource| resource.info.group == path.group);
        let known = known || api::kind::EVENT_V1.group == path.group;
        return if known { Err(status::no_such_resource()) } else { Ok(answer::page_not_found()) };
    };
    let misplaced = served.info.namespaced == path.namespace.is_empty();
    if misplaced && (!served.info.namespaced || !path.name.is_empty()) {
        return Err(status::no_such_resource());
    }
    let target = Target { resource: served.resource, namespace: &path.namespace, name: &path.name };
    match (path.name.is_empty(), path.subresource.as_str()) {
        (true, _) => collection(call, served, target).await,
        (false, "") => object(call, served, target, Part::Main).await,
        (false, "status") if served.info.status => object(call, served, target, Part::Status).await,
        (false, "ephemeralcontainers") if served.info.kind == "Pod" => {
            object(call, served, target, Part::EphemeralContainers).await
        }
        (false, subresource) => subresource::serve(call, served, target, subresource).await,
    }
}

async fn collection(call: Call, served: Served, target: Target<'_>) -> Result<Response, StatusError> {
    let all_namespaces = served.info.namespaced && target.namespace.is_empty();
    let name = call.selected.clone();
    let permit = call.permit_in(served.info.group, Target { name: &name, ..target })?;
    match call.method {
        Method::GET if call.verb == "watch" => watch::serve(call, served, permit).await,
        Method::GET => read::list(call, served, permit).await,
        _ if all_namespaces => Err(status::method_not_allowed()),
        Method::POST => write::create(call, served, permit).await,
        Method::DELETE => delete::collection(call, served, permit).await,
        _ => Err(status::method_not_allowed()),
    }
}

async fn object(call: Call, served: Served, target: Target<'_>, part: Part) -> Result<Response, StatusError> {
    let permit = match part {
        Part::Main => call.permit_in(served.info.group, target)?,
        _ => call.permit(target, part.subresource())?,
    };
    match call.method {
        Method::GET => read::get(call, served, permit).await,
        Method::PUT => write::update(call, served, permit, part).await,
        Method::PATCH => write::patch(call, served, permit, part).await,
        Method::DELETE if part == Part::Main => delete::one(call, served, permit).await,
        _ => Err(status::method_not_allowed()),
    }
}
