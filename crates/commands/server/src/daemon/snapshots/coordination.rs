//! The two keys through which servers share a destination: its record, and the claim of the server that is writing.

use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, MemberListRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest,
};
use tonic::Status;
use transport::Line;

use crate::backup::status::{self, Record};

const CLAIMS: &str = "/registry/raftsman.io/snapshots/claims/";
/// How long a server that died keeps the others from taking its snapshot.
const CLAIM_SECONDS: i64 = 15;
const RENEW_EVERY: Duration = Duration::from_secs(3);

pub struct Keys {
    store: Line,
    record: Bytes,
    claim: Bytes,
}

/// The result of a linearizable read, after which this member has every acknowledged write.
pub struct State {
    pub cluster: u64,
    pub record: Option<Record>,
    revision: i64,
}

/// The lease of a claim.
#[derive(Clone, Copy)]
pub struct Claim(i64);

impl Keys {
    pub fn new(store: Line, destination_id: &str) -> Keys {
        let key = |prefix: &str| Bytes::from(format!("{prefix}{destination_id}"));
        Keys { store, record: key(status::PREFIX), claim: key(CLAIMS) }
    }

    pub async fn read(&self) -> Result<State, Status> {
        let request = RangeRequest { key: self.record.clone(), ..Default::default() };
        let response = KvClient::new(self.store.clone()).range(request).await?.into_inner();
        let stored = response.kvs.first();
        Ok(State {
            cluster: response.header.unwrap_or_default().cluster_id,
            record: stored.and_then(|stored| Record::decode(&stored.value)),
            revision: stored.map_or(0, |stored| stored.mod_revision),
        })
    }

    /// Whether the store has the CAs of a managed cluster.
    pub async fn has_keyring(&self) -> bool {
        let request = RangeRequest { key: pki::KEYRING_KEY.into(), count_only: true, ..Default::default() };
        KvClient::new(self.store.clone()).range(request).await.is_ok_and(|response| response.get_ref().count > 0)
    }

    pub async fn members(&self) -> Result<Vec<String>, Status> {
        let list =
            ClusterClient::new(self.store.clone()).member_list(MemberListRequest { linearizable: false }).await?;
        Ok(list.into_inner().members.into_iter().map(|member| member.name).collect())
    }

    pub async fn is_claimed(&self) -> Result<bool, Status> {
        self.exists(self.claim.clone()).await
    }

    pub async fn exists(&self, key: Bytes) -> Result<bool, Status> {
        let request = RangeRequest { key, ..Default::default() };
        Ok(!KvClient::new(self.store.clone()).range(request).await?.get_ref().kvs.is_empty())
    }

    /// `None` if another server has the claim, or has changed the record since `state`.
    pub async fn claim(&self, state: &State, server: &str) -> Result<Option<Claim>, Status> {
        let mut kv = KvClient::new(self.store.clone());
        // Waiting for another server costs no writes.
        if self.is_claimed().await? {
            return Ok(None);
        }
        let grant = LeaseGrantRequest { ttl: CLAIM_SECONDS, ..Default::default() };
        let lease = LeaseClient::new(self.store.clone()).lease_grant(grant).await?.into_inner().id;
        let value = serde_json::json!({"version": status::VERSION, "server": server}).to_string().into();
        let put = PutRequest { key: self.claim.clone(), value, lease, ..Default::default() };
        let txn = put_if(vec![has_revision(&self.claim, 0), has_revision(&self.record, state.revision)], put);
        if kv.txn(txn).await?.into_inner().succeeded {
            return Ok(Some(Claim(lease)));
        }
        self.release(Claim(lease)).await;
        Ok(None)
    }

    /// Renews the claim until the future is dropped. A lost claim is harmless: two servers then write the same time, and
    /// one complete file replaces the other.
    pub async fn renew(&self, claim: Option<Claim>) -> std::convert::Infallible {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            let Some(Claim(id)) = claim else { continue };
            let request = futures::stream::iter([LeaseKeepAliveRequest { id }]);
            let renewed = async {
                LeaseClient::new(self.store.clone()).lease_keep_alive(request).await?.into_inner().message().await
            };
            if let Err(status) = renewed.await {
                tracing::debug!("cannot renew the snapshot claim: {}", status.message());
            }
        }
    }

    pub async fn release(&self, Claim(id): Claim) {
        if let Err(status) = LeaseClient::new(self.store.clone()).lease_revoke(LeaseRevokeRequest { id }).await {
            tracing::debug!("cannot release the snapshot claim, which will expire: {}", status.message());
        }
    }

    /// Does nothing if another server has changed the record since `state`.
    pub async fn write(&self, state: &State, record: &Record) -> Result<(), Status> {
        let value = serde_json::to_vec(record).expect("a record has only strings, numbers and times").into();
        let put = PutRequest { key: self.record.clone(), value, ..Default::default() };
        let txn = put_if(vec![has_revision(&self.record, state.revision)], put);
        KvClient::new(self.store.clone()).txn(txn).await.map(drop)
    }
}

/// Revision 0 means that the key does not exist.
fn has_revision(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    }
}

fn put_if(compare: Vec<Compare>, put: PutRequest) -> TxnRequest {
    TxnRequest { compare, success: vec![RequestOp { request: Some(Request::RequestPut(put)) }], failure: Vec::new() }
}
