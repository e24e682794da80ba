//! A client certificate's identity: its common name is the user, its organizations are the groups, and
//! Kubernetes' UID attribute is the uid.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use x509_parser::certificate::X509Certificate;
use x509_parser::pem::Pem;

use super::authenticated;
use crate::model::context::Identity;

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
        Some(Certificate { identity: Arc::new(authenticated(name, uid, groups)), ends, issuer })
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
