//! A provider's public keys. `jsonwebtoken` reads keys and tokens, and ring checks the signatures.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Validation, signature};
use ring::signature::{self as algorithms, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use crate::error::Rejection;

/// A token without a `kid` is tried with each key.
const KEYS_MAX: usize = 64;

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(Verifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

/// Parses a value of `--oidc-signing-algs`.
pub fn parse_algorithm(text: &str) -> Result<Algorithm, &'static str> {
    let is_asymmetric = ["RS", "PS", "ES"].iter().any(|family| text.starts_with(family));
    text.parse()
        .ok()
        .filter(|_| is_asymmetric)
        .ok_or("expected RS256, RS384, RS512, PS256, PS384, PS512, ES256 or ES384")
}

#[derive(Default)]
pub struct KeySet(Vec<(Option<String>, DecodingKey)>);

impl KeySet {
    /// Reads a JWK Set. Keys of an unknown type, and those for encryption, are skipped.
    pub(crate) fn parse(document: &Value) -> KeySet {
        RING.install_default().ok();
        let read = |key: &Value| {
            let jwk: Jwk = serde_json::from_value(key.clone()).ok().filter(|_| key["use"] != "enc")?;
            Some((jwk.common.key_id.clone(), DecodingKey::from_jwk(&jwk).ok()?))
        };
        KeySet(document["keys"].as_array().into_iter().flatten().filter_map(read).take(KEYS_MAX).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The claims of a token that one of the keys has signed. They are not checked.
    pub(crate) fn verify(&self, token: &str, allowed: &[Algorithm]) -> Result<Value, Rejection> {
        let header = jsonwebtoken::decode_header(token).ok().filter(|header| allowed.contains(&header.alg));
        let header = header.ok_or(Rejection::Algorithm)?;
        let mut validation = Validation::new(header.alg);
        (validation.validate_exp, validation.validate_aud) = (false, false);
        validation.required_spec_claims.clear();
        let named = self.0.iter().filter(|(id, _)| header.kid.is_none() || *id == header.kid);
        let mut fitting = named.filter(|(_, key)| key.family() == header.alg.family());
        let decoded = fitting.find_map(|(_, key)| jsonwebtoken::decode(token, key, &validation).ok());
        decoded.map(|token| token.claims).ok_or(Rejection::Signature)
    }
}

struct Verifier(Algorithm, DecodingKey);

impl JwtVerifier for Verifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl signature::Verifier<Vec<u8>> for Verifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let rsa = |parameters| {
            let DecodingKeyKind::RsaModulusExponent { n, e } = self.1.kind() else { return false };
            // Some providers encode the modulus with a sign byte.
            let n = n.strip_prefix(&[0]).unwrap_or(n);
            RsaPublicKeyComponents { n, e: e.as_slice() }.verify(parameters, message, signature).is_ok()
        };
        let ecdsa = |curve: &'static algorithms::EcdsaVerificationAlgorithm| {
            let key = self.1.try_get_as_bytes();
            key.is_ok_and(|key| UnparsedPublicKey::new(curve, key).verify(message, signature).is_ok())
        };
        let is_valid = match self.0 {
            Algorithm::RS256 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&algorithms::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&algorithms::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&algorithms::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => ecdsa(&algorithms::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => ecdsa(&algorithms::ECDSA_P384_SHA384_FIXED),
            _ => false,
        };
        is_valid.then_some(()).ok_or_else(signature::Error::new)
    }
}
