//! Makes the reason for a failed TLS handshake reach the client.
//!
//! In TLS 1.3 a client starts to send before the server has checked its certificate. The server's alert is lost if the socket is
//! closed with unread data, or if the client's HTTP/2 connection ends before it has a request to fail.

use std::sync::Arc;
use std::time::Duration;

use axum::http::Uri;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_BYTES_MAX: u64 = 64 << 10;

/// Closes a rejected connection without a reset.
pub async fn close(mut socket: TcpStream) {
    let drain = async {
        socket.shutdown().await?;
        tokio::io::copy(&mut (&mut socket).take(DRAIN_BYTES_MAX), &mut tokio::io::sink()).await
    };
    tokio::time::timeout(TIMEOUT, drain).await.ok();
}

/// A client's credentials, in PEM.
pub struct Probe<'a> {
    pub ca: &'a [u8],
    pub certificate: &'a [u8],
    pub key: &'a [u8],
    /// In place of the URL's host.
    pub server_name: Option<&'a str>,
}

impl Probe<'_> {
    /// Connects without sending a request. `None` if the handshake succeeds, or fails for a reason outside TLS.
    pub async fn rejection(&self, url: &str) -> Option<rustls::Error> {
        let url: Uri = url.parse().ok().filter(|url: &Uri| url.scheme_str() == Some("https"))?;
        let host = url.host()?.trim_matches(['[', ']']);
        let name = ServerName::try_from(self.server_name.unwrap_or(host).to_owned()).ok()?;
        let connector = TlsConnector::from(Arc::new(self.config()?));
        let attempt = async {
            let socket = TcpStream::connect((host, url.port_u16().unwrap_or(443))).await?;
            connector.connect(name, socket).await?.read_u8().await
        };
        tokio::time::timeout(TIMEOUT, attempt).await.ok()?.err()?.downcast().ok()
    }

    fn config(&self) -> Option<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(self.ca).flatten());
        let chain = CertificateDer::pem_slice_iter(self.certificate).flatten().collect();
        let key = PrivateKeyDer::from_pem_slice(self.key).ok()?;
        let builder = ClientConfig::builder_with_provider(crate::tls::provider()).with_safe_default_protocol_versions();
        let mut config = builder.ok()?.with_root_certificates(roots).with_client_auth_cert(chain, key).ok()?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Some(config)
    }
}
