//! Blocked users. A block suspends every credential of a name, whenever it was issued, until the record is deleted.

use api::advice::Command;
use api::status::{self, StatusError};
use serde::{Deserialize, Serialize};

use super::revocation::{OIDC, SUBJECT};
use crate::model::context::{Identity, Proof};
use crate::storage::cache::Caches;

/// The prefix of a [`Block`]'s key, which continues with the user's name.
pub const BLOCKED: &str = "/registry/raftsman.io/credentials/blocked/";
/// The prefix of the alias that names the holder of a token.
pub(super) const HOLDER: &str = "USER=";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Block {
    pub reason: String,
    /// In Unix seconds.
    pub time: i64,
    pub by: String,
}

/// The built-in admin is the way back into a cluster, and the cluster needs its own identities.
pub fn is_exempt(user: &str) -> bool {
    user == "admin" || user.starts_with("system:")
}

/// The user whose block suspends a credential. For a requested ServiceAccount token, that is the requester.
pub fn holder(proof: &Proof) -> Option<&str> {
    let mut names = proof
        .aliases
        .iter()
        .filter_map(|id| [SUBJECT, OIDC, HOLDER].into_iter().find_map(|kind| id.strip_prefix(kind)));
    names.find(|name| !is_exempt(name))
}

/// Why `user` is rejected, with the remedy; `None` unless the user is blocked.
pub fn denial(caches: &Caches, user: &str) -> Option<String> {
    if is_exempt(user) {
        return None;
    }
    caches.side.get(&format!("{BLOCKED}{user}"))?;
    let unblock = Command::new("raftsman user unblock").arg(user);
    // Without backticks, or the CLI would add the blocked user's own kubeconfig to the command.
    Some(format!("user {user} is blocked; an administrator can lift the block with: {}", unblock.line()))
}

/// 401 for the credential `id` of a blocked user.
pub fn check(caches: &Caches, user: &str, id: &str) -> Result<(), StatusError> {
    let Some(denial) = denial(caches, user) else { return Ok(()) };
    let message = format!("the credential {id} is suspended, because {denial}");
    Err(status::failure(401, "Unauthorized", message).caused_by(status::USER_BLOCKED))
}

/// The user who answers for what `caller` creates. Neither impersonation nor a requested ServiceAccount token hides that user.
pub fn responsible(caller: &Identity) -> &str {
    let caller = caller.authenticated_as();
    holder(&caller.proof).unwrap_or(&caller.name)
}
