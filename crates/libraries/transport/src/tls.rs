//! TLS of a port, from PEM files that may be replaced while it runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::reload::Reloading;
use crate::sni::{Additional, Resolver, SniFiles};

/// Take it at each accept. It is replaced as a whole, with its session cache, because a resumed session skips the
/// verification of the client's certificate.
pub type ServerTls = Reloading<Arc<ServerConfig>>;
/// Take it at each connect.
pub type ClientTls = Reloading<Arc<ClientConfig>>;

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
    pub fn server(&self, clients: Clients) -> Result<ServerTls, Error> {
        self.server_with_sni(clients, &[])
    }

    /// Like [`Files::server`], with additional certificates for some server names.
    pub fn server_with_sni(&self, clients: Clients, sni: &[SniFiles]) -> Result<ServerTls, Error> {
        let load = |files: &SniFiles| {
            let SniFiles { certificate, key, names } = files.clone();
            let key = Reloading::new(vec![certificate.clone(), key.clone()], move || certified_key(&certificate, &key));
            key.map(|key| Additional { names, key })
        };
        let additional = sni.iter().map(load).collect::<Result<Vec<_>, Error>>()?;
        self.reloading(move |files| files.server_config(clients, additional.clone()))
    }

    /// What a client needs that speaks HTTP/2 and shows its certificate.
    pub fn client(&self) -> Result<ClientTls, Error> {
        self.reloading(|files| files.client_config())
    }

    fn reloading<T: Clone>(
        &self,
        load: impl Fn(Files<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<Reloading<T>, Error> {
        let paths = [self.certificate, self.key, self.authority].map(Path::to_owned);
        Reloading::new(paths.to_vec(), move || {
            let [certificate, key, authority] = &paths;
            load(Files { certificate, key, authority })
        })
    }

    fn server_config(&self, clients: Clients, additional: Vec<Additional>) -> Result<Arc<ServerConfig>, Error> {
        let verifier = WebPkiClientVerifier::builder_with_provider(self.roots()?, provider());
        let verifier = match clients {
            Clients::WithCertificate => verifier,
            Clients::All => verifier.allow_unauthenticated(),
        };
        let verifier = verifier.build().map_err(|error| Error::new(self.authority, error))?;
        let default = certified_key(self.certificate, self.key)?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::new(self.certificate, error))?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(Resolver { default, additional }));
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }

    fn client_config(&self) -> Result<Arc<ClientConfig>, Error> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::new(self.certificate, error))?
            .with_root_certificates(self.roots()?)
            .with_client_auth_cert(certificates(self.certificate)?, private_key(self.key)?)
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
}

/// The text of a PEM file.
pub fn read_pem(path: &Path) -> Result<String, Error> {
    text_file::read_pem(path).map_err(|error| Error::new(path, error))
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    PrivateKeyDer::from_pem_slice(read_pem(path)?.as_bytes()).map_err(|error| Error::new(path, error))
}

/// Fails if the key does not belong to the certificate.
fn certified_key(certificate: &Path, key: &Path) -> Result<Arc<CertifiedKey>, Error> {
    let certified = CertifiedKey::from_der(certificates(certificate)?, private_key(key)?, &provider());
    certified.map(Arc::new).map_err(|error| Error::new(certificate, error))
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The certificates of a PEM file, at least one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read_pem(path)?.as_bytes()).collect();
    match read {
        Ok(found) if found.is_empty() => Err(Error::new(path, "no certificate found in the file")),
        read => read.map_err(|error| Error::new(path, error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_may_come_from_any_editor() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let block = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        for bytes in text_file::samples::saved_forms(block) {
            std::fs::write(&file, bytes.repeat(2)).unwrap();
            assert_eq!(certificates(file.path()).unwrap(), vec![CertificateDer::from(vec![0_u8; 3]); 2]);
        }
    }
}
