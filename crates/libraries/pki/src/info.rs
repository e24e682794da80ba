//! What a certificate says, and when it is due for renewal.

use std::net::IpAddr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use chrono::{DateTime, Utc};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{GeneralName, X509Certificate, X509Name, parse_x509_certificate};

use crate::{Error, UID_OID};

/// A certificate is valid from a tenth of its lifetime before it is issued, for clocks that lag, but from at most this many seconds.
const BACKDATE_MAX: i64 = 600;
/// Warnings begin at most this many seconds before the expiry.
const WARNING_MAX: i64 = 90 * 86_400;

/// A validity period in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Validity {
    pub not_before: i64,
    pub not_after: i64,
}

impl Validity {
    pub(crate) fn new(lifetime: Duration, now: DateTime<Utc>) -> Self {
        let seconds = lifetime.as_secs() as i64;
        Validity {
            not_before: now.timestamp() - (seconds / 10).min(BACKDATE_MAX),
            not_after: now.timestamp() + seconds,
        }
    }

    /// Seconds from issue to expiry, without the backdating.
    pub fn lifetime(self) -> i64 {
        let total = self.not_after - self.not_before;
        total - (total / 11).min(BACKDATE_MAX)
    }

    pub fn issued_at(self) -> i64 {
        self.not_after - self.lifetime()
    }

    pub fn is_expired(self, now: DateTime<Utc>) -> bool {
        now.timestamp() >= self.not_after
    }

    /// Whether so little time remains that a renewal is overdue.
    pub fn is_expiring(self, now: DateTime<Utc>) -> bool {
        self.not_after - now.timestamp() <= (self.lifetime() / 4).min(WARNING_MAX)
    }
}

/// The contents of a certificate. Parsing does not verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Info {
    pub common_name: String,
    pub groups: Vec<String>,
    /// The subject attribute [`UID_OID`].
    pub uid: Option<String>,
    /// The DNS names and IP addresses.
    pub names: Vec<String>,
    /// The issuer's common name.
    pub issuer: String,
    /// In hex.
    pub serial: String,
    pub not_before: DateTime<Utc>,
    pub not_after: DateTime<Utc>,
    /// SHA-256 of the SubjectPublicKeyInfo.
    pub pin: [u8; 32],
    /// How many intermediate CAs may follow this one; `None` if there is no limit.
    pub path_length: Option<u32>,
    pub(crate) der: Vec<u8>,
}

impl Info {
    /// The first certificate of a PEM text.
    pub fn from_pem(pem: &str) -> Result<Info, Error> {
        Info::from_der(&CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| Error::Certificate)?)
    }

    /// All certificates of a PEM text that can be parsed.
    pub fn all_from_pem(pem: &str) -> Vec<Info> {
        let blocks = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok);
        blocks.filter_map(|der| Info::from_der(&der).ok()).collect()
    }

    pub fn from_der(der: &[u8]) -> Result<Info, Error> {
        let (_, certificate) = parse_x509_certificate(der).map_err(|_| Error::Certificate)?;
        let subject = certificate.subject();
        let instant = |seconds| DateTime::from_timestamp(seconds, 0).ok_or(Error::Certificate);
        let uid = subject.iter_attributes().find(|part| part.attr_type().iter().is_some_and(|arcs| arcs.eq(UID_OID)));
        let constraints = certificate.basic_constraints().ok().flatten();
        Ok(Info {
            common_name: common_name(subject),
            groups: subject.iter_organization().filter_map(|group| group.as_str().ok()).map(str::to_owned).collect(),
            uid: uid.and_then(|part| part.as_str().ok()).map(str::to_owned),
            names: names(&certificate),
            issuer: common_name(certificate.issuer()),
            serial: certificate.raw_serial().iter().map(|byte| format!("{byte:02x}")).collect(),
            not_before: instant(certificate.validity().not_before.timestamp())?,
            not_after: instant(certificate.validity().not_after.timestamp())?,
            pin: sha256(certificate.public_key().raw),
            path_length: constraints.and_then(|constraints| constraints.value.path_len_constraint),
            der: der.to_vec(),
        })
    }

    pub fn to_pem(&self) -> String {
        let lines: String = self.der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
        format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
    }

    pub fn validity(&self) -> Validity {
        Validity { not_before: self.not_before.timestamp(), not_after: self.not_after.timestamp() }
    }

    /// See [`Validity::is_expiring`].
    pub fn is_expiring(&self, now: DateTime<Utc>) -> bool {
        self.validity().is_expiring(now)
    }

    /// SHA-256 of the whole certificate, in hex.
    pub fn fingerprint(&self) -> String {
        sha256(&self.der).iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Two thirds into the lifetime, plus or minus 5 % of it. The offset comes from the key, so it is the same after a restart.
    pub fn renew_at(&self) -> i64 {
        let per_mille = 617 + i64::from(u16::from_be_bytes([self.pin[0], self.pin[1]])) % 100;
        let validity = self.validity();
        validity.not_after - validity.lifetime() * (1000 - per_mille) / 1000
    }

    /// Whether its age, or a change to a shorter `lifetime`, calls for a new certificate. So does a clock that was set back.
    pub fn is_due(&self, lifetime: Duration, now: DateTime<Utc>) -> bool {
        now.timestamp() >= self.renew_at()
            || now < self.not_before
            || self.validity().lifetime() > lifetime.as_secs() as i64 + 1
    }

    /// Whether the key of the CA certificate `authority` (PEM) has signed this certificate.
    pub fn is_signed_by(&self, authority: &str) -> bool {
        let Ok(authority) = CertificateDer::from_pem_slice(authority.as_bytes()) else { return false };
        let Ok((_, authority)) = parse_x509_certificate(&authority) else { return false };
        let own = self.parsed();
        own.issuer() == authority.subject() && own.verify_signature(Some(authority.public_key())).is_ok()
    }

    pub(crate) fn parsed(&self) -> X509Certificate<'_> {
        parse_x509_certificate(&self.der).expect("it was parsed before").1
    }
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let hash = ring::digest::digest(&ring::digest::SHA256, bytes);
    std::array::from_fn(|index| hash.as_ref()[index])
}

fn common_name(name: &X509Name<'_>) -> String {
    name.iter_common_name().next().and_then(|part| part.as_str().ok()).unwrap_or_default().to_owned()
}

fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|address| address.to_string())
        }
        _ => None,
    };
    extension.value.general_names.iter().filter_map(text).collect()
}
