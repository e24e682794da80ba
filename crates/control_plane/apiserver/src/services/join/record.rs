//! A join token as the store keeps it, and the rules for using it.
//!
//! A join takes several writes and may be interrupted between any two. So the joiner first reserves a use under an ID that
//! only it can present again, and a repeated request finds that reservation instead of taking another use.

use std::collections::BTreeMap;

use pki::join_token::Kind;
use serde::{Deserialize, Serialize};

/// The store key of a token is this and its ID.
pub const PREFIX: &str = "/registry/raftsman.io/join-tokens/";
pub const FORMAT: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JoinToken {
    pub format: u32,
    pub id: String,
    pub kind: Kind,
    /// SHA-256 of `ID.SECRET`, in hex.
    pub hash: String,
    /// The CA pin in the token's text, in hex.
    pub pin: String,
    pub description: String,
    pub creator: String,
    /// In Unix seconds.
    pub created: i64,
    pub expires: Option<i64>,
    pub max_uses: Option<u32>,
    /// Includes the reservations.
    pub uses: u32,
    /// In Unix seconds; 0 if unknown.
    #[serde(default)]
    pub last_used: i64,
    pub node_name: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// Each is `KEY[=VALUE]:EFFECT`.
    pub taints: Vec<String>,
    pub reservations: Vec<Reservation>,
}

/// A use that its holder may present again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reservation {
    /// The hash of a node's public key or of a server's attempt ID.
    pub holder: String,
    /// For a server: the name and peer URL that it last asked for.
    pub name: String,
    pub peer_url: String,
    /// For a server: its member ID once it has been added, else 0.
    pub member_id: u64,
}

impl JoinToken {
    pub fn is_expired(&self, now: i64) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    pub fn is_used_up(&self) -> bool {
        self.max_uses.is_some_and(|max| self.uses >= max)
    }

    /// Whether another machine can join with it at `now`, in Unix seconds.
    pub fn is_valid(&self, now: i64) -> bool {
        !self.is_expired(now) && !self.is_used_up()
    }

    pub(super) fn reservation(&self, holder: &str) -> Option<&Reservation> {
        self.reservations.iter().find(|reservation| reservation.holder == holder)
    }

    /// Stores a reservation. It takes a use unless its holder has one. Returns false if no use is left.
    pub(super) fn reserve(&mut self, reservation: Reservation) -> bool {
        if !self.settle(&reservation.holder) {
            if self.is_used_up() {
                return false;
            }
            self.uses = self.uses.saturating_add(1);
        }
        self.reservations.push(reservation);
        true
    }

    /// Ends a reservation and keeps its use counted. Returns whether there was one.
    pub(super) fn settle(&mut self, holder: &str) -> bool {
        let before = self.reservations.len();
        self.reservations.retain(|reservation| reservation.holder != holder);
        self.reservations.len() < before
    }

    /// Ends a reservation and gives its use back. Returns whether there was one.
    pub(super) fn release(&mut self, holder: &str) -> bool {
        let released = self.settle(holder);
        self.uses = self.uses.saturating_sub(u32::from(released));
        released
    }
}
