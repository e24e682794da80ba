//! Credential IDs, and the revocation of credentials that are verified by a signature and so cannot be deleted.

use api::status::{self, StatusError};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::block;
use crate::model::context::Proof;
use crate::storage::cache::Caches;
use crate::storage::records;

/// The prefix of a [`Revocation`]'s key, which continues with the ID.
pub const REVOKED: &str = "/registry/raftsman.io/credentials/revoked/";

// The prefixes of IDs. The first two are Kubernetes'.
pub const CERTIFICATE: &str = "X509SHA256=";
pub const JWT: &str = "JTI=";
/// A JWT without a `jti`.
pub const JWT_HASH: &str = "SHA256=";
pub const TOKEN: &str = "TOKEN=";
pub(crate) const SESSION: &str = "SESSION=";
pub const JOIN: &str = "JOIN=";
/// All certificates of the user whose name follows.
pub const SUBJECT: &str = "CN=";
/// All ID tokens of the user whose name follows.
pub const OIDC: &str = "OIDC=";

#[derive(Serialize, Deserialize)]
pub struct Revocation {
    /// Whose credential it was, if that is known.
    pub user: String,
    /// In Unix seconds.
    pub time: i64,
}

impl Revocation {
    /// An ID that names a user covers only what was issued until then, so that the user can get new credentials.
    fn covers(&self, id: &str, issued: i64) -> bool {
        issued <= self.time || !names_user(id)
    }
}

/// Whether an ID stands for all certificates or all ID tokens of a user.
pub fn names_user(id: &str) -> bool {
    id.starts_with(SUBJECT) || id.starts_with(OIDC)
}

/// The signature is not hashed, because its holder can alter it.
pub fn jwt_id(token: &str, jti: &str) -> String {
    match jti {
        "" => format!("{JWT_HASH}{:x}", Sha256::digest(token.rsplit_once('.').unwrap_or_default().0)),
        jti => format!("{JWT}{jti}"),
    }
}

/// 401 for a credential that was revoked, or whose holder is blocked. The block comes first, because no new credential helps then.
pub fn check(caches: &Caches, proof: &Proof) -> Result<(), StatusError> {
    block::holder(proof).map_or(Ok(()), |user| block::check(caches, user, &proof.id))?;
    require_unrevoked(caches, proof)
}

/// 401 for a revoked credential.
pub fn require_unrevoked(caches: &Caches, proof: &Proof) -> Result<(), StatusError> {
    let Proof { id, listed, .. } = proof;
    if is_revoked(proof, |key| caches.side.get(key).map(|stored| stored.value)) {
        let origin = if listed.is_empty() || listed == id { String::new() } else { format!(" of {listed}") };
        let remedy = if listed.starts_with(OIDC) {
            "sign in again, in the console or with `raftsman login`"
        } else {
            "ask an administrator for a new one"
        };
        let message = format!("the credential {id}{origin} was revoked; {remedy}");
        return Err(status::failure(401, "Unauthorized", message).caused_by(status::CREDENTIAL_REVOKED));
    }
    Ok(())
}

/// `stored` looks up a store key. A record that cannot be parsed revokes, too.
pub fn is_revoked(proof: &Proof, stored: impl Fn(&str) -> Option<Bytes>) -> bool {
    [&proof.id].into_iter().chain(&proof.aliases).filter(|id| !id.is_empty()).any(|id| {
        let record = stored(&format!("{REVOKED}{id}")).map(|value| serde_json::from_slice::<Revocation>(&value).ok());
        record.is_some_and(|parsed| parsed.is_none_or(|revocation| revocation.covers(id, proof.issued)))
    })
}

/// Whether any credential of this user has been revoked since `time`.
pub fn affects(caches: &Caches, user: &str, time: i64) -> bool {
    records::list::<Revocation>(caches, REVOKED).iter().any(|it| it.value.user == user && it.value.time >= time)
}
