//! Which server certificates a client accepts.

use std::path::Path;
use std::sync::Arc;

use connection_error::NO_ROOTS;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

#[derive(Debug, thiserror::Error)]
pub enum CaError {
    #[error(transparent)]
    Unreadable(#[from] pem::Error),
    #[error("no PEM certificate found")]
    Empty,
    /// The other certificates, `added` in number, are trusted all the same.
    #[error("{error}")]
    Invalid { error: rustls::Error, added: usize },
}

/// Trusted certificates. The default has none. Each is a CA, and is also accepted as a server's own certificate, such as the one
/// that `openssl req -x509` makes.
#[derive(Debug, Default)]
pub struct Trust {
    system: Vec<CertificateDer<'static>>,
    added: Vec<CertificateDer<'static>>,
}

impl Trust {
    /// The system's CAs. Reads files.
    pub fn system() -> Trust {
        Trust { system: rustls_native_certs::load_native_certs().certs, ..Trust::default() }
    }

    pub fn add_file(&mut self, path: &Path) -> Result<(), CaError> {
        self.add_pem(&text_file::read_pem(path).map_err(pem::Error::Io)?)
    }

    pub fn add_pem(&mut self, pem: &str) -> Result<(), CaError> {
        self.add(CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>()?)
    }

    fn add(&mut self, certificates: Vec<CertificateDer<'static>>) -> Result<(), CaError> {
        let mut valid = RootCertStore::empty();
        let mut errors: Vec<_> = certificates.iter().filter_map(|der| valid.add(der.clone()).err()).collect();
        self.added.extend(certificates);
        match errors.pop() {
            Some(error) => Err(CaError::Invalid { error, added: valid.len() }),
            None if valid.is_empty() => Err(CaError::Empty),
            None => Ok(()),
        }
    }

    pub fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.system.iter().chain(&self.added).cloned());
        roots
    }

    pub(crate) fn tls(&self) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().expect("ring supports TLS 1.2 and 1.3");
        builder.dangerous().with_custom_certificate_verifier(Arc::new(self.verifier())).with_no_client_auth()
    }

    fn verifier(&self) -> Verifier {
        let provider = Arc::new(ring::default_provider());
        Verifier {
            algorithms: provider.signature_verification_algorithms,
            web_pki: WebPkiServerVerifier::builder_with_provider(Arc::new(self.roots()), provider).build().ok(),
            trusted: [self.system.as_slice(), &self.added].concat(),
        }
    }
}

#[derive(Debug)]
struct Verifier {
    /// `None`: there is no root at all, and every certificate is rejected.
    web_pki: Option<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
    trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let web_pki = self.web_pki.as_ref().ok_or_else(|| rustls::Error::General(NO_ROOTS.to_owned()))?;
        match web_pki.verify_server_cert(certificate, chain, name, ocsp, now) {
            // webpki checks the dates first, and they have errors of their own.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(_) | CertificateError::UnknownIssuer))
                if self.trusted.contains(certificate) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_self_signed_ca_certificate_needs_the_right_name() {
        let mut params = rcgen::CertificateParams::new(["a.example".to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let own = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let verify = |trust: &Trust, name: &str| {
            trust.verifier().verify_server_cert(own.der(), &[], &name.try_into().unwrap(), &[], UnixTime::now())
        };
        let mut trust = Trust::default();
        assert!(matches!(trust.add_pem("text"), Err(CaError::Empty)));
        assert!(verify(&trust, "a.example").unwrap_err().to_string().ends_with(NO_ROOTS));
        let bundle = own.pem() + "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(matches!(trust.add_pem(&bundle), Err(CaError::Invalid { added: 1, .. })));
        assert!(verify(&trust, "a.example").is_ok() && verify(&trust, "b.example").is_err());
    }

    #[test]
    fn a_servers_own_certificate_counts_only_if_it_is_trusted_and_current() {
        let key = || rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["a.example".to_owned()]).unwrap();
        let issuer = rcgen::Issuer::new(params.clone(), key());
        params.distinguished_name.push(rcgen::DnType::CommonName, "server");
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(2000, 1, 1), rcgen::date_time_ymd(2010, 1, 1));
        let issued = params.signed_by(&key(), &issuer).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let [self_signed, other] = [key(), key()].map(|key| params.self_signed(&key).unwrap());
        for own in [issued, self_signed] {
            let accepts = |trusted: &rcgen::Certificate, name: &str, year: u64| {
                let trust = Trust { system: vec![trusted.der().clone()], ..Trust::default() };
                let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs((year - 1970) * 365 * 86_400));
                trust.verifier().verify_server_cert(own.der(), &[], &name.try_into().unwrap(), &[], now).is_ok()
            };
            assert_eq!([1995, 2005, 2015].map(|year| accepts(&own, "a.example", year)), [false, true, false]);
            assert!(!accepts(&own, "b.example", 2005) && !accepts(&other, "a.example", 2005));
        }
    }
}
