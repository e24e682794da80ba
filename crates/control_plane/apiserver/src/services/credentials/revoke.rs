//! Selects credentials by ID or by user, and ends them.

use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::auth::revocation::{
    CERTIFICATE, JWT, JWT_HASH, OIDC, REVOKED, Revocation, SUBJECT, TOKEN, names_user,
};
use apiserver_core::auth::session::{Kind, Stored};
use apiserver_core::auth::{audit, service_account};
use apiserver_core::storage::records::{self, Transaction};
use proto::raftsman_v1::{Credential, RevokeCredentialsRequest, RevokeUserTokensRequest};

use super::last_use::USED;
use super::list::Entry;
use super::{BATCH, Credentials};
use crate::services::users;

/// The characters of a hash that suffice to select it.
const ABBREVIATION_MIN: usize = 8;
/// Revocations are kept for good, because even an expired certificate can be readmitted.
const REVOCATIONS_MAX: usize = 100_000;
/// With a margin for the clock of a credential's issuer.
const WHOLE_SECOND: Duration = Duration::from_millis(1100);

impl Credentials {
    /// After an error of the store some may be revoked; repeating the call revokes the rest.
    pub(crate) async fn revoke(&self, request: &RevokeCredentialsRequest) -> Result<Vec<Credential>, StatusError> {
        let selected = select(self.current().await?, request)?;
        audit::name(&selected[0].credential.user);
        self.end(&selected).await.map(|()| selected.into_iter().map(|entry| entry.credential).collect())
    }

    async fn end(&self, selected: &[Entry]) -> Result<(), StatusError> {
        let registry = &self.registry;
        let is_full = registry.caches.side.values(REVOKED).len() >= REVOCATIONS_MAX;
        // Credentials are dated in whole seconds. A revocation by name takes effect once its second is over, so that it never
        // covers a credential that was issued in response to it.
        let now = registry.now();
        if selected.iter().any(|entry| names_user(&entry.credential.id)) {
            let elapsed = Duration::from_nanos(now.timestamp_subsec_nanos().into());
            tokio::time::sleep(WHOLE_SECOND.saturating_sub(elapsed)).await;
        }
        for (index, Entry { credential: Credential { id, user, .. }, key, .. }) in selected.iter().enumerate() {
            let mut transaction = Transaction::default().delete(&format!("{USED}{id}"));
            if let Some(key) = key {
                transaction = transaction.delete(key);
            } else if let Some(id) = id.strip_prefix(TOKEN) {
                users::revoke_tokens(registry, &RevokeUserTokensRequest { user: user.clone(), id: id.to_owned() })
                    .await?;
            } else if is_full {
                let message = format!(
                    "the cluster has {REVOCATIONS_MAX} revocations, the limit; retire the CA or the key instead"
                );
                return Err(status::failure(409, "Conflict", message));
            } else {
                let revocation = Revocation { user: user.clone(), time: now.timestamp() };
                transaction = transaction.put(&format!("{REVOKED}{id}"), &revocation);
            }
            registry.records().commit(transaction).await?;
            audit::revoked(selected[..=index].iter().map(|entry| entry.credential.id.clone()));
        }
        // Sessions from release 0.2 do not say which certificate is behind them.
        if selected.iter().any(|entry| [CERTIFICATE, SUBJECT].iter().any(|kind| entry.credential.id.starts_with(kind)))
        {
            let mut unknown = [Kind::Code, Kind::Session]
                .map(|kind| records::list::<Stored>(&registry.caches, kind.prefix()))
                .concat();
            unknown.retain(|record| {
                record.value.proof.id.is_empty()
                    && ["", &record.value.user].contains(&selected[0].credential.user.as_str())
            });
            for batch in unknown.chunks(BATCH) {
                registry
                    .records()
                    .commit(batch.iter().fold(Transaction::default(), |all, old| all.delete(&old.key)))
                    .await?;
            }
        }
        Ok(())
    }
}

/// Never empty. No error repeats the ID, which may be a secret that was pasted by mistake.
fn select(mut all: Vec<Entry>, request: &RevokeCredentialsRequest) -> Result<Vec<Entry>, StatusError> {
    let RevokeCredentialsRequest { id, user, unlisted } = request;
    if id.is_empty() == user.is_empty() {
        return Err(status::bad_request("name either a credential ID or a user"));
    }
    if service_account::split_user_name(user).is_some() {
        return Err(status::bad_request("to revoke all tokens of a ServiceAccount, delete it"));
    }
    let id = normalized(id);
    all.retain(|entry| match user.as_str() {
        "" => entry.aliases.iter().chain([&entry.credential.id]).any(|known| selects(&id, known)),
        user => entry.credential.user == user,
    });
    if all.is_empty() && !unlisted {
        let message = "no such credential is in `raftsman credential list`, so it may have ended already; to revoke it all the same, pass --unlisted";
        return Err(status::failure(404, "NotFound", message));
    }
    let bare = |id: String| Entry::from(Credential { id, user: user.clone(), ..Credential::default() });
    if !user.is_empty() {
        for id in [SUBJECT, OIDC].map(|kind| format!("{kind}{user}")) {
            if all.iter().all(|entry| entry.credential.id != id) {
                all.insert(0, bare(id));
            }
        }
    } else if all.is_empty() && is_complete(&id) {
        all.push(bare(id));
    } else if all.is_empty() {
        return Err(status::bad_request(
            "an unlisted ID must be complete, and start with X509SHA256=, SHA256=, JTI= or OIDC=",
        ));
    } else if all.iter().any(|entry| entry.credential.id != all[0].credential.id) {
        return Err(status::bad_request(format!("{} credentials match; give the whole ID", all.len())));
    }
    Ok(all)
}

/// Accepts a fingerprint as OpenSSL prints it.
fn normalized(id: &str) -> String {
    let digits = id.strip_prefix(CERTIFICATE).unwrap_or(id).replace(':', "").to_ascii_lowercase();
    if is_hash(&digits) && (id.contains(':') || id.starts_with(CERTIFICATE)) {
        format!("{CERTIFICATE}{digits}")
    } else {
        id.to_owned()
    }
}

fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_complete(id: &str) -> bool {
    [CERTIFICATE, JWT_HASH].iter().any(|kind| id.strip_prefix(kind).is_some_and(is_hash))
        || [JWT, OIDC].iter().any(|kind| id.strip_prefix(kind).is_some_and(|rest| !rest.is_empty()))
}

/// The type may be left out, and a hash abbreviated.
fn selects(given: &str, id: &str) -> bool {
    let (kind, value) = id.split_at(id.find('=').map_or(0, |at| at + 1));
    let given = given.strip_prefix(kind).unwrap_or(given);
    given == value || (is_hash(value) && given.len() >= ABBREVIATION_MIN && value.starts_with(given))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(start: &str) -> String {
        format!("{CERTIFICATE}{start:0<64}")
    }

    fn selected(id: &str, user: &str, unlisted: bool) -> Result<Vec<String>, u16> {
        let entry = |id: String, user: &str| Entry::from(Credential { id, user: user.into(), ..Default::default() });
        let all = vec![
            Entry { aliases: vec![hash("cccccccc")], ..entry(hash("aaaaaaaa1"), "admin") },
            entry(hash("aaaaaaaa2"), "other"),
            entry("TOKEN=k3v9x2mq".into(), "ann"),
            entry("OIDC=annabelle@example.com".into(), "annabelle@example.com"),
        ];
        let found = select(all, &RevokeCredentialsRequest { id: id.into(), user: user.into(), unlisted });
        Ok(found.map_err(|error| error.code())?.into_iter().map(|entry| entry.credential.id).collect())
    }

    #[test]
    fn an_id_selects_one_credential_or_fails() {
        let openssl = format!("CC:CC:CC:CC{}", ":00".repeat(28));
        for id in ["aaaaaaaa1", "X509SHA256=aaaaaaaa1", "cccccccc", &openssl] {
            assert_eq!(selected(id, "", false), Ok(vec![hash("aaaaaaaa1")]), "{id}");
        }
        for (id, code) in [("aaaaaaaa", 400), ("", 400), ("ccc", 404), ("annabelle", 404), (&hash("b"), 404)] {
            assert_eq!(selected(id, "", false), Err(code), "{id}");
        }
        assert_eq!(selected(&hash("B"), "", true), Ok(vec![hash("b")]));
        assert_eq!(selected("X509SHA256=bbbbbbbb", "", true), Err(400));
    }

    #[test]
    fn a_user_includes_what_was_never_listed() {
        assert_eq!(selected("", "ann", false).unwrap(), ["OIDC=ann", "CN=ann", "TOKEN=k3v9x2mq"]);
        assert_eq!(selected("", "anne", false), Err(404));
        assert_eq!(selected("", "system:serviceaccount:a:b", true), Err(400));
    }
}
