use proto::core_v1::{ContainerPort, HttpHeader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::runtime::simulated::SimulatedRuntime;

const SOON: Duration = Duration::from_secs(5);

async fn ask(how: ProbeHandler, within: Duration) -> Answer {
    let id = StartId { pod_uid: "u".into(), container: "c".into(), number: 0 };
    let port = ContainerPort { name: "web".into(), container_port: 1, ..ContainerPort::default() };
    let container = Container { ports: vec![port], ..Container::default() };
    let runtime = SimulatedRuntime::default();
    Asked { runtime: &runtime, id: &id, container: &container, ip: "127.0.0.1" }.ask(&how, within).await
}

fn number(port: u16) -> Option<IntOrString> {
    Some(IntOrString { r#type: 0, int_val: port.into(), str_val: String::new() })
}

fn get(port: u16, path: &str) -> ProbeHandler {
    let http_headers = vec![HttpHeader { name: "X-Who".into(), value: "me".into() }];
    let get = HttpGetAction { port: number(port), path: path.into(), http_headers, ..HttpGetAction::default() };
    ProbeHandler { http_get: Some(get), ..ProbeHandler::default() }
}

fn socket(port: Option<IntOrString>) -> ProbeHandler {
    ProbeHandler { tcp_socket: Some(TcpSocketAction { port, host: String::new() }), ..ProbeHandler::default() }
}

/// Answers each request by its path: `/200` with 200, `/never` not at all, `/away` with another host's address.
async fn server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut bytes = [0; 1024];
                let length = stream.read(&mut bytes).await.unwrap_or(0);
                let request = String::from_utf8_lossy(&bytes[..length]).to_lowercase();
                let path = request.split(' ').nth(1).unwrap_or_default();
                let answer = match path.trim_start_matches('/') {
                    "never" => std::future::pending().await,
                    "away" => "302 Found\r\nlocation: http://example.invalid/".to_owned(),
                    code if request.contains("x-who: me") => format!("{code} X"),
                    _ => "400 X".to_owned(),
                };
                let text = format!("HTTP/1.1 {answer}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
                let _ = stream.write_all(text.as_bytes()).await;
            });
        }
    });
    port
}

#[tokio::test]
async fn http_is_good_below_400() {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let port = server().await;
    assert_eq!(ask(get(port, "/200"), SOON).await, Answer::Good);
    assert_eq!(ask(get(port, "/away"), SOON).await, Answer::Good, "another host is not asked");
    let bad = |text: &str| Answer::Bad(text.to_owned());
    assert_eq!(ask(get(port, "/503"), SOON).await, bad("HTTP probe failed with statuscode: 503"));
    let late = ask(get(port, "/never"), Duration::from_millis(100)).await;
    let why = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
    assert_eq!(late, bad(&format!("Get \"http://127.0.0.1:{port}/never\": {why}")));
    let closed = closed_port().await;
    let refused = format!("dial tcp 127.0.0.1:{closed}: connect: connection refused");
    assert_eq!(ask(get(closed, "/"), SOON).await, bad(&format!("Get \"http://127.0.0.1:{closed}/\": {refused}")));
    assert_eq!(ask(socket(number(closed)), SOON).await, bad(&refused));
    assert_eq!(ask(socket(number(port)), SOON).await, Answer::Good);
}

/// A port that nobody listens on.
async fn closed_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port()
}

#[tokio::test]
async fn what_can_not_be_asked_is_unknown() {
    let named = |name: &str| Some(IntOrString { r#type: 1, int_val: 0, str_val: name.into() });
    assert_eq!(ask(socket(named("none")), SOON).await, Answer::Unknown("couldn't find port: none".into()));
    assert!(matches!(ask(socket(named("web")), SOON).await, Answer::Bad(_)), "port 1 of the container");
    let exec = proto::core_v1::ExecAction { command: vec!["true".into()] };
    let exec = ProbeHandler { exec: Some(exec), ..ProbeHandler::default() };
    assert!(matches!(ask(exec, SOON).await, Answer::Unknown(_)));
}

#[tokio::test]
async fn grpc_services_tell_their_health() {
    let (reporter, service) = tonic_health::server::health_reporter();
    reporter.set_service_status("ill", tonic_health::ServingStatus::NotServing).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let incoming = tonic::transport::server::TcpIncoming::from(listener);
    tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
    let of = |service: &str| {
        let grpc = GrpcAction { port: port.into(), service: Some(service.into()) };
        ask(ProbeHandler { grpc: Some(grpc), ..ProbeHandler::default() }, SOON)
    };
    assert_eq!(of("").await, Answer::Good);
    assert_eq!(of("ill").await, Answer::Bad("service unhealthy (responded with \"NOT_SERVING\")".into()));
    assert!(matches!(of("unknown").await, Answer::Bad(_)));
}
