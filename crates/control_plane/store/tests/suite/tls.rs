//! Both ports in TLS: who is let in, and who is not.

use std::path::Path;

use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::kv_client::KvClient;
use proto::raftsman_store_v1::HelloRequest;
use proto::raftsman_store_v1::group_client::GroupClient;
use store::PeerTls;
use tokio::net::TcpListener;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity};

use crate::harness::Process;
use crate::harness::certificates::Authority;
use crate::harness::group::{AUTHORITY, Group};

/// Connects to a port whose certificate `authority` has signed, and shows one.
async fn connect(url: String, authority: &Authority, shown: Option<PeerTls>) -> Result<Channel, String> {
    let _second = rustls::crypto::ring::default_provider().install_default().is_err();
    let read = |path: &Path| std::fs::read(path).unwrap();
    let mut tls =
        ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority.pem())).domain_name("127.0.0.1");
    if let Some(files) = shown {
        tls = tls.identity(Identity::from_pem(read(&files.certificate), read(&files.key)));
    }
    let endpoint = Channel::from_shared(url).unwrap().tls_config(tls).unwrap();
    endpoint.connect().await.map_err(|error| format!("{error:?}"))
}

/// Bytes that are no handshake, and a handshake that ends early.
async fn garbage(port: u16) {
    use tokio::io::AsyncWriteExt;
    for bytes in [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
        b"\x16\x03\x01\xff\xff\x01",
        b"\x16\x03\x01\0\x05\x01\0\0\x01\0",
        &[0xff; 300],
    ] {
        let mut socket = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        socket.write_all(bytes).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_port_takes_certificates_of_its_own_authority() {
    let (own, foreign) = (Authority::new(), Authority::new());
    let dir = tempfile::tempdir().unwrap();
    let PeerTls { certificate, key, ca } = own.issue(&dir.path().join("store"), "store");
    let client = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = client.local_addr().unwrap().port();
    let config = store::Config {
        name: "a".into(),
        data_dir: dir.path().join("data"),
        tls: Some(store::Tls { certificate, key, client_ca: ca }),
        ..Default::default()
    };
    let (process, ready) = Process::start(config, client);
    ready.await.unwrap();
    let reach = async |shown: Option<PeerTls>| {
        let channel = connect(format!("https://127.0.0.1:{port}"), &own, shown).await?;
        let range = RangeRequest { key: "a".into(), ..Default::default() };
        KvClient::new(channel).range(range).await.map(|_| ()).map_err(|status| status.to_string())
    };
    let shown = |authority: &Authority, folder: &str| Some(authority.issue(&dir.path().join(folder), "client"));
    reach(shown(&own, "own")).await.unwrap();
    assert!(reach(None).await.is_err());
    assert!(reach(shown(&foreign, "foreign")).await.is_err());
    garbage(port).await;
    reach(shown(&own, "own")).await.unwrap();
    process.stop().await.unwrap();
}

/// The store's authority also signs the certificates of the store's clients, and of its servers: they are not let in
/// at the peer port, nor is anybody without a certificate or with one of another authority.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_port_takes_peers_only() {
    let group = Group::found().await;
    let foreign = Authority::new();
    let dir = tempfile::tempdir().unwrap();
    let shown = |authority: &Authority, name: &str| Some(authority.issue(&dir.path().join(name), name));
    let greet = async |shown: Option<PeerTls>| {
        let channel = connect(group[0].url(), &AUTHORITY, shown).await?;
        let hello = GroupClient::new(channel).hello(HelloRequest::default()).await;
        hello.map(|_| ()).map_err(|status| status.to_string())
    };
    greet(shown(&AUTHORITY, "raftsman-peer:x")).await.unwrap();
    for certificate in [
        shown(&AUTHORITY, "raftsman-store-client:x"),
        shown(&AUTHORITY, "raftsman-store:x"),
        shown(&AUTHORITY, "raftsman-peer:"),
        shown(&foreign, "raftsman-peer:y"),
        None,
    ] {
        assert!(greet(certificate.clone()).await.is_err(), "{certificate:?}");
    }
}

#[tokio::test]
async fn a_missing_certificate_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("none.crt");
    let tls = store::Tls { certificate: missing.clone(), key: missing.clone(), client_ca: missing.clone() };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = store::Config { data_dir: dir.path().join("data"), tls: Some(tls), ..Default::default() };
    let refused = store::run(config, listener, std::future::pending()).await.unwrap_err();
    assert!(refused.to_string().contains("none.crt"), "{refused}");
}
