//! Requests with `hasleader: true`, which end when this member loses the quorum, so that the client can try another.

use axum::extract::Request;
use axum::http::HeaderMap;
use axum::middleware::Next;
use axum::response::Response;
use futures::{Stream, StreamExt};
use tonic::Status;

use super::{Context, status};
use crate::raft::Unanswered;

const WATCH: &str = "/etcdserverpb.Watch/Watch";
/// Calls that have had no effect for as long as they have no response.
const READS: [&str; 12] = [
    WATCH,
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Lease/LeaseKeepAlive",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Snapshot",
    "/v3electionpb.Election/Leader",
    "/v3electionpb.Election/Observe",
];

/// Whether the client requires a member that has a leader.
pub fn is_set(headers: &HeaderMap) -> bool {
    headers.get("hasleader").is_some_and(|value| value == "true")
}

/// Serves a request that requires a leader, up to the headers of its response.
pub async fn serve(context: &Context, request: Request, next: Next) -> Response {
    let (node, path) = (&context.node, request.uri().path());
    // A watch outlasts an election, so it may also start during one.
    if node.quorum_loss().is_some() || (path != WATCH && node.working_leader().is_none()) {
        return status::no_leader().into_http();
    }
    // Clients repeat a request after "no leader", so a write that may still be applied must not end with it.
    let error = if READS.contains(&path) { Unanswered::NoLeader } else { Unanswered::TimedOut };
    tokio::select! {
        biased;
        response = next.run(request) => response,
        () = node.quorum_lost() => status::unanswered(error).into_http(),
    }
}

/// Returns "no leader" when the quorum is lost, and never if the request does not require a leader.
pub fn lost(context: &Context, headers: &HeaderMap) -> impl Future<Output = Status> + Send + use<> {
    let lost = is_set(headers).then(|| context.node.quorum_lost());
    async move {
        match lost {
            Some(lost) => lost.await,
            None => std::future::pending().await,
        }
        status::no_leader()
    }
}

/// The result of `read`, unless `end` returns an error first.
pub async fn unless<T>(
    read: impl Future<Output = Result<T, Status>>,
    end: impl Future<Output = Status>,
) -> Result<T, Status> {
    tokio::select! {
        biased;
        result = read => result,
        status = end => Err(status),
    }
}

/// The stream until it ends, or up to the error that `end` returns.
pub fn until<T: Send>(
    stream: impl Stream<Item = Result<T, Status>> + Send,
    end: impl Future<Output = Status> + Send,
) -> impl Stream<Item = Result<T, Status>> + Send {
    let both = (Box::pin(stream), Some(Box::pin(end)));
    futures::stream::unfold(both, |(mut stream, end)| async {
        let mut end = end?;
        tokio::select! {
            biased;
            item = stream.next() => Some((item?, (stream, Some(end)))),
            status = &mut end => Some((Err(status), (stream, None))),
        }
    })
}
