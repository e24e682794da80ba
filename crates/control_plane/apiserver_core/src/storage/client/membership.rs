//! The store's membership.

use proto::etcdserverpb as pb;
use proto::etcdserverpb::cluster_client::ClusterClient;
use tonic::Status;

use super::{READ_TIMEOUT, Repeat, Storage, WRITE_TIMEOUT};

/// The members, by a linearizable read.
pub async fn list(storage: &Storage) -> Result<Vec<pb::Member>, Status> {
    let call =
        |line| async move { ClusterClient::new(line).member_list(pb::MemberListRequest { linearizable: true }).await };
    Ok(storage.send("member_list", READ_TIMEOUT, Repeat::Always, call).await?.members)
}

/// Adds a member and returns its ID. The store keeps it a learner until it has caught up.
pub async fn add(storage: &Storage, peer_url: &str) -> Result<u64, Status> {
    let call = |line| async move {
        let request = pb::MemberAddRequest { peer_urls: vec![peer_url.to_owned()], is_learner: false };
        ClusterClient::new(line).member_add(request).await
    };
    let added = storage.send("member_add", WRITE_TIMEOUT, Repeat::NotTaken, call).await?;
    added.member.map(|member| member.id).ok_or_else(|| Status::internal("the store did not return the new member"))
}

pub async fn remove(storage: &Storage, id: u64) -> Result<(), Status> {
    let call = |line| async move { ClusterClient::new(line).member_remove(pb::MemberRemoveRequest { id }).await };
    storage.send("member_remove", WRITE_TIMEOUT, Repeat::NotTaken, call).await.map(drop)
}
