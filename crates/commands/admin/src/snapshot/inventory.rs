//! The keys and credentials that a restore finds in a snapshot, and what it drops without the recovery key.

use std::collections::BTreeSet;

use api::meta::Object;
use apiserver::auth::block::BLOCKED;
use apiserver::auth::{ServiceAccountKeys, UserToken};
use apiserver::credentials::Revived;
use apiserver::encryption::{self, DataKeys};
use apiserver::file_backup::Catalog;
use apiserver::join::record::{self as join, JoinToken};
use chrono::{DateTime, Utc};
use pki::seal::ClusterKey;
use proto::core_v1::{Node, Pod, Secret, ServiceAccount};
use proto::rbac_v1::{ClusterRoleBinding, RoleBinding, Subject};
use serde::Serialize;
use serde_json::{Map, Value};
use store::backup::Edit;

use super::rewrite::decode;

const SECRETS: &str = "/registry/secrets/";
const TOKEN_SECRET: &str = "kubernetes.io/service-account-token";
const SKIPPED_CAS: &str = "\
Warning: the CAs in the snapshot were not restored, because no key was given. Start the server with its existing PKI
directory. If that is lost, remove the restored store and restore with --recovery-key or --without-recovery-key.";

/// Which cluster key the restored cluster gets.
#[derive(Clone)]
pub enum Mode {
    /// The snapshot's own, which should be this one from `--recovery-key`.
    Given(ClusterKey),
    /// The snapshot's own, which may be this one from the PKI directory.
    Found(Option<ClusterKey>),
    /// This new one, so nothing that was sealed is kept.
    Replace(ClusterKey),
}

impl Mode {
    /// The key to try on the snapshot.
    pub fn candidate(&self) -> Option<&ClusterKey> {
        match self {
            Mode::Given(key) | Mode::Found(Some(key)) => Some(key),
            Mode::Found(None) | Mode::Replace(_) => None,
        }
    }
}

/// The credentials that are valid in the snapshot. Any of them may have been revoked since.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Credentials {
    user_tokens: Vec<Token>,
    join_tokens: Vec<Token>,
    nodes: Vec<String>,
    service_account_token_secrets: Vec<String>,
    service_accounts: Vec<String>,
    /// The client certificates that were in use, apart from those of nodes.
    certificates: Vec<Token>,
    /// Console sessions, and users of the identity provider.
    sign_ins: Vec<Token>,
    keys: Vec<Token>,
}

#[derive(Serialize)]
struct Token {
    id: String,
    /// The user, `agent` or `server`, or the purpose of a key.
    subject: String,
}

pub struct Inventory {
    mode: Mode,
    now: DateTime<Utc>,
    /// The sealed CAs of a managed cluster.
    pub keyring: Option<Vec<u8>>,
    /// Present if Secrets are encrypted.
    pub data_keys: Option<DataKeys>,
    has_skipped_cas: bool,
    credentials: Credentials,
    revived: Revived,
    blocked_users: Vec<String>,
    pub files: Catalog,
    lost_secrets: Vec<String>,
    /// The ServiceAccounts that a Pod or a binding names.
    used_accounts: BTreeSet<String>,
}

impl Inventory {
    pub fn new(mode: Mode, now: DateTime<Utc>) -> Inventory {
        let (credentials, lost_secrets, used_accounts) = Default::default();
        Inventory {
            mode,
            now,
            keyring: None,
            data_keys: None,
            has_skipped_cas: false,
            credentials,
            revived: Revived::default(),
            blocked_users: Vec::new(),
            files: Catalog::default(),
            lost_secrets,
            used_accounts,
        }
    }

    pub fn is_managed(&self) -> bool {
        self.keyring.is_some()
    }

    fn has_new_ca(&self) -> bool {
        self.is_managed() && matches!(self.mode, Mode::Replace(_))
    }

    /// Must see the keys in order: the data keys then come before the CAs and the Secrets. A value that cannot be decoded is kept.
    pub fn visit(&mut self, key: &[u8], value: &[u8]) -> Edit {
        let Ok(key) = str::from_utf8(key) else { return Edit::Keep };
        if key == pki::KEYRING_KEY {
            // Without encrypted Secrets no key is required: the server brings its PKI directory and stores those CAs.
            if let (Mode::Found(found), None) = (&self.mode, &self.data_keys)
                && found.as_ref().is_none_or(|found| pki::Keyring::open(value, found).is_err())
            {
                self.has_skipped_cas = true;
                return Edit::Delete;
            }
            self.keyring = Some(value.to_vec());
        } else if key == encryption::DATA_KEYS {
            self.data_keys = DataKeys::parse(value);
        }
        if let Mode::Replace(new_key) = &self.mode {
            if key == encryption::DATA_KEYS {
                return Edit::Put(DataKeys::generate(new_key, self.now.timestamp()).to_vec());
            }
            if let Some(secret) = key.strip_prefix(SECRETS).filter(|_| encryption::is_encrypted(value)) {
                self.lost_secrets.push(secret.to_owned());
                return Edit::Delete;
            }
            // Join tokens pin the old CA.
            let obsolete = [pki::STORE_PREFIX, encryption::PREFIX, encryption::RECOVERY_KEY, join::PREFIX];
            if obsolete.iter().any(|prefix| key.starts_with(prefix)) {
                return Edit::Delete;
            }
        }
        self.note_credential(key, value);
        self.files.visit(key, value);
        self.revived.visit(key, value, self.now.timestamp());
        Edit::Keep
    }

    fn note_credential(&mut self, key: &str, value: &[u8]) {
        if key.starts_with(UserToken::PREFIX) {
            let valid = UserToken::parse(value).filter(|token| token.is_valid(self.now));
            self.credentials.user_tokens.extend(valid.map(|token| Token { id: token.id, subject: token.user }));
        } else if let Some(user) = key.strip_prefix(BLOCKED) {
            self.blocked_users.push(user.to_owned());
        } else if key.starts_with(join::PREFIX) {
            let token = serde_json::from_slice::<JoinToken>(value).ok();
            let valid = token.filter(|token| token.is_valid(self.now.timestamp()));
            self.credentials
                .join_tokens
                .extend(valid.map(|token| Token { id: token.id, subject: token.kind.to_string() }));
        } else if key == pki::KEYRING_KEY {
            self.note_keys(value);
        } else if let Ok(Some(node)) = decode::<Node>(key.as_bytes(), value) {
            self.credentials.nodes.push(node.name().to_owned());
        } else if let Ok(Some(account)) = decode::<ServiceAccount>(key.as_bytes(), value) {
            self.credentials.service_accounts.push(account.key());
        } else if let Ok(Some(pod)) = decode::<Pod>(key.as_bytes(), value) {
            self.used_accounts
                .extend(pod.spec.iter().map(|spec| format!("{}/{}", pod.namespace(), spec.service_account_name)));
        } else if let Ok(Some(binding)) = decode::<RoleBinding>(key.as_bytes(), value) {
            self.note_subjects(&binding.subjects, binding.namespace());
        } else if let Ok(Some(binding)) = decode::<ClusterRoleBinding>(key.as_bytes(), value) {
            self.note_subjects(&binding.subjects, "");
        } else if let Some(name) = key.strip_prefix(SECRETS).filter(|_| self.is_token_secret(key, value)) {
            self.credentials.service_account_token_secrets.push(name.to_owned());
        }
    }

    fn note_keys(&mut self, sealed: &[u8]) {
        let Some((key, Ok(keyring))) = self.mode.candidate().map(|key| (key, pki::Keyring::open(sealed, key))) else {
            return;
        };
        let named = |purpose: &str, id| Token { id, subject: purpose.to_owned() };
        let signing = keyring
            .service_account_keys()
            .into_iter()
            .map(|pem| named("service-account", ServiceAccountKeys::id_of(pem)));
        let authorities = pki::Info::all_from_pem(&(keyring.api.bundle() + &keyring.store.bundle()));
        let authorities = authorities.into_iter().map(|authority| named("CA", authority.common_name));
        self.credentials.keys =
            [named("cluster", key.fingerprint())].into_iter().chain(signing).chain(authorities).collect();
    }

    fn note_subjects(&mut self, subjects: &[Subject], namespace: &str) {
        for subject in subjects.iter().filter(|subject| subject.kind == "ServiceAccount") {
            let namespace = if subject.namespace.is_empty() { namespace } else { &subject.namespace };
            self.used_accounts.insert(format!("{namespace}/{}", subject.name));
        }
    }

    fn is_token_secret(&self, key: &str, value: &[u8]) -> bool {
        let keys = self.data_keys.as_ref().zip(self.mode.candidate());
        let decrypted = keys.and_then(|(data_keys, cluster_key)| data_keys.decrypt(cluster_key, key, value));
        let secret = decode::<Secret>(key.as_bytes(), decrypted.as_deref().unwrap_or(value));
        matches!(secret, Ok(Some(secret)) if secret.r#type == TOKEN_SECRET)
    }

    /// Drops the credentials that this restore cannot revive. Call it after the last key.
    pub fn finish(&mut self) {
        let has_new_ca = self.has_new_ca();
        let credentials = &mut self.credentials;
        for found in self.revived.credentials().filter(|found| !found.user.starts_with("system:node:")) {
            let token = Token { id: found.id, subject: found.user };
            if found.r#type != "certificate" {
                credentials.sign_ins.push(token);
            } else if credentials.keys.is_empty() || credentials.keys.iter().any(|key| key.id == found.source) {
                credentials.certificates.push(token);
            }
        }
        credentials.user_tokens.sort_by(|a, b| (&a.subject, &a.id).cmp(&(&b.subject, &b.id)));
        // Issued tokens leave no record, and every namespace has this account.
        credentials.service_accounts.retain(|key| !key.ends_with("/default") || self.used_accounts.contains(key));
        // The certificate of a node from `pki create` does not depend on its Node.
        if has_new_ca || (self.keyring.is_none() && !self.has_skipped_cas) {
            credentials.nodes.clear();
        }
        if has_new_ca {
            credentials.certificates.clear();
            credentials.service_accounts.clear();
            credentials.service_account_token_secrets.clear();
        }
    }

    /// Paragraphs for the operator.
    pub fn report(&self) -> Vec<String> {
        let Credentials {
            user_tokens,
            join_tokens,
            nodes,
            service_account_token_secrets,
            service_accounts,
            certificates,
            sign_ins,
            keys,
        } = &self.credentials;
        let tokens = |tokens: &[Token]| -> Vec<String> {
            tokens.iter().map(|Token { id, subject }| format!("{id} ({subject})")).collect()
        };
        let revived = [
            section("User tokens", "raftsman user revoke USER --token ID", &tokens(user_tokens)),
            section("Join tokens", "raftsman join-token revoke ID", &tokens(join_tokens)),
            section("Certificates of Nodes", "kubectl delete node NAME", nodes),
            section(
                "Service account tokens in Secrets",
                "kubectl delete secret -n NAMESPACE NAME",
                service_account_token_secrets,
            ),
            section(
                "ServiceAccounts that may have unexpired tokens",
                "kubectl delete serviceaccount -n NAMESPACE NAME",
                service_accounts,
            ),
            section("Other certificates", "raftsman credential revoke ID", &tokens(certificates)),
            section("Sessions and single sign-on", "raftsman credential revoke ID", &tokens(sign_ins)),
            section("Keys", "raftsman key rotate`, `raftsman certificate rotate-ca", &tokens(keys)),
        ]
        .concat();
        let mut paragraphs = Vec::new();
        if !revived.is_empty() {
            paragraphs.push(format!(
                "Warning: these credentials are valid in the snapshot. The restore revives any that you revoked after it \
                 was taken,\nand any RBAC binding that you removed. Revoke them again once the server runs.{revived}"
            ));
        }
        if !revived.is_empty() || !self.blocked_users.is_empty() {
            let blocked =
                if self.blocked_users.is_empty() { "nobody".to_owned() } else { self.blocked_users.join(", ") };
            paragraphs.push(format!(
                "Warning: users whom you blocked after the snapshot regain their access. Block them again with\n\
                 `raftsman user block NAME --unlisted`. Blocked in the snapshot: {}.",
                api::text::printable(&blocked)
            ));
        }
        if !self.lost_secrets.is_empty() {
            let (count, names) = (self.lost_secrets.len(), self.lost_secrets.join("\n  "));
            paragraphs.push(format!(
                "Warning: {count} Secret(s) could not be decrypted and were not restored. Create them again:\n  {names}"
            ));
        }
        if self.has_skipped_cas {
            paragraphs.push(SKIPPED_CAS.to_owned());
        }
        paragraphs
    }

    pub fn to_json(&self) -> Map<String, Value> {
        let fields = [
            ("validCredentials", serde_json::json!(self.credentials)),
            ("blockedUsers", self.blocked_users.clone().into()),
            ("lostSecrets", self.lost_secrets.clone().into()),
            ("newCA", self.has_new_ca().into()),
        ];
        fields.into_iter().map(|(field, value)| (field.to_owned(), value)).collect()
    }
}

/// Empty if there are no items.
fn section(title: &str, revoke: &str, items: &[String]) -> String {
    if items.is_empty() { String::new() } else { format!("\n  {title} (`{revoke}`):\n    {}", items.join(", ")) }
}

#[cfg(test)]
mod tests {
    use api::storage::{DEFAULT_PREFIX, range_prefix, wrap};
    use proto::core_v1::PodSpec;
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn visit<K: api::kind::Kind>(inventory: &mut Inventory, object: K) {
        let value = wrap(&K::INFO.api_version(), K::INFO.kind, &object.encode_to_vec());
        inventory.visit(range_prefix(DEFAULT_PREFIX, K::INFO, "").as_bytes(), &value);
    }

    #[test]
    fn an_unused_default_account_is_not_listed() {
        let named = |namespace: &str, name: &str| {
            Some(ObjectMeta { namespace: namespace.into(), name: name.into(), ..Default::default() })
        };
        let mut inventory = Inventory::new(Mode::Found(None), DateTime::UNIX_EPOCH);
        let spec = Some(PodSpec { service_account_name: "default".into(), ..Default::default() });
        visit(&mut inventory, Pod { metadata: named("busy", "pod"), spec, ..Default::default() });
        let subjects = vec![Subject { kind: "ServiceAccount".into(), name: "default".into(), ..Default::default() }];
        visit(&mut inventory, RoleBinding { metadata: named("bound", "edit"), subjects, ..Default::default() });
        for (namespace, name) in [("bound", "default"), ("busy", "default"), ("idle", "ci"), ("idle", "default")] {
            visit(&mut inventory, ServiceAccount { metadata: named(namespace, name), ..Default::default() });
        }
        inventory.finish();
        assert_eq!(inventory.credentials.service_accounts, ["bound/default", "busy/default", "idle/ci"]);
    }
}
