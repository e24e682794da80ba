//! Who may do what, over TLS: certificates, bearer tokens, nodes that see only what is theirs.

use std::sync::Arc;

use proto::core_v1::{Node, Pod, PodStatus, Service, ServiceSpec};
use proto::raftsman_v1 as pb;
use proto::raftsman_v1::commit_service_client::CommitServiceClient;
use proto::raftsman_v1::node_service_client::NodeServiceClient;
use proto::raftsman_v1::pod_service_client::PodServiceClient;
use proto::raftsman_v1::service_service_client::ServiceServiceClient;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::Code;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use crate::plane::{self, meta, pod};

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "test authority");
        let key = KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("signed").pem();
        Authority { issuer: Issuer::new(params, key), pem }
    }

    fn issue(&self, name: &str, group: &str) -> (String, String) {
        let mut params = CertificateParams::new(vec!["localhost".to_string()]).expect("a name");
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, group);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("signed");
        (certificate.pem(), key.serialize_pem())
    }
}

/// A TLS server beside the plane's own, on the same store.
struct Secure {
    authority: Authority,
    url: String,
    inside: apiserver::Inside,
    _plane: plane::Plane,
    _stop: oneshot::Sender<()>,
    _pki: tempfile::TempDir,
}

impl Secure {
    async fn start() -> Self {
        let plane = plane::start().await;
        let (authority, pki) = (Authority::new(), tempfile::tempdir().expect("a directory"));
        let (cert, key) = authority.issue("api", "servers");
        let write = |name: &str, text: &str| {
            let path = pki.path().join(name);
            std::fs::write(&path, text).expect("written");
            path
        };
        let hash: String = Sha256::digest(b"secret").iter().map(|byte| format!("{byte:02x}")).collect();
        let tokens = format!(
            r#"{{"tokens":[{{"id":"a","sha256":"{hash}","user":"admin","groups":["system:masters"]}},
                {{"sha256":"{}","user":"late","expires":"2020-01-01T00:00:00Z"}}]}}"#,
            Sha256::digest(b"late").iter().map(|byte| format!("{byte:02x}")).collect::<String>()
        );
        let (ready, is_ready) = oneshot::channel();
        let config = apiserver::Config {
            store: apiserver::StoreEndpoint { endpoints: vec![plane.store.clone()], ..Default::default() },
            tls: Some(apiserver::TlsFiles {
                cert: write("api.crt", &cert),
                key: write("api.key", &key),
                ca: write("ca.crt", &authority.pem),
            }),
            tokens: Some(write("tokens.json", &tokens)),
            version: "v1.36.0+raftsman.test".into(),
            ready: Some(ready),
            ..apiserver::Config::default()
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (stop, stopped) = oneshot::channel::<()>();
        tokio::spawn(apiserver::run(config, listener, async move {
            stopped.await.ok();
        }));
        let apiserver::Ready { address, inside, .. } = is_ready.await.expect("ready");
        let url = format!("https://localhost:{}", address.port());
        Secure { authority, url, inside, _plane: plane, _stop: stop, _pki: pki }
    }

    async fn connect(&self, who: Option<(&str, &str)>) -> Channel {
        let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.authority.pem));
        if let Some((name, group)) = who {
            let (cert, key) = self.authority.issue(name, group);
            tls = tls.identity(Identity::from_pem(cert, key));
        }
        let endpoint = Endpoint::from_shared(self.url.clone()).expect("a URL").tls_config(tls).expect("TLS");
        endpoint.connect().await.expect("connected")
    }
}

fn get(name: &str) -> pb::GetRequest {
    pb::GetRequest { namespace: "default".into(), name: name.into(), ..Default::default() }
}

fn with_token<T>(message: T, token: &str) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("a header"));
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn who_has_agreed_on_http2_gets_no_other_answer() {
    let server = Secure::start().await;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(server.authority.pem.as_bytes()).expect("PEM")).expect("an authority");
    let mut config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let address = server.url.trim_start_matches("https://");
    let stream = tokio::net::TcpStream::connect(address).await.expect("connected");
    let name = "localhost".try_into().expect("a name");
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.expect("a handshake");
    stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.expect("sent");
    let mut answer = Vec::new();
    // It may end without a farewell.
    let _ended = stream.read_to_end(&mut answer).await;
    assert!(!answer.starts_with(b"HTTP/1.1"), "{}", String::from_utf8_lossy(&answer));
}

#[tokio::test(flavor = "multi_thread")]
async fn who_calls_within_the_process_may_do_what_his_certificate_allows() {
    let server = Secure::start().await;
    let ask = async |certificate: Option<&str>| {
        let mut pods =
            PodServiceClient::new(server.inside.line(certificate.map(str::as_bytes)).expect("a certificate"));
        pods.get(get("a")).await.expect_err("there is no such Pod").code()
    };
    let (admin, _) = server.authority.issue("ann", "system:masters");
    let (stranger, _) = server.authority.issue("bob", "people");
    assert_eq!(ask(Some(&admin)).await, Code::NotFound);
    assert_eq!(ask(Some(&stranger)).await, Code::PermissionDenied);
    assert_eq!(ask(None).await, Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_or_certificate_is_needed_and_must_be_good() {
    let server = Secure::start().await;
    let mut pods = PodServiceClient::new(server.connect(None).await);
    let anonymous = pods.get(get("a")).await.expect_err("nobody");
    assert_eq!(anonymous.code(), Code::PermissionDenied);
    // Said before the message with the Pod's name was read.
    let text = r#"pods is forbidden: User "system:anonymous" cannot get resource "pods" in API group """#;
    assert_eq!(anonymous.message(), text);
    for wrong in ["wrong", "late"] {
        let refused = pods.get(with_token(get("a"), wrong)).await.expect_err("refused");
        assert_eq!((refused.code(), refused.message()), (Code::Unauthenticated, "Unauthorized"), "{wrong}");
    }
    let admin = pods.get(with_token(get("a"), "secret")).await.expect_err("no such Pod");
    assert_eq!(admin.code(), Code::NotFound);
    let mut pods =
        PodServiceClient::new(server.connect(Some(("system:simulated-nodes", "system:simulated-nodes"))).await);
    let refused = pods.get(get("a")).await.expect_err("not allowed on this server");
    assert_eq!(refused.code(), Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_sees_and_reports_only_what_is_its_own() {
    let server = Secure::start().await;
    let admin = server.connect(Some(("admin", "system:masters"))).await;
    let mut pods = PodServiceClient::new(admin);
    for (name, node) in [("mine", "n1"), ("other", "n2")] {
        let mut pod = pod("default", name);
        pod.spec.get_or_insert_default().node_name = node.into();
        pods.create(pb::PodCreateRequest { pod: Some(pod), ..Default::default() }).await.expect("made");
    }
    let channel = server.connect(Some(("system:node:n1", "system:nodes"))).await;
    let mut pods = PodServiceClient::new(channel.clone());
    pods.get(get("mine")).await.expect("its own");
    assert_eq!(pods.get(get("other")).await.expect_err("another's").code(), Code::PermissionDenied);
    let list = |fields: &str| pb::ListRequest { field_selector: fields.into(), ..Default::default() };
    assert_eq!(pods.list(list("spec.nodeName=n1")).await.expect("its own").into_inner().items.len(), 1);
    for fields in ["", "spec.nodeName=n2", "spec.nodeName!=n1", "status.phase=Pending"] {
        assert_eq!(pods.list(list(fields)).await.expect_err(fields).code(), Code::PermissionDenied);
    }

    let report = |name: &str| {
        let status = PodStatus { phase: "Running".into(), ..PodStatus::default() };
        let pod = Pod { metadata: Some(meta("default", name)), status: Some(status), ..Pod::default() };
        pb::Write {
            op: Some(pb::write::Op::UpdateStatus(pb::Object { object: Some(pb::object::Object::Pod(pod.into())) })),
        }
    };
    let groups = ["mine", "other"].map(|name| pb::Group { writes: vec![report(name)], ..Default::default() });
    let mut commits = CommitServiceClient::new(channel.clone());
    let answer = commits.commit(pb::CommitRequest { groups: groups.into(), ..Default::default() }).await.expect("sent");
    let answer = answer.into_inner();
    assert_eq!(answer.groups[0].error, None);
    assert_eq!(answer.groups[1].error.as_ref().map(|error| error.code), Some(403));

    let mut nodes = NodeServiceClient::new(channel);
    let node = |name: &str| pb::NodeCreateRequest {
        node: Some(Node { metadata: Some(meta("", name)), ..Node::default() }),
        ..Default::default()
    };
    nodes.create(node("n1")).await.expect("itself");
    assert_eq!(nodes.create(node("n2")).await.expect_err("another").code(), Code::PermissionDenied);
    let mut mine = pods.get(get("mine")).await.expect("its own").into_inner();
    mine.spec.get_or_insert_default().node_name = "n3".into();
    let moved = pods.update(pb::PodUpdateRequest { pod: Some(mine), ..Default::default() }).await;
    assert_eq!(moved.expect_err("a node changes no spec").code(), Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_learns_whom_its_own_pods_find_by_name() {
    let server = Secure::start().await;
    let admin = server.connect(Some(("admin", "system:masters"))).await;
    let mut pods = PodServiceClient::new(admin.clone());
    for (name, node) in [("job-0", "n1"), ("job-1", "n2")] {
        let mut pod = pod("default", name);
        pod.metadata.get_or_insert_default().labels = [("app".to_string(), "a".to_string())].into();
        let spec = pod.spec.get_or_insert_default();
        (spec.node_name, spec.hostname, spec.subdomain) = (node.into(), name.into(), "job".into());
        pods.create(pb::PodCreateRequest { pod: Some(pod), ..Default::default() }).await.expect("made");
    }
    let mut agent = PodServiceClient::new(server.connect(Some(("system:node:n1", "system:nodes"))).await);
    let asked = |name: &str| pb::PodPeersRequest { namespace: "default".into(), name: name.into() };
    for name in ["job-1", "nobody"] {
        assert_eq!(agent.peers(asked(name)).await.expect_err(name).code(), Code::PermissionDenied);
    }
    let mut answers = agent.peers(asked("job-0")).await.expect("its own").into_inner();
    let mut next = async || answers.message().await.expect("no error").expect("it goes on").peers;
    assert_eq!(next().await, [], "there is no Service");

    let mut services = ServiceServiceClient::new(admin);
    let spec = ServiceSpec {
        cluster_ip: "None".into(),
        selector: [("app".to_string(), "a".to_string())].into(),
        publish_not_ready_addresses: true,
        ..ServiceSpec::default()
    };
    let service = Service { metadata: Some(meta("default", "job")), spec: Some(spec), ..Service::default() };
    let request = pb::ServiceCreateRequest { service: Some(service), ..Default::default() };
    services.create(request).await.expect("made");
    let status = PodStatus { phase: "Running".into(), pod_ip: "10.0.0.2".into(), ..PodStatus::default() };
    let pod = Pod { metadata: Some(meta("default", "job-1")), status: Some(status), ..Pod::default() };
    pods.update_status(pb::PodUpdateRequest { pod: Some(pod), ..Default::default() }).await.expect("reported");
    assert_eq!(next().await, [pb::PodPeer { hostname: "job-1".into(), ip: "10.0.0.2".into() }]);
    let gone = pb::DeleteRequest { namespace: "default".into(), name: "job".into(), ..Default::default() };
    services.delete(gone).await.expect("deleted");
    assert_eq!(next().await, [], "the Service is gone");
}
