//! One of a cluster's two CAs, with its successor or predecessor.
//!
//! ```text
//!              trusted     signs   chain that a server sends
//!  before      A           A       leaf, A
//!  Trusting    A, B        A       leaf, A
//!  Signing     A, B        B       leaf, B signed by A, A
//!  after       B           B       leaf, B signed by A, A
//! ```
//!
//! The cross-signed certificate stays in the chain until the next rotation, for clients that still know only A. The chain ends
//! with A itself because a joining machine has only a hash of it.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use crate::{Authority, Error, Info};

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    signer: Authority,
    next: Option<Authority>,
    previous: Option<Previous>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Previous {
    name: String,
    certificate: String,
    /// The signer's certificate, issued by this CA.
    cross: String,
    /// `None` once it is retired.
    trusted: Option<Authority>,
}

/// The CA of a lineage that has signed a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Issuer {
    /// The signer, or its successor.
    Current,
    /// The predecessor, while it is trusted.
    Outgoing,
    /// The predecessor, which is no longer trusted.
    Retired,
}

impl Lineage {
    pub(crate) fn new(signer: Authority) -> Self {
        Lineage { signer, next: None, previous: None }
    }

    /// The CA that issues certificates.
    pub fn signer(&self) -> &Authority {
        &self.signer
    }

    /// The certificates of the trusted CAs, oldest first, in PEM.
    pub fn bundle(&self) -> String {
        self.outgoing().into_iter().chain([&self.signer]).chain(&self.next).map(Authority::certificate).collect()
    }

    /// The CA that issues server certificates, and the certificates (PEM) that follow them in their chain.
    pub fn serving(&self) -> (&Authority, String) {
        match (&self.previous, self.outgoing()) {
            (_, Some(outgoing)) if !self.can_bridge() => (outgoing, outgoing.certificate().to_owned()),
            (Some(previous), _) => (&self.signer, format!("{}{}", previous.cross, previous.certificate)),
            (None, _) => (&self.signer, self.signer.certificate().to_owned()),
        }
    }

    /// False if the predecessor has path length 0, as the CAs of earlier releases do. Go and OpenSSL then reject the
    /// cross-signed chain, so the predecessor issues server certificates until it is retired.
    pub fn can_bridge(&self) -> bool {
        let previous = self.previous.as_ref().and_then(|previous| Info::from_pem(&previous.certificate).ok());
        previous.is_none_or(|previous| previous.path_length != Some(0))
    }

    pub fn issuer_of(&self, certificate: &Info) -> Option<Issuer> {
        if self.next.iter().chain([&self.signer]).any(|authority| certificate.is_signed_by(authority.certificate())) {
            return Some(Issuer::Current);
        }
        let previous = self.previous.as_ref().filter(|previous| certificate.is_signed_by(&previous.certificate))?;
        Some(if previous.trusted.is_some() { Issuer::Outgoing } else { Issuer::Retired })
    }

    /// The common name of the predecessor, once it is no longer trusted.
    pub fn retired(&self) -> Option<&str> {
        self.previous.as_ref().filter(|previous| previous.trusted.is_none()).map(|previous| previous.name.as_str())
    }

    pub(crate) fn stage(&mut self, next: Authority) {
        self.next = Some(next);
    }

    /// Makes the staged CA the signer.
    pub(crate) fn switch(&mut self, now: DateTime<Utc>) -> Result<(), Error> {
        let Some(next) = self.next.take() else { return Ok(()) };
        let cross = self.signer.cross_sign(&next, now)?;
        let old = std::mem::replace(&mut self.signer, next);
        let (name, certificate) = (old.info().common_name, old.certificate().to_owned());
        self.previous = Some(Previous { name, certificate, cross, trusted: Some(old) });
        Ok(())
    }

    /// Stops trusting the predecessor, and discards its key.
    pub(crate) fn retire(&mut self) {
        if let Some(previous) = &mut self.previous {
            previous.trusted = None;
        }
    }

    fn outgoing(&self) -> Option<&Authority> {
        self.previous.as_ref()?.trusted.as_ref()
    }
}
