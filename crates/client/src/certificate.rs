//! Finds out whether a connection broke because the server rejected the client certificate.
//!
//! In TLS 1.3 the client finishes its handshake before the server has checked the certificate. The server's alert is then
//! often lost, and the client sees only a broken pipe. So the client repeats the server's check. That cannot know of a retired
//! CA, so it also repeats the handshake.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use transport::handshake::Probe;

use crate::config::{Config, Identity};

/// A client certificate and the cluster's CA, both PEM.
pub(crate) struct ClientCertificate {
    chain: Vec<u8>,
    ca: Vec<u8>,
}

impl ClientCertificate {
    /// `None`: no certificate is presented.
    pub(crate) fn of(config: &Config) -> Option<ClientCertificate> {
        let Identity::Certificate { certificate, .. } = &config.identity else { return None };
        config.line.is_none().then_some(ClientCertificate { chain: certificate.clone(), ca: config.ca.clone()? })
    }

    /// Why a server that trusts the CA rejects the certificate now.
    pub(crate) fn problem(&self) -> Option<rustls::CertificateError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&self.ca).flatten());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
        let chain: Vec<_> = CertificateDer::pem_slice_iter(&self.chain).flatten().collect();
        let (own, intermediates) = chain.split_first()?;
        match verifier.verify_client_cert(own, intermediates, UnixTime::now()) {
            Err(rustls::Error::InvalidCertificate(problem)) => Some(problem),
            _ => None,
        }
    }
}

/// The alert with which the server at `url` rejects the client certificate.
pub(crate) async fn rejection(config: &Config, url: &str) -> Option<rustls::Error> {
    let (Identity::Certificate { certificate, key }, None) = (&config.identity, &config.line) else { return None };
    let probe = Probe { ca: config.ca.as_deref()?, certificate, key, server_name: config.server_name.as_deref() };
    probe.rejection(url).await
}
