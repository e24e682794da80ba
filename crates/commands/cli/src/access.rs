//! What `user` and `credential` both report: who is blocked, and what a revocation leaves open.

use std::collections::{BTreeMap, BTreeSet};

use api::advice::Command;
use api::time::{Instant, rfc3339};
use client::Client;
use proto::raftsman_v1::{ListCredentialsRequest, UserBlock};
use serde_json::{Value, json};

use crate::connection::print_warning;

/// The blocks by user.
pub struct Blocks(pub BTreeMap<String, UserBlock>);

impl Blocks {
    /// A role may allow listing users or credentials, but not blocks.
    pub async fn read(client: &Client) -> Result<Blocks, client::Error> {
        let blocks = match client.user_blocks().await {
            Err(error) if error.reason() == "Forbidden" => {
                print_warning(&format!("blocks are not shown: {error}"));
                Vec::new()
            }
            result => result?,
        };
        Ok(Blocks(blocks.into_iter().map(|block| (block.user.clone(), block)).collect()))
    }

    /// The cell in the column STATUS.
    pub fn status(&self, user: &str) -> String {
        let Some(block) = self.0.get(user) else { return "active".to_owned() };
        let reason = if block.reason.is_empty() { String::new() } else { format!(": {}", block.reason) };
        api::text::printable(&format!("blocked by {} at {}{reason}", block.created_by, since(block))).into_owned()
    }

    /// Null unless the user is blocked.
    pub fn to_value(&self, user: &str) -> Value {
        self.0.get(user).map_or(Value::Null, |it| json!({"since": since(it), "by": it.created_by, "reason": it.reason}))
    }
}

fn since(block: &UserBlock) -> String {
    Instant::from_timestamp(block.created, 0).map(rfc3339).unwrap_or_default()
}

/// Warns of each way in that `user` still has after a revocation. What cannot be checked is reported as possible.
pub async fn warn_of_remaining_access(client: &Client, user: &str) {
    let mut has_sso = client.identity_provider().await.is_ok();
    let is_blocked = client.user_blocks().await.is_ok_and(|all| all.iter().any(|block| block.user == user));
    if is_blocked && has_sso {
        print_warning(
            "before you lift the block, end the user's sessions at the identity provider: a refresh token may still work",
        );
    }
    if is_blocked || user.is_empty() || user.starts_with("system:") {
        return;
    }
    let revoke = Command::new("raftsman credential revoke").flag("--user", user);
    match client.list_credentials(ListCredentialsRequest { user: user.to_owned(), r#type: String::new() }).await {
        Ok(left) if left.is_empty() => {}
        Ok(left) => {
            has_sso |= left.iter().any(|it| it.r#type == "oidc");
            let ids: Vec<String> = left.iter().map(|it| format!("{} {}", it.r#type, it.id)).collect();
            print_warning(&format!("{user} still has access with {}; to revoke those, run {revoke}", ids.join(", ")));
            let groups: BTreeSet<String> = left.into_iter().flat_map(|it| it.groups).collect();
            if !groups.is_empty() {
                print_warning(&format!("{user} keeps the roles of the groups {}", Vec::from_iter(groups).join(", ")));
            }
        }
        // The caller has revoked their own credential.
        Err(error) if error.is_unauthorized() => {
            print_warning("your own credential has ended, so no others were checked")
        }
        Err(error) => {
            print_warning(&format!("{user} may have certificates or other credentials; cannot list them: {error}"))
        }
    }
    if user == "admin" {
        return;
    }
    if has_sso {
        print_warning(&format!(
            "single sign-on stays open: with an account at the identity provider, {user} can sign in and has the roles of their \
             groups, and a refresh token may work until you end the user's sessions there"
        ));
    }
    eprintln!(
        "Jobs, and ServiceAccount and join tokens that the user has obtained, keep working. {}",
        how_to_block(user)
    );
}

/// After the revocation of a single credential or role.
pub fn note_other_access(user: &str) {
    if !["", "admin"].contains(&user) && !user.starts_with("system:") {
        eprintln!("Any other credentials and roles, and single sign-on, stay. {}", how_to_block(user));
    }
}

fn how_to_block(user: &str) -> String {
    let block = Command::new("raftsman user block").arg(api::text::printable(user));
    format!("To end all access, run {block}.")
}
