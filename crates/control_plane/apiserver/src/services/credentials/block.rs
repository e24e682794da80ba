//! Blocks and unblocks users. `auth::block` enforces the records.

use std::collections::BTreeSet;

use api::advice::Command;
use api::status::{self, StatusError};
use apiserver_core::auth::block::{self, BLOCKED, Block};
use apiserver_core::auth::revocation::{JOIN, REVOKED, Revocation};
use apiserver_core::auth::{UserToken, audit, authenticated, is_component, service_account};
use apiserver_core::model::context::Identity;
use apiserver_core::storage::records::{self, Transaction};
use proto::raftsman_v1::{BlockUserRequest, Credential, UserBlock};

use super::{Credentials, left_behind};

/// Bytes of a name or a reason.
const TEXT_MAX: usize = 1024;
const BLOCKS_MAX: usize = 10_000;
const SIMILAR_MAX: usize = 10;

impl Credentials {
    /// Returns warnings about what the block does not end.
    pub(crate) async fn block(&self, caller: &Identity, request: BlockUserRequest) -> Result<Vec<String>, StatusError> {
        let (BlockUserRequest { user, reason, unlisted }, caches) = (&request, &self.registry.caches);
        audit::name(user);
        validate(&request, caller)?;
        let listed: Vec<Credential> = self.current().await?.into_iter().map(|entry| entry.credential).collect();
        let own = || listed.iter().filter(|it| it.user == *user);
        let with_groups = |groups| authenticated(user.clone(), String::new(), groups);
        if own().any(|it| it.r#type == "certificate" && is_component(&with_groups(it.groups.clone()))) {
            return Err(exempt(user));
        }

        let (key, mut known) = (format!("{BLOCKED}{user}"), self.known_users(&listed));
        let (old, is_known) = (records::get::<Block>(caches, &key).ok().flatten(), known.remove(user));
        known.retain(|other| !block::is_exempt(other) && block::denial(caches, other).is_none());
        let mut warnings = self.other_names(user, is_known, &known);
        // The provider may have accounts that have never signed in.
        let is_plausible = is_known || (self.authenticator.provider.is_some() && warnings.is_empty());
        if !is_plausible && !unlisted && old.is_none() {
            warnings.insert(0, format!("nobody was blocked: the cluster knows no credential of {user:?}"));
            warnings.push("see `raftsman credential list`, or pass --unlisted to block exactly this name".to_owned());
            return Err(status::failure(404, "NotFound", warnings.join("; ")));
        } else if !is_known {
            warnings.insert(0, format!("the cluster knows no credential of {user:?}; only this exact name is blocked, so check its spelling"));
        }
        if old.is_none() && caches.side.values(BLOCKED).len() >= BLOCKS_MAX {
            let message = format!("{BLOCKS_MAX} users are blocked, the limit; lift some with `raftsman user unblock`");
            return Err(status::failure(412, "PreconditionFailed", message));
        }

        let (time, by) = (self.registry.now().timestamp(), block::responsible(caller).to_owned());
        let mut record = old.map_or(Block { time, by, reason: String::new() }, |old| old.value);
        if !reason.is_empty() {
            record.reason.clone_from(reason);
            audit::annotate("raftsman.io/block-reason", reason);
        }
        self.registry.records().commit(Transaction::default().put(&key, &record)).await?;

        // Revoked tokens count too, because a block often follows `user revoke`.
        let tokens = records::list::<UserToken>(caches, UserToken::PREFIX).into_iter().map(|it| it.value);
        let groups = tokens.filter(|it| it.user == *user).flat_map(|it| it.groups);
        let person = with_groups(groups.chain(own().flat_map(|it| it.groups.clone())).collect());
        let registry = self.registry.clone();
        // It decodes every Job and Pod.
        let found = threads::blocking(move || left_behind::warnings(&registry, &person)).await;
        warnings.extend(found.map_err(status::internal_error)?);
        Ok(warnings)
    }

    /// Returns the IDs of the listed credentials that work again.
    pub(crate) async fn unblock(&self, user: &str) -> Result<Vec<String>, StatusError> {
        audit::name(user);
        if self.blocks().await?.iter().all(|block| block.user != user) {
            let message = format!("user {user:?} is not blocked; `raftsman user list` shows who is");
            return Err(status::failure(404, "NotFound", message));
        }
        self.registry.records().commit(Transaction::default().delete(&format!("{BLOCKED}{user}"))).await?;
        let own = self.valid().into_iter().map(|entry| entry.credential).filter(|it| it.user == user);
        let joins = left_behind::join_tokens(&self.registry, user).into_iter().map(|id| format!("{JOIN}{id}"));
        Ok(own.map(|it| it.id).chain(joins).collect())
    }

    pub(crate) async fn blocks(&self) -> Result<Vec<UserBlock>, StatusError> {
        self.registry.caches.consistent().await?;
        let blocks = self.registry.caches.side.entries(BLOCKED).into_iter().map(|(key, stored)| {
            // A record that cannot be parsed blocks, too.
            let Block { reason, time, by } = records::decode::<Block>(&key, &stored.value).unwrap_or_default();
            UserBlock { user: key[BLOCKED.len()..].to_owned(), reason, created: time, created_by: by }
        });
        Ok(blocks.collect())
    }

    /// Who has or had a credential. A role binding does not count, because it may have the same mistake as the request.
    fn known_users(&self, listed: &[Credential]) -> BTreeSet<String> {
        let caches = &self.registry.caches;
        let tokens = records::list::<UserToken>(caches, UserToken::PREFIX).into_iter().map(|it| it.value.user);
        let revoked = records::list::<Revocation>(caches, REVOKED).into_iter().map(|it| it.value.user);
        listed.iter().map(|it| it.user.clone()).chain(tokens).chain(revoked).collect()
    }

    /// Hints that the person may have another name than `user`.
    fn other_names(&self, user: &str, is_known: bool, known: &BTreeSet<String>) -> Vec<String> {
        let prefix = self.authenticator.provider.as_ref().map(|it| it.config.rules.name_prefix()).unwrap_or_default();
        let hint = |other: &String| {
            let block = Command::new("raftsman user block").arg(other);
            format!("{other:?} is a different user; if that is the same person, run {block}")
        };
        let wanted = stem(user, &prefix);
        let resembles = |other: String| other == wanted || (!is_known && is_typo(&other, &wanted));
        let similar = known.iter().filter(|other| !other.is_empty() && resembles(stem(other, &prefix)));
        let mut hints: Vec<String> = similar.take(SIMILAR_MAX).map(hint).collect();
        if !user.starts_with(&prefix) {
            hints.push(format!("this name does not cover single sign-on, whose user names start with {prefix:?}"));
        }
        hints
    }
}

/// A name without its OIDC prefix, mail domain and letter case.
fn stem(name: &str, prefix: &str) -> String {
    name.strip_prefix(prefix).unwrap_or(name).split('@').next().unwrap_or_default().trim().to_lowercase()
}

/// Whether two names differ in at most two adjacent characters.
fn is_typo(a: &str, b: &str) -> bool {
    let start = a.chars().zip(b.chars()).take_while(|(a, b)| a == b).count();
    let end = a.chars().rev().zip(b.chars().rev()).take_while(|(a, b)| a == b).count();
    a.chars().count().max(b.chars().count()) <= start + end + 2
}

fn validate(BlockUserRequest { user, reason, .. }: &BlockUserRequest, caller: &Identity) -> Result<(), StatusError> {
    if user.is_empty() || user.len() > TEXT_MAX {
        Err(status::bad_request(format!("the user name must have 1 to {TEXT_MAX} bytes")))
    } else if reason.len() > TEXT_MAX {
        Err(status::bad_request(format!("the reason must have at most {TEXT_MAX} bytes")))
    } else if block::is_exempt(user) {
        Err(exempt(user))
    } else if block::responsible(caller) == user.as_str() {
        Err(status::bad_request(format!(
            "blocking {user} would lock you out; ask another administrator, or use a server's admin.kubeconfig"
        )))
    } else {
        Ok(())
    }
}

fn exempt(user: &str) -> StatusError {
    let remedy = match (service_account::split_user_name(user), user.strip_prefix("system:node:")) {
        (Some((namespace, name)), _) => Command::on("kubectl delete serviceaccount", name, namespace),
        (_, Some(node)) => Command::new("kubectl delete node").arg(node),
        _ => revoke(user),
    };
    status::bad_request(format!(
        "{user} is a built-in identity and cannot be blocked; to end its current credentials, run {remedy}"
    ))
}

fn revoke(user: &str) -> Command {
    Command::new("raftsman credential revoke").flag("--user", user)
}
