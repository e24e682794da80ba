//! Converts P-256 private keys from PKCS#8 (`PRIVATE KEY`) to SEC1 (`EC PRIVATE KEY`, RFC 5915).
//!
//! fabric8, the Java client of Spark and Flink, infers a key's algorithm from its PEM label and takes PKCS#8 for RSA.

use base64::{Engine, engine::general_purpose::STANDARD};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;

/// The OID of the curve P-256 in DER.
const CURVE: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
/// DER is canonical and all parts of such a key have fixed lengths, so everything before the secret is constant: version 0, the
/// algorithm id-ecPublicKey with the curve, and the header of an ECPrivateKey with a public key and without parameters.
const PKCS8_HEADER: [&[u8]; 3] = [
    b"\x30\x81\x87\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01",
    CURVE,
    b"\x04\x6d\x30\x6b\x02\x01\x01\x04\x20",
];
/// The header of an ECPrivateKey that also has parameters.
const SEC1_HEADER: &[u8] = b"\x30\x77\x02\x01\x01\x04\x20";
const PARAMETERS_TAG: &[u8] = b"\xa0\x0a";
const SECRET_BYTES: usize = 32;

/// The same key as SEC1 PEM; `None` if it is not a P-256 key in PKCS#8.
pub fn from_pkcs8(pem: &[u8]) -> Option<String> {
    let key = PrivatePkcs8KeyDer::from_pem_slice(pem).ok()?;
    let rest = key.secret_pkcs8_der().strip_prefix(PKCS8_HEADER.concat().as_slice())?;
    let (secret, public_key) = rest.split_at_checked(SECRET_BYTES)?;
    let der = [SEC1_HEADER, secret, PARAMETERS_TAG, CURVE, public_key].concat();
    // 48 bytes make a line of 64 characters.
    let lines: Vec<String> = der.chunks(48).map(|bytes| STANDARD.encode(bytes)).collect();
    Some(format!("-----BEGIN EC PRIVATE KEY-----\n{}\n-----END EC PRIVATE KEY-----\n", lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use pki::new_key;
    use rustls::pki_types::PrivateKeyDer;

    use super::*;

    #[test]
    fn a_converted_key_is_the_same_key() {
        let public_key = |pem: &str| {
            let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap();
            rustls::crypto::ring::sign::any_ecdsa_type(&key).unwrap().public_key().unwrap().to_vec()
        };
        let pkcs8 = new_key().unwrap().serialize_pem();
        let sec1 = from_pkcs8(pkcs8.as_bytes()).unwrap();
        assert!(matches!(PrivateKeyDer::from_pem_slice(sec1.as_bytes()), Ok(PrivateKeyDer::Sec1(_))));
        assert_eq!(public_key(&sec1), public_key(&pkcs8));
        assert_eq!(from_pkcs8(sec1.as_bytes()), None);
    }

    #[test]
    fn other_keys_are_not_converted() {
        for algorithm in [&rcgen::PKCS_ECDSA_P384_SHA384, &rcgen::PKCS_ED25519] {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            assert_eq!(from_pkcs8(key.serialize_pem().as_bytes()), None);
        }
    }
}
