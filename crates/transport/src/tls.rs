//! TLS of a port, from PEM files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

/// A file that can't be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct Error {
    pub path: PathBuf,
    pub reason: String,
}

impl Error {
    /// What is wrong with the file `path`.
    pub fn new(path: &Path, reason: impl ToString) -> Self {
        Self { path: path.to_owned(), reason: reason.to_string() }
    }
}

/// The files of one side.
#[derive(Debug, Clone, Copy)]
pub struct Files<'a> {
    /// Its certificate, with the chain.
    pub certificate: &'a Path,
    /// The certificate's key.
    pub key: &'a Path,
    /// The authority that signs the certificates of the other side.
    pub authority: &'a Path,
}

/// Clients that may connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clients {
    /// Those with a certificate of the authority.
    WithCertificate,
    /// Also those without any certificate. One of another authority is still refused.
    All,
}

impl Files<'_> {
    /// What a server needs that speaks HTTP/2 and HTTP/1.1, in TLS 1.2 and 1.3.
    pub fn server(&self, clients: Clients) -> Result<Arc<ServerConfig>, Error> {
        let verifier = WebPkiClientVerifier::builder_with_provider(self.roots()?, provider());
        let verifier = match clients {
            Clients::WithCertificate => verifier,
            Clients::All => verifier.allow_unauthenticated(),
        };
        let verifier = verifier.build().map_err(|error| Error::new(self.authority, error))?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::new(self.certificate, error))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(certificates(self.certificate)?, self.key()?)
            .map_err(|error| Error::new(self.certificate, error))?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }

    /// What a client needs that speaks HTTP/2 and shows its certificate.
    pub fn client(&self) -> Result<Arc<ClientConfig>, Error> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::new(self.certificate, error))?
            .with_root_certificates(self.roots()?)
            .with_client_auth_cert(certificates(self.certificate)?, self.key()?)
            .map_err(|error| Error::new(self.certificate, error))?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    fn roots(&self) -> Result<Arc<RootCertStore>, Error> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(self.authority)? {
            roots.add(certificate).map_err(|error| Error::new(self.authority, error))?;
        }
        Ok(Arc::new(roots))
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, Error> {
        PrivateKeyDer::from_pem_file(self.key).map_err(|error| Error::new(self.key, error))
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The certificates of a PEM file, at least one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match read {
        Ok(found) if found.is_empty() => Err(Error::new(path, "no certificate found in the file")),
        read => read.map_err(|error| Error::new(path, error)),
    }
}
