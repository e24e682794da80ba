//! The only client of the store: plain etcd v3 over one line per member.
//!
//! ```text
//!  read, grant, keep alive   sent to another member when one does not answer, until patience ends
//!  write                     the same as long as it is certain that it was not taken (no connection, no leader);
//!                            once it may have been taken it is never repeated: only the caller can tell what that would do
//! ```
//!
//! Calls say that they need a leader, so that a member that is cut off from its quorum refuses them at once.

pub mod clock;
pub mod discovery;
mod endpoints;
pub mod health;
pub mod members;
pub mod membership;
pub mod quorum;
pub(crate) mod volume;

use std::error::Error as _;
use std::future::Future;
use std::time::Duration;

use api::clock::Clock;
use api::status::StatusError;
use bytes::Bytes;
use chrono::{DateTime, Utc};
use endpoints::Endpoints;
pub use endpoints::StoreServer;
pub use endpoints::{ConnectError, StoreEndpoint};
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use prost::Message;
use proto::BytesCodec;
use proto::etcd;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::watch_client::WatchClient;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status};
use transport::Line;

use crate::metrics::Store;

/// How long a write may take; it lies above the store's own limit, whose answer tells more.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one member may take for a read.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a call is repeated over all members; a change of leader fits in.
const PATIENCE: Duration = Duration::from_secs(15);
/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The client. Shared by everything in the API server.
pub struct Storage {
    endpoints: Endpoints,
    /// Goes by what most members say, once that is known.
    pub clock: Clock,
    clock_is_known: watch::Sender<bool>,
    pub quorum: quorum::Quorum,
    /// What was written since the last compaction.
    pub(crate) written: volume::VolumeCounter,
    /// Signals that a call has failed because of its member.
    failed: Notify,
    metrics: Store,
}

/// Whether a failed call may be sent again.
#[derive(Clone, Copy)]
enum Repeat {
    /// It does no harm.
    Always,
    /// When it was certainly not taken.
    NotTaken,
}

impl Storage {
    /// Prepares a line to each endpoint; connecting happens at first use.
    ///
    /// # Errors
    /// [`ConnectError`], which names the flag and what to do.
    pub fn connect(config: &StoreEndpoint, metrics: Store) -> Result<Self, ConnectError> {
        Ok(Storage {
            endpoints: Endpoints::new(config)?,
            clock: Clock::default(),
            clock_is_known: watch::Sender::new(false),
            quorum: quorum::Quorum::default(),
            written: volume::VolumeCounter::default(),
            failed: Notify::new(),
            metrics,
        })
    }

    /// The time, if most members have told it.
    pub fn told_time(&self) -> Option<DateTime<Utc>> {
        self.clock_is_known.borrow().then(|| self.clock.now())
    }

    /// The member that is in use.
    pub fn server(&self) -> StoreServer {
        self.endpoints.current()
    }

    /// `failed` does not serve; calls go to another member as soon as one proves to work.
    pub fn move_on(&self, failed: &StoreServer) {
        self.endpoints.move_on(failed);
        self.failed.notify_one();
    }

    /// A linearizable read unless the request says otherwise.
    pub fn range(&self, request: pb::RangeRequest) -> BoxFuture<'_, Result<pb::RangeResponse, Status>> {
        Box::pin(async move {
            let call = |line| {
                let request = needing_leader(request.clone());
                async move { kv(line).range(request).await }
            };
            self.send("range", READ_TIMEOUT, Repeat::Always, call).await
        })
    }

    /// One atomic write: an encoded [`pb::TxnRequest`]. An `essential` one is applied even while an alarm is raised.
    pub fn txn(&self, request: Bytes, essential: bool) -> BoxFuture<'_, Result<pb::TxnResponse, Status>> {
        Box::pin(async move {
            let call = |line| {
                let request = write_request(request.clone(), essential);
                txn_on(line, request)
            };
            let answer = self.send("txn", WRITE_TIMEOUT, Repeat::NotTaken, call).await?;
            pb::TxnResponse::decode(answer)
                .map_err(|error| Status::unknown(format!("cannot decode the store's response: {error}")))
        })
    }

    /// Forgets history before `revision`.
    pub fn compact(&self, revision: i64) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            let request = pb::CompactionRequest { revision, physical: false };
            let call = |line| async move { kv(line).compact(needing_leader(request)).await };
            self.send("compact", WRITE_TIMEOUT, Repeat::NotTaken, call).await.map(|_| ())
        })
    }

    /// A new store lease of `ttl` seconds. One that was granted unheard ends by itself.
    pub fn grant(&self, ttl: i64, essential: bool) -> BoxFuture<'_, Result<i64, Status>> {
        Box::pin(async move {
            let request = pb::LeaseGrantRequest { ttl, id: 0 };
            let call =
                |line| async move { LeaseClient::new(line).lease_grant(write_request(request, essential)).await };
            self.send("lease_grant", WRITE_TIMEOUT, Repeat::Always, call).await.map(|answer| answer.id)
        })
    }

    /// Ends a store lease and what hangs on it. An unknown one is no error: it has ended.
    pub fn revoke(&self, id: i64) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            let request = pb::LeaseRevokeRequest { id };
            let call = |line| async move { LeaseClient::new(line).lease_revoke(needing_leader(request)).await };
            match self.send("lease_revoke", WRITE_TIMEOUT, Repeat::Always, call).await {
                Err(status) if status.code() == Code::NotFound => Ok(()),
                other => other.map(|_| ()),
            }
        })
    }

    /// The keys that are attached to a store lease; none if it has ended.
    pub fn leased_keys(&self, id: i64) -> BoxFuture<'_, Result<Vec<Bytes>, Status>> {
        Box::pin(async move {
            let request = pb::LeaseTimeToLiveRequest { id, keys: true };
            let call = |line| async move {
                let mut client = LeaseClient::new(line).max_decoding_message_size(usize::MAX);
                client.lease_time_to_live(needing_leader(request)).await
            };
            self.send("lease_time_to_live", READ_TIMEOUT, Repeat::Always, call).await.map(|response| response.keys)
        })
    }

    /// Renews a store lease; answers the seconds that it lasts, 0 when it is gone.
    pub(crate) fn keep_alive(&self, id: i64) -> BoxFuture<'_, Result<i64, Status>> {
        Box::pin(async move {
            let call = |line| async move {
                let requests = needing_leader(tokio_stream::iter([pb::LeaseKeepAliveRequest { id }]));
                let mut answers = LeaseClient::new(line).lease_keep_alive(requests).await?.into_inner();
                Ok(Response::new(answers.message().await?.map_or(0, |answer| answer.ttl)))
            };
            self.send("lease_keep_alive", READ_TIMEOUT, Repeat::Always, call).await
        })
    }

    /// Sends a call until a member answers it, or it may not be sent again, or patience ends.
    async fn send<T, F>(
        &self,
        operation: &'static str,
        limit: Duration,
        repeat: Repeat,
        call: impl Fn(Line) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let server = self.endpoints.current();
            let begun = Instant::now();
            let answer = in_time(limit, call(server.line.clone())).await;
            self.metrics.called(operation, begun.elapsed(), answer.is_ok());
            let failed = match answer {
                Err(status) if is_away(&status) => status,
                other => return other,
            };
            self.move_on(&server);
            let again = match repeat {
                Repeat::Always => true,
                Repeat::NotTaken => is_not_taken(&failed),
            };
            if !again || Instant::now() >= deadline {
                return Err(failed);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// A client for the long-lived watch on one member.
pub fn watcher(server: &StoreServer) -> WatchClient<Line> {
    WatchClient::new(server.line.clone()).max_decoding_message_size(usize::MAX)
}

fn kv(line: Line) -> KvClient<Line> {
    KvClient::new(line).max_decoding_message_size(usize::MAX)
}

/// Sends an encoded [`pb::TxnRequest`], and answers an encoded [`pb::TxnResponse`].
async fn txn_on(line: Line, request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
    let mut grpc = tonic::client::Grpc::new(line).max_decoding_message_size(usize::MAX);
    grpc.ready().await.map_err(Status::from_error)?;
    grpc.unary(request, PathAndQuery::from_static("/etcdserverpb.KV/Txn"), BytesCodec).await
}

/// The request with etcd's mark that a member without a leader shall refuse it.
pub(crate) fn needing_leader<T>(request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    request
}

fn write_request<T>(request: T, essential: bool) -> Request<T> {
    let mut request = needing_leader(request);
    if essential {
        request.metadata_mut().insert(proto::ESSENTIAL_HEADER, MetadataValue::from_static("true"));
    }
    request
}

/// Whether the store rejected a write because an alarm is raised.
pub fn is_alarm(status: &Status) -> bool {
    matches!(etcd::Error::of(status), Some(etcd::Error::NoSpace | etcd::Error::Corrupt))
}

/// A call with a limit; etcd's own words where it passes.
pub async fn in_time<T>(limit: Duration, call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    match tokio::time::timeout(limit, call).await {
        Ok(result) => result.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("etcdserver: request timed out")),
    }
}

/// Whether this member, not the request, is at fault.
fn is_away(status: &Status) -> bool {
    match status.code() {
        Code::Unavailable | Code::DeadlineExceeded | Code::Unknown | Code::Cancelled => true,
        // A connection that broke during the call; a fault that a member tells of itself has no source.
        Code::Internal => status.source().is_some(),
        _ => etcd::Error::of(status) == Some(etcd::Error::Learner),
    }
}

/// Whether a member has refused a call, or ended a stream, for lack of a leader.
pub(crate) fn is_no_leader(status: &Status) -> bool {
    etcd::Error::of(status) == Some(etcd::Error::NoLeader)
}

/// Whether it is certain that the store has not taken the request: it never left, or nobody was there to propose it.
fn is_not_taken(status: &Status) -> bool {
    matches!(etcd::Error::of(status), Some(etcd::Error::NoLeader | etcd::Error::Learner))
        || connection_error::find::<tonic::ConnectError>(status).is_some()
}

/// What the user hears of a failed call to the store. 503 and 504 also mean that a write may have been taken; any other code is
/// a refusal, so nothing that a broken connection can end in may become one.
pub fn unavailable(status: &Status) -> StatusError {
    match (status.code(), etcd::Error::of(status)) {
        (Code::DeadlineExceeded, _) => api::status::timeout(status.message(), 1),
        (Code::Unavailable | Code::Cancelled | Code::Unknown | Code::Internal, _) | (_, Some(etcd::Error::Learner)) => {
            api::status::service_unavailable(status.message())
        }
        (_, Some(etcd::Error::NoSpace)) => {
            let advice = "delete objects, free disk space on the servers, or raise --quota-backend-bytes";
            api::status::too_many_requests(format!("{}; {advice}", status.message()), 1)
        }
        (Code::ResourceExhausted, _) => api::status::too_many_requests(status.message(), 1),
        (_, Some(etcd::Error::RequestTooLarge)) => api::status::request_entity_too_large(status.message()),
        _ => api::status::internal_error(status.message()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_may_have_been_taken_is_never_told_as_refused() {
        // What tonic makes of a reset connection, and of a reset stream.
        for code in [Code::Unknown, Code::Internal, Code::Unavailable, Code::Cancelled] {
            assert_eq!(unavailable(&Status::new(code, "h2 protocol error")).status().code, 503, "{code:?}");
        }
        assert_eq!(unavailable(&Status::deadline_exceeded("late")).status().code, 504);
        let mut reset = Status::internal("h2 protocol error");
        reset.set_source(std::sync::Arc::new(std::io::Error::from(std::io::ErrorKind::ConnectionReset)));
        assert!(is_away(&reset) && !is_not_taken(&reset));
        assert!(!is_away(&Status::internal("etcdserver: panic")), "another member would say the same");
        assert_eq!(unavailable(&Status::data_loss("etcdserver: corrupt cluster")).status().code, 500);
    }

    #[test]
    fn a_learner_is_left_for_another_member() {
        let learner = Status::failed_precondition("etcdserver: rpc not supported for learner");
        assert!(is_away(&learner) && is_not_taken(&learner));
        assert_eq!(unavailable(&learner).status().code, 503);
        assert!(!is_away(&Status::failed_precondition("etcdserver: no space")));
    }

    #[tokio::test]
    async fn only_what_was_certainly_not_taken_may_be_repeated() {
        let nobody = Endpoints::new(&StoreEndpoint {
            // Port 1 is nobody's: the connection is refused.
            endpoints: vec!["http://127.0.0.1:1".into()],
            ..StoreEndpoint::default()
        });
        let server = nobody.unwrap().current();
        let refused = txn_on(server.line, Request::new(Bytes::new())).await.unwrap_err();
        assert!(is_away(&refused) && is_not_taken(&refused), "{refused:?}");
        assert!(is_not_taken(&Status::unavailable("etcdserver: no leader")));
        for unknown in ["etcdserver: leader changed", "etcdserver: request timed out", "broken pipe"] {
            assert!(!is_not_taken(&Status::unavailable(unknown)), "{unknown}");
        }
    }
}
