//! `etcdserverpb.Lease`.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use proto::etcdserverpb::lease_server::Lease;
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use proto::raftsman_store_v1::command::Action;
use proto::raftsman_store_v1::{LeaseRemainingRequest, LeaseRevoke};
use tonic::{Request, Response, Status, Streaming};

use super::{Context, require_leader, status};
use crate::machine::{Failure, Reply};
use crate::raft::Unanswered;

/// Shortest TTL that is granted, as etcd's with its default election timeout.
const TTL_MIN_SECONDS: i64 = 2;
/// Longest TTL.
const TTL_MAX_SECONDS: i64 = 9_000_000_000;

/// Renewals of one stream that are under way at a time.
const KEEP_ALIVES_MAX: usize = 64;
/// How long the leader may take to say what a lease has left.
const REMAINING_MAX: Duration = Duration::from_secs(5);

/// The lease service.
pub struct LeaseService(pub Arc<Context>);

type KeepAlives = Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Lease for LeaseService {
    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> Result<Response<LeaseGrantResponse>, Status> {
        let action = if self.0.passes_alarm(&request) { Action::EssentialLeaseGrant } else { Action::LeaseGrant };
        let mut request = request.into_inner();
        if request.ttl > TTL_MAX_SECONDS {
            return Err(status::failure(Failure::LeaseTtlTooLarge));
        }
        request.ttl = request.ttl.max(TTL_MIN_SECONDS);
        let drawn = request.id == 0;
        loop {
            if drawn {
                request.id = rand::random_range(1..=i64::MAX);
            }
            let reply = match self.0.node.propose(action(request)).await {
                // The one id in 2^63 that is taken.
                Err(Unanswered::Refused(Failure::LeaseExists)) if drawn => continue,
                reply => reply.map_err(status::unanswered)?,
            };
            let Reply::LeaseGrant(mut response) = reply else { return Err(status::mismatch()) };
            self.0.metrics.leases_granted.inc();
            self.0.sign(&mut response.header);
            return Ok(Response::new(response));
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let revoke = LeaseRevoke { ids: vec![request.into_inner().id], ..Default::default() };
        let Reply::LeaseRevoke(mut response) = self.0.propose(Action::LeaseRevoke(revoke)).await? else {
            return Err(status::mismatch());
        };
        self.0.metrics.leases_revoked.inc();
        self.0.sign(&mut response.header);
        Ok(Response::new(response))
    }

    type LeaseKeepAliveStream = KeepAlives;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<KeepAlives>, Status> {
        let lost = require_leader::lost(&self.0, request.metadata().as_ref());
        let context = self.0.clone();
        let answers = request.into_inner().map(move |request| keep_alive(context.clone(), request));
        let answers = answers.buffered(KEEP_ALIVES_MAX);
        Ok(Response::new(Box::pin(require_leader::until(answers, lost))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let request = request.into_inner();
        self.0.read_barrier().await?;
        let remaining = remaining(&self.0, request.id).await?;
        let leases = self.0.view.shared().leases.read();
        let mut response =
            LeaseTimeToLiveResponse { header: self.0.header_now(), id: request.id, ttl: -1, ..Default::default() };
        if let Some(terms) = leases.terms(request.id) {
            response.granted_ttl = terms.granted_ttl_seconds;
            response.ttl = remaining.unwrap_or(terms.granted_ttl_seconds);
            if request.keys {
                response.keys = leases.keys(request.id);
            }
        }
        Ok(Response::new(response))
    }

    async fn lease_leases(&self, _: Request<LeaseLeasesRequest>) -> Result<Response<LeaseLeasesResponse>, Status> {
        self.0.read_barrier().await?;
        let leases = self.0.view.shared().leases.read().iter().map(|(id, _)| LeaseStatus { id }).collect();
        Ok(Response::new(LeaseLeasesResponse { header: self.0.header_now(), leases }))
    }
}

/// Renews a lease. One that does not exist is answered with a TTL of 0.
async fn keep_alive(
    context: Arc<Context>,
    request: Result<LeaseKeepAliveRequest, Status>,
) -> Result<LeaseKeepAliveResponse, Status> {
    let id = request?.id;
    let header = context.header_now();
    let ttl = context.renewals.renew(id).await?;
    Ok(LeaseKeepAliveResponse { header, id, ttl })
}

/// What the leader says that a lease has left, in seconds; `None` where it has not begun to count.
async fn remaining(context: &Context, id: i64) -> Result<Option<i64>, Status> {
    while let Some(calls) = context.node.leader_calls() {
        let (mut client, request) = (calls.client(), calls.request(LeaseRemainingRequest { id }, REMAINING_MAX));
        tokio::select! {
            answer = client.lease_time_to_live(request) => {
                return Ok(answer.map_err(status::of_leader)?.into_inner().remaining_seconds);
            }
            // The barrier also fails if Raft has stopped.
            () = context.node.leader_replaced(&calls) => context.read_barrier().await?,
        }
    }
    Ok(context.leases.remaining(id))
}
