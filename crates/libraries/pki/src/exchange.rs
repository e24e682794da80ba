//! Passes a new cluster key from one server to another through the store.
//!
//! The key is encrypted with an X25519 secret whose two private halves exist only in memory. The old cluster key only authenticates
//! the request, so it opens nothing that a Raft log or a snapshot keeps of the exchange.

use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::rand::SystemRandom;

use crate::info::sha256;
use crate::seal::ClusterKey;

const REQUEST: &str = "pki/key request";
const REPLY: &str = "pki/key reply";
const PUBLIC_LEN: usize = 32;

/// One half of an exchange.
pub struct Party(EphemeralPrivateKey);

impl Party {
    /// Returns the party that can accept the reply, and its request.
    pub fn request(old: &ClusterKey) -> (Party, String) {
        let (party, public) = Party::generate();
        (party, hex::encode(old.seal(REQUEST, &public)))
    }

    /// `None` unless the request is from a holder of `old`.
    pub fn reply(request: &str, old: &ClusterKey, new: &ClusterKey) -> Option<String> {
        let (party, public) = Party::generate();
        let shared = party.agree(&old.open(REQUEST, &hex::decode(request).ok()?).ok()?)?;
        Some(hex::encode([public, shared.seal(REPLY, new.to_text().as_bytes())].concat()))
    }

    /// The key in a reply, if it has this fingerprint.
    pub fn accept(self, reply: &str, fingerprint: &str) -> Option<ClusterKey> {
        let reply = hex::decode(reply).ok()?;
        let (public, sealed) = reply.split_at_checked(PUBLIC_LEN)?;
        let text = self.agree(public)?.open(REPLY, sealed).ok()?;
        ClusterKey::from_text(str::from_utf8(&text).ok()?).ok().filter(|key| key.fingerprint() == fingerprint)
    }

    fn generate() -> (Party, Vec<u8>) {
        let private = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).expect("getrandom does not fail");
        let public = private.compute_public_key().expect("every X25519 key has one").as_ref().to_vec();
        (Party(private), public)
    }

    fn agree(self, public: &[u8]) -> Option<ClusterKey> {
        agree_ephemeral(self.0, &UnparsedPublicKey::new(&X25519, public), sha256).ok().map(ClusterKey::from_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requester_opens_a_reply() {
        let [old, new, foreign] = [1, 2, 3].map(|byte| ClusterKey::from_bytes([byte; 32]));
        let (party, request) = Party::request(&old);
        let reply = Party::reply(&request, &old, &new).unwrap();
        assert!(old.open(REPLY, &hex::decode(&reply).unwrap()[PUBLIC_LEN..]).is_err());
        assert_eq!(Party::request(&old).0.accept(&reply, &new.fingerprint()), None);
        assert_eq!(party.accept(&reply, &new.fingerprint()), Some(new.clone()));

        assert_eq!(Party::reply(&Party::request(&foreign).1, &old, &new), None);
        let (party, request) = Party::request(&old);
        assert_eq!(party.accept(&Party::reply(&request, &old, &foreign).unwrap(), &new.fingerprint()), None);
    }
}
