//! The one type configuration of openraft that the store uses, and short names for its types.

use std::fmt;
use std::sync::{Arc, OnceLock};

use proto::raftsman_store_v1 as pb;

use super::packed::Packed;

openraft::declare_raft_types!(
    /// Members are numbers drawn at random; terms have one leader each, so that a term can serve as a fence.
    pub TypeConfig:
        D = Proposal,
        R = (),
        NodeId = u64,
        Node = Peer,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
);

pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
pub type Payload = openraft::alias::PayloadOf<TypeConfig>;
pub type Members = openraft::Membership<u64, Peer>;
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub type Responder = openraft::storage::ApplyResponder<TypeConfig>;

/// A command on its way through the log. Log, replication and machine share it, so it is decoded and encoded once at most.
#[derive(Debug, Clone)]
pub struct Proposal {
    pub command: Arc<pb::Command>,
    /// Made when the log or a peer first needs it.
    packed: Arc<OnceLock<Packed>>,
}

impl Proposal {
    pub fn new(command: Arc<pb::Command>) -> Proposal {
        Proposal { command, packed: Arc::default() }
    }

    /// `None`: the bytes are no command.
    pub fn read(packed: Packed) -> Option<Proposal> {
        Some(Proposal { command: Arc::new(packed.command()?), packed: Arc::new(packed.into()) })
    }

    pub fn packed(&self) -> &Packed {
        self.packed.get_or_init(|| Packed::new(&self.command))
    }
}

impl PartialEq for Proposal {
    fn eq(&self, other: &Self) -> bool {
        self.command == other.command
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a command")
    }
}

/// What the group knows of a member: how to reach it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peer {
    /// Name given at its start.
    pub name: String,
    /// Where it listens to its peers.
    pub peer_urls: Vec<String>,
    /// Whether it is without a vote only until it has caught up.
    pub joins_as_voter: bool,
}
