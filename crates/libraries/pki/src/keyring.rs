//! Everything that a server needs to issue certificates and service account tokens, and its sealed form.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, Utc};
use rcgen::KeyPair;
use serde::{Deserialize, Serialize};

use crate::seal::{ClusterKey, OpenError};
use crate::{Authority, ClusterKeys, Error, Lineage, Settings, Subject, Succession, new_key};

const FORMAT: u32 = 1;
const PURPOSE: &str = "pki/keyring";
const API_CA: &str = "raftsman-api-ca";
const STORE_CA: &str = "raftsman-store-ca";
/// The lifetime in seconds of the certificates from `raftsman pki create`.
const IMPORTED_LIFETIME: i64 = 365 * 86_400;
/// Previous service account keys that may still be accepted.
const SIGNING_KEYS_MAX: usize = 8;
/// Previous cluster keys whose fingerprints are remembered.
const CLUSTER_KEYS_MAX: usize = 32;

/// Times are Unix seconds. `Debug` shows no key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Keyring {
    /// Increases with every change. Of two copies, the higher one wins.
    generation: u64,
    /// Signs for API servers, nodes and users.
    pub api: Lineage,
    /// Signs for the store's ports. Only servers have its certificates.
    pub store: Lineage,
    service_account_key: String,
    settings: Settings,
    /// Certificates that were issued under an earlier lifetime expire by this time.
    issued_until: i64,
    rotation: Option<Rotation>,
    /// When the present signers took over from their predecessors.
    switched_at: Option<i64>,
    /// The other service account keys. This and the next field stay empty below cluster version 3.
    #[serde(default)]
    signing_keys: Succession,
    /// The fingerprints of the other cluster keys.
    #[serde(default)]
    cluster_keys: Succession,
}

/// A CA rotation in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rotation {
    pub phase: Phase,
    pub since: i64,
    /// The old CAs are retired once every machine has renewed, and not only when their last certificate has expired.
    pub retire_early: bool,
    /// No step waits for machines that are offline, or for Pods.
    pub force: bool,
    /// The hash of the only key for which an administrator's certificate of the old CA is renewed.
    #[serde(default)]
    pub admin_key: Option<[u8; 32]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The new CAs are trusted, and the old ones sign.
    Trusting,
    /// The new CAs sign. The old ones are trusted, and their last certificate expires at `until`.
    Signing { until: i64 },
}

/// The PEM files in which `raftsman pki create` and `raftsman dev` keep their CAs.
pub struct PlainKeys {
    pub ca: String,
    pub ca_key: String,
    pub store_ca: String,
    pub store_ca_key: String,
    pub service_account_key: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope {
    format: u32,
    /// The fingerprint.
    cluster_key: String,
    sealed: String,
}

impl Keyring {
    /// New CAs and a new service account key.
    pub fn generate(settings: Settings, now: DateTime<Utc>) -> Result<Keyring, Error> {
        let (api, store) = (Authority::create(API_CA, now)?, Authority::create(STORE_CA, now)?);
        Keyring::new(api, store, &new_key()?, &settings, now.timestamp())
    }

    /// Takes over existing CAs.
    pub fn import(keys: &PlainKeys, settings: &Settings, now: DateTime<Utc>) -> Result<Keyring, Error> {
        let within = |name| move |source| Error::In { name, source: Box::new(source) };
        let api = Authority::open(&keys.ca, &keys.ca_key).map_err(within("ca.key"))?;
        let store = Authority::open(&keys.store_ca, &keys.store_ca_key).map_err(within("store-ca.key"))?;
        let account = KeyPair::from_pem(&keys.service_account_key).map_err(|_| Error::Key).map_err(within("sa.key"))?;
        Keyring::new(api, store, &account, settings, now.timestamp() + IMPORTED_LIFETIME)
    }

    fn new(
        api: Authority,
        store: Authority,
        account: &KeyPair,
        settings: &Settings,
        until: i64,
    ) -> Result<Self, Error> {
        Ok(Keyring {
            generation: 1,
            api: Lineage::new(api),
            store: Lineage::new(store),
            service_account_key: account.serialize_pem(),
            settings: settings.checked()?,
            issued_until: until,
            rotation: None,
            switched_at: None,
            signing_keys: Succession::default(),
            cluster_keys: Succession::default(),
        })
    }

    /// The stored form: a JSON object.
    pub fn seal(&self, key: &ClusterKey) -> Result<String, Error> {
        let plain = serde_json::to_vec(self).map_err(|_| Error::Corrupt)?;
        let sealed = STANDARD.encode(key.seal(PURPOSE, &plain));
        serde_json::to_string(&Envelope { format: FORMAT, cluster_key: key.fingerprint(), sealed })
            .map_err(|_| Error::Corrupt)
    }

    /// The inverse of [`Keyring::seal`].
    pub fn open(stored: &[u8], key: &ClusterKey) -> Result<Keyring, Error> {
        let sealed = STANDARD.decode(envelope(stored)?.sealed).map_err(|_| Error::Corrupt)?;
        let plain = key.open(PURPOSE, &sealed).map_err(|error| match error {
            OpenError::WrongKey { expected, actual } => Error::WrongKey { expected, found: actual },
            OpenError::Corrupt => Error::Corrupt,
        })?;
        serde_json::from_slice(&plain).map_err(|_| Error::Corrupt)
    }

    /// As [`Keyring::open`], with the one of `keys` that has sealed it. Also returns that key.
    pub fn open_with(stored: &[u8], keys: &ClusterKeys) -> Result<(Keyring, ClusterKey), Error> {
        let expected = Keyring::sealed_by(stored)?;
        let key = keys.best_for(&expected).ok_or(Error::WrongKey { expected, found: "none".to_owned() })?;
        Ok((Keyring::open(stored, &key)?, key))
    }

    /// The fingerprint of the cluster key that opens `stored`.
    pub fn sealed_by(stored: &[u8]) -> Result<String, Error> {
        Ok(envelope(stored)?.cluster_key)
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn rotation(&self) -> Option<Rotation> {
        self.rotation
    }

    /// When the present CAs began to sign, if they have predecessors.
    pub fn switched_at(&self) -> Option<i64> {
        self.switched_at
    }

    /// PKCS#8 PEM.
    pub fn service_account_key(&self) -> &str {
        &self.service_account_key
    }

    /// The keys whose tokens are accepted. The first one signs.
    pub fn service_account_keys(&self) -> Vec<&str> {
        let Succession { next, previous } = &self.signing_keys;
        let others = next.iter().chain(previous.iter().map(|old| &old.key));
        std::iter::once(&self.service_account_key).chain(others).map(String::as_str).collect()
    }

    pub fn signing_keys(&self) -> &Succession {
        &self.signing_keys
    }

    pub fn cluster_keys(&self) -> &Succession {
        &self.cluster_keys
    }

    /// Adds a service account key that verifies but does not sign yet, unless there is one.
    pub fn prepare_signing_key(&mut self) -> Result<(), Error> {
        if self.signing_keys.previous.len() >= SIGNING_KEYS_MAX {
            let message =
                format!("{SIGNING_KEYS_MAX} previous keys are still accepted; run `raftsman key retire` first");
            return Err(Error::Setting(message));
        }
        if self.signing_keys.next.is_none() {
            self.signing_keys.next = Some(new_key()?.serialize_pem());
            self.generation += 1;
        }
        Ok(())
    }

    /// Makes the prepared key sign.
    pub fn activate_signing_key(&mut self, now: DateTime<Utc>) {
        if let Some(next) = self.signing_keys.advance(self.service_account_key.clone(), now.timestamp()) {
            self.service_account_key = next;
            self.generation += 1;
        }
    }

    /// Discards the previous service account keys.
    pub fn retire_signing_keys(&mut self) {
        self.generation += u64::from(!self.signing_keys.previous.is_empty());
        self.signing_keys.previous.clear();
    }

    /// Tells the servers which cluster key to obtain.
    pub fn announce_cluster_key(&mut self, next: &ClusterKey) {
        self.cluster_keys.next = Some(next.fingerprint());
        self.generation += 1;
    }

    /// Notes that the announced key replaces `old`. A prepared service account key is discarded, because `old` has sealed it.
    pub fn switch_cluster_key(&mut self, old: &ClusterKey, now: DateTime<Utc>) {
        self.cluster_keys.advance(old.fingerprint(), now.timestamp());
        self.cluster_keys.previous.truncate(CLUSTER_KEYS_MAX);
        self.signing_keys.next = None;
        self.generation += 1;
    }

    /// The [`crate::Info::pin`] of the CA that issues the API servers' certificates.
    pub fn pin(&self) -> [u8; 32] {
        self.api.serving().0.info().pin
    }

    /// A certificate (PEM) for the public key of `csr`, bound to the Node with this name and uid.
    pub fn issue_node(&self, csr: &str, name: &str, uid: &str, now: DateTime<Utc>) -> Result<String, Error> {
        let user = format!("system:node:{name}");
        let subject = Subject { uid: Some(uid), ..Subject::client(&user, "system:nodes") };
        self.api.signer().sign_request(csr, &subject, self.settings.lifetime, now)
    }

    pub fn configure(&mut self, settings: &Settings, now: DateTime<Utc>) -> Result<(), Error> {
        let settings = settings.checked()?;
        if settings != self.settings {
            self.issued_until = self.last_expiry(now);
            self.settings = settings;
            self.generation += 1;
        }
        Ok(())
    }

    /// Starts a rotation, unless one is in progress.
    pub fn rotate(&mut self, now: DateTime<Utc>) -> Result<(), Error> {
        if self.rotation.is_none() {
            // Verifiers find an issuer by its name, so each CA needs its own.
            let successor = |name: &str| Authority::create(&format!("{name}-{}", self.generation + 1), now);
            let (api, store) = (successor(API_CA)?, successor(STORE_CA)?);
            self.api.stage(api);
            self.store.stage(store);
            let since = now.timestamp();
            self.rotation =
                Some(Rotation { phase: Phase::Trusting, since, retire_early: false, force: false, admin_key: None });
            self.generation += 1;
        }
        Ok(())
    }

    /// Sets the options of the current rotation that are true. Neither can be taken back.
    pub fn hasten(&mut self, retire_early: bool, force: bool) {
        let Some(old) = self.rotation else { return };
        let new = Rotation { retire_early: old.retire_early || retire_early, force: old.force || force, ..old };
        if new != old {
            self.rotation = Some(new);
            self.generation += 1;
        }
    }

    /// Sets [`Rotation::admin_key`].
    pub fn restrict_admins(&mut self, key_hash: [u8; 32]) {
        if let Some(rotation) = &mut self.rotation {
            rotation.admin_key = Some(key_hash);
            self.generation += 1;
        }
    }

    /// Takes the next step of the rotation. The caller decides when that is safe.
    pub fn advance(&mut self, now: DateTime<Utc>) -> Result<(), Error> {
        let Some(rotation) = self.rotation else { return Ok(()) };
        if rotation.phase == Phase::Trusting {
            self.api.switch(now)?;
            self.store.switch(now)?;
            let phase = Phase::Signing { until: self.last_expiry(now) };
            self.rotation = Some(Rotation { phase, since: now.timestamp(), ..rotation });
            self.issued_until = now.timestamp();
            self.switched_at = Some(now.timestamp());
        } else {
            self.api.retire();
            self.store.retire();
            self.rotation = None;
        }
        self.generation += 1;
        Ok(())
    }

    /// By this time, every certificate that the signers have issued so far expires.
    fn last_expiry(&self, now: DateTime<Utc>) -> i64 {
        self.issued_until.max(now.timestamp() + self.settings.lifetime.as_secs() as i64)
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring(generation {})", self.generation)
    }
}

fn envelope(stored: &[u8]) -> Result<Envelope, Error> {
    let envelope: Envelope = serde_json::from_slice(stored).map_err(|_| Error::Corrupt)?;
    if envelope.format != FORMAT {
        return Err(Error::Format(envelope.format));
    }
    Ok(envelope)
}
