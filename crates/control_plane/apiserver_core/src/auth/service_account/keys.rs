//! The keys that sign and verify service account tokens.
//!
//! ```text
//!  base64url({"alg":"ES256","kid":"...","typ":"JWT"}) . base64url(claims) . base64url(signature)
//! ```

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::status::{self, StatusError};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use parking_lot::RwLock;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair, UnparsedPublicKey,
};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::Issuer;

/// What precedes a P-256 point in a SubjectPublicKeyInfo.
const KEY_INFO: &[u8] =
    b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00";

/// A key that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// Missing or unreadable.
    #[error("cannot read the service account signing key {path}: {source}; create one with `raftsman pki create`")]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// No P-256 key in PKCS#8 PEM.
    #[error("{path} is not an ECDSA P-256 key in PKCS#8 PEM format; create one with `raftsman pki create`")]
    Form {
        /// The file.
        path: PathBuf,
    },
    /// A key that does not come from a file is no P-256 key in PKCS#8 PEM.
    #[error("the service account signing key is not an ECDSA P-256 key in PKCS#8 PEM format")]
    Invalid,
    /// The system gave no randomness.
    #[error("cannot generate a key: the system random number generator failed")]
    Random,
}

/// The signing key, and earlier keys whose tokens are still accepted. The default has no key until [`Self::install`] is called.
#[derive(Default)]
pub struct ServiceAccountKeys {
    /// The first one signs.
    pairs: RwLock<Arc<[EcdsaKeyPair]>>,
    pub issuer: Issuer,
}

impl ServiceAccountKeys {
    /// From a PKCS#8 PEM file.
    ///
    /// # Errors
    /// [`KeyError`], which names the file.
    pub fn open(path: &Path) -> Result<Self, KeyError> {
        let pem = text_file::read_pem(path).map_err(|source| KeyError::Read { path: path.into(), source })?;
        let keys = Self::default();
        keys.install(&[&pem]).map_err(|_| KeyError::Form { path: path.into() })?;
        Ok(keys)
    }

    /// A key of this process only: tokens end with it.
    ///
    /// # Errors
    /// [`KeyError::Random`].
    pub fn ephemeral() -> Result<Self, KeyError> {
        let document = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
        let pair = document.ok().and_then(|document| from_der(document.as_ref())).ok_or(KeyError::Random)?;
        Ok(ServiceAccountKeys { pairs: RwLock::new(Arc::from([pair])), ..Self::default() })
    }

    /// Replaces all keys by these PKCS#8 PEM texts. The first one signs, and all of them verify.
    ///
    /// # Errors
    /// [`KeyError::Invalid`]; the previous keys then stay in use.
    pub fn install(&self, pems: &[&str]) -> Result<(), KeyError> {
        let pairs: Option<Arc<[EcdsaKeyPair]>> = pems.iter().copied().map(from_pem).collect();
        *self.pairs.write() = pairs.filter(|pairs| !pairs.is_empty()).ok_or(KeyError::Invalid)?;
        Ok(())
    }

    /// Whether there is a key yet.
    pub fn is_loaded(&self) -> bool {
        !self.pairs.read().is_empty()
    }

    /// The `kid` of a key in PKCS#8 PEM; empty if it is invalid.
    pub fn id_of(pem: &str) -> String {
        from_pem(pem).as_ref().map(key_id).unwrap_or_default()
    }

    /// The `kid` of new tokens.
    pub fn signer_id(&self) -> String {
        self.pairs.read().first().map(key_id).unwrap_or_default()
    }

    /// The public keys as a JWK Set.
    pub fn key_set(&self) -> Value {
        let describe = |pair: &EcdsaKeyPair| {
            let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
            let [x, y] = [x, y].map(|coordinate| URL_SAFE_NO_PAD.encode(coordinate));
            json!({"use": "sig", "kty": "EC", "kid": key_id(pair), "crv": "P-256", "alg": "ES256", "x": x, "y": y})
        };
        json!({"keys": self.pairs.read().iter().map(describe).collect::<Vec<_>>()})
    }

    /// Signs a token with these claims.
    ///
    /// # Errors
    /// 503 before a key is installed.
    pub fn sign(&self, claims: &impl Serialize) -> Result<String, StatusError> {
        let pairs = self.pairs.read().clone();
        let not_loaded = || status::service_unavailable("the service account signing key is not loaded yet");
        let pair = pairs.first().ok_or_else(not_loaded)?;
        let header = URL_SAFE_NO_PAD.encode(json!({"alg": "ES256", "kid": key_id(pair), "typ": "JWT"}).to_string());
        let claims = URL_SAFE_NO_PAD.encode(serde_json::to_vec(claims).map_err(status::internal_error)?);
        let signed = format!("{header}.{claims}");
        let signature = pair.sign(&SystemRandom::new(), signed.as_bytes());
        let signature = signature.map_err(|_| status::internal_error("the token could not be signed"))?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// The JSON claims of a token that one of the keys has signed.
    pub fn verify(&self, token: &str) -> Option<Vec<u8>> {
        let (signed, signature) = token.rsplit_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        let pairs = self.pairs.read().clone();
        pairs.iter().find(|pair| {
            let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, pair.public_key());
            key.verify(signed.as_bytes(), &signature).is_ok()
        })?;
        URL_SAFE_NO_PAD.decode(signed.split_once('.')?.1).ok()
    }
}

/// As in Kubernetes, the hash of the public key.
fn key_id(pair: &EcdsaKeyPair) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::new().chain_update(KEY_INFO).chain_update(pair.public_key()).finalize())
}

fn from_pem(pem: &str) -> Option<EcdsaKeyPair> {
    let body: String = pem.lines().filter(|line| !line.starts_with("-----")).map(str::trim).collect();
    from_der(&STANDARD.decode(body).ok()?)
}

fn from_der(der: &[u8]) -> Option<EcdsaKeyPair> {
    EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, der, &SystemRandom::new()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pem() -> String {
        let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new()).unwrap();
        format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(key))
    }

    #[test]
    fn a_token_is_verified_while_its_key_is_installed() {
        let (keys, old, new) = (ServiceAccountKeys::default(), pem(), pem());
        assert_eq!(keys.sign(&1).unwrap_err().code(), 503);
        keys.install(&[&old]).unwrap();
        let token = keys.sign(&1).unwrap();
        assert_eq!(keys.verify(&token).unwrap(), b"1");
        assert_eq!(keys.verify(&token.replacen('.', ".x", 1)), None);
        keys.install(&[&new, &old]).unwrap();
        assert!(keys.install(&[&new, "garbage"]).is_err() && keys.install(&[]).is_err());
        assert!(keys.verify(&token).is_some());
        let newer = keys.sign(&2).unwrap();
        keys.install(&[&new]).unwrap();
        assert!(keys.verify(&token).is_none() && keys.verify(&newer).is_some());
    }
}
