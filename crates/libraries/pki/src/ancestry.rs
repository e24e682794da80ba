//! The fingerprints by which a certificate can be revoked: its own, and those of the original that it was renewed from.

use x509_parser::der_parser::asn1_rs::{Any, FromDer};
use x509_parser::num_bigint::{BigInt, Sign};
use x509_parser::prelude::GeneralName;

use crate::info::{Info, sha256};

/// A renewed certificate has the URI `PREFIX ISSUED:FINGERPRINT[:FINGERPRINT]` as an alternative name.
const PREFIX: &str = "urn:raftsman:renewal-of:";
/// The group orders of P-256 and P-384, the curves with which a CA can sign.
const ORDERS: [&str; 2] = [
    "ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551",
    "ffffffffffffffffffffffffffffffffffffffffffffffffc7634d81f4372ddf581a0db248b0a77aecec196accc52973",
];
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const SEQUENCE: u8 = 0x30;

/// The first certificate in a line of renewals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Original {
    /// In Unix seconds.
    pub issued: i64,
    /// See [`Info::fingerprints`].
    pub fingerprints: Vec<String>,
}

impl Original {
    pub(crate) fn uri(&self) -> String {
        format!("{PREFIX}{}:{}", self.issued, self.fingerprints.join(":"))
    }

    fn parse(name: &GeneralName<'_>) -> Option<Original> {
        let GeneralName::URI(uri) = name else { return None };
        let (issued, fingerprints) = uri.strip_prefix(PREFIX)?.split_once(':')?;
        Some(Original {
            issued: issued.parse().ok()?,
            fingerprints: fingerprints.split(':').map(str::to_owned).collect(),
        })
    }
}

impl Info {
    /// Its fingerprint, then that of its other form. Anyone can turn the ECDSA signature (r, s) into the equally valid (r, -s), and
    /// so would escape a revocation by one fingerprint.
    pub fn fingerprints(&self) -> Vec<String> {
        std::iter::once(self.fingerprint()).chain(self.negated().map(|der| hex::encode(sha256(&der)))).collect()
    }

    /// Whether TLS would accept its encoding. A lenient one, such as with a trailing byte, has yet another fingerprint.
    pub fn is_canonical(&self) -> bool {
        rustls::server::ParsedCertificate::try_from(&self.der.as_slice().into()).is_ok()
    }

    /// This certificate itself, unless it is a renewal.
    pub fn original(&self) -> Original {
        let parsed = self.parsed();
        let names = parsed.subject_alternative_name().ok().flatten();
        let named = names.and_then(|names| names.value.general_names.iter().find_map(Original::parse));
        named.unwrap_or_else(|| Original { issued: self.validity().issued_at(), fingerprints: self.fingerprints() })
    }

    /// The same certificate with the other signature; `None` unless that is ECDSA.
    fn negated(&self) -> Option<Vec<u8>> {
        let (_, certificate) = Any::from_der(&self.der).ok()?;
        let (after_body, _) = Any::from_der(certificate.data).ok()?;
        let (signature, _) = Any::from_der(after_body).ok()?;
        let signed = certificate.data.strip_suffix(signature)?;
        let (_, pair) = Any::from_der(Any::from_der(signature).ok()?.1.data.get(1..)?).ok()?;
        let (rest, r) = Any::from_der(pair.data).ok()?;
        let s = BigInt::from_bytes_be(Sign::Plus, Any::from_der(rest).ok()?.1.data);
        let order = BigInt::parse_bytes(ORDERS[usize::from(r.data.len() > 33)].as_bytes(), 16)?;
        let pair = [der(INTEGER, r.data), der(INTEGER, &(order - s).to_signed_bytes_be())].concat();
        let signature = der(BIT_STRING, &[&[0][..], &der(SEQUENCE, &pair)].concat());
        Some(der(SEQUENCE, &[signed, &signature].concat()))
    }
}

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let long_form = (content.len() >= 0x80).then_some(0x80 | length.len() as u8);
    [&[tag], long_form.as_slice(), &length, content].concat()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chrono::DateTime;

    use super::*;
    use crate::{Authority, Subject};

    fn issue(ca: &Authority, renews: Option<&Info>, second: i64) -> Info {
        let subject = Subject { renews, ..Subject::client("admin", "system:masters") };
        let issued = ca.issue(&subject, Duration::from_secs(9000), DateTime::from_timestamp(second, 0).unwrap());
        Info::from_pem(&issued.unwrap().certificate).unwrap()
    }

    #[test]
    fn neither_renewing_nor_negating_the_signature_loses_the_original() {
        let ca = Authority::create("ca", DateTime::UNIX_EPOCH).unwrap();
        for _ in 0..20 {
            let first = issue(&ca, None, 1000);
            let altered = Info::from_der(&first.negated().unwrap()).unwrap();
            assert!(altered.is_signed_by(ca.certificate()) && altered.fingerprint() != first.fingerprint());
            let padded = Info::from_der(&[&first.der[..], &[0]].concat()).unwrap();
            assert!(altered.is_canonical() && !padded.is_canonical());
            let third = issue(&ca, Some(&issue(&ca, Some(&altered), 2000)), 3000);
            let fingerprints = vec![altered.fingerprint(), first.fingerprint()];
            assert_eq!(third.original(), Original { issued: 1000, fingerprints });
        }
    }
}
