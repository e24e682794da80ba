//! Listing and removing the store's members through the API, for admins who have no certificate for the store.

use api::field::quote;
use api::status::{self, StatusError};
use apiserver_core::storage::client::{self, health, unavailable};
use apiserver_files::files::{Copies, require_other_copies};
use apiserver_files::log_archive::handover;
use proto::etcd;
use proto::etcdserverpb::Member;
use proto::raftsman_v1::StoreMember;

use super::{Joins, conflict};

pub(crate) struct Removed {
    pub member: StoreMember,
    pub warnings: Vec<String>,
}

impl Joins {
    pub(crate) async fn list_members(&self) -> Result<Vec<StoreMember>, StatusError> {
        Ok(self.members().await?.into_iter().map(shown).collect())
    }

    /// `wanted` is a name or a hexadecimal ID.
    pub(crate) async fn remove_member(&self, wanted: &str, force: bool) -> Result<Removed, StatusError> {
        apiserver_core::auth::audit::name(wanted);
        let members = self.members().await?;
        let by_name = members.iter().find(|member| !wanted.is_empty() && member.name == wanted);
        let found = by_name.or_else(|| members.iter().find(|member| u64::from_str_radix(wanted, 16) == Ok(member.id)));
        let Some(member) = found else {
            let known = members.iter().map(reference).collect::<Vec<_>>().join(", ");
            let message = format!("member {} not found; the members are {known}", quote(wanted));
            return Err(status::failure(404, "NotFound", message));
        };
        let mut warnings = Vec::new();
        if !force {
            let (names, caches) = (Vec::from_iter(members.iter().map(|it| it.name.clone())), &self.registry.caches);
            let read = || async { caches.consistent().await.map(|_| Copies::cached(caches)) };
            require_other_copies(&member.name, &names, read).await?;
            let records = handover::CachedRecords { caches, records: self.registry.records() };
            let probed =
                client::members::probe(self.registry.committer.storage()).await.map_err(|error| unavailable(&error))?;
            let is_unreachable = probed.iter().any(|probed| probed.health.id == member.id && probed.server.is_none());
            let leaving = handover::Leaving { name: &member.name, is_unreachable };
            warnings = handover::require_done(&records, leaving, &names).await?;
        }
        match client::membership::remove(self.registry.committer.storage(), member.id).await {
            Ok(()) => Ok(Removed { member: shown(member.clone()), warnings }),
            Err(error) if is_quorum_refusal(&error) => Err(conflict(format!(
                "cannot remove member {}: the remaining members would have no quorum; add a server, or start or remove \
                 those that are down",
                reference(member)
            ))),
            Err(error) => Err(unavailable(&error)),
        }
    }

    pub(super) async fn members(&self) -> Result<Vec<Member>, StatusError> {
        let storage = self.registry.committer.storage();
        if health::cluster_version(storage).await.map_err(|error| unavailable(&error))?.is_none() {
            return Err(conflict("this cluster keeps its data in etcd; manage etcd's members with etcdctl"));
        }
        client::membership::list(storage).await.map_err(|error| unavailable(&error))
    }
}

/// Whether the store refused a membership change because too few members are running.
pub(super) fn is_quorum_refusal(error: &tonic::Status) -> bool {
    etcd::Error::of(error) == Some(etcd::Error::WouldLoseQuorum)
}

/// How `raftsman member` commands refer to it.
pub(super) fn reference(member: &Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}

pub(super) fn shown(member: Member) -> StoreMember {
    let Member { id, name, peer_urls, client_urls, is_learner } = member;
    StoreMember { id, name, peer_urls, client_urls, learner: is_learner }
}
