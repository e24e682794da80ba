//! Users' bearer tokens in the store: one JSON value per token, under the token's SHA-256 hash.

use api::status::{self, StatusError};
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::authenticated;
use super::block::{self, HOLDER};
use super::revocation::TOKEN;
use crate::model::context::{Identity, Proof};
use crate::storage::cache::Caches;

/// What the store holds of one token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UserToken {
    /// The format version, [`UserToken::FORMAT`].
    pub format: u32,
    /// Identifies the token in lists; not secret.
    pub id: String,
    /// The user that it authenticates as.
    pub user: String,
    /// The user's uid, if a tokens file gave one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// The user's groups.
    #[serde(default)]
    pub groups: Vec<String>,
    /// When it was stored, in Unix seconds.
    pub created: i64,
    /// Who created it; empty for a token from a tokens file.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub created_by: String,
    /// When it expires, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<i64>,
    /// The tokens files that list it, each as `HOST:PATH`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<String>,
    /// A revoked token from a tokens file keeps its record, so that an old copy of the file cannot revive it. Other
    /// tokens keep theirs as long as an expired one.
    #[serde(default)]
    pub revoked: bool,
}

impl UserToken {
    /// The prefix of the store keys. The hash of the token follows it, in hex.
    pub const PREFIX: &'static str = "/registry/raftsman.io/user-tokens/";
    /// The only format so far.
    pub const FORMAT: u32 = 1;
    /// How the tokens from `raftsman user add` start.
    pub const SECRET_PREFIX: &'static str = "rmu-";
    /// The length of their ID, which follows that prefix.
    pub const ID_LENGTH: usize = 8;

    /// Parses a stored value; `None` if it is corrupt or has a newer format.
    pub fn parse(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok().filter(|token: &Self| token.format == Self::FORMAT)
    }

    /// Whether it is neither revoked nor expired.
    pub fn is_valid(&self, now: DateTime<Utc>) -> bool {
        !self.revoked && self.expires.is_none_or(|expires| now.timestamp() < expires)
    }

    /// The store key of the token with this hash.
    pub fn key(hash: &str) -> String {
        format!("{}{hash}", Self::PREFIX)
    }

    /// The hash of a bearer token. Lookups use it, so their timing reveals nothing about the token.
    pub fn hash(secret: &str) -> String {
        format!("{:x}", Sha256::digest(secret))
    }

    /// The record with this hash. One that cannot be parsed counts as revoked.
    pub(super) fn find(caches: &Caches, hash: &str) -> Option<Self> {
        let stored = caches.side.get(&Self::key(hash))?;
        Some(Self::parse(&stored.value).unwrap_or_else(|| UserToken { revoked: true, ..UserToken::default() }))
    }

    pub(super) fn into_identity(self) -> Identity {
        let id = format!("{TOKEN}{}", self.id);
        let proof =
            Proof { listed: id.clone(), id, aliases: vec![format!("{HOLDER}{}", self.user)], ..Proof::default() };
        authenticated(self.user, self.uid, self.groups).proven_by(proof)
    }

    /// The ID within a token from `raftsman user add`, which identifies it even after its record is gone.
    pub(super) fn id_in(secret: &str) -> Option<&str> {
        let (id, _) = secret.strip_prefix(Self::SECRET_PREFIX)?.split_once('.')?;
        (id.len() == Self::ID_LENGTH && id.bytes().all(|byte| byte.is_ascii_alphanumeric())).then_some(id)
    }

    /// The 401 for a token that is not valid. Its cause puts the ID into the audit log.
    pub(super) fn rejection(&self, caches: &Caches) -> StatusError {
        let id = format!("{TOKEN}{}", self.id);
        if let Err(blocked) = block::check(caches, &self.user, &id) {
            return blocked;
        }
        let (reason, state) = match self.revoked {
            true => (status::CREDENTIAL_REVOKED, "was revoked"),
            false => (status::CREDENTIAL_INVALID, "is expired, revoked or from another cluster"),
        };
        status::unauthorized_because(
            reason,
            format!("the credential {id} {state}; ask an administrator for a new kubeconfig"),
        )
    }
}
