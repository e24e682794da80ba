//! The cluster version: the newest set of Raft commands and apply rules that every member supports.
//!
//! ```text
//!  probes report that all members support N
//!    -> PrepareVersion(N): each member marks its data directory, so that an older release refuses it
//!    -> RaiseVersion(N) goes into the log; from that entry on, every member applies the commands of N
//! ```
//!
//! The marks come first. Otherwise a member could be downgraded with the entry in its log, and skip it.
//!
//! The version never rises to less than the baseline, so a cluster that cannot reach that stays usable by its old release.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures::future::try_join_all;
use proto::BASELINE_CLUSTER_VERSION;
use proto::raftsman_store_v1::command::Action;
use proto::raftsman_store_v1::group_client::GroupClient;
use proto::raftsman_store_v1::{MemberHealth, PrepareVersionRequest, RaiseVersion};
use tonic::Status;

use crate::error::Error;
use crate::keys::format_at;
use crate::marker::Marker;
use crate::raft::Membership;
use crate::services::{Context, status};

/// The version of a new cluster until its first raise.
pub const FIRST: u32 = 1;

const INTERVAL: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const PREPARE_TIMEOUT: Duration = Duration::from_secs(5);

/// Refuses a data directory that is marked for a higher version than this member may run at.
pub fn require_allowed(dir: &Path, marker: &Marker, max_version: u32) -> Result<(), Error> {
    if marker.format <= format_at(max_version) {
        return Ok(());
    }
    Err(Error::Group(format!(
        "the cluster of data directory {} is already above version {max_version}, and its version cannot be lowered; \
         remove --max-cluster-version",
        dir.display()
    )))
}

/// Raises the version whenever it can be raised, for as long as it is polled.
pub async fn run(context: &Context) {
    while current(context) < context.introduction.max_version {
        tokio::time::sleep(INTERVAL).await;
        if let Err(status) = raise(context).await {
            tracing::warn!("cannot raise the cluster version, retrying: {}", status.message());
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    std::future::pending().await
}

/// The version in effect, as far as this member has applied the log.
pub fn current(context: &Context) -> u32 {
    context.view.shared().group.read().cluster_version.max(FIRST)
}

/// Raises the version if this member leads and all members support a higher one.
pub async fn raise(context: &Context) -> Result<(), Status> {
    // No member may be added between the check and the log entry.
    let _turn = context.changes.lock().await;
    let (own, leadership) = (context.node.id(), context.node.status().leadership);
    if leadership.leader != Some(own) || context.view.shared().group.read().cluster_id == 0 {
        return Ok(());
    }
    let mut peers = context.node.members();
    peers.retain(|peer| peer.id != own);
    let ids = peers.iter().map(|peer| peer.id);
    let version = supported_by_all(context.introduction.max_version, ids, &context.peers.get());
    if version <= current(context) || version < BASELINE_CLUSTER_VERSION {
        return Ok(());
    }
    try_join_all(peers.iter().map(|peer| prepare_peer(context, peer, version))).await?;
    prepare(context, version).await?;
    let action = Action::RaiseVersion(RaiseVersion { cluster_version: version });
    context.node.propose_in(leadership.term, action).await.map_err(status::unanswered)?;
    tracing::info!("every member supports cluster version {version}; it is now in effect");
    Ok(())
}

/// The other members that keep the version below the baseline, as far as this one knows.
pub fn held_back_by(context: &Context) -> Vec<u64> {
    if current(context) >= BASELINE_CLUSTER_VERSION {
        return Vec::new();
    }
    let reports = context.peers.get();
    let peers = context.node.members().into_iter().map(|member| member.id).filter(|id| *id != context.node.id());
    peers.filter(|id| supported_by(*id, &reports) < BASELINE_CLUSTER_VERSION).collect()
}

/// A member that is unreachable, or was added and has not started, may run any release.
fn supported_by(peer: u64, reports: &BTreeMap<u64, MemberHealth>) -> u32 {
    reports.get(&peer).map_or(FIRST, |health| health.max_cluster_version)
}

fn supported_by_all(own: u32, peers: impl Iterator<Item = u64>, reports: &BTreeMap<u64, MemberHealth>) -> u32 {
    peers.map(|peer| supported_by(peer, reports)).fold(own, u32::min)
}

async fn prepare_peer(context: &Context, peer: &Membership, cluster_version: u32) -> Result<(), Status> {
    let cluster_id = context.node.identity().cluster();
    let request = PrepareVersionRequest { cluster_id, member_id: peer.id, cluster_version };
    let mut client = GroupClient::new(context.introduction.links.connect(peer.peer_urls.clone()));
    let timeout = context.node.timing().scale(PREPARE_TIMEOUT);
    let response = tokio::time::timeout(timeout, client.prepare_version(request)).await;
    let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
    response
        .map(drop)
        .map_err(|status| Status::new(status.code(), format!("member {:x}: {}", peer.id, status.message())))
}

/// Marks this member's data directory for `version`, durably.
pub async fn prepare(context: &Context, version: u32) -> Result<(), Status> {
    if version > context.introduction.max_version {
        return Err(Status::failed_precondition(format!("it does not support cluster version {version}")));
    }
    let file = context.marker.clone();
    let mark = move || file.update(|marker| marker.format = marker.format.max(format_at(version)));
    let marked = threads::blocking(mark).await.map_err(|_| status::stopped())?;
    marked.map_err(|error| {
        Status::unavailable(format!("cannot record the cluster version in its data directory: {error}"))
    })
}

/// Refuses a joining member that does not support the version in effect.
pub async fn admit(context: &Context, name: &str, max_version: u32) -> Result<(), Status> {
    // A new leader may not have applied its predecessor's last entries yet.
    context.node.read_barrier().await.map_err(status::unanswered)?;
    let supported = max_version.max(FIRST);
    let version = current(context);
    if supported >= version {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "the cluster is at version {version}, but member {name} supports only version {supported}; start it with the \
         release that the other members run, and without --max-cluster-version"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_member_decides_and_a_silent_one_counts_as_oldest() {
        let new = |max_cluster_version| MemberHealth { max_cluster_version, ..MemberHealth::default() };
        let reports = BTreeMap::from([(1, new(3)), (2, new(2))]);
        let of = |own, peers: &[u64]| supported_by_all(own, peers.iter().copied(), &reports);
        assert_eq!([of(3, &[]), of(3, &[1]), of(3, &[1, 2]), of(2, &[1])], [3, 3, 2, 2]);
        assert_eq!(of(3, &[1, 4]), FIRST, "unreachable");
    }
}
