//! Counting RPCs, whichever service answers them.

use std::collections::HashSet;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::Response;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use prost::Message;
use prost_types::FileDescriptorSet;
use tonic::{Code, Status};

/// Labels as the Go libraries have them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Rpc {
    grpc_service: String,
    grpc_method: String,
    grpc_code: String,
}

/// How often each method was answered, by code. Clones count together.
#[derive(Clone, Debug, Default)]
pub struct Rpcs {
    answered: Family<Rpc, Counter>,
    /// Paths of the methods that exist, such as `/etcdserverpb.KV/Put`.
    methods: Arc<HashSet<String>>,
}

impl Rpcs {
    /// Counts the methods of all services that the descriptor sets describe, which the build has encoded. Other calls are
    /// counted together, without a name: a client that invents methods must not add a series with each.
    pub fn of(descriptors: &[&[u8]]) -> Self {
        let mut methods = HashSet::new();
        for descriptors in descriptors {
            for file in FileDescriptorSet::decode(*descriptors).expect("the build encoded them").file {
                for service in &file.service {
                    let path = |method: &str| format!("/{}.{}/{method}", file.package(), service.name());
                    methods.extend(service.method.iter().map(|method| path(method.name())));
                }
            }
        }
        Self { answered: Family::default(), methods: Arc::new(methods) }
    }

    /// Makes `registry` tell the counts.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Completed RPCs by status code; a stream is counted once, when it is opened or rejected";
        registry.register("grpc_server_handled", help, self.answered.clone());
    }

    fn note(&self, path: &str, code: Code) {
        let known = self.methods.contains(path).then(|| path.trim_start_matches('/').split_once('/')).flatten();
        let (service, method) = known.unwrap_or_default();
        let labels = Rpc { grpc_service: service.into(), grpc_method: method.into(), grpc_code: name(code) };
        self.answered.get_or_create(&labels).inc();
    }
}

/// Layer of a router: counts what is answered in gRPC. The code of a call that fails stands in the answer's head; that of
/// a stream that fails later comes behind its messages and is not looked at.
pub async fn count(State(rpcs): State<Rpcs>, request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let response = next.run(request).await;
    let headers = response.headers();
    if headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        let code = headers.get(Status::GRPC_STATUS).map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()));
        rpcs.note(&path, code);
    }
    response
}

/// As the Go libraries write it.
fn name(code: Code) -> String {
    match code {
        Code::Ok => "OK".into(),
        Code::Cancelled => "Canceled".into(),
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::prometheus_text;
    use prost_types::{FileDescriptorProto, MethodDescriptorProto, ServiceDescriptorProto};

    use super::*;

    #[test]
    fn an_invented_method_makes_no_series_of_its_own() {
        let method = MethodDescriptorProto { name: Some("Put".into()), ..Default::default() };
        let service = ServiceDescriptorProto { name: Some("KV".into()), method: vec![method], ..Default::default() };
        let file = FileDescriptorProto { package: Some("p".into()), service: vec![service], ..Default::default() };
        let rpcs = Rpcs::of(&[&FileDescriptorSet { file: vec![file] }.encode_to_vec()]);
        let mut registry = Registry::default();
        rpcs.register(&mut registry);
        rpcs.note("/p.KV/Put", Code::Ok);
        for invented in 0..100 {
            rpcs.note(&format!("/p.KV/{invented}"), Code::Ok);
            rpcs.note(&format!("/p{invented}.KV/Put"), Code::Unimplemented);
        }
        let mut text = String::new();
        prometheus_text::encode(&mut text, &registry).unwrap();
        let series: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(series.len(), 3, "{text}");
        assert!(text.contains(r#"{grpc_service="p.KV",grpc_method="Put",grpc_code="OK"} 1"#), "{text}");
    }
}
