//! The key-value clients of one member. They send each request once, and record its outcome.

use std::time::Duration;

use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request::{RequestPut, RequestRange};
use proto::etcdserverpb::response_op::Response::{ResponsePut, ResponseRange};
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest,
    RangeRequest, RequestOp, TxnRequest,
};
use tests::sim::now;
use tests::store_client::limited;
use tonic::Status;

use super::member::{Member, revision};
use crate::record::{Lease, MemberStatus, Operation, Request, Response};

const PREFIX: &str = "kv/";
const KEYS: u64 = 4;

impl Member {
    /// Never returns. Each client has its own loop, because a write hangs on a member that has lost its quorum.
    pub async fn run_clients(&self) {
        tokio::join!(
            self.repeat(1, || self.write()),
            self.repeat(1, || self.read_after_write()),
            self.repeat(2, || self.sample_status()),
            self.repeat(4, || self.hold_lease()),
            self.repeat(8, || self.watch_history()),
        );
    }

    async fn repeat<F: Future>(&self, pause: u64, step: impl Fn() -> F) {
        loop {
            self.shared.pause(pause).await;
            step().await;
        }
    }

    fn random_key(&self) -> String {
        format!("{PREFIX}{}", self.shared.roll(KEYS))
    }

    async fn write(&self) {
        let (key, value) = (self.random_key(), format!("{}-{}", self.name, now().as_nanos()));
        let current = self.shared.lock().branch.last.get(&key).map_or(0, |stored| stored.revision);
        let request = match self.shared.roll(8) {
            0 => Request::Delete,
            1 => Request::CompareAndSwap { revision: (current - 1).abs(), value },
            2..5 => Request::CompareAndSwap { revision: current, value },
            _ => Request::Put { value },
        };
        self.perform(key, request).await;
        self.shared.written.notify_waiters();
    }

    /// A stale read is most likely just after another member has acknowledged a write.
    async fn read_after_write(&self) {
        self.shared.written.notified().await;
        self.perform(self.random_key(), Request::Get).await;
    }

    async fn perform(&self, key: String, request: Request) {
        // Recorded first, because this future may be dropped.
        let index = {
            let (member, key, request) = (self.name.clone(), key.clone(), request.clone());
            let operations = &mut self.shared.lock().branch.operations;
            operations.push(Operation { member, sent: now(), key, request, ..Operation::default() });
            operations.len() - 1
        };
        let response = self.send(&key, request).await.ok();
        let mut state = self.shared.lock();
        if !state.is_ending {
            let operation = &mut state.branch.operations[index];
            (operation.ended, operation.response) = (now(), response);
        }
    }

    async fn send(&self, key: &str, request: Request) -> Result<Response, Status> {
        let (mut kv, key) = (self.client.kv(), || key.to_owned().into());
        let get = RangeRequest { key: key(), ..Default::default() };
        let put = |value: String| PutRequest { key: key(), value: value.into(), prev_kv: true, ..Default::default() };
        let (header, wrote, found) = match request {
            Request::Get => limited(kv.range(get)).await.map(|mut got| (got.header, false, got.kvs.pop()))?,
            Request::Put { value } => limited(kv.put(put(value))).await.map(|put| (put.header, true, put.prev_kv))?,
            Request::Delete => {
                let delete = DeleteRangeRequest { key: key(), prev_kv: true, ..Default::default() };
                let mut response = limited(kv.delete_range(delete)).await?;
                (response.header, response.deleted > 0, response.prev_kvs.pop())
            }
            Request::CompareAndSwap { revision, value } => {
                let (target, target_union) = (CompareTarget::Mod.into(), Some(TargetUnion::ModRevision(revision)));
                let txn = TxnRequest {
                    compare: vec![Compare { key: key(), target, target_union, ..Default::default() }],
                    success: vec![RequestOp { request: Some(RequestPut(put(value))) }],
                    failure: vec![RequestOp { request: Some(RequestRange(get)) }],
                };
                let mut response = limited(kv.txn(txn)).await?;
                let found = match response.responses.pop().and_then(|op| op.response) {
                    Some(ResponsePut(put)) => put.prev_kv,
                    Some(ResponseRange(mut got)) => got.kvs.pop(),
                    _ => None,
                };
                (response.header, response.succeeded, found)
            }
        };
        Ok(Response { revision: revision(header), wrote, found: found.map(|kv| (kv.mod_revision, kv.value.to_vec())) })
    }

    async fn sample_status(&self) {
        if let Ok(status) = self.client.status().await {
            self.shared.lock().branch.members.push(MemberStatus {
                member: self.name.clone(),
                at: now(),
                term: status.raft_term,
                is_leader: status.header.is_some_and(|header| header.member_id == status.leader),
                errors: status.errors,
            });
        }
    }

    async fn hold_lease(&self) -> Result<(), Status> {
        let (mut leases, mut id) = (self.client.lease(), 0);
        // A lease must inherit nothing from an earlier one with its ID.
        if self.shared.roll(4) == 0 {
            id = limited(leases.lease_grant(LeaseGrantRequest { id, ttl: 2 })).await?.id;
            tokio::time::sleep(Duration::from_secs(1)).await;
            limited(leases.lease_revoke(LeaseRevokeRequest { id })).await?;
        }
        let renewed = now();
        let grant = limited(leases.lease_grant(LeaseGrantRequest { id, ttl: 2 + self.shared.roll(5) as i64 })).await?;
        let (key, ttl) = (format!("lease/{}", grant.id), Duration::from_secs(grant.ttl.unsigned_abs()));
        let index = {
            let recorded = &mut self.shared.lock().branch.leases;
            recorded.push(Lease { key: key.clone(), ttl, renewed });
            recorded.len() - 1
        };
        limited(self.client.kv().put(PutRequest { key: key.into(), lease: grant.id, ..Default::default() })).await?;
        while self.shared.roll(6) > 0 && !self.shared.lock().is_ending {
            // Some renewals race with the expiry.
            tokio::time::sleep(ttl * (1 + self.shared.roll(8) as u32) / 8).await;
            let (sent, request) = (now(), futures::stream::iter([LeaseKeepAliveRequest { id: grant.id }]));
            let response = limited(leases.lease_keep_alive(request)).await?.message().await?;
            if response.is_none_or(|response| response.ttl <= 0) {
                break;
            }
            self.shared.lock().branch.leases[index].renewed = sent;
        }
        Ok(())
    }

    async fn watch_history(&self) {
        let mut from = {
            let branch = &self.shared.lock().branch;
            (branch.last_revision() - self.shared.roll(100) as i64).max(branch.initial_revision + 1)
        };
        let _ = tokio::time::timeout(Duration::from_secs(4), self.watch(PREFIX, &mut from)).await;
    }
}
