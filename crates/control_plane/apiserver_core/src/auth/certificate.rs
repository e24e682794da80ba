//! A client certificate's identity: its common name is the user, its organizations are the groups, and
//! Kubernetes' UID attribute is the uid.

use std::collections::BTreeSet;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use x509_parser::certificate::X509Certificate;
use x509_parser::pem::Pem;

use super::authenticated;
use super::revocation::{CERTIFICATE, SUBJECT};
use crate::model::context::{Identity, Proof};

/// The OID of the subject attribute in which Kubernetes carries a uid.
const UID: &str = "1.3.6.1.4.1.57683.2";

/// What a certificate says that is known to be good.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// Whose it is.
    pub identity: Arc<Identity>,
    /// When it ends. A connection may outlive that.
    pub ends: DateTime<Utc>,
    /// The common name of its CA, which may be retired while a connection is open.
    pub issuer: Option<String>,
}

/// A [`Certificate`] as the store holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCertificate {
    user: String,
    uid: String,
    groups: Vec<String>,
    /// In Unix seconds.
    pub ends: i64,
    pub issuer: Option<String>,
    /// Release 0.2 stored none.
    #[serde(default)]
    proof: Proof,
}

impl From<&Certificate> for StoredCertificate {
    fn from(certificate: &Certificate) -> Self {
        let Identity { name: user, uid, groups, proof, .. } = Identity::clone(&certificate.identity);
        let (ends, issuer) = (certificate.ends.timestamp(), certificate.issuer.clone());
        StoredCertificate { user, uid, groups, ends, issuer, proof }
    }
}

impl From<StoredCertificate> for Certificate {
    fn from(StoredCertificate { user, uid, groups, ends, issuer, proof }: StoredCertificate) -> Self {
        let identity = Arc::new(Identity { name: user, uid, groups, ..Identity::default() }.proven_by(proof));
        Certificate { identity, ends: DateTime::from_timestamp(ends, 0).unwrap_or_default(), issuer }
    }
}

impl Certificate {
    /// From its DER form; `None` when it names no user.
    pub fn read(der: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let subject = certificate.subject();
        let name = subject.iter_common_name().next()?.as_str().ok()?.to_string();
        let groups = subject.iter_organization().filter_map(|group| group.as_str().ok().map(str::to_string)).collect();
        let ends = DateTime::from_timestamp(certificate.validity().not_after.timestamp(), 0)?;
        let uid = match subject.iter_attributes().find(|attribute| attribute.attr_type().to_id_string() == UID) {
            Some(attribute) => attribute.as_str().ok()?.to_string(),
            None => String::new(),
        };
        let issuer = certificate.issuer().iter_common_name().find_map(|name| name.as_str().ok()).map(str::to_owned);
        let identity = authenticated(name, uid, groups).proven_by(Certificate::proof(&pki::Info::from_der(der).ok()?));
        Some(Certificate { identity: Arc::new(identity), ends, issuer })
    }

    pub fn from_pem(pem: &[u8]) -> Option<Self> {
        Certificate::read(&Pem::iter_from_buffer(pem).flatten().find(|block| block.label == "CERTIFICATE")?.contents)
    }

    pub fn proof(info: &pki::Info) -> Proof {
        let original = info.original();
        let named = |fingerprint: &String| format!("{CERTIFICATE}{fingerprint}");
        let (id, listed) = (named(&info.fingerprint()), named(&original.fingerprints[0]));
        let mut aliases: BTreeSet<String> =
            info.fingerprints().iter().chain(&original.fingerprints).map(named).collect();
        aliases.remove(&id);
        aliases.insert(format!("{SUBJECT}{}", info.common_name));
        Proof { id, listed, aliases: aliases.into_iter().collect(), issued: original.issued, ..Proof::default() }
    }

    /// The same identity for this process itself. It neither expires nor can be revoked.
    pub fn into_internal(self) -> Self {
        let identity = Arc::new(Identity { proof: Proof::default(), ..Identity::clone(&self.identity) });
        Certificate { identity, ends: DateTime::<Utc>::MAX_UTC, issuer: None }
    }

    /// Whether its issuer has the name of one of these CAs (PEM).
    pub(super) fn is_from(&self, bundle: &str) -> bool {
        let is_issuer = |ca: X509Certificate<'_>| {
            ca.subject().iter_common_name().find_map(|name| name.as_str().ok()) == self.issuer.as_deref()
        };
        Pem::iter_from_buffer(bundle.as_bytes()).flatten().any(|pem| pem.parse_x509().is_ok_and(is_issuer))
    }

    /// The name and uid of the Node that the certificate is bound to. Certificates from `pki create` are bound to none.
    pub(super) fn node_uid(&self) -> Option<(&str, &str)> {
        let uid = Some(self.identity.uid.as_str()).filter(|uid| !uid.is_empty());
        self.identity.node().zip(uid)
    }
}
