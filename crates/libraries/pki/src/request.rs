//! Certificate signing requests, and the proof that a request comes from the holder of an earlier certificate.

use std::sync::Arc;

use rcgen::{CertificateParams, KeyPair, SubjectPublicKeyInfo};
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use rustls::SignatureScheme;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateSigningRequestDer, PrivateKeyDer};
use rustls::sign::SigningKey;
use x509_parser::prelude::{FromDer, X509CertificationRequest};

use crate::info::{Info, sha256};
use crate::{Error, new_key};

/// Keeps a proof from being valid as any other signature, such as that of a TLS handshake.
const PROOF_CONTEXT: &str = "raftsman certificate renewal v1\n";
/// One signature scheme for each type of key that a certificate may have.
static SCHEMES: [(SignatureScheme, &dyn VerificationAlgorithm); 4] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, &signature::ECDSA_P256_SHA256_ASN1),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &signature::ECDSA_P384_SHA384_ASN1),
    (SignatureScheme::ED25519, &signature::ED25519),
    (SignatureScheme::RSA_PKCS1_SHA256, &signature::RSA_PKCS1_2048_8192_SHA256),
];

/// A private key and a CSR for it, both PEM.
#[derive(Clone)]
pub struct Request {
    pub key: String,
    pub csr: String,
}

impl Request {
    /// With a new key.
    pub fn generate() -> Result<Request, Error> {
        Request::for_key(&new_key()?.serialize_pem())
    }

    /// With a PKCS#8 key.
    pub fn for_key(key: &str) -> Result<Request, Error> {
        let pair = KeyPair::from_pem(key).map_err(|_| Error::Key)?;
        Ok(Request { key: key.to_owned(), csr: CertificateParams::default().serialize_request(&pair)?.pem()? })
    }
}

/// Verifies a CSR, and returns the [`Info::pin`] that a certificate for it will have.
pub fn csr_key_hash(csr: &str) -> Result<[u8; 32], Error> {
    Ok(sha256(&verified_key(csr)?))
}

pub(crate) fn public_key(csr: &str) -> Result<SubjectPublicKeyInfo, Error> {
    SubjectPublicKeyInfo::from_der(&verified_key(csr)?).map_err(|_| Error::Csr("its key type is not supported"))
}

fn verified_key(csr: &str) -> Result<Vec<u8>, Error> {
    let der = CertificateSigningRequestDer::from_pem_slice(csr.as_bytes());
    let der = der.map_err(|_| Error::Csr("it is not in PEM format"))?;
    let (_, request) = X509CertificationRequest::from_der(&der).map_err(|_| Error::Csr("it is not PKCS#10"))?;
    request.verify_signature().map_err(|_| Error::Csr("its signature is wrong"))?;
    Ok(request.certification_request_info.subject_pki.raw.to_vec())
}

/// Whether `key` (PEM) is the private key of the certificate.
pub fn is_key_of(key: &str, certificate: &Info) -> bool {
    let Ok(key) = signing_key(key) else { return false };
    key.public_key().is_some_and(|public| sha256(&public) == certificate.pin)
}

/// Signs a CSR with the key (PEM) of the certificate that it is to replace. A replay gains nothing, because the new
/// certificate is useless without the CSR's key.
pub fn prove(key: &str, csr: &str) -> Result<Vec<u8>, Error> {
    let signer = signing_key(key)?.choose_scheme(&SCHEMES.map(|(scheme, _)| scheme)).ok_or(Error::Key)?;
    signer.sign(format!("{PROOF_CONTEXT}{csr}").as_bytes()).map_err(|_| Error::Key)
}

/// Whether `proof` is what [`prove`] returns for the key of `certificate`.
pub fn verify_proof(certificate: &Info, csr: &str, proof: &[u8]) -> bool {
    let (parsed, message) = (certificate.parsed(), format!("{PROOF_CONTEXT}{csr}"));
    let key: &[u8] = &parsed.public_key().subject_public_key.data;
    SCHEMES
        .iter()
        .any(|(_, algorithm)| UnparsedPublicKey::new(*algorithm, key).verify(message.as_bytes(), proof).is_ok())
}

fn signing_key(key: &str) -> Result<Arc<dyn SigningKey>, Error> {
    let der = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| Error::Key)?;
    rustls::crypto::ring::sign::any_supported_type(&der).map_err(|_| Error::Key)
}
