//! The way to one member, as openraft calls it.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkV2};
use proto::raftsman_store_v1 as pb;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

use super::{Identity, Lane, MESSAGE_BYTES_MAX, transfer, wire};
use crate::failpoint::delaypoint;
use crate::raft::state::SnapshotFolder;
use crate::raft::types::TypeConfig;
use crate::timing::Timing;

/// How long a member may take to take a stream.
const OPEN_MAX: Duration = Duration::from_secs(2);
/// How long requests of a stream may stay without any answer: longer than a slow disk's fsync, since what is sent
/// again makes a slow disk slower. A member that is gone is noticed earlier, by its connection's pings.
const STALL_MAX: Duration = Duration::from_secs(5);
/// The timeout of a heartbeat, in multiples of openraft's `soft_ttl`. One is three quarters of the heartbeat interval,
/// which is less than the round trip that we allow. Four are still less than the shortest election timeout.
const HEARTBEAT_TTLS: u32 = 4;
/// For a member that cannot be reached. It is short, so that a restarted member is found quickly.
const RETRY: pacing::Backoff = pacing::Backoff::new(Duration::from_millis(50), Duration::from_millis(400));

/// The way to one member.
pub struct PeerClient {
    identity: Arc<Identity>,
    target: u64,
    name: String,
    calls: pb::peer_client::PeerClient<Channel>,
    timing: Timing,
    lane: Lane,
}

type Response<T> = Result<tonic::Response<T>, Status>;
type AppendResult = Result<openraft::raft::AppendResult<TypeConfig>, RPCError<TypeConfig>>;
/// The number of a stream's requests that have no response yet.
type Inflight = Arc<AtomicUsize>;

impl PeerClient {
    /// The way to `target` over `channel`.
    pub fn new(
        identity: Arc<Identity>,
        target: u64,
        name: String,
        channel: Channel,
        timing: Timing,
        lane: Lane,
    ) -> Self {
        let calls = pb::peer_client::PeerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        Self { identity, target, name, calls, timing, lane }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.identity.address(self.target, request.metadata_mut());
        request
    }

    /// A call's answer in `limit`, else what openraft is to make of its absence.
    async fn answer<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Response<T>>,
    ) -> Result<T, RPCError<TypeConfig>> {
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(failure(&self.name, &status)),
            Err(_) => Err(failure(&self.name, &Status::deadline_exceeded("request timed out"))),
        }
    }

    fn read<T>(&self, read: Result<T, Status>) -> Result<T, RPCError<TypeConfig>> {
        read.map_err(|status| failure(&self.name, &status))
    }

    /// Opens a stream of entries.
    async fn open<S>(&self, input: S) -> Result<(Streaming<pb::AppendResponse>, Inflight), RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static,
    {
        let waiting = Inflight::default();
        let sent = waiting.clone();
        let input = input.inspect(move |_| {
            sent.fetch_add(1, Ordering::Relaxed);
        });
        let requests = input.then(|request| async move {
            delaypoint!("send-append");
            wire::append_request(&request)
        });
        let mut calls = self.calls.clone();
        let request = self.request(requests);
        let responses = self.answer(self.timing.scale(OPEN_MAX), calls.append(request)).await?;
        Ok((responses, waiting))
    }
}

/// What openraft is told of a failed call: to pause a little where another try would meet the same.
fn failure(name: &str, status: &Status) -> RPCError<TypeConfig> {
    let text = format!("member {name}: {}", status.message());
    match status.code() {
        Code::DeadlineExceeded | Code::Cancelled => NetworkError::from_string(text).into(),
        _ => Unreachable::from_string(text).into(),
    }
}

/// The answers of a stream, up to its first failure.
fn answers(
    name: String,
    responses: Streaming<pb::AppendResponse>,
    waiting: Inflight,
) -> BoxStream<'static, AppendResult> {
    Box::pin(futures::stream::unfold(Some((name, responses, waiting)), |state| async move {
        let (name, mut responses, waiting) = state?;
        let response = next_answer(&mut responses, &waiting).await.transpose()?;
        waiting.fetch_sub(1, Ordering::Relaxed);
        match response.and_then(|response| wire::read_append_response(&response)) {
            Ok(Ok(matching)) => Some((Ok(Ok(matching)), Some((name, responses, waiting)))),
            last => Some((last.map_err(|status| failure(&name, &status)), None)),
        }
    }))
}

/// The next answer. Fails if requests waited a whole period without one.
async fn next_answer(
    responses: &mut Streaming<pb::AppendResponse>,
    waiting: &Inflight,
) -> Result<Option<pb::AppendResponse>, Status> {
    let mut stalled = false;
    loop {
        match tokio::time::timeout(STALL_MAX, responses.message()).await {
            Ok(answer) => return answer,
            Err(_) if waiting.load(Ordering::Relaxed) == 0 => stalled = false,
            Err(_) if stalled => {
                return Err(Status::deadline_exceeded("the member accepts entries but does not respond"));
            }
            // The requests may have been sent just now.
            Err(_) => stalled = true,
        }
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotFolder;

    async fn append_entries(&mut self, rpc: AppendEntriesRequest<TypeConfig>, option: RPCOption) -> AppendResult {
        let call = async {
            let (responses, waiting) = self.open(futures::stream::iter([rpc])).await?;
            // Read to its end, because dropping an open stream resets it.
            let answers: Vec<_> = answers(self.name.clone(), responses, waiting).collect().await;
            let closed = || Status::unavailable("the member closed the stream without a response");
            self.read(answers.into_iter().next().ok_or_else(closed))?
        };
        let answer = tokio::time::timeout(option.soft_ttl() * HEARTBEAT_TTLS, call).await;
        self.read(answer.map_err(|_| Status::deadline_exceeded("request timed out")))?
    }

    /// One call for many requests, which are sent on without waiting for the answers to those before.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let mut input = input;
            let Some(first) = input.next().await else {
                let nothing: BoxStream<'s, AppendResult> = Box::pin(futures::stream::empty());
                return Ok(nothing);
            };
            if self.lane == Lane::Heartbeat {
                // openraft never cancels a heartbeat, and sends the next one only when this one has ended.
                let answer = self.append_entries(first, option).await;
                return Ok(futures::stream::iter([answer]).boxed());
            }
            let input = futures::stream::iter([first]).chain(input);
            let (responses, waiting) = self.open(input).await?;
            let answers: BoxStream<'s, AppendResult> = answers(self.name.clone(), responses, waiting);
            Ok(answers)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut calls = self.calls.clone();
        let request = self.request(wire::vote_request(&rpc));
        let response = self.answer(option.soft_ttl(), calls.vote(request)).await?;
        self.read(wire::read_vote_response(&response))
    }

    /// Overridden because the default grants without asking.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut calls = self.calls.clone();
        let request = self.request(wire::vote_request(&rpc));
        let response = self.answer(option.soft_ttl(), calls.pre_vote(request)).await?;
        self.read(wire::read_vote_response(&response))
    }

    /// Sends the snapshot's files; the member answers when they are installed.
    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFolder>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let (frames, transfer) = transfer::frames(&vote, snapshot.snapshot);
        let request = self.request(frames);
        let mut calls = self.calls.clone();
        let answer = tokio::select! {
            answer = calls.snapshot(request) => answer,
            stalled = transfer.stalled(option.hard_ttl()) => stalled,
            closed = cancel => return Err(closed.into()),
        };
        let answer = transfer.failure().map_or(answer, Err);
        let response = answer.map_err(|status| failure(&self.name, &status))?.into_inner();
        Ok(SnapshotResponse::new(self.read(wire::read_vote(response.vote.as_ref()))?))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut calls = self.calls.clone();
        let request = self.request(wire::transfer_request(&req));
        let response = self.answer(option.soft_ttl(), calls.transfer_leader(request)).await?;
        match response.refused.is_empty() {
            true => Ok(Ok(())),
            false => Err(failure(&self.name, &Status::failed_precondition(response.refused))),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new((0..=u32::MAX).map(|failures| RETRY.delay(failures))))
    }
}
