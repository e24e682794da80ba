//! A certificate authority and what it issues.

use std::time::Duration;

use chrono::{DateTime, Utc};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::info::{Info, Validity};
use crate::{Error, UID_OID, request, seal};

const AUTHORITY_LIFETIME: Duration = Duration::from_secs(3650 * 86_400);
/// Unlike other certificates, a CA is not reissued when the clock turns out to have been ahead.
const AUTHORITY_BACKDATE: Duration = Duration::from_secs(365 * 86_400);

/// A CA's certificate and private key, both PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    certificate: String,
    key: String,
}

/// A certificate with its private key, both PEM.
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

/// Whom a certificate names, and what it may be used for.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    pub common_name: &'a str,
    /// The Kubernetes group, which is the certificate's organization.
    pub group: Option<&'a str>,
    pub uid: Option<&'a str>,
    /// DNS names and IP addresses of a server.
    pub hosts: &'a [String],
    pub usage: Usage,
    /// The certificate by which its holder obtains this one. Revoking either ends both.
    pub renews: Option<&'a Info>,
}

impl<'a> Subject<'a> {
    pub fn client(user: &'a str, group: &'a str) -> Self {
        Subject { common_name: user, group: Some(group), uid: None, hosts: &[], usage: Usage::Client, renews: None }
    }
}

/// The sides of a TLS connection that a certificate may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Server,
    Client,
    /// Raft peers are both.
    Both,
}

impl Authority {
    /// A new CA. Its path length of 1 lets it cross-sign its successor.
    pub fn create(name: &str, now: DateTime<Utc>) -> Result<Authority, Error> {
        let key = new_key()?;
        let certificate = authority_params(name, 1, now).self_signed(&key)?.pem();
        Ok(Authority { certificate, key: key.serialize_pem() })
    }

    /// An existing CA. Fails unless the key belongs to the certificate.
    pub fn open(certificate: &str, key: &str) -> Result<Authority, Error> {
        let info = Info::from_pem(certificate)?;
        let key = KeyPair::from_pem(key).map_err(|_| Error::Key)?.serialize_pem();
        if !request::is_key_of(&key, &info) {
            return Err(Error::KeyMismatch(info.common_name));
        }
        Ok(Authority { certificate: format!("{}\n", certificate.trim_end()), key })
    }

    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    pub fn info(&self) -> Info {
        Info::from_pem(&self.certificate).expect("it was parsed or created before")
    }

    pub fn key(&self) -> &str {
        &self.key
    }

    /// Issues a certificate for a new key.
    pub fn issue(&self, subject: &Subject<'_>, lifetime: Duration, now: DateTime<Utc>) -> Result<Identity, Error> {
        let key = new_key()?;
        Ok(Identity { certificate: self.sign(&key, subject, lifetime, now)?, key: key.serialize_pem() })
    }

    /// Issues a certificate for the public key of a CSR. The names and extensions that the CSR asks for are ignored.
    pub fn sign_request(
        &self,
        csr: &str,
        subject: &Subject<'_>,
        lifetime: Duration,
        now: DateTime<Utc>,
    ) -> Result<String, Error> {
        self.sign(&request::public_key(csr)?, subject, lifetime, now)
    }

    /// A certificate for the name and key of `successor`, by which clients that trust only this CA verify its certificates.
    pub(crate) fn cross_sign(&self, successor: &Authority, now: DateTime<Utc>) -> Result<String, Error> {
        let mut params = authority_params(&successor.info().common_name, 0, now);
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(&KeyPair::from_pem(&successor.key)?, &self.issuer()?)?.pem())
    }

    fn sign(
        &self,
        key: &impl PublicKeyData,
        subject: &Subject<'_>,
        lifetime: Duration,
        now: DateTime<Utc>,
    ) -> Result<String, Error> {
        let mut params = CertificateParams::new(subject.hosts.to_vec())?;
        params.distinguished_name = DistinguishedName::new();
        if let Some(group) = subject.group {
            params.distinguished_name.push(DnType::OrganizationName, group);
        }
        params.distinguished_name.push(DnType::CommonName, subject.common_name);
        if let Some(uid) = subject.uid {
            params.distinguished_name.push(DnType::CustomDnType(UID_OID.to_vec()), uid);
        }
        if let Some(old) = subject.renews {
            params.subject_alt_names.push(SanType::URI(old.original().uri().try_into()?));
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        if subject.usage != Usage::Client {
            params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ServerAuth);
        }
        if subject.usage != Usage::Server {
            params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ClientAuth);
        }
        params.use_authority_key_identifier_extension = true;
        set_serial_and_validity(&mut params, lifetime, now);
        Ok(params.signed_by(key, &self.issuer()?)?.pem())
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, Error> {
        Ok(Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?)
    }
}

/// A new ECDSA P-256 key.
pub fn new_key() -> Result<KeyPair, Error> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)
}

fn authority_params(name: &str, path_length: u8, now: DateTime<Utc>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(path_length));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_serial_and_validity(&mut params, AUTHORITY_LIFETIME, now);
    params.not_before -= AUTHORITY_BACKDATE;
    params
}

fn set_serial_and_validity(params: &mut CertificateParams, lifetime: Duration, now: DateTime<Utc>) {
    let instant = |seconds| OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let validity = Validity::new(lifetime, now);
    params.not_before = instant(validity.not_before);
    params.not_after = instant(validity.not_after);
    params.serial_number = Some(SerialNumber::from_slice(&seal::random::<16>()));
}
