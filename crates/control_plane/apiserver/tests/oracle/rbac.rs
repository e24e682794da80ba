//! Under the same random roles and bindings, we decide as kube-apiserver 1.36.3 did, over REST and over gRPC.
//!
//! `rbac.py` draws and records. `RAFTSMAN_RECORDED_RBAC=FILE` compares other lines than `rbac.jsonl`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use bytes::Bytes;
use http_body_util::BodyExt;
use prost::Message;
use proto::meta_v1::DeleteOptions;
use proto::raftsman_v1 as pb;
use serde_json::{Value, json};
use tonic::Code;

use crate::face::{self, get, post, send};
use crate::plane::{self, Plane};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn collection(object: &Value) -> String {
    let namespace = object["metadata"]["namespace"].as_str().map(|namespace| format!("/namespaces/{namespace}"));
    format!("{RBAC}{}/{}s", namespace.unwrap_or_default(), text(&object["kind"]).to_lowercase())
}

fn impersonation(case: &Value) -> Vec<(&'static str, &str)> {
    let user = case["as"]["user"].as_str().map(|user| ("impersonate-user", user));
    user.into_iter().chain(list(&case["as"]["groups"]).iter().map(|group| ("impersonate-group", text(group)))).collect()
}

/// The counterpart of `outcome` in `rbac.py`.
async fn outcome(plane: &Plane, case: &Value) -> Value {
    let (path, mut headers) = (text(&case["path"]), impersonation(case));
    headers.push(("content-type", case["content"].as_str().unwrap_or("application/json")));
    let body = case.get("body").map(Value::to_string).unwrap_or_default();
    let response = face::open(plane.address, text(&case["method"]), path, &headers, body).await;
    let code = response.status().as_u16();
    let is_review = path.contains("subjectaccessreviews");
    if code != 403 && !is_review && !path.starts_with(RBAC) {
        return json!({});
    }
    let answer: Value = serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap();
    let cause = |cause: &Value| format!("{}: {}", text(&cause["field"]), text(&cause["reason"]));
    match code {
        _ if is_review => json!({"allowed": answer["status"]["allowed"], "reason": text(&answer["status"]["reason"])}),
        403 => json!({"code": code, "message": api::meta::cut(text(&answer["message"]), 1500)}),
        422 => {
            let causes: BTreeSet<String> = list(&answer["details"]["causes"]).iter().map(cause).collect();
            json!({"code": code, "causes": causes})
        }
        _ => {
            let mut outcome = json!({"code": code});
            for field in ["roleRef", "subjects"].into_iter().filter(|_| case.get("as").is_none()) {
                answer.get(field).inspect(|value| outcome[field] = (*value).clone());
            }
            outcome
        }
    }
}

/// Kubernetes visits bindings in random order. So where several allow a request, or several roles are missing, texts may differ.
/// Its resolution errors name the resource of the request instead of the role's.
fn comparable(outcome: &Value) -> Value {
    let mut outcome = outcome.clone();
    for field in ["reason", "message"] {
        let Some(said) = outcome[field].as_str() else { continue };
        let cut = ["RBAC: allowed by", "RBAC: [", "resolution errors: ["]
            .iter()
            .find_map(|mark| said.find(mark).map(|at| at + mark.len()));
        let said = said[..cut.unwrap_or(said.len())].replace(NEW_NAMESPACE_SCOPE.0, NEW_NAMESPACE_SCOPE.1);
        outcome[field] = with_sorted_verbs(&said).into();
    }
    outcome
}

/// An apply that would create a Namespace is denied by both. Kubernetes names the missing namespace as the scope.
const NEW_NAMESPACE_SCOPE: (&str, &str) = (
    r#"create resource "namespaces" in API group "" in the namespace "x""#,
    r#"create resource "namespaces" in API group "" at the cluster scope"#,
);

/// The order of verbs in a list of missing rules follows the order of aggregated roles. A rule that the recording cut is dropped.
fn with_sorted_verbs(message: &str) -> String {
    let lines = message.lines().filter(|line| !line.starts_with('{') || line.contains("]}"));
    let sort = |line: &str| {
        let (rule, rest) = line.split_once("Verbs:[")?;
        let (verbs, rest) = rest.split_once(']')?;
        Some(format!("{rule}{:?}{rest}", verbs.split(' ').collect::<BTreeSet<_>>()))
    };
    lines.map(|line| sort(line).unwrap_or_else(|| line.to_owned())).collect::<Vec<_>>().join("\n")
}

/// A Create or Update of any kind, with an object that has only metadata.
#[derive(Clone, PartialEq, Message)]
struct Write {
    #[prost(message, optional, tag = "1")]
    object: Option<proto::core_v1::ConfigMap>,
    #[prost(string, repeated, tag = "2")]
    dry_run: Vec<String>,
}

async fn is_denied_over_grpc(plane: &Plane, case: &Value) -> bool {
    let [method, namespace, name, field_selector] =
        ["method", "namespace", "name", "selector"].map(|field| text(&case["rpc"][field]).to_owned());
    let dry_run = vec!["All".to_owned()];
    let message = match method.split_once('/').unwrap().1 {
        "Get" => pb::GetRequest { namespace, name, ..Default::default() }.encode_to_vec(),
        "List" | "Watch" => pb::ListRequest { namespace, field_selector, ..Default::default() }.encode_to_vec(),
        "Delete" => {
            let options = Some(DeleteOptions { dry_run, ..Default::default() });
            pb::DeleteRequest { namespace, name, options }.encode_to_vec()
        }
        _ => {
            let object =
                proto::core_v1::ConfigMap { metadata: Some(plane::meta(&namespace, &name)), ..Default::default() };
            Write { object: Some(object), dry_run }.encode_to_vec()
        }
    };
    let mut request = tonic::Request::new(Bytes::from(message));
    for (name, value) in impersonation(case) {
        request.metadata_mut().append(name, value.parse().unwrap());
    }
    let mut client = tonic::client::Grpc::new(plane.channel.clone());
    client.ready().await.unwrap();
    let path = format!("/raftsman.v1.{method}").parse().unwrap();
    let answer = client.server_streaming(request, path, proto::BytesCodec).await;
    answer.is_err_and(|status| status.code() == Code::PermissionDenied)
}

/// Each verb on each resource, name and URL.
fn permissions(rules: &Value) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for rule in list(rules) {
        let in_group = |group| list(&rule["resources"]).iter().map(move |resource| format!("{group} {resource}"));
        let urls = list(&rule["nonResourceURLs"]).iter().map(Value::to_string);
        for object in list(&rule["apiGroups"]).iter().flat_map(in_group).chain(urls) {
            all.extend(list(&rule["verbs"]).iter().map(|verb| format!("{verb} {object} {}", rule["resourceNames"])));
        }
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn rbac_decides_as_kubernetes_does() {
    let recorded = || PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/oracle/rbac.jsonl");
    let file = std::env::var_os("RAFTSMAN_RECORDED_RBAC").map_or_else(recorded, PathBuf::from);
    let lines = std::fs::read_to_string(file).unwrap();
    let mut lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let plane = plane::start().await;
    for name in ["a", "b"] {
        assert_eq!(post(plane.address, "/api/v1/namespaces", &json!({"metadata": {"name": name}})).await.code, 201);
    }
    let (mut differences, mut counts) = (Vec::new(), BTreeMap::<&str, usize>::new());
    for (name, rules) in lines.next().unwrap()["defaults"].as_object().unwrap() {
        let ours = permissions(&get(plane.address, &format!("{RBAC}/clusterroles/{name}")).await.json()["rules"]);
        differences.extend(ours.symmetric_difference(&permissions(rules)).map(|only| format!("{name}: {only}")));
    }
    for line in lines {
        for object in list(&line["objects"]) {
            assert_eq!(post(plane.address, &collection(object), object).await.code, 201, "{object}");
        }
        for case in list(&line["cases"]) {
            let (ours, theirs) = (outcome(&plane, case).await, &case["outcome"]);
            if comparable(&ours) != comparable(theirs) {
                differences.push(format!("{case}\n  ours: {ours}"));
            }
            let is_denied = theirs["code"] == 403 || theirs["allowed"] == false;
            if case.get("rpc").is_some() {
                *counts.entry("also over gRPC").or_default() += 1;
                if is_denied_over_grpc(&plane, case).await != is_denied {
                    differences.push(format!("{case}\n  gRPC decides otherwise"));
                }
            }
            let is_validation = case.get("as").is_none() && theirs.get("allowed").is_none();
            *counts
                .entry(if is_validation {
                    "validated"
                } else if is_denied {
                    "denied"
                } else {
                    "allowed"
                })
                .or_default() += 1;
        }
        for object in list(&line["objects"]) {
            let path = format!("{}/{}", collection(object), text(&object["metadata"]["name"]));
            assert_eq!(send(plane.address, "DELETE", &path, &[], "").await.code, 200);
        }
    }
    println!("{counts:?}");
    let first = &differences[..differences.len().min(40)];
    assert!(differences.is_empty(), "{} differences, first:\n{}", differences.len(), first.join("\n"));
    assert!(counts.len() == 4 && counts.values().all(|count| *count >= 30), "too few cases: {counts:?}");
}
