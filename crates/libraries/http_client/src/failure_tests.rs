//! Real failures on loopback, as reqwest and tonic report them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use connection_error::*;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::server::WebPkiClientVerifier;
use rustls::{ServerConfig, ServerConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tonic::codegen::{Service, http};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::{Proxy, Trust};

type Ca = CertifiedIssuer<'static, KeyPair>;
type Leaf = (rcgen::Certificate, KeyPair);

const HOST: &str = "127.0.0.1";
const CURRENT: (i32, i32) = (2000, 4000);

fn ca(name: &str) -> Ca {
    let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn issue(ca: &Ca, host: &str, (from, until): (i32, i32)) -> Leaf {
    let (mut params, key) = (CertificateParams::new([host.to_owned()]).unwrap(), KeyPair::generate().unwrap());
    (params.not_before, params.not_after) = (date_time_ymd(from, 1, 1), date_time_ymd(until, 1, 1));
    (params.signed_by(&key, ca).unwrap(), key)
}

fn trust(ca: &Ca) -> Trust {
    let mut trust = Trust::default();
    trust.add_pem(&ca.pem()).unwrap();
    trust
}

/// Passes each connection to `serve`, and then keeps it open. Returns the URL.
async fn listen(serve: impl Fn(TcpStream) -> tokio::task::JoinHandle<TcpStream> + Send + 'static) -> String {
    let listener = TcpListener::bind((HOST, 0)).await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut open = Vec::new();
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            open.push(serve(socket));
        }
    });
    url
}

/// A server that completes handshakes and responds to nothing else. It requires a client certificate of `clients`.
async fn server((certificate, key): Leaf, clients: &Ca) -> String {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(trust(clients).roots()), provider.clone());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_client_cert_verifier(verifier.build().unwrap());
    let mut config =
        config.with_single_cert(vec![certificate.into()], key.serialize_der().try_into().unwrap()).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let config = Arc::new(config);
    listen(move |socket| tokio::spawn(handshake(ServerConnection::new(config.clone()).unwrap(), socket))).await
}

async fn handshake(mut tls: ServerConnection, mut socket: TcpStream) -> TcpStream {
    let (mut buffer, mut has_failed) = ([0; 1024], false);
    while !has_failed && let Ok(length @ 1..) = socket.read(&mut buffer).await {
        tls.read_tls(&mut &buffer[..length]).unwrap();
        has_failed = tls.process_new_packets().is_err();
        if has_failed {
            // An alert that arrives before the client has sent its request is lost.
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let mut response = Vec::new();
        while tls.wants_write() {
            tls.write_tls(&mut response).unwrap();
        }
        socket.write_all(&response).await.ok();
    }
    socket
}

async fn by_reqwest(url: &str, trust: &Trust) -> Cause {
    let client = crate::builder(trust, Proxy::Direct).build().unwrap();
    Cause::of(&client.get(url).send().await.unwrap_err())
}

fn endpoint(url: &str, ca: &Ca, (certificate, key): &Leaf, timeout: Duration) -> Endpoint {
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca.pem())).timeout(timeout);
    let tls = tls.identity(Identity::from_pem(certificate.pem(), key.serialize_pem()));
    Endpoint::from_shared(url.to_owned()).unwrap().tls_config(tls).unwrap()
}

async fn call(endpoint: Endpoint) -> Cause {
    let mut channel = endpoint.connect_lazy();
    std::future::poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    let error = channel.call(http::Request::new(tonic::body::Body::empty())).await.unwrap_err();
    Cause::of(&tonic::Status::from_error(error.into()))
}

async fn by_tonic(url: &str, ca: &Ca, identity: &Leaf) -> Cause {
    call(endpoint(url, ca, identity, Duration::from_secs(60))).await
}

#[tokio::test]
async fn each_defect_of_a_server_certificate_is_found() {
    let (own, other) = (ca("own"), ca("other"));
    let as_ca = (rcgen::Certificate::clone(other.as_ref()), KeyPair::from_pem(&other.key().serialize_pem()).unwrap());
    for (leaf, defect) in [
        (issue(&own, HOST, (2000, 2001)), Defect::Expired),
        (issue(&own, HOST, (3999, 4000)), Defect::NotYetValid),
        (issue(&own, "expired.example", CURRENT), Defect::WrongName),
        (issue(&other, HOST, CURRENT), Defect::UnknownIssuer),
        (issue(&ca("own"), HOST, CURRENT), Defect::BadSignature),
        (as_ca, Defect::IsCa),
    ] {
        let url = server(leaf, &own).await;
        assert_eq!(by_reqwest(&url, &trust(&own)).await, Cause::ServerCertificate(defect));
        assert_eq!(by_tonic(&url, &own, &issue(&own, HOST, CURRENT)).await, Cause::ServerCertificate(defect));
    }
}

#[tokio::test]
async fn the_alert_for_a_client_certificate_is_found_behind_http2() {
    let own = ca("own");
    let url = server(issue(&own, HOST, CURRENT), &own).await;
    for (identity, defect) in [
        (issue(&own, HOST, (2000, 2001)), Defect::Expired),
        (issue(&ca("other"), HOST, CURRENT), Defect::UnknownIssuer),
        (issue(&ca("own"), HOST, CURRENT), Defect::BadSignature),
    ] {
        assert_eq!(by_tonic(&url, &own, &identity).await, Cause::Rejected(defect));
    }
    assert_eq!(by_reqwest(&url, &trust(&own)).await, Cause::Rejected(Defect::Other));
    assert_eq!(by_reqwest(&url, &Trust::default()).await, Cause::NoRoots);
}

#[tokio::test]
async fn plain_http_and_a_closed_port_are_not_certificate_errors() {
    let own = ca("own");
    let respond = async |mut socket: TcpStream| {
        socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        socket
    };
    let plain = listen(move |socket| tokio::spawn(respond(socket))).await;
    let bound = TcpSocket::new_v4().unwrap();
    bound.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = format!("https://{}", bound.local_addr().unwrap());
    for (url, cause) in [(plain, Cause::NotTls), (closed, Cause::Io(io::ErrorKind::ConnectionRefused))] {
        assert_eq!(by_reqwest(&url, &trust(&own)).await, cause);
        assert_eq!(by_tonic(&url, &own, &issue(&own, HOST, CURRENT)).await, cause);
    }
}

#[tokio::test]
async fn a_server_may_fall_silent_before_or_after_the_handshake() {
    let (own, short) = (ca("own"), Duration::from_millis(50));
    let identity = issue(&own, HOST, CURRENT);
    let before = listen(|socket| tokio::spawn(async { socket })).await;
    assert_eq!(call(endpoint(&before, &own, &identity, short)).await, Cause::NoResponse);
    let after = endpoint(&server(issue(&own, HOST, CURRENT), &own).await, &own, &identity, Duration::from_secs(60));
    assert_eq!(call(after.http2_keep_alive_interval(short).keep_alive_timeout(short)).await, Cause::NoResponse);
}
