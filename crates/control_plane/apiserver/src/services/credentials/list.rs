//! Collects the valid credentials from where each type is stored.

use std::collections::{BTreeMap, BTreeSet};

use api::meta::Object as _;
use api::status::StatusError;
use apiserver_core::auth::revocation::{self, JOIN, OIDC, TOKEN};
use apiserver_core::auth::session::{self, Kind, Stored};
use apiserver_core::auth::{UserToken, service_account};
use apiserver_core::model::context::Proof;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::records::{self, Record};
use bytes::Bytes;
use proto::core_v1::Secret;
use proto::raftsman_v1::{Credential, ListCredentialsRequest};

use super::Credentials;
use super::last_use::{USED, Used};
use crate::services::join::record::{self as join, JoinToken};
use crate::services::token_controller;

/// Seconds after their last request for which OIDC users are listed. Only the provider knows when their access ends.
const OIDC_LISTED: i64 = 90 * 86_400;

#[derive(Clone, Default)]
pub(super) struct Entry {
    pub credential: Credential,
    /// Further IDs that select it.
    pub aliases: Vec<String>,
    /// The store key whose deletion ends it.
    pub key: Option<String>,
}

impl From<Credential> for Entry {
    fn from(credential: Credential) -> Entry {
        Entry { credential, ..Entry::default() }
    }
}

impl Credentials {
    pub(crate) async fn list(&self, request: &ListCredentialsRequest) -> Result<Vec<Credential>, StatusError> {
        let mut all: Vec<Credential> = self.current().await?.into_iter().map(|entry| entry.credential).collect();
        all.retain(|it| {
            ["", &it.user].contains(&request.user.as_str()) && ["", &it.r#type].contains(&request.r#type.as_str())
        });
        all.sort_by(|a, b| (&a.user, &a.id).cmp(&(&b.user, &b.id)));
        Ok(all)
    }

    /// As [`Credentials::valid`], read consistently and with the latest uses on this server.
    pub(super) async fn current(&self) -> Result<Vec<Entry>, StatusError> {
        self.registry.caches.consistent().await?;
        // A failure must not prevent a revocation.
        self.flush().await.ok();
        Ok(self.valid())
    }

    /// Includes those of blocked users, which work again when the block is lifted.
    pub(super) fn valid(&self) -> Vec<Entry> {
        let (caches, now) = (&self.registry.caches, self.registry.now());
        let used = records::list::<Used>(caches, USED);
        let is_valid = |used: &Used| {
            let is_trusted = used.certificate.clone().is_none_or(|it| self.authenticator.holder(it, now).is_some());
            is_trusted && revocation::require_unrevoked(caches, &used.proof).is_ok()
        };
        let signed = used.iter().filter(|record| is_valid(&record.value));
        let mut all: Vec<Entry> =
            signed.filter_map(|record| of_use(&record.key, &record.value, now.timestamp())).collect();
        let tokens = records::list::<UserToken>(caches, UserToken::PREFIX).into_iter().map(|record| record.value);
        all.extend(tokens.filter(|token| token.is_valid(now)).map(of_token));
        all.extend(self.in_secrets());

        let ids: BTreeSet<&String> = all.iter().map(|entry| &entry.credential.id).collect();
        let mut sessions = records::list::<Stored>(caches, Kind::Session.prefix());
        sessions.retain(|Record { value: Stored { proof, .. }, .. }| {
            (proof.listed.is_empty() || ids.contains(&proof.listed))
                && revocation::require_unrevoked(caches, proof).is_ok()
        });
        all.extend(sessions.into_iter().filter_map(|record| of_session(record.key, record.value, now.timestamp())));

        let times: BTreeMap<&str, i64> = used.iter().map(|it| (&it.key[USED.len()..], it.value.time)).collect();
        for Entry { credential, .. } in &mut all {
            credential.last_used = times.get(credential.id.as_str()).copied().unwrap_or_default();
        }
        // One that is used up still lets its holder repeat a join.
        let joins = records::list::<JoinToken>(caches, join::PREFIX).into_iter();
        all.extend(joins.filter(|record| !record.value.is_expired(now.timestamp())).map(of_join_token));
        all
    }

    fn in_secrets(&self) -> Vec<Entry> {
        let registry = &self.registry;
        let describe = |secret: Secret| {
            let token = str::from_utf8(secret.data.get(token_controller::TOKEN)?).ok()?;
            let account = service_account::identify(&registry.keys, &registry.caches, token, registry.now()).ok()?;
            let created = secret.created_at().map_or(0, |at| at.timestamp());
            let source = format!("Secret {}", secret.key());
            Some(Credential { created, source, ..named("service-account", account.proof.id, account.name) }.into())
        };
        let secrets = registry.caches.kind(resource_of::<Secret>()).view("", 0).objects;
        let holders = secrets.iter().filter(|secret| secret.field("type") == token_controller::TYPE);
        holders.filter_map(|secret| describe(secret.decode().downcast()?)).collect()
    }
}

/// Finds the certificates, OIDC users and sessions in a snapshot.
#[derive(Default)]
pub struct Revived {
    found: Vec<(Proof, Entry)>,
    revocations: BTreeMap<String, Bytes>,
}

impl Revived {
    /// Takes one key of the snapshot. `now` is in Unix seconds.
    pub fn visit(&mut self, key: &str, value: &[u8], now: i64) {
        if key.starts_with(revocation::REVOKED) {
            self.revocations.insert(key.to_owned(), Bytes::copy_from_slice(value));
        } else if key.starts_with(USED) {
            let used: Used = records::decode(key, value).unwrap_or_default();
            self.found.extend(of_use(key, &used, now).map(|entry| (used.proof, entry)));
        } else if key.starts_with(Kind::Session.prefix()) {
            let stored: Stored = records::decode(key, value).unwrap_or_default();
            self.found.extend(of_session(key.to_owned(), stored.clone(), now).map(|entry| (stored.proof, entry)));
        }
    }

    /// Those that are neither expired nor revoked. The `source` of a certificate is its CA.
    pub fn credentials(&self) -> impl Iterator<Item = Credential> {
        let valid = self
            .found
            .iter()
            .filter(|(proof, _)| !revocation::is_revoked(proof, |key| self.revocations.get(key).cloned()));
        valid.map(|(_, entry)| entry.credential.clone())
    }
}

fn named(kind: &str, id: String, user: String) -> Credential {
    Credential { r#type: kind.to_owned(), id, user, ..Credential::default() }
}

fn of_use(key: &str, used: &Used, now: i64) -> Option<Entry> {
    let Used { user, groups, proof, time, certificate, renewals } = used.clone();
    let id = key.strip_prefix(USED).filter(|id| *id == proof.listed)?.to_owned();
    let credential = match certificate {
        Some(it) if now < it.ends => {
            Credential { expires: it.ends, source: it.issuer.unwrap_or_default(), ..named("certificate", id, user) }
        }
        None if id.starts_with(OIDC) && now < time + OIDC_LISTED => named("oidc", id, user),
        _ => return None,
    };
    Some(Entry { aliases: renewals, ..Credential { groups, created: proof.issued, ..credential }.into() })
}

fn of_token(UserToken { id, user, groups, created, created_by, expires, files, .. }: UserToken) -> Entry {
    let source = files.into_iter().next().unwrap_or_else(|| format!("created by {created_by}"));
    let expires = expires.unwrap_or_default();
    Credential { groups, created, expires, source, ..named("token", format!("{TOKEN}{id}"), user) }.into()
}

fn of_session(key: String, Stored { user, proof, created, expires, .. }: Stored, now: i64) -> Option<Entry> {
    let source = if proof.listed.is_empty() { proof.id } else { proof.listed };
    let credential = Credential { created, expires, source, ..named("session", session::id(&key), user) };
    (now < expires).then(|| Entry { key: Some(key), ..credential.into() })
}

fn of_join_token(Record { key, value, .. }: Record<JoinToken>) -> Entry {
    let JoinToken { id, creator, created, expires, last_used, .. } = value;
    let (expires, source) = (expires.unwrap_or_default(), format!("created by {creator}"));
    let credential =
        Credential { created, expires, last_used, source, ..named("join", format!("{JOIN}{id}"), String::new()) };
    Entry { key: Some(key), ..credential.into() }
}
