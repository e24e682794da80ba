//! A webhook's URL, headers and signing secrets: their form at rest, and signatures per the Standard Webhooks specification.
//!
//! No type here implements `Debug`, and no error repeats any part of a value.

use apiserver_core::storage::cache::Caches;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pki::seal::{self, ClusterKey};
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::headers::Headers;
use crate::webhook_event::Webhook;

const PREFIX: &str = "whsec_";
const KEY_BYTES: std::ops::RangeInclusive<usize> = 24..=64;
/// Seconds for which a replaced secret still signs, so that the receiver can be switched without losing events.
const OVERLAP: i64 = 86_400;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Credentials {
    pub url: String,
    secret: String,
    /// The replaced secret, and until when it signs.
    previous: Option<(String, i64)>,
    #[serde(default, skip_serializing_if = "Headers::is_empty")]
    pub headers: Headers,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this server's cluster key cannot unseal the URL and secret; restore the key, or run `raftsman webhook update` with \
     --url and --rotate-secret"
)]
pub(super) struct Unreadable;

pub(super) fn generate_secret() -> String {
    format!("{PREFIX}{}", STANDARD.encode(seal::random::<32>()))
}

/// The HMAC key of a valid secret.
pub(super) fn key(secret: &str) -> Option<hmac::Key> {
    let bytes = STANDARD.decode(secret.strip_prefix(PREFIX)?).ok().filter(|bytes| KEY_BYTES.contains(&bytes.len()))?;
    Some(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

/// The purpose includes the UID, so sealed credentials cannot be moved to another webhook.
fn purpose(webhook: &Webhook) -> String {
    format!("webhook {}", webhook.uid)
}

/// The one of this server's cluster keys that has sealed a webhook.
pub(super) fn key_of(webhook: &Webhook, caches: &Caches) -> Option<ClusterKey> {
    let opens = |key: &ClusterKey| webhook.sealed && Credentials::open(webhook, Some(key)).is_ok();
    caches.encryption.cluster_keys.all().into_iter().find(opens)
}

/// The webhook sealed with `new`, if another key has sealed it.
pub fn resealed(mut webhook: Webhook, caches: &Caches, new: &ClusterKey) -> Option<Webhook> {
    let old = key_of(&webhook, caches).filter(|old| old != new)?;
    Credentials::open(&webhook, Some(&old)).ok()?.store(&mut webhook, Some(new));
    Some(webhook)
}

impl Credentials {
    pub fn open(webhook: &Webhook, cluster_key: Option<&ClusterKey>) -> Result<Credentials, Unreadable> {
        let mut bytes = STANDARD.decode(&webhook.credentials).map_err(|_| Unreadable)?;
        if webhook.sealed {
            bytes = cluster_key.ok_or(Unreadable)?.open(&purpose(webhook), &bytes).map_err(|_| Unreadable)?;
        }
        serde_json::from_slice(&bytes).map_err(|_| Unreadable)
    }

    pub fn store(&self, webhook: &mut Webhook, cluster_key: Option<&ClusterKey>) {
        let plain = serde_json::to_vec(self).expect("all keys are strings");
        let sealed = cluster_key.map(|key| key.seal(&purpose(webhook), &plain));
        webhook.sealed = sealed.is_some();
        webhook.header_names = self.headers.keys().cloned().collect();
        webhook.credentials = STANDARD.encode(sealed.unwrap_or(plain));
    }

    pub fn set_secret(&mut self, secret: &str, now: i64) {
        if self.secret != secret {
            let old = std::mem::replace(&mut self.secret, secret.to_owned());
            self.previous = (!old.is_empty()).then_some((old, now + OVERLAP));
        }
    }

    /// The value of the header `webhook-signature`.
    pub fn sign(&self, id: &str, timestamp: i64, body: &[u8]) -> String {
        let content = [format!("{id}.{timestamp}.").as_bytes(), body].concat();
        let previous = self.previous.as_ref().filter(|(_, until)| timestamp < *until).map(|(secret, _)| secret);
        let keys = std::iter::once(&self.secret).chain(previous).filter_map(|secret| key(secret));
        keys.map(|key| format!("v1,{}", STANDARD.encode(hmac::sign(&key, &content)))).collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_matches_the_specifications_test_vector_also_during_a_rotation() {
        const EXPECTED: &str = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        const NOW: i64 = 1_614_265_330;
        let sign = |it: &Credentials, at| it.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", at, br#"{"test": 2432232314}"#);
        let mut credentials = Credentials::default();
        credentials.set_secret("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", 0);
        assert_eq!(sign(&credentials, NOW), EXPECTED);
        credentials.set_secret(&generate_secret(), NOW);
        assert_eq!(sign(&credentials, NOW).split(' ').nth(1), Some(EXPECTED));
        assert_eq!(sign(&credentials, NOW + OVERLAP).split(' ').count(), 1);
    }

    #[test]
    fn sealed_credentials_need_their_key_and_their_webhook() {
        let (key, mut webhook) = (ClusterKey::generate(), Webhook { uid: "one".into(), ..Webhook::default() });
        let headers = Headers::from([("x-key".to_owned(), "s3cret".to_owned())]);
        Credentials { url: "https://example.com/token".into(), headers, ..Credentials::default() }
            .store(&mut webhook, Some(&key));
        assert_eq!(webhook.header_names, ["x-key"]);
        assert!(!String::from_utf8_lossy(&STANDARD.decode(&webhook.credentials).unwrap()).contains("s3cret"));
        assert_eq!(Credentials::open(&webhook, Some(&key)).unwrap().headers["x-key"], "s3cret");
        assert_eq!(Credentials::open(&webhook, Some(&key)).unwrap().url, "https://example.com/token");
        assert!(Credentials::open(&webhook, None).is_err());
        assert!(Credentials::open(&webhook, Some(&ClusterKey::generate())).is_err());
        assert!(Credentials::open(&Webhook { uid: "two".into(), ..webhook }, Some(&key)).is_err());
    }
}
