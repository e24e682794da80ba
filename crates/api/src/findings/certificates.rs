//! The findings about certificates.

use chrono::{DateTime, Utc};
use proto::raftsman_v1::CertificateStatus;
use serde::Serialize;

use super::{Finding, Kind, Subject, names};

/// A certificate in use.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    /// CA, Server or Node, as the cluster lists it; File or Kubeconfig, if it was read on this machine.
    pub kind: String,
    pub owner: String,
    pub name: String,
    pub not_after: DateTime<Utc>,
    pub expiring: bool,
    pub renews: Option<bool>,
}

impl From<CertificateStatus> for Certificate {
    fn from(listed: CertificateStatus) -> Certificate {
        Certificate {
            kind: listed.kind,
            owner: listed.owner,
            name: listed.name,
            not_after: DateTime::from_timestamp(listed.not_after, 0).unwrap_or_default(),
            expiring: listed.expiring,
            renews: Some(listed.renews),
        }
    }
}

impl Certificate {
    pub fn describe(&self) -> String {
        match self.kind.as_str() {
            "File" => format!("{} in {}", self.name, self.owner),
            "Kubeconfig" => format!("this kubeconfig ({})", self.owner),
            "CA" => format!("CA {}", self.owner),
            "Node" => format!("node {}", self.owner),
            _ => format!("server {} ({})", self.owner, self.name),
        }
    }

    fn subject(&self) -> Option<Subject> {
        match self.kind.as_str() {
            "Server" => Some(Subject::Server(self.owner.clone())),
            "Node" => Some(Subject::Node(self.owner.clone())),
            _ => None,
        }
    }

    fn advice(&self) -> &'static str {
        match (self.kind.as_str(), self.renews) {
            ("CA", _) => "see `raftsman certificate rotate-ca --help`",
            (_, Some(false)) => "see `raftsman pki adopt --help`",
            ("Node", _) => "check that the agent runs, and see `raftsman certificate readmit --help`",
            _ => "see `raftsman certificate renew --help`",
        }
    }
}

pub(super) fn findings(certificates: &[Certificate], now: DateTime<Utc>) -> impl Iterator<Item = Finding> {
    let expired = certificates.iter().filter(|certificate| certificate.not_after <= now);
    let expiring = certificates.iter().filter(|certificate| certificate.not_after > now && certificate.expiring);
    let expired = finding(Kind::CertificateExpired, "expired certificates, the first since", expired.collect());
    let expiring =
        finding(Kind::CertificateExpiring, "certificates that expire soon, the first at", expiring.collect());
    expired.into_iter().chain(expiring)
}

fn finding(kind: Kind, heading: &str, mut certificates: Vec<&Certificate>) -> Option<Finding> {
    certificates.sort_by_key(|certificate| certificate.not_after);
    let first = certificates.first()?;
    let described = names(certificates.iter().map(|certificate| certificate.describe()).collect());
    let message = format!("{heading} {}: {described}; {}", crate::time::rfc3339(first.not_after), first.advice());
    Some(Finding::new(kind, message).about(certificates.iter().filter_map(|certificate| certificate.subject())))
}
