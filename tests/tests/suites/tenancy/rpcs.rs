//! Every RPC that server reflection lists. A method that [`requests`] does not know fails the test.

use std::cell::Cell;
use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use prost_reflect::bytes::{Buf, BufMut};
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor};
use proto::raftsman_v1::CommitResponse;
use serde_json::{Value, json};
use tests::patience::seconds;
use tests::process::Ran;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Certificate, Channel, ClientTlsConfig};
use tonic::{Code, Status};

use super::victim::{Address, NAME, Victim, anonymized};
use super::{CONCURRENCY, Tenant};
use crate::grpcurl::grpcurl;

/// What a method must do for a tenant.
enum Expected {
    /// Deny each of these requests.
    Denied(Vec<Value>),
    /// Every user may call it. Its first response must reveal nothing.
    Open(Value),
}

/// The requests for a method that aim at an object in another namespace, or at the cluster.
fn requests(method: &MethodDescriptor, namespace: &str, name: &str) -> Expected {
    use Expected::{Denied, Open};
    let service = method.parent_service();
    let is_kind = service.methods().any(|method| method.name() == "UpdateStatus");
    let named = json!({"namespace": namespace, "name": name});
    let action =
        json!({"resourceAttributes": {"namespace": namespace, "verb": "get", "resource": "pods", "name": name}});
    let bundles = ["sha256:00", "results/x/pod"].map(|id| json!({"namespace": namespace, "id": id}));
    match (service.name(), method.name()) {
        (_, "Create" | "Update" | "UpdateStatus" | "UpdateEphemeralContainers") if is_kind => {
            Denied(vec![json!({method.input().get_field(1).unwrap().name(): {"metadata": named}})])
        }
        (_, "List" | "Watch") if is_kind => Denied(vec![
            json!({"namespace": namespace}),
            json!({}),
            json!({"field_selector": format!("metadata.name={name}")}),
        ]),
        (_, "Get" | "Delete") if is_kind => Denied(vec![named]),
        ("CronJobService", "Backfill") => Denied(vec![json!({"namespace": namespace, "cron_jobs": [name]})]),
        ("JobService", "Retry" | "RetryWith" | "PlanRetry" | "Cancel" | "Follow")
        | ("CronJobService", "Run" | "ListBackfills" | "CancelBackfill")
        | ("ExplainService", "Explain")
        | ("PodService", "Peers")
        | ("ServiceAccountService", "CreateToken") => Denied(vec![named]),
        ("HistoryService", "GetPipeline") => Denied(vec![json!({"namespace": namespace, "cron_job": "any"})]),
        ("HistoryService", "List" | "Get") => Denied(vec![named, json!({"namespace": namespace})]),
        ("QueueService", "List") | ("UsageService", "Get") => Denied(vec![json!({"namespace": namespace})]),
        ("QueueService", "Get") => Denied(vec![named]),
        ("NetworkViewService", "Watch") => Denied(vec![json!({"node": name})]),
        ("LogArchiveService", "ListRuns") | ("TaskService", "List" | "GetPace") => {
            Denied(vec![json!({"namespace": namespace, "job": name})])
        }
        ("LogArchiveService", "ReadRun") => Denied(vec![json!({"run": {"namespace": namespace, "pod": name}})]),
        ("LogArchiveService", "Upload") | ("LogPeerService", "List" | "Fetch" | "Check" | "ConfirmPods" | "Copy") => {
            Denied(vec![json!({})])
        }
        ("FileService", "Begin") => {
            Denied(vec![json!({"namespace": namespace}), json!({"namespace": namespace, "result": {"node": name}})])
        }
        ("FileService", "CheckJobs") => Denied(vec![json!({"jobs": [{"namespace": namespace, "name": name}]})]),
        ("FileService", "List" | "Release") => Denied(vec![json!({"namespace": namespace})]),
        ("FileService", "SkipCheckpoint") => Denied(vec![json!({"namespace": namespace, "source": {"node": name}})]),
        ("FileService", "ListResults") => Denied(vec![json!({"namespace": namespace, "job": name, "pod": name})]),
        ("FileService", "Seal" | "GetIndex" | "Delete") => Denied(bundles.into()),
        ("FileService", "Put" | "Read") => Denied(bundles.map(|bundle| json!({"bundle": bundle})).into()),
        ("FilePeerService", "Fetch" | "Replicate") => Denied(vec![json!({})]),
        ("PodFileService", "List" | "Read") => Denied(vec![json!({"namespace": namespace})]),
        ("OutputService", "Read") => Denied(vec![json!({"namespace": namespace, "pod": name})]),
        ("CommitService", "Commit") => Denied(commits(method, namespace, name)),
        ("ManifestService", "Apply") => Denied(manifests(method, namespace, name)),
        ("ReviewService", "LocalSubjectAccessReview") => {
            Denied(vec![json!({"metadata": {"namespace": namespace}, "spec": action})])
        }
        ("ReviewService", "SelfSubjectAccessReview") => Open(json!({"spec": action})),
        ("ReviewService", "SelfSubjectRulesReview") => Open(json!({"spec": {"namespace": namespace}})),
        ("ReviewService", "SubjectAccessReview" | "TokenReview")
        | ("AgentService", "Connect")
        | ("ElectionService", "Claim" | "Renew" | "Release" | "Watch")
        | ("CertificateService", "List" | "Configure" | "AllowReadmission" | "RotateCa" | "Adopt")
        | ("EncryptionService", "Get" | "Enable" | "Rotate" | "ConfirmRecoveryKey")
        | ("JoinTokenService", "Create" | "List" | "Revoke")
        | ("CredentialService", "List" | "Revoke")
        | ("KeyService", "List" | "RecordPublication" | "RotateClusterKey" | "StepSigningKey")
        | ("MemberService", "List" | "Remove")
        | ("StatusService", "Get" | "GetNodeUsage")
        | ("UsageService", "GetCursor" | "Add")
        | ("WebhookService", "Create" | "Update" | "List" | "Delete" | "Test")
        | ("UserService", "Block" | "Unblock" | "ListBlocks")
        | ("UserService", "CreateToken" | "ListTokens" | "RevokeTokens" | "Tenancy") => Denied(vec![json!({})]),
        ("ReviewService", "SelfSubjectReview")
        | ("CertificateService", "Check" | "Renew" | "Readmit")
        | ("ClusterService", "Servers" | "WatchServers")
        | ("JoinService", "JoinNode" | "JoinServer" | "CheckNode")
        | ("CredentialService", "GetProvider")
        | ("KeyService", "GetIssuer")
        | ("WatchService", "Progress")
        | ("Health", "Check" | "Watch" | "List")
        | ("ServerReflection", "ServerReflectionInfo") => Open(json!({})),
        _ => panic!("{} is new: say in tenancy/rpcs.rs what it must do for a tenant", method.full_name()),
    }
}

/// The field in `raftsman.v1.Object`, API group and kind of everything that is stored.
fn kinds(method: &MethodDescriptor) -> Vec<(String, String, String)> {
    let object = method.parent_pool().get_message_by_name("raftsman.v1.Object").unwrap();
    let kind = |field: prost_reflect::FieldDescriptor| {
        let root = proto::schema::message(field.kind().as_message().unwrap().full_name()).unwrap().root;
        let mut parts = root.rsplit('/');
        let (kind, _version, group) = (parts.next().unwrap(), parts.next(), parts.next().unwrap_or_default());
        (field.name().to_owned(), group.to_owned(), kind.to_owned())
    };
    object.fields().map(kind).collect()
}

/// Each operation on each kind.
fn commits(method: &MethodDescriptor, namespace: &str, name: &str) -> Vec<Value> {
    let operations = method.parent_pool().get_message_by_name("raftsman.v1.Write").unwrap();
    let mut groups = Vec::new();
    for (field, group, kind) in kinds(method) {
        let resource = client::api::kind::ALL
            .iter()
            .find(|info| info.group == group && info.kind == kind)
            .unwrap()
            .group_resource();
        let named = json!({"resource": resource.trim_end_matches('.'), "namespace": namespace, "name": name});
        groups.push(json!({"preconditions": [named]}));
        for operation in operations.fields() {
            let write = match operation.name() {
                "create" | "update" | "update_status" | "update_all" => {
                    json!({&field: {"metadata": {"namespace": namespace, "name": name}}})
                }
                "delete" | "metadata" => named.clone(),
                "bind" => json!({"namespace": namespace, "name": name, "node": "n"}),
                other => panic!("the Commit operation {other} is new: add it to tenancy/rpcs.rs"),
            };
            groups.push(json!({"writes": [{operation.name(): write}]}));
        }
    }
    groups.push(json!({"fence": {"claim": "controllers", "epoch": 1}}));
    // A Commit with more groups is rejected before they are authorized.
    groups.chunks(100).map(|groups| json!({"groups": groups})).collect()
}

fn manifests(method: &MethodDescriptor, namespace: &str, name: &str) -> Vec<Value> {
    let forms = |(_, group, kind): (String, String, String)| {
        let manifest = |metadata: Value| {
            let info = client::api::kind::ALL.iter().find(|info| info.group == group && info.kind == kind).unwrap();
            json!({"apiVersion": info.api_version(), "kind": kind, "metadata": metadata}).to_string()
        };
        [
            json!({"manifest": manifest(json!({"namespace": namespace, "name": name}))}),
            json!({"manifest": manifest(json!({"generateName": name})), "namespace": namespace}),
        ]
    };
    kinds(method).into_iter().flat_map(forms).collect()
}

/// Returns the number of calls.
pub async fn walk(tenant: &Tenant, victim: &Victim, addresses: &[Address]) -> usize {
    let admin = &tenant.admin;
    let ca = Certificate::from_pem(std::fs::read(admin.data().join("pki/ca.crt")).unwrap());
    let endpoint = Channel::from_shared(admin.api()).unwrap().tls_config(ClientTlsConfig::new().ca_certificate(ca));
    let caller = Caller { channel: endpoint.unwrap().connect().await.unwrap(), tenant, victim, calls: Cell::new(0) };
    let methods = reflected(tenant);
    stream::iter(&methods).for_each_concurrent(CONCURRENCY, |method| check(&caller, method, addresses)).await;
    caller.calls.get()
}

async fn check(caller: &Caller<'_>, method: &MethodDescriptor, addresses: &[Address]) {
    let Caller { tenant, victim, .. } = caller;
    let mut denials = BTreeSet::new();
    for address in addresses {
        let mut responses = Vec::new();
        match requests(method, &address.0, address.1) {
            Expected::Open(request) => drop(caller.call(method, &request, 1).await),
            Expected::Denied(requests) => {
                for request in requests {
                    responses.push(anonymized(&caller.denied(method, &request).await, address));
                }
            }
        }
        denials.insert(responses);
    }
    assert_eq!(denials.len(), 1, "{} tells what exists: {denials:#?}", method.full_name());
    let kind = method.parent_service().name().trim_end_matches("Service").to_owned();
    if ["Namespace", "Node", "ClusterRole", "ClusterRoleBinding", "PersistentVolume", "StorageClass", "PriorityClass"]
        .contains(&kind.as_str())
    {
        // The namespace of a request for a cluster-scoped kind must not be the one in which it is authorized.
        let name = if kind == "Node" { &victim.node } else { &victim.client.namespace };
        let Expected::Denied(requests) = requests(method, tenant.namespace(), name) else {
            panic!("{} must be denied to a tenant", method.full_name())
        };
        for request in requests {
            caller.denied(method, &request).await;
        }
    }
    if method.full_name() == "raftsman.v1.SecretService.Get" {
        let own = caller.call(method, &json!({"namespace": tenant.namespace(), "name": NAME}), 1).await;
        assert_eq!(own.1.code(), Code::NotFound, "the tenant's own namespace is open to it");
    }
}

fn reflected(tenant: &Tenant) -> Vec<MethodDescriptor> {
    let file = tenant.kubeconfig.with_file_name("protoset");
    let services = Ran::run(&mut grpcurl(&tenant.admin, &["-protoset-out", file.to_str().unwrap()], &["list"])).ok();
    let pool = DescriptorPool::decode(&std::fs::read(file).unwrap()[..]).unwrap();
    assert!(services.contains("raftsman.v1.JobService"), "{services}");
    services.lines().flat_map(|name| pool.get_service_by_name(name).unwrap().methods().collect::<Vec<_>>()).collect()
}

struct Caller<'a> {
    channel: Channel,
    tenant: &'a Tenant,
    victim: &'a Victim,
    calls: Cell<usize>,
}

impl Caller<'_> {
    /// Returns up to `limit` messages and the status. Neither reveals anything of the victim.
    async fn call(&self, method: &MethodDescriptor, request: &Value, limit: usize) -> (Vec<Vec<u8>>, Status) {
        self.calls.set(self.calls.get() + 1);
        let mut sent = tonic::Request::new(tokio_stream::once(message(&method.input(), request).encode_to_vec()));
        sent.metadata_mut().insert("authorization", format!("Bearer {}", self.tenant.token).parse().unwrap());
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let (mut grpc, mut messages) = (tonic::client::Grpc::new(self.channel.clone()), Vec::new());
        let exchange = async {
            grpc.ready().await.unwrap();
            let mut stream = grpc.streaming(sent, path.parse().unwrap(), Raw).await?.into_inner();
            while messages.len() < limit
                && let Some(message) = stream.message().await?
            {
                messages.push(message);
            }
            Ok(())
        };
        let ended: Result<Result<(), Status>, _> = tokio::time::timeout(seconds(120), exchange).await;
        let status = ended.unwrap_or_else(|_| panic!("{path} {request} does not end")).err().unwrap_or(Status::ok(""));
        let all = [&messages.concat()[..], status.message().as_bytes(), status.details()].concat();
        self.victim.assert_not_in(&String::from_utf8_lossy(&all), &format!("{path} {request}"));
        (messages, status)
    }

    /// Returns the reasons. A Commit has one for each group.
    async fn denied(&self, method: &MethodDescriptor, request: &Value) -> String {
        let (messages, status) = self.call(method, request, 2).await;
        if method.name() == "Commit" && status.code() == Code::Ok {
            let groups = CommitResponse::decode(&messages[0][..]).unwrap().groups;
            assert_eq!(groups.len(), request["groups"].as_array().unwrap().len());
            let errors: Vec<_> = groups.into_iter().map(|group| group.error.unwrap_or_default()).collect();
            assert!(errors.iter().all(|error| error.code == 403), "{errors:#?}");
            return errors.into_iter().map(|error| error.message + "\n").collect();
        }
        assert_eq!(status.code(), Code::PermissionDenied, "{} {request}: {status}", method.full_name());
        status.message().to_owned()
    }
}

/// A message from JSON with the field names of its definition.
fn message(descriptor: &MessageDescriptor, json: &Value) -> DynamicMessage {
    let mut built = DynamicMessage::new(descriptor.clone());
    for (name, value) in json.as_object().unwrap() {
        let field = descriptor.get_field_by_name(name).unwrap_or_else(|| panic!("{} has no {name}", descriptor.name()));
        let one = |value: &Value| match field.kind() {
            Kind::Message(inner) => prost_reflect::Value::Message(message(&inner, value)),
            Kind::Int64 => prost_reflect::Value::I64(value.as_i64().unwrap()),
            _ => prost_reflect::Value::String(value.as_str().unwrap().to_owned()),
        };
        let list = value.as_array().map(|items| prost_reflect::Value::List(items.iter().map(one).collect()));
        built.set_field(&field, list.unwrap_or_else(|| one(value)));
    }
    built
}

/// Passes encoded messages through.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining()).to_vec()))
    }
}
