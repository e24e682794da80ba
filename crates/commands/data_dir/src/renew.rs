//! Renews a kubeconfig through the API.

use std::path::PathBuf;

use client::Client;
use pki::{Identity, Request};
use proto::raftsman_v1::CertificateRenewRequest;

use super::credentials::Credentials;

#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    #[error(transparent)]
    Server(#[from] client::Error),
    #[error("the client key: {0}")]
    Key(#[from] pki::Error),
    #[error(transparent)]
    File(#[from] super::error::Error),
}

/// Which method to call.
#[derive(Clone, Copy)]
pub enum Method {
    Renew,
    /// The client must present no certificate, because TLS would reject it.
    Readmit,
}

/// Exchanges `old` for a certificate with a new key, and saves that in the kubeconfig files that have `old`.
pub async fn exchange(
    client: &Client,
    method: Method,
    old: &Credentials,
    paths: &[PathBuf],
) -> Result<Credentials, RenewError> {
    exchange_for(Request::generate()?, client, method, old, paths).await
}

/// The same with a given key.
pub async fn exchange_for(
    Request { key, csr }: Request,
    client: &Client,
    method: Method,
    old: &Credentials,
    paths: &[PathBuf],
) -> Result<Credentials, RenewError> {
    let signature = pki::prove(&old.key, &csr)?;
    let request = CertificateRenewRequest { certificate: old.certificate.clone(), csr, signature };
    let response = match method {
        Method::Renew => client.renew_certificate(request).await?,
        Method::Readmit => client.readmit(request).await?,
    };
    let new = Credentials::new(response.ca_bundle, Identity { certificate: response.certificate, key });
    old.replace(paths, &new)?;
    Ok(new)
}

/// Saves a new CA bundle.
pub fn trust(old: &Credentials, ca_bundle: String, paths: &[PathBuf]) -> Result<(), super::error::Error> {
    // A kubeconfig without a CA relies on the system's.
    if old.ca.is_empty() || ca_bundle.is_empty() {
        return Ok(());
    }
    old.replace(paths, &Credentials { ca: ca_bundle, ..old.clone() })
}
