//! Decides whether a service account token is valid now, and whose it is.

use std::sync::Arc;

use api::pod_phase::Phase;
use api::status::{self, StatusError};
use chrono::{DateTime, TimeDelta, Utc};
use proto::core_v1::Secret;

use super::claims::{Claims, ISSUER, Named, SECRET_ISSUER, SecretClaims};
use super::{ServiceAccountKeys, groups};
use crate::auth::{UserToken, authenticated, block, revocation};
use crate::model::context::{Identity, Proof};
use crate::storage::cache::{CachedObject, Caches};

/// How long a token outlives the `deletionTimestamp` of an object that a finalizer still holds.
const DELETION_LEEWAY: TimeDelta = TimeDelta::seconds(60);
/// The prefix of the keys in [`Identity::extra`].
const EXTRA: &str = "authentication.kubernetes.io";

/// Why a token is not accepted. A TokenReview reports the text; other requests get a plain 401.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("invalid bearer token")]
    Unknown,
    #[error("the API server is starting and cannot verify service account tokens yet")]
    NotReady,
    #[error("service account token has expired")]
    Expired,
    #[error("service account token has been invalidated")]
    Invalidated,
    #[error("token audiences {has:?} is invalid for the target audiences {wanted:?}")]
    Audience { has: Vec<String>, wanted: Vec<String> },
}

/// Finds an object by resource, namespace and name.
type Lookup<'a> = &'a dyn Fn(&str, &str, &str) -> Option<Arc<CachedObject>>;

/// The service account that a token authenticates to this API server.
///
/// # Errors
/// 401, or 503 while the key or the cache is not loaded.
pub fn identify(
    keys: &ServiceAccountKeys,
    caches: &Caches,
    token: &str,
    now: DateTime<Utc>,
) -> Result<Identity, StatusError> {
    match verify(keys, caches, token, &keys.issuer.audiences(), now) {
        Ok((identity, _)) => revocation::check(caches, &identity.proof).map(|()| identity),
        Err(Rejection::NotReady) => Err(status::service_unavailable(Rejection::NotReady.to_string())),
        Err(_) => Err(status::unauthorized()),
    }
}

/// The service account of a token, and those of `audiences` that the token is meant for.
///
/// # Errors
/// Why the token is not accepted.
pub fn authenticate(
    keys: &ServiceAccountKeys,
    caches: &Caches,
    token: &str,
    audiences: &[&str],
    now: DateTime<Utc>,
) -> Result<(Identity, Vec<String>), Rejection> {
    let (identity, audiences) = verify(keys, caches, token, audiences, now)?;
    revocation::check(caches, &identity.proof).map_err(|_| Rejection::Invalidated)?;
    Ok((identity, audiences))
}

/// As [`authenticate`], apart from revocations and blocks.
fn verify(
    keys: &ServiceAccountKeys,
    caches: &Caches,
    token: &str,
    audiences: &[&str],
    now: DateTime<Utc>,
) -> Result<(Identity, Vec<String>), Rejection> {
    // A JWT starts with the base64 of `{"`.
    if !token.starts_with("eyJ") {
        return Err(Rejection::Unknown);
    }
    if !keys.is_loaded() || !caches.ready() {
        return Err(Rejection::NotReady);
    }
    let lookup = |plural: &str, namespace: &str, name: &str| {
        let resource = crate::model::strategy::resources().iter().find(|resource| resource.info.resource == plural)?;
        let key = if resource.info.namespaced { format!("{namespace}/{name}") } else { name.to_string() };
        caches.kind(resource).get(&key)
    };
    let payload = keys.verify(token).ok_or(Rejection::Unknown)?;
    let (identity, audiences) = if let Ok(claims) = serde_json::from_slice::<Claims>(&payload) {
        let audiences = intersect(&claims.aud, audiences)?;
        let aliases = claims.requested_by.iter().map(|user| format!("{}{user}", block::HOLDER)).collect();
        let proof = Proof { id: revocation::jwt_id(token, &claims.jti), aliases, ..Proof::default() };
        (requested(claims, &lookup, now)?.proven_by(proof), audiences)
    } else {
        let claims = serde_json::from_slice::<SecretClaims>(&payload).ok().filter(|claims| claims.iss == SECRET_ISSUER);
        let claims = claims.ok_or(Rejection::Unknown)?;
        let audiences = intersect(&[ISSUER.to_string()], audiences)?;
        // Only this very text is valid, and a new token for the same Secret differs only in its signature.
        let id = format!("{}{}", revocation::JWT_HASH, UserToken::hash(token));
        (stored(claims, token, &lookup)?.proven_by(Proof { listed: id.clone(), id, ..Proof::default() }), audiences)
    };
    Ok((identity, audiences))
}

fn intersect(has: &[String], wanted: &[&str]) -> Result<Vec<String>, Rejection> {
    let both: Vec<String> = has.iter().filter(|audience| wanted.contains(&audience.as_str())).cloned().collect();
    if both.is_empty() {
        return Err(Rejection::Audience { has: has.to_vec(), wanted: wanted.iter().map(|a| a.to_string()).collect() });
    }
    Ok(both)
}

fn deleted_at(object: &CachedObject) -> Option<DateTime<Utc>> {
    api::time::opt(&object.decode_apart().0.metadata().deletion_timestamp)
}

/// Validates a token from a TokenRequest. An object that was recreated under the same name does not revive it.
fn requested(claims: Claims, lookup: Lookup<'_>, now: DateTime<Utc>) -> Result<Identity, Rejection> {
    let is_expired = claims.exp <= now.timestamp();
    if is_expired && !claims.lasts_while_pod_runs() {
        return Err(Rejection::Expired);
    }
    let account = claims.account;
    let require = |plural: &str, named: &Named| {
        let found = lookup(plural, &account.namespace, &named.name).filter(|found| found.uid() == named.uid);
        let found = found.filter(|found| deleted_at(found).is_none_or(|at| now - at <= DELETION_LEEWAY));
        found.ok_or(Rejection::Invalidated)
    };
    require("serviceaccounts", &account.serviceaccount)?;
    if let Some(secret) = &account.secret {
        require("secrets", secret)?;
    }
    if let Some(pod) = &account.pod {
        let pod = require("pods", pod)?;
        if is_expired && Phase::of(pod.field("status.phase")).has_ended() {
            return Err(Rejection::Expired);
        }
    } else if let Some(node) = &account.node {
        require("nodes", node)?;
    }
    let mut identity = authenticated(claims.sub, account.serviceaccount.uid, groups(&account.namespace));
    let mut add = |key: &str, value: String| {
        if !value.is_empty() {
            identity.extra.insert(format!("{EXTRA}/{key}"), vec![value]);
        }
    };
    for (kind, named) in [("pod", account.pod), ("node", account.node)] {
        if let Some(Named { name, uid }) = named {
            add(&format!("{kind}-name"), name);
            add(&format!("{kind}-uid"), uid);
        }
    }
    Ok(identity)
}

/// Validates a token from a Secret. Only the token that the Secret holds now is valid, so removing it from there revokes it.
fn stored(claims: SecretClaims, token: &str, lookup: Lookup<'_>) -> Result<Identity, Rejection> {
    let find = |plural, name| lookup(plural, &claims.namespace, name).filter(|found| deleted_at(found).is_none());
    let secret = find("secrets", &claims.secret).and_then(|secret| secret.decode().downcast::<Secret>());
    // The signature is verified, so the timing of this comparison reveals nothing that the caller could use.
    let is_current = secret.is_some_and(|secret| secret.data.get("token").is_some_and(|held| held == token.as_bytes()));
    let account = find("serviceaccounts", &claims.account_name);
    if !is_current || account.is_none_or(|account| account.uid() != claims.account_uid) {
        return Err(Rejection::Invalidated);
    }
    Ok(authenticated(claims.sub, claims.account_uid, groups(&claims.namespace)))
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::core_v1::{Pod, PodStatus};
    use proto::meta_v1::ObjectMeta;

    use super::*;
    use crate::auth::Account;

    /// Validates at second `now` a Pod's token that was issued at second 0. The Node that it names does not exist.
    fn validate(lifetime: i64, phase: &str, deletion: Option<i64>, now: i64) -> Result<(), Rejection> {
        let at = |second| DateTime::from_timestamp(second, 0).unwrap();
        let named = || Named { name: "x".into(), uid: "u".into() };
        let account = Account {
            namespace: "a".into(),
            serviceaccount: named(),
            pod: Some(named()),
            secret: None,
            node: Some(named()),
        };
        let (iss, sub, aud) = (ISSUER.into(), String::new(), vec![ISSUER.into()]);
        let claims = Claims { iss, sub, aud, exp: lifetime, iat: 0, jti: String::new(), account, requested_by: None };
        let lookup = |plural: &str, _: &str, _: &str| {
            let deletion_timestamp = deletion.filter(|_| plural == "pods").map(|second| api::time::to_time(at(second)));
            let metadata = Some(ObjectMeta { uid: "u".into(), deletion_timestamp, ..ObjectMeta::default() });
            let status = Some(PodStatus { phase: phase.into(), ..PodStatus::default() });
            let raw = Pod { metadata, status, spec: None }.encode_to_vec().into();
            (plural != "nodes")
                .then(|| Arc::new(CachedObject::new(crate::model::resource::pods(), "a/x", raw, 1).unwrap()))
        };
        requested(claims, &lookup, at(now)).map(drop)
    }

    #[test]
    fn only_the_token_of_a_running_pod_outlives_its_expiry() {
        assert_eq!(validate(3607, "Running", None, 400 * 86_400), Ok(()));
        assert_eq!(validate(3607, "Failed", None, 3606), Ok(()));
        assert_eq!(validate(3607, "Failed", None, 3607), Err(Rejection::Expired));
        assert_eq!(validate(3600, "Running", None, 3600), Err(Rejection::Expired));
    }

    #[test]
    fn a_finalizer_keeps_a_token_valid_for_only_a_minute() {
        assert_eq!(validate(3607, "Running", Some(100), 160), Ok(()));
        assert_eq!(validate(3607, "Running", Some(100), 161), Err(Rejection::Invalidated));
    }
}
