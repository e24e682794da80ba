//! Accepts TLS handshakes, and makes the reason for a failed one reach the client.
//!
//! In TLS 1.3 a client starts to send before the server has checked its certificate. The server's alert is lost if the socket is
//! closed with unread data, or if the client's HTTP/2 connection ends before it has a request to fail.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Uri;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

const TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_BYTES_MAX: u64 = 64 << 10;

/// Skips a client that has left. With a queue longer than the clients' timeout, a server would otherwise sign only for those.
pub async fn accept(
    config: Arc<ServerConfig>,
    socket: TcpStream,
) -> Result<TlsStream<TcpStream>, (io::Error, TcpStream)> {
    if socket.ready(Interest::READABLE).await.is_ok_and(|ready| ready.is_read_closed()) {
        return Err((io::ErrorKind::ConnectionAborted.into(), socket));
    }
    TlsAcceptor::from(config).accept(socket).into_fallible().await
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_hello_of_a_client_that_has_left_is_not_read() {
        let builder = ServerConfig::builder_with_provider(crate::tls::provider()).with_safe_default_protocol_versions();
        let certificates = Arc::new(rustls::server::ResolvesServerCertUsingSni::new());
        let config = Arc::new(builder.unwrap().with_no_client_auth().with_cert_resolver(certificates));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (leaves, expected) in [(false, io::ErrorKind::InvalidData), (true, io::ErrorKind::ConnectionAborted)] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(b"an invalid hello").await.unwrap();
            let (socket, _) = listener.accept().await.unwrap();
            if leaves {
                drop(client);
                while !socket.ready(Interest::READABLE).await.unwrap().is_read_closed() {
                    tokio::task::yield_now().await;
                }
            }
            assert_eq!(accept(config.clone(), socket).await.unwrap_err().0.kind(), expected);
        }
    }
}
