//! Calls that this member can't serve now: most of them while it is a learner, and those that want a leader while there is
//! none. etcd's clients know both refusals and go to another member.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use proto::etcd;
use tonic::Status;

use super::{Context, require_leader};

/// Calls that a learner takes. The range service itself asks for a serializable one.
const SERVED: [&str; 3] =
    ["/etcdserverpb.Maintenance/Status", "/etcdserverpb.Maintenance/Snapshot", "/etcdserverpb.KV/Range"];
/// Services of etcd; others (health, reflection) are nobody's data.
const GUARDED: [&str; 3] = ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."];

/// The layer over the services' routes.
pub async fn gate(State(context): State<Arc<Context>>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    if is_guarded(path) && context.node.is_learner() {
        return learner().into_http();
    }
    if require_leader::is_set(request.headers()) {
        return require_leader::serve(&context, request, next).await;
    }
    next.run(request).await
}

fn is_guarded(path: &str) -> bool {
    GUARDED.iter().any(|service| path.starts_with(service)) && !SERVED.contains(&path)
}

/// The refusal of a learner.
pub fn learner() -> Status {
    Status::failed_precondition(etcd::LEARNER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_serves_what_etcds_does() {
        for served in ["/etcdserverpb.KV/Range", "/etcdserverpb.Maintenance/Status", "/grpc.health.v1.Health/Check"] {
            assert!(!is_guarded(served), "{served}");
        }
        for refused in ["/etcdserverpb.KV/Put", "/etcdserverpb.Watch/Watch", "/v3lockpb.Lock/Lock"] {
            assert!(is_guarded(refused), "{refused}");
        }
    }
}
