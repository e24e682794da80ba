//! What is asked over plain HTTP.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use prometheus_client::encoding::prometheus_text;
use proto::etcdserverpb::{AlarmType, RangeRequest};
use tonic::Status;

use super::frames::is_grpc;
use super::{CLUSTER_VERSION, Context, ETCD_VERSION, status};

type Answer = ([(header::HeaderName, &'static str); 1], String);
/// A query's parameters, in order; one may come several times.
type Parameters = Query<Vec<(String, String)>>;

const PLAIN: [(header::HeaderName, &str); 1] = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];

/// What `/livez` and `/readyz` look at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

const LIVE: [Check; 1] = [Check::SerializableRead];
const READY: [Check; 4] = [Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

/// The HTTP paths.
pub fn http(context: Arc<Context>) -> Router {
    let live = get(|context: State<_>, only: Option<Path<_>>, query: Parameters| checked(&LIVE, context, only, query));
    let ready =
        get(|context: State<_>, only: Option<Path<_>>, query: Parameters| checked(&READY, context, only, query));
    Router::new()
        .route("/health", get(etcd_health))
        .route("/livez", live.clone())
        .route("/livez/{check}", live)
        .route("/readyz", ready.clone())
        .route("/readyz/{check}", ready)
        .route("/version", get(version))
        .route("/metrics", get(metrics))
        .with_state(context)
}

/// What is said where there is nothing: in gRPC to a client that calls, in HTTP to all others.
pub async fn nothing(headers: HeaderMap) -> Response {
    match is_grpc(&headers) {
        true => Status::unimplemented("unknown service").into_http(),
        false => (StatusCode::NOT_FOUND, PLAIN, "404 page not found\n").into_response(),
    }
}

fn json(text: String) -> Answer {
    ([(header::CONTENT_TYPE, "application/json")], text)
}

async fn etcd_health(State(context): State<Arc<Context>>, Query(query): Parameters) -> Response {
    let asked = |name: &str, value: &str| query.iter().any(|(key, given)| key == name && given == value);
    let alarms = context.view.shared().group.read().alarms.clone();
    let alarms =
        alarms.iter().map(|(_, kind)| AlarmType::try_from(*kind).map_or("UNKNOWN", |alarm| alarm.as_str_name()));
    let low_disk = context.quota.is_low().then_some(proto::LOW_DISK_ALARM);
    let alarm = alarms.chain(low_disk).find(|name| !asked("exclude", name));
    let local = asked("serializable", "true");
    let reason = match alarm {
        Some(name) => format!("ALARM {name}"),
        None if !local && context.node.working_leader().is_none() => "RAFT NO LEADER".into(),
        None => match Check::read(&context, local).await {
            Ok(()) => return json(r#"{"health":"true","reason":""}"#.into()).into_response(),
            Err(error) => format!("RANGE ERROR:{error}"),
        },
    };
    let body = serde_json::json!({ "health": "false", "reason": reason });
    unavailable(&body.to_string())
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn read(context: &Context, serializable: bool) -> Result<(), String> {
        if !serializable {
            let passed = tokio::select! {
                biased;
                () = context.node.quorum_lost() => Err(status::no_leader()),
                passed = context.read_barrier() => passed,
            };
            passed.map_err(|status| status.message().to_owned())?;
        }
        let any = RangeRequest { key: [0].to_vec().into(), keys_only: true, limit: 1, ..Default::default() };
        // Beside the refusal of a member that is accused of damage, which has a check of its own.
        let view = context.view.clone();
        let read = threads::blocking(move || view.range(&any)).await;
        read.map_err(|error| error.to_string())?.map(|_| ()).map_err(|error| error.to_string())
    }

    async fn run(self, context: &Context) -> Result<(), String> {
        match self {
            Self::DataCorruption if context.view.shared().group.read().alarmed(AlarmType::Corrupt) => {
                Err("alarm activated: CORRUPT".into())
            }
            Self::NonLearner if context.node.status().learner => Err("not supported for learner".into()),
            Self::DataCorruption | Self::NonLearner => Ok(()),
            Self::SerializableRead => Self::read(context, true).await,
            Self::LinearizableRead => Self::read(context, false).await,
        }
    }
}

/// Runs one of the checks, or all but those that the query excludes.
async fn checked(
    checks: &'static [Check],
    State(context): State<Arc<Context>>,
    only: Option<Path<String>>,
    Query(query): Parameters,
) -> Response {
    let only = only.as_ref().map(|Path(name)| name.as_str());
    if only.is_some_and(|name| checks.iter().all(|check| check.name() != name)) {
        return StatusCode::NOT_FOUND.into_response();
    }
    let excluded = |check: &Check| query.iter().any(|(key, name)| key == "exclude" && name == check.name());
    let (mut said, mut failed) = (String::new(), false);
    for check in checks {
        if only.map_or_else(|| excluded(check), |name| check.name() != name) {
            continue;
        }
        let name = check.name();
        match check.run(&context).await {
            Ok(()) => said += &format!("[+]{name} ok\n"),
            Err(error) => {
                failed = true;
                said += &format!("[-]{name} failed: {error}\n");
            }
        }
    }
    if failed {
        return unavailable(&said);
    }
    let verbose = query.iter().any(|(key, _)| key == "verbose");
    (PLAIN, format!("{}ok\n", if verbose { &said } else { "" })).into_response()
}

/// A failure as Go's HTTP library tells it: in plain text with a line end behind it, whatever it is.
fn unavailable(text: &str) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, PLAIN, format!("{text}\n")).into_response()
}

async fn version() -> Answer {
    json(format!(
        r#"{{"etcdserver":"{ETCD_VERSION}","etcdcluster":"{CLUSTER_VERSION}","storage":"{CLUSTER_VERSION}"}}"#
    ))
}

async fn metrics(State(context): State<Arc<Context>>) -> Response {
    let mut text = String::new();
    // Reading sizes and counts takes locks and asks RocksDB, but for microseconds.
    match prometheus_text::encode(&mut text, &context.registry.lock()) {
        Ok(()) => ([(header::CONTENT_TYPE, prometheus_text::CONTENT_TYPE)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
