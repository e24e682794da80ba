//! Console sessions and one-time sign-in codes.
//!
//! Both are a secret that stands for the credential with which it was obtained. The store holds that credential, encrypted with
//! a key derived from the secret, under a hash of the secret. Every request decrypts it and authenticates it again, so a session
//! cannot outlive it, whatever its type. The store's content alone signs nobody in.
//!
//! A session's secret has two halves: a cookie, which scripts cannot read, and a key that the page sends as a header. Cookies
//! ignore ports, so a web server in a Pod on the same host is sent the cookie, but never the key.

use api::browser::{COOKIE_PREFIX, KEY_HEADER};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chrono::{DateTime, Utc};
use http::HeaderMap;
use http::header::COOKIE;
use rand::RngExt;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::revocation::SESSION;
use super::{Authenticator, StoredCertificate, UserToken};
use crate::model::context::Proof;
use crate::storage::cache::Caches;

/// Bytes of an encrypted ID token with its refresh token: 96 KiB, in base64.
pub const OIDC_SEALED_MAX: usize = 128 << 10;

/// What a [`Secret`] is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Code,
    Session,
}

impl Kind {
    /// The prefix of its store keys.
    pub fn prefix(self) -> &'static str {
        match self {
            Kind::Code => "/registry/raftsman.io/console-codes/",
            Kind::Session => "/registry/raftsman.io/console-sessions/",
        }
    }
}

/// The credential behind a code or session.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Origin {
    Token(String),
    Certificate(StoredCertificate),
    /// A sign-in at the identity provider, which the servers refresh.
    Oidc(oidc::Tokens),
}

impl Authenticator {
    /// When a credential expires, in Unix seconds. `i64::MAX` if it has no expiry, or the servers refresh it.
    pub fn end_of(&self, origin: &Origin) -> i64 {
        let end = match origin {
            Origin::Certificate(certificate) => Some(certificate.ends),
            Origin::Oidc(tokens) => (tokens.refresh_token.is_none() || tokens.is_reused).then(|| tokens.expires()),
            Origin::Token(token) => {
                let hash = UserToken::hash(token);
                match self.tokens.find(&hash).or_else(|| UserToken::find(&self.caches, &hash)) {
                    Some(found) => found.expires,
                    None => Some(oidc::Tokens { id_token: token.clone(), ..Default::default() }.expires())
                        .filter(|exp| *exp > 0),
                }
            }
        };
        end.unwrap_or(i64::MAX)
    }
}

/// What the store holds of a code or session.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Stored {
    /// Whose it is. Only quotas and lists go by this, `proof` and `created`.
    pub user: String,
    pub proof: Proof,
    pub created: i64,
    /// In Unix seconds.
    pub expires: i64,
    /// The encrypted [`Origin`], in base64.
    pub sealed: String,
    /// Zero until the first refresh.
    pub nonce: [u8; 12],
    /// Until this time, only the server that has set it may refresh.
    pub refreshing_until: i64,
}

/// The ID of the session with this store key.
pub fn id(store_key: &str) -> String {
    format!("{SESSION}{:.16}", store_key.rsplit('/').next().unwrap_or_default())
}

/// A code, or both halves of a session.
#[derive(Clone)]
pub struct Secret {
    kind: Kind,
    text: String,
}

impl Secret {
    /// 160 random bits, in hex.
    pub fn random(random: &mut impl rand::Rng) -> String {
        hex::encode(random.random::<[u8; 20]>())
    }

    pub fn code(code: &str) -> Secret {
        Secret { kind: Kind::Code, text: code.to_owned() }
    }

    pub fn session(key: &str, cookie: &str) -> Secret {
        Secret { kind: Kind::Session, text: format!("{key}\n{cookie}") }
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    pub fn store_key(&self) -> String {
        format!("{}{}", self.kind.prefix(), hex::encode(self.derive("store key")))
    }

    /// Puts `origin` into `record`, whose nonce must not have been used with this secret.
    pub fn seal(&self, origin: &Origin, record: Stored) -> Stored {
        let mut bytes = serde_json::to_vec(origin).expect("it has no maps");
        let (key, nonce) = self.cipher(&record);
        key.seal_in_place_append_tag(nonce, Aad::from(record.expires.to_be_bytes()), &mut bytes).expect("it is short");
        Stored { sealed: BASE64_STANDARD.encode(bytes), ..record }
    }

    /// `None` if the record has expired or belongs to another secret.
    pub fn open(&self, stored: &Stored, now: DateTime<Utc>) -> Option<Origin> {
        let mut bytes = BASE64_STANDARD.decode(&stored.sealed).ok().filter(|_| now.timestamp() < stored.expires)?;
        let (key, nonce) = self.cipher(stored);
        serde_json::from_slice(key.open_in_place(nonce, Aad::from(stored.expires.to_be_bytes()), &mut bytes).ok()?).ok()
    }

    /// Its record, from the cache.
    pub fn find(&self, caches: &Caches) -> Option<Stored> {
        serde_json::from_slice(&caches.side.get(&self.store_key())?.value).ok()
    }

    fn cipher(&self, record: &Stored) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.derive("encryption key")).expect("it has 32 bytes");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key(record.nonce))
    }

    fn derive(&self, purpose: &str) -> [u8; 32] {
        Sha256::digest(format!("{}\n{purpose}\n{}", self.kind.prefix(), self.text)).into()
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}(..)", self.kind)
    }
}

/// Each session has its own cookie, so that consoles on different ports of one host do not sign each other out.
pub fn cookie_name(key: &str) -> String {
    format!("{COOKIE_PREFIX}{:.12x}", Sha256::digest(key))
}

/// The session that a request presents, and the name of its cookie. A cookie without a key is ignored, and a key without its
/// cookie matches no session.
pub fn presented(headers: &HeaderMap) -> Option<(Secret, String)> {
    let key = headers.get(KEY_HEADER)?.to_str().unwrap_or_default();
    let name = cookie_name(key);
    // Another application's cookie need not be ASCII.
    let cookies = headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='));
    let cookie = pairs.find(|(found, _)| *found == name).map_or("", |(_, value)| value);
    Some((Secret::session(key, cookie), name))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn at(second: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(second, 0).unwrap()
    }

    #[test]
    fn a_record_opens_only_with_its_secret_and_until_it_expires() {
        let secret = Secret::session("key", "cookie");
        let stored = secret.seal(&Origin::Token("token".into()), Stored { expires: 100, ..Stored::default() });
        assert!(matches!(secret.open(&stored, at(99)), Some(Origin::Token(token)) if token == "token"));
        assert!(secret.open(&stored, at(100)).is_none());
        assert!(secret.open(&Stored { expires: 200, ..stored.clone() }, at(99)).is_none());
        for other in [Secret::session("key", ""), Secret::session("", "cookie"), Secret::code("key\ncookie")] {
            assert!(other.open(&stored, at(99)).is_none());
            assert_ne!(other.store_key(), secret.store_key());
        }
    }

    #[test]
    fn the_key_selects_its_cookie_among_others() {
        let line = format!("ä=ö; {}=other; {}=mine", cookie_name("other"), cookie_name("key"));
        let mut headers = HeaderMap::from_iter([(COOKIE, HeaderValue::from_bytes(line.as_bytes()).unwrap())]);
        assert!(presented(&headers).is_none());
        headers.insert(KEY_HEADER, HeaderValue::from_static("key"));
        assert_eq!(presented(&headers).unwrap().0.store_key(), Secret::session("key", "mine").store_key());
    }
}
