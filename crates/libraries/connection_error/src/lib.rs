//! Why a connection failed, by the types in the error's chain of sources. `http_client` tests this with real failures.

use std::error::Error;
use std::io;

use rustls::{AlertDescription, CertificateError};

/// The error of every handshake of a client that trusts no CA.
pub const NO_ROOTS: &str = "no CA root certificates found; install the ca-certificates package";

/// The alerts with which a server rejects a client certificate.
const ALERTS: [(AlertDescription, Defect); 7] = [
    (AlertDescription::CertificateExpired, Defect::Expired),
    (AlertDescription::UnknownCA, Defect::UnknownIssuer),
    (AlertDescription::DecryptError, Defect::BadSignature),
    (AlertDescription::BadCertificate, Defect::Other),
    (AlertDescription::CertificateRequired, Defect::Other),
    (AlertDescription::CertificateRevoked, Defect::Other),
    (AlertDescription::CertificateUnknown, Defect::Other),
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// The client rejects the server's certificate.
    ServerCertificate(Defect),
    /// See [`InvalidClientCertificate`].
    ClientCertificate(Defect),
    /// The server rejects the client certificate with an alert, which calls one that is not yet valid expired.
    Rejected(Defect),
    /// See [`NO_ROOTS`].
    NoRoots,
    /// The server speaks another protocol, such as plain HTTP.
    NotTls,
    /// The server accepted the connection, but did not respond to the TLS handshake or to a ping.
    NoResponse,
    Io(io::ErrorKind),
    #[default]
    Other,
}

/// What is wrong with a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    WrongName,
    NotYetValid,
    Expired,
    UnknownIssuer,
    /// A trusted CA has the issuer's name, but another key.
    BadSignature,
    /// It is a CA's certificate, such as the one that `openssl req -x509` makes.
    IsCa,
    Other,
}

/// The result of a client's check of its own certificate.
#[derive(Clone, Debug, thiserror::Error)]
#[error("invalid client certificate: {0}")]
pub struct InvalidClientCertificate(pub CertificateError);

impl Cause {
    pub fn of(error: &(dyn Error + 'static)) -> Cause {
        if let Some(InvalidClientCertificate(problem)) = find(error) {
            Cause::ClientCertificate(Defect::of(problem))
        } else if let Some(error) = find::<rustls::Error>(error) {
            Cause::of_tls(error)
        } else if let Some(cause) = Cause::of_untyped(&root(error).to_string()) {
            cause
        } else if find::<hyper::Error>(error).is_some_and(hyper::Error::is_timeout) {
            Cause::NoResponse
        } else {
            let innermost = chain(error).filter_map(|error| error.downcast_ref::<io::Error>()).last();
            innermost.map_or(Cause::Other, |error| Cause::Io(error.kind()))
        }
    }

    fn of_tls(error: &rustls::Error) -> Cause {
        match error {
            rustls::Error::InvalidCertificate(problem) => Cause::ServerCertificate(Defect::of(problem)),
            rustls::Error::AlertReceived(alert) => {
                let known = ALERTS.iter().find(|(known, _)| known == alert);
                known.map_or(Cause::Other, |(_, defect)| Cause::Rejected(*defect))
            }
            rustls::Error::InvalidMessage(_) => Cause::NotTls,
            rustls::Error::General(text) if text == NO_ROOTS => Cause::NoRoots,
            _ => Cause::Other,
        }
    }

    /// The errors whose type is lost: h2 keeps only the kind and text of an I/O error, and tonic's TLS errors are private.
    fn of_untyped(text: &str) -> Option<Cause> {
        let alert = ALERTS.iter().find(|(alert, _)| rustls::Error::AlertReceived(*alert).to_string() == text);
        let timeout = (text == "TLS handshake timeout.").then_some(Cause::NoResponse);
        alert.map(|(_, defect)| Cause::Rejected(*defect)).or(timeout)
    }

    /// What is wrong with the certificate of either side.
    pub fn defect(self) -> Option<Defect> {
        match self {
            Cause::ServerCertificate(defect) | Cause::ClientCertificate(defect) | Cause::Rejected(defect) => {
                Some(defect)
            }
            _ => None,
        }
    }
}

impl Defect {
    fn of(problem: &CertificateError) -> Defect {
        match problem {
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => Defect::WrongName,
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => Defect::NotYetValid,
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => Defect::Expired,
            CertificateError::UnknownIssuer => Defect::UnknownIssuer,
            CertificateError::BadSignature => Defect::BadSignature,
            CertificateError::Other(other) if matches!(find(other), Some(webpki::Error::CaUsedAsEndEntity)) => {
                Defect::IsCa
            }
            _ => Defect::Other,
        }
    }

    /// Whether a wrong clock may be the reason.
    pub fn is_about_dates(self) -> bool {
        matches!(self, Defect::NotYetValid | Defect::Expired)
    }
}

/// `error` and its sources. This includes the error inside an `io::Error`, which `source` skips.
pub fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(inner) => Some(inner as &(dyn Error + 'static)),
        None => error.source(),
    })
}

/// The outermost error of this type in the chain.
pub fn find<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    chain(error).find_map(|error| error.downcast_ref())
}

/// The text of the [`root`], with an explanation where that says too little.
pub fn explain(error: &(dyn Error + 'static)) -> String {
    let text = root(error).to_string();
    // The type of this error is private, and it drops the proxy's status.
    if text == "tunnel error: unsuccessful" {
        return format!(
            "the proxy refused the connection ({text}); allow this host there, or check HTTPS_PROXY and NO_PROXY"
        );
    }
    text
}

/// The innermost error, which is the one to show. The outer ones say little, such as "transport error".
pub fn root<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    chain(error).last().unwrap_or(error)
}
