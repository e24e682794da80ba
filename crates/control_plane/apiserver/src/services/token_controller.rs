//! Fills Secrets of type `kubernetes.io/service-account-token`, and deletes those whose account is gone.
//!
//! It runs in every API server, because only they hold the signing key. No leader is needed: all decide on the same stored
//! objects, and each write is conditional on the revision that was seen.
//!
//! The token is not added during admission, because the response would give it to a caller who may create Secrets but not read them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::meta::Object as _;
use api::status::StatusError;
use apiserver_core::auth::Named;
use apiserver_core::auth::service_account::SecretClaims;
use apiserver_core::model::resource::{Resource, Target};
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::cache::CachedObject;
use chrono::{DateTime, TimeDelta, Utc};
use proto::core_v1::{ConfigMap, Secret};
use tracing::Instrument;

use crate::registry::{DeleteOptions, Registry};

pub(super) const TYPE: &str = "kubernetes.io/service-account-token";
const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
pub(super) const TOKEN: &str = "token";
const CA: &str = "ca.crt";
/// How long a new Secret waits for its account, which may come later in the same manifest.
const ACCOUNT_GRACE: TimeDelta = TimeDelta::seconds(5);
/// The time between two passes while no Secret or account changes. It bounds how late a new CA bundle arrives.
const RESYNC: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(1);
/// How long a Secret whose update was rejected is skipped, unless it changes.
const BACKOFF: Duration = Duration::from_secs(60);

#[derive(Debug, PartialEq)]
enum Action {
    /// Store this Secret, with a new token if it has none.
    Fill(Box<Secret>, Named),
    Delete,
}

/// Runs until the task is aborted.
pub(crate) async fn run(registry: Arc<Registry>) {
    let changes = |plural| registry.caches.kind(core(&registry, plural)).subscribe();
    let reconciler = Reconciler::new("update service account token Secrets", RETRY).quiet().resync(RESYNC);
    let mut reconciler = reconciler.on_change(changes("secrets")).on_change(changes("serviceaccounts"));
    let mut rejected = HashMap::new();
    loop {
        reconciler.pass(reconcile_all(&registry, &mut rejected)).await;
    }
}

fn core(registry: &Registry, plural: &str) -> &'static Resource {
    registry.resource("", "v1", plural).expect("the core kinds are served")
}

/// `rejected`: when the write of a Secret was rejected, by its key and revision.
async fn reconcile_all(registry: &Registry, rejected: &mut HashMap<(String, i64), Instant>) -> Result<(), StatusError> {
    if !registry.caches.ready() {
        return Ok(());
    }
    rejected.retain(|_, at| at.elapsed() < BACKOFF);
    let mut secrets = registry.caches.kind(core(registry, "secrets")).view("", 0).objects;
    secrets.retain(|secret| secret.field("type") == TYPE);
    for secret in secrets {
        let version = (secret.key().to_string(), secret.revision());
        if rejected.contains_key(&version) {
            continue;
        }
        let span = tracing::debug_span!("reconcile", secret = secret.key());
        match reconcile(registry, &secret).instrument(span).await {
            Ok(()) => tokio::task::coop::consume_budget().await,
            // Another server or a user was faster, and that change starts another pass.
            Err(error) if error.is_conflict() || error.is_not_found() => {}
            Err(error) if error.code() >= 500 || error.code() == 429 => return Err(error),
            Err(error) => {
                tracing::warn!(secret = secret.key(), %error, "cannot update a service account token Secret");
                rejected.insert(version, Instant::now());
            }
        }
    }
    Ok(())
}

async fn reconcile(registry: &Registry, cached: &CachedObject) -> Result<(), StatusError> {
    if observe(registry, cached).is_none() {
        return Ok(());
    }
    // While the cache is being refilled, it may hold the Secret but not yet its account.
    registry.caches.consistent().await?;
    let ctx = registry.internal_context();
    let target = Target { resource: cached.resource(), namespace: cached.namespace(), name: cached.name() };
    match observe(registry, cached) {
        None => Ok(()),
        Some(Action::Delete) => {
            let seen = DeleteOptions { resource_version: Some(cached.revision().to_string()), ..Default::default() };
            registry.delete(&ctx, registry.permit(&ctx, "delete", target, "")?, &seen).await.map(drop)
        }
        Some(Action::Fill(mut secret, account)) => {
            if !has_token(&secret) {
                let token = registry.keys.sign(&SecretClaims::new(target.namespace, target.name, account))?;
                secret.data.insert(TOKEN.to_string(), token.into_bytes());
            }
            registry.replace(&*secret).await.map(drop)
        }
    }
}

fn observe(registry: &Registry, cached: &CachedObject) -> Option<Action> {
    let mut secret = cached.decode().downcast::<Secret>()?;
    if has_retired_token(registry, &secret) {
        secret.data.remove(TOKEN);
    }
    let namespace = cached.namespace();
    let find = |plural, name: &str| registry.cached(Target { resource: core(registry, plural), namespace, name });
    let account = find("serviceaccounts", secret.annotation(ACCOUNT_NAME)?);
    let account = account.map(|account| Named { name: account.name().to_string(), uid: account.uid() });
    // Not this server's own bundle: during a CA rotation, servers would undo each other's writes.
    let published = find("configmaps", "kube-root-ca.crt").and_then(|map| map.decode().downcast::<ConfigMap>());
    let ca = published.and_then(|mut map| map.data.remove(CA)).unwrap_or_default();
    decide(&secret, account, &ca, registry.now())
}

/// Whether the token was issued for this Secret by a key that is gone.
fn has_retired_token(registry: &Registry, secret: &Secret) -> bool {
    let token = secret.data.get(TOKEN).and_then(|token| str::from_utf8(token).ok()).unwrap_or_default();
    let is_own = |claims: SecretClaims| secret.annotation(ACCOUNT_UID) == Some(claims.account_uid.as_str());
    registry.trust.is_current(&registry.caches)
        && SecretClaims::unverified(token).is_some_and(is_own)
        && registry.keys.verify(token).is_none()
}

fn has_token(secret: &Secret) -> bool {
    secret.data.get(TOKEN).is_some_and(|token| !token.is_empty())
}

/// What a token Secret needs, given the account that has the name in its annotation.
fn decide(secret: &Secret, account: Option<Named>, ca: &str, now: DateTime<Utc>) -> Option<Action> {
    if secret.is_deleting() {
        return None;
    }
    let uid = secret.annotation(ACCOUNT_UID).filter(|uid| !uid.is_empty());
    let Some(account) = account.filter(|account| uid.is_none_or(|uid| uid == account.uid)) else {
        // A token that was never matched to an account here is the user's own data, such as a token for another cluster.
        let is_abandoned = !has_token(secret) && secret.created_at().is_none_or(|at| now - at >= ACCOUNT_GRACE);
        return (uid.is_some() || is_abandoned).then_some(Action::Delete);
    };
    let mut filled = secret.clone();
    filled.metadata.get_or_insert_default().annotations.insert(ACCOUNT_UID.to_string(), account.uid.clone());
    filled.data.insert("namespace".to_string(), secret.namespace().into());
    if !ca.is_empty() {
        filled.data.insert(CA.to_string(), ca.into());
    }
    let is_complete = has_token(secret) && filled == *secret;
    (!is_complete && secret.immutable != Some(true)).then(|| Action::Fill(Box::new(filled), account))
}

#[cfg(test)]
mod tests {
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn account(uid: &str) -> Option<Named> {
        Some(Named { name: "ci".into(), uid: uid.into() })
    }

    fn new_secret(at: DateTime<Utc>) -> Secret {
        let creation_timestamp = Some(api::time::to_time(at));
        let metadata = ObjectMeta { namespace: "a".into(), creation_timestamp, ..ObjectMeta::default() };
        Secret { metadata: Some(metadata), ..Secret::default() }
    }

    #[test]
    fn a_secret_is_filled_follows_the_ca_and_goes_with_its_account() {
        let now = Utc::now();
        let Some(Action::Fill(mut secret, _)) = decide(&new_secret(now), account("u"), "old", now) else { panic!() };
        assert_eq!((secret.annotation(ACCOUNT_UID), &secret.data["namespace"][..]), (Some("u"), &b"a"[..]));
        assert!(decide(&secret, account("u"), "old", now).is_some(), "it has no token yet");
        secret.data.insert(TOKEN.into(), b"t".to_vec());
        assert_eq!(decide(&secret, account("u"), "old", now), None);
        assert_eq!(decide(&secret, account("u"), "", now), None, "the ConfigMap is absent for a moment");
        let Some(Action::Fill(rotated, _)) = decide(&secret, account("u"), "new", now) else { panic!() };
        assert_eq!((&rotated.data[CA][..], &rotated.data[TOKEN][..]), (&b"new"[..], &b"t"[..]));
        assert_eq!(decide(&secret, None, "old", now), Some(Action::Delete));
        assert_eq!(decide(&secret, account("recreated"), "old", now), Some(Action::Delete));
    }

    #[test]
    fn a_secret_without_an_account_waits_briefly_and_a_foreign_token_is_kept() {
        let now = DateTime::from_timestamp(1000, 0).unwrap();
        let mut secret = new_secret(now);
        assert_eq!(decide(&secret, None, "", now), None);
        assert_eq!(decide(&secret, None, "", now + ACCOUNT_GRACE), Some(Action::Delete));
        secret.data.insert(TOKEN.into(), b"t".to_vec());
        assert_eq!(decide(&secret, None, "", now + ACCOUNT_GRACE), None);
    }
}
