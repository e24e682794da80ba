//! The stored form of an encrypted Secret, which is that of Kubernetes' `aesgcm` provider.
//!
//! ```text
//!  k8s:enc:aesgcm:v1:KEYNAME: | nonce (12) | ciphertext | tag (16)
//! ```
//!
//! The plaintext is the whole stored object, metadata included. The store key is the associated data, so a value cannot be
//! moved to another name.

use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};

const ENCRYPTED: &[u8] = b"k8s:enc:";
const AES_GCM: &[u8] = b"k8s:enc:aesgcm:v1:";
/// Bytes of the longest key name that is recognized.
const NAME_MAX: usize = 64;

/// Whether a stored value is encrypted, by any provider.
pub fn is_encrypted(value: &[u8]) -> bool {
    value.starts_with(ENCRYPTED)
}

/// The name of the value's data key, and the rest of the value.
pub(super) fn split(value: &[u8]) -> Option<(&str, &[u8])> {
    let rest = value.strip_prefix(AES_GCM)?;
    let end = rest.iter().take(NAME_MAX + 1).position(|byte| *byte == b':')?;
    let name = str::from_utf8(&rest[..end]).ok().filter(|name| name.bytes().all(|byte| byte.is_ascii_graphic()))?;
    Some((name, &rest[end + 1..]))
}

pub(super) fn encrypt(name: &str, key: &LessSafeKey, nonce: [u8; NONCE_LEN], at: &str, plaintext: &[u8]) -> Vec<u8> {
    let mut value = [AES_GCM, name.as_bytes(), b":", &nonce, plaintext].concat();
    let start = value.len() - plaintext.len();
    let tag = key.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(at), &mut value[start..]);
    value.extend_from_slice(tag.expect("AES-GCM accepts up to 64 GiB").as_ref());
    value
}

/// `body` is the second half of [`split`]'s result. Returns `None` if it is not authentic.
pub(super) fn decrypt(key: &LessSafeKey, at: &str, body: &[u8]) -> Option<Vec<u8>> {
    let (nonce, ciphertext) = body.split_first_chunk::<NONCE_LEN>()?;
    let mut plaintext = ciphertext.to_vec();
    let length = key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(at), &mut plaintext).ok()?.len();
    plaintext.truncate(length);
    Some(plaintext)
}
