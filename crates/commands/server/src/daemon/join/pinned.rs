//! Calls to a cluster that is known only by the CA pin in a token.
//!
//! A first TLS handshake fetches the server's certificate chain and sends nothing. If a CA in that chain has the pinned key, it
//! becomes the only root for an ordinary, fully verified connection, and only that connection carries the token.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connection_error::{Cause, Defect};
use exit_code::Failure;
use futures::future::join_all;
use http::Uri;
use pki::join_token::Token;
use proto::raftsman_v1::join_service_client::JoinServiceClient;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, SignatureScheme};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Response, Status};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A server may wait for an election and for a membership change.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(3);

pub type Joiner = JoinServiceClient<Channel>;

/// Why a call to one server has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(Problem),
    /// The server was not verified, and was sent nothing.
    #[error("{0}")]
    Untrusted(Problem),
    #[error("{}", .0.message())]
    Refused(Status),
}

/// What is wrong, and what to do about it.
#[derive(Debug, thiserror::Error)]
#[error("{message}{}", fix.map(|fix| format!("; {fix}")).unwrap_or_default())]
pub struct Problem {
    pub message: String,
    pub fix: Option<&'static str>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let message = error.to_string();
        match error {
            Error::Unavailable(_) => Failure::Unreachable(message),
            Error::Refused(status) if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => {
                Failure::Denied(message)
            }
            Error::Untrusted(_) | Error::Refused(_) => Failure::Failed(message),
        }
    }
}

/// Sends a request to the first of `urls` that can serve it, and repeats that for up to `patience`.
pub(crate) async fn call<T, F: Future<Output = Result<Response<T>, Status>>>(
    urls: &[String],
    token: &Token,
    patience: Duration,
    send: impl Fn(Joiner) -> F,
) -> Result<(String, T), Error> {
    let (begun, mut logged) = (Instant::now(), String::new());
    loop {
        let (mut unavailable, mut untrusted) = (Vec::new(), Vec::new());
        for url in urls {
            let attempt = async { outcome(url, send(connect(url, token).await?).await) };
            match attempt.await {
                Ok(response) => return Ok((url.clone(), response)),
                Err(Error::Unavailable(reason)) => unavailable.push(reason.to_string()),
                Err(Error::Untrusted(reason)) => untrusted.push(reason),
                Err(refused) => return Err(refused),
            }
        }
        if let Some(reason) = untrusted.into_iter().next() {
            return Err(Error::Untrusted(reason));
        }
        let reason = unavailable.join("; ");
        if begun.elapsed() >= patience {
            return Err(Error::Unavailable(Problem { message: format!("cannot join: {reason}"), fix: None }));
        }
        if reason != logged {
            tracing::warn!("cannot join yet, retrying for up to {} s (--join-timeout): {reason}", patience.as_secs());
            logged = reason;
        }
        tokio::time::sleep((begun.elapsed() / 4).clamp(RETRY_MIN, RETRY_MAX)).await;
    }
}

/// A connection to a server whose certificate is signed by the CA that the token pins.
pub async fn connect(url: &str, token: &Token) -> Result<Joiner, Error> {
    let authorities = authorities(url).await?;
    match authorities.iter().find(|(pin, _)| *pin == token.pin) {
        Some((_, der)) => {
            let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
            trusting(url, pem.as_bytes()).await
        }
        None if authorities.is_empty() => Err(untrusted(
            format!("{url} presents no CA to compare with the pin in the join token, so the token was not sent"),
            "check that this is a server's API port, that no proxy terminates TLS, and that the cluster was started with \
             --init or adopted",
        )),
        None => Err(untrusted(
            format!("the CA of {url} does not match the pin in join token {}, so the token was not sent", token.id),
            "the token is mistyped, belongs to another cluster or predates a CA rotation, or the connection is being \
             intercepted",
        )),
    }
}

/// An anonymous connection to a server whose certificate is signed by one of these CAs (PEM).
pub(crate) async fn trusting(url: &str, roots: &[u8]) -> Result<Joiner, Error> {
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(roots)).timeout(CONNECT_TIMEOUT);
    let tls = tls.domain_name(host(url));
    let connect = async {
        let endpoint = Endpoint::from_shared(url.to_owned())?.tls_config(tls)?;
        endpoint.connect_timeout(CONNECT_TIMEOUT).timeout(CALL_TIMEOUT).connect().await
    };
    connect.await.map(JoinServiceClient::new).map_err(|error| {
        let reason = connection_error::root(&error);
        let fix = match Cause::of(&error) {
            Cause::ServerCertificate(Defect::WrongName) => {
                "use the server's advertised address, or add this name to the servers with --tls-san"
            }
            Cause::ServerCertificate(defect) if defect.is_about_dates() => "check this machine's clock",
            Cause::ServerCertificate(_) => "the connection may be intercepted",
            _ => return unreachable(url, &reason),
        };
        untrusted(format!("cannot verify {url}: {reason}"), fix)
    })
}

/// Whether `urls` lead to the cluster of the token, and that cluster has none of the CAs in `bundle` (PEM).
///
/// The pin alone does not tell: after a CA rotation, the bundle no longer has the CA that an old token pins.
pub(crate) async fn is_other_cluster(urls: &[String], token: &Token, bundle: &str) -> bool {
    let trusted = pins(bundle);
    if trusted.contains(&token.pin) {
        return false;
    }
    join_all(urls.iter().map(|url| authorities(url))).await.into_iter().flatten().any(|chain| {
        chain.iter().any(|(pin, _)| *pin == token.pin) && !chain.iter().any(|(pin, _)| trusted.contains(pin))
    })
}

pub(crate) fn pins(bundle: &str) -> Vec<[u8; 32]> {
    pki::Info::all_from_pem(bundle).iter().map(|authority| authority.pin).collect()
}

fn outcome<T>(url: &str, result: Result<Response<T>, Status>) -> Result<T, Error> {
    result.map(Response::into_inner).map_err(|status| match status.code() {
        // Only a broken connection has a source.
        _ if std::error::Error::source(&status).is_some() => unreachable(url, &connection_error::root(&status)),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::ResourceExhausted => {
            Error::Unavailable(Problem { message: format!("{url}: {}", status.message()), fix: None })
        }
        _ => Error::Refused(status),
    })
}

fn unreachable(url: &str, reason: &dyn std::fmt::Display) -> Error {
    let fix = Some("check the URL, the firewall, and that the server runs");
    Error::Unavailable(Problem { message: format!("cannot connect to {url}: {reason}"), fix })
}

fn untrusted(message: String, fix: &'static str) -> Error {
    Error::Untrusted(Problem { message, fix: Some(fix) })
}

/// Without the brackets of an IPv6 address.
pub(crate) fn host(url: &str) -> String {
    let uri = url.parse::<Uri>().unwrap_or_default();
    uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned()
}

/// The certificates that follow the server's own in its chain, each with its pin. Nothing about them is verified.
async fn authorities(url: &str) -> Result<Vec<([u8; 32], CertificateDer<'static>)>, Error> {
    let handshake = async {
        let port = url.parse::<Uri>().ok().and_then(|uri| uri.port_u16()).unwrap_or(443);
        let name = ServerName::try_from(host(url)).map_err(std::io::Error::other)?;
        let stream = TcpStream::connect((host(url), port)).await?;
        let config = rustls::ClientConfig::builder().dangerous().with_custom_certificate_verifier(Arc::new(Unverified));
        let stream =
            tokio_rustls::TlsConnector::from(Arc::new(config.with_no_client_auth())).connect(name, stream).await?;
        Ok::<_, std::io::Error>(stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec())
    };
    let chain = match timeout(CONNECT_TIMEOUT, handshake).await {
        Ok(Ok(chain)) => chain,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
            let message = format!("{url} is not a server's API port: the TLS handshake failed: {error}");
            return Err(Error::Untrusted(Problem { message, fix: None }));
        }
        Ok(Err(error)) => return Err(unreachable(url, &error)),
        Err(_) => return Err(unreachable(url, &"the connection timed out")),
    };
    Ok(chain.into_iter().skip(1).filter_map(|der| Some((pki::Info::from_der(&der).ok()?.pin, der))).collect())
}

/// Accepts any server. It is only for the handshake in [`authorities`], after which the connection is dropped.
#[derive(Debug)]
struct Unverified;

impl ServerCertVerifier for Unverified {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rustls::crypto::ring::default_provider().signature_verification_algorithms.supported_schemes()
    }
}
