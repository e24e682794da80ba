//! Which certificates registries may have: those of the system's authorities, and of those that the node names.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

const NO_ROOTS: &str = "no CA root certificates found; install the ca-certificates package, or use --registry-ca";

/// `authorities` are PEM files.
pub fn tls(authorities: &[PathBuf]) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let mut named = Vec::new();
    for file in authorities {
        let wrong = |problem: String| format!("{}: {problem}", file.display());
        for certificate in certificates(file).map_err(wrong)? {
            roots.add(certificate.clone()).map_err(|error| wrong(error.to_string()))?;
            named.push(certificate);
        }
    }
    let provider = Arc::new(ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let algorithms = provider.signature_verification_algorithms;
    let usual = if roots.is_empty() {
        tracing::warn!("image pulls over HTTPS will fail: {NO_ROOTS}; run `raftsman doctor` to check this machine");
        None
    } else {
        let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        Some(usual.map_err(|error| error.to_string())?)
    };
    let trust = Trust { usual, named, algorithms };
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(trust)).with_no_client_auth())
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let read = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let certificates = read.map_err(|error| error.to_string())?;
    if certificates.is_empty() { Err("no PEM certificate found".to_owned()) } else { Ok(certificates) }
}

/// The usual rules, and one exception: most private registries have a certificate that signs itself and calls itself an
/// authority, for so openssl makes them. Where the node names that very certificate, it is trusted.
#[derive(Debug)]
struct Trust {
    /// `None`: there is no root at all, and every certificate is rejected.
    usual: Option<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
    named: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let usual = self.usual.as_ref().ok_or_else(|| Error::General(NO_ROOTS.to_owned()))?;
        match usual.verify_server_cert(certificate, chain, name, ocsp, now) {
            // One that has expired or is for another host has an error of its own, and stays refused.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if self.named.contains(certificate) => {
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
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
