//! The data keys in memory, as of one revision of their record.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pki::seal::{self, ClusterKey};
use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};

use super::record::{DATA_KEYS, DataKeys};
use super::value;

/// This server does not have the key that seals the data keys, so it could read no Secret. Fields are fingerprints.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error(
        "this cluster encrypts Secrets with cluster key {expected}, but this server has no cluster.key in its PKI \
         directory; copy that file from another server, or use the recovery key as that file"
    )]
    Missing { expected: String },
    #[error(
        "this cluster encrypts Secrets with cluster key {expected}, but cluster.key in this server's PKI directory is \
         key {actual}; replace it with the file from another server, or with the recovery key"
    )]
    Wrong { expected: String, actual: String },
}

/// Why a value cannot be decrypted or encrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CipherError {
    #[error(transparent)]
    ClusterKey(KeyError),
    #[error("the store key {DATA_KEYS} is corrupt")]
    Record,
    #[error("data key {0} is corrupt")]
    DataKey(Arc<str>),
    #[error("the cluster has no data key named {0}")]
    UnknownKey(String),
    #[error("it is not in the format k8s:enc:aesgcm:v1")]
    Format,
    #[error("decryption with data key {0} failed, so the stored value is corrupt")]
    Corrupt(Arc<str>),
}

/// A stored value without its encryption.
#[derive(Debug)]
pub struct Plaintext<'a> {
    pub bytes: Cow<'a, [u8]>,
    /// `None` if it was stored in clear text.
    pub key: Option<Arc<str>>,
}

struct Cipher {
    name: Arc<str>,
    /// `None` if its sealed form is corrupt.
    key: Option<LessSafeKey>,
}

/// The opened data keys.
pub struct Keyring {
    /// The revision that wrote the record; 0 while encryption is off.
    pub revision: i64,
    /// `None` if encryption is off or the record is corrupt.
    pub record: Option<DataKeys>,
    /// In the record's order.
    ciphers: Result<Vec<Cipher>, CipherError>,
    /// Secrets that this server has seen written since it read the record.
    writes: AtomicU64,
}

impl Keyring {
    /// `stored` is the record's value and revision, if it exists.
    pub fn new(stored: Option<(&[u8], i64)>, cluster_key: Option<&ClusterKey>) -> Self {
        let record = stored.and_then(|(value, _)| DataKeys::parse(value));
        let ciphers = match (stored, &record) {
            (None, _) => Ok(Vec::new()),
            (Some(_), None) => Err(CipherError::Record),
            (Some(_), Some(record)) => open(record, cluster_key).map_err(CipherError::ClusterKey),
        };
        Keyring { revision: stored.map_or(0, |(_, revision)| revision), record, ciphers, writes: AtomicU64::new(0) }
    }

    pub fn is_enabled(&self) -> bool {
        self.revision != 0
    }

    pub fn key_error(&self) -> Option<&KeyError> {
        match &self.ciphers {
            Err(CipherError::ClusterKey(error)) => Some(error),
            _ => None,
        }
    }

    /// The name of the key that encrypts.
    pub fn current(&self) -> Option<&str> {
        self.record.as_ref().map(|record| record.keys[0].name.as_str())
    }

    pub(crate) fn count_write(&self) {
        self.writes.fetch_add(1, Ordering::Relaxed);
    }

    pub fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    /// What to store under the store key `at`; `None` while encryption is off.
    pub fn encrypt(&self, at: &str, plaintext: &[u8]) -> Result<Option<Vec<u8>>, CipherError> {
        let Some(cipher) = self.ciphers()?.first() else { return Ok(None) };
        Ok(Some(value::encrypt(&cipher.name, cipher.key()?, seal::random(), at, plaintext)))
    }

    /// Passes clear text through, because Secrets from before encryption was enabled are rewritten only later.
    pub fn decrypt<'a>(&self, at: &str, stored: &'a [u8]) -> Result<Plaintext<'a>, CipherError> {
        if !value::is_encrypted(stored) {
            return Ok(Plaintext { bytes: stored.into(), key: None });
        }
        let (name, body) = value::split(stored).ok_or(CipherError::Format)?;
        let cipher = self.ciphers()?.iter().find(|cipher| *cipher.name == *name);
        let cipher = cipher.ok_or_else(|| CipherError::UnknownKey(name.to_owned()))?;
        let bytes = value::decrypt(cipher.key()?, at, body).ok_or_else(|| CipherError::Corrupt(cipher.name.clone()))?;
        Ok(Plaintext { bytes: bytes.into(), key: Some(cipher.name.clone()) })
    }

    fn ciphers(&self) -> Result<&[Cipher], CipherError> {
        self.ciphers.as_deref().map_err(Clone::clone)
    }
}

impl DataKeys {
    /// The plaintext of a value that is stored under `at`, for tools that read a snapshot. `None` if it cannot be decrypted.
    pub fn decrypt(&self, cluster_key: &ClusterKey, at: &str, value: &[u8]) -> Option<Vec<u8>> {
        let keyring = Keyring::new(Some((&self.to_vec(), 1)), Some(cluster_key));
        keyring.decrypt(at, value).ok().map(|plaintext| plaintext.bytes.into_owned())
    }
}

impl Cipher {
    fn key(&self) -> Result<&LessSafeKey, CipherError> {
        self.key.as_ref().ok_or_else(|| CipherError::DataKey(self.name.clone()))
    }
}

fn open(record: &DataKeys, cluster_key: Option<&ClusterKey>) -> Result<Vec<Cipher>, KeyError> {
    let expected = record.cluster_key.clone();
    let Some(cluster_key) = cluster_key else { return Err(KeyError::Missing { expected }) };
    if cluster_key.fingerprint() != expected {
        return Err(KeyError::Wrong { expected, actual: cluster_key.fingerprint() });
    }
    let ciphers = record.keys.iter().map(|data_key| {
        let key = data_key.open(cluster_key).and_then(|bytes| UnboundKey::new(&AES_256_GCM, &bytes).ok());
        Cipher { name: data_key.name.as_str().into(), key: key.map(LessSafeKey::new) }
    });
    Ok(ciphers.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: &str = "/registry/secrets/default/db";

    fn keyring(record: &DataKeys, key: &ClusterKey) -> Keyring {
        Keyring::new(Some((&record.to_vec(), 7)), Some(key))
    }

    #[test]
    fn old_values_are_readable_until_the_rewrite_has_finished() {
        let key = ClusterKey::generate();
        let first = DataKeys::generate(&key, 0);
        let old = keyring(&first, &key).encrypt(AT, b"password").unwrap().unwrap();
        assert!(old.starts_with(b"k8s:enc:aesgcm:v1:key1:"));

        let second = first.rotated(&key, 1);
        let both = keyring(&second, &key);
        assert_eq!(*both.decrypt(AT, &old).unwrap().bytes, *b"password");
        assert_eq!(both.decrypt(AT, b"k8s\0clear").unwrap().key, None);
        let new = both.encrypt(AT, b"password").unwrap().unwrap();

        let last = keyring(&second.finished(), &key);
        assert_eq!(last.decrypt(AT, &new).unwrap().key.as_deref(), Some("key2"));
        assert_eq!(last.decrypt(AT, &old).unwrap_err(), CipherError::UnknownKey("key1".into()));
    }

    #[test]
    fn a_changed_truncated_or_moved_value_is_rejected() {
        let key = ClusterKey::generate();
        let keyring = keyring(&DataKeys::generate(&key, 0), &key);
        let value = keyring.encrypt(AT, b"password").unwrap().unwrap();
        assert_eq!(keyring.decrypt("/registry/secrets/a/b", &value).unwrap_err(), CipherError::Corrupt("key1".into()));
        for index in "k8s:enc:".len()..value.len() {
            let mut changed = value.clone();
            changed[index] ^= 1;
            assert!(keyring.decrypt(AT, &changed).is_err() && keyring.decrypt(AT, &value[..index]).is_err());
        }
    }

    #[test]
    fn nothing_is_written_in_clear_text_without_usable_keys() {
        let (key, other) = (ClusterKey::generate(), ClusterKey::generate());
        let record = DataKeys::generate(&key, 0).to_vec();
        let missing = Keyring::new(Some((&record, 7)), None);
        let wrong = Keyring::new(Some((&record, 7)), Some(&other));
        let corrupt = Keyring::new(Some((b"{", 7)), Some(&key));
        assert!(matches!(missing.key_error(), Some(KeyError::Missing { .. })));
        assert!(matches!(wrong.key_error(), Some(KeyError::Wrong { .. })));
        assert_eq!(corrupt.key_error(), None, "every server would exit");
        assert!([missing, wrong, corrupt].iter().all(|keyring| keyring.encrypt(AT, b"password").is_err()));
        assert_eq!(Keyring::new(None, Some(&key)).encrypt(AT, b"password"), Ok(None));
    }
}
