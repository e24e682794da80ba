//! Random objects get the same verdict, causes and warnings over REST (JSON and protobuf), gRPC and Commit.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use api::kind::KindInfo;
use prost::{Message, encoding};
use proto::meta_v1::Status;
use proto::raftsman_v1::CommitResponse;
use proto::schema::MessageSchema;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::{call, objects};
use crate::face;
use crate::plane::{self, Plane};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verb {
    Create,
    Update,
    UpdateStatus,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Verdict {
    /// 0 for success.
    code: i32,
    message: String,
    /// Field, reason and message.
    causes: Vec<[String; 3]>,
    warnings: Vec<String>,
}

impl Verdict {
    fn new(error: Option<Status>, warnings: Vec<String>) -> Verdict {
        let error = error.unwrap_or_default();
        let causes = error.details.unwrap_or_default().causes.into_iter();
        let causes = causes.map(|cause| [cause.field, cause.reason, comparable(&cause.message)]).collect();
        let warnings = warnings.iter().map(|warning| without_minute(warning)).collect();
        Verdict { code: error.code, message: comparable(&error.message), causes, warnings }
    }

    /// REST sends the Status as Kubernetes does, without Raftsman's typed causes.
    fn over_rest(&self) -> Verdict {
        let mut verdict = self.clone();
        verdict.causes.retain(|[_, reason, _]| !reason.starts_with("raftsman.io/"));
        verdict
    }
}

fn comparable(text: &str) -> String {
    without_minute(&without_uids(text))
}

/// A dependency on a CronJob is named after the minute of the request, which can end between two frontends.
fn without_minute(text: &str) -> String {
    let minute = UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs() / 60;
    text.replace(&format!("-{minute}"), "-MINUTE").replace(&format!("-{}", minute - 1), "-MINUTE")
}

/// Each dry run invents another uid, which some errors quote.
fn without_uids(text: &str) -> String {
    text.split('"').filter(|part| uuid::Uuid::parse_str(part.trim_end_matches('\\')).is_err()).collect()
}

fn collection(info: &KindInfo) -> String {
    let root = if info.group.is_empty() { "api" } else { "apis" };
    let namespace = if info.namespaced { "/namespaces/default" } else { "" };
    format!("/{root}/{}{namespace}/{}", info.api_version(), info.resource)
}

fn schema(info: &KindInfo) -> &'static MessageSchema {
    let root = format!("{}/{}", info.api_version(), info.kind);
    proto::schema::messages().iter().find(|message| message.root == root).expect("every kind has a schema")
}

fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encoding::bytes::encode(number, &content.to_vec(), &mut out);
    out
}

async fn rest(plane: &Plane, info: &KindInfo, verb: Verb, content_type: &str, body: Vec<u8>) -> Verdict {
    let (method, object) = match verb {
        Verb::Create => ("POST", ""),
        Verb::Update => ("PUT", "/stored"),
        Verb::UpdateStatus => ("PUT", "/stored/status"),
    };
    let path = format!("{}{object}?dryRun=All&fieldManager=test", collection(info));
    let headers = [("content-type", content_type), ("accept", "application/json")];
    let response = face::send(plane.address, method, &path, &headers, body).await;
    let unquoted = |header: &[u8]| serde_json::from_slice(&header[b"299 - ".len()..]).expect("a quoted text");
    let warnings = response.headers.get_all("warning").iter().map(|header| unquoted(header.as_bytes())).collect();
    let error = (response.code >= 300).then(|| proto::json::decode::<Status>(&response.body).expect("a Status").value);
    Verdict::new(error, warnings)
}

fn warnings(metadata: &tonic::metadata::MetadataMap) -> Vec<String> {
    let entries = metadata.get_all("warning").iter();
    entries.map(|entry| percent_encoding::percent_decode(entry.as_bytes()).decode_utf8_lossy().into_owned()).collect()
}

async fn grpc(plane: &Plane, info: &KindInfo, verb: Verb, message: &[u8]) -> Verdict {
    #[derive(Clone, PartialEq, Message)]
    struct RpcStatus {
        #[prost(message, optional, tag = "3")]
        detail: Option<Any>,
    }
    #[derive(Clone, PartialEq, Message)]
    struct Any {
        #[prost(message, optional, tag = "2")]
        status: Option<Status>,
    }
    let request = [field(1, message), field(2, b"All"), field(3, b"test")].concat();
    match call(&plane.channel, &format!("{}Service/{verb:?}", info.kind), request).await {
        Ok(response) => Verdict::new(None, warnings(response.metadata())),
        Err(error) => {
            let detail = RpcStatus::decode(error.details()).expect("details").detail.expect("a detail");
            Verdict::new(detail.status, warnings(error.metadata()))
        }
    }
}

async fn commit(plane: &Plane, info: &KindInfo, verb: Verb, message: &[u8]) -> Verdict {
    // The member of `Object` for this kind is the one that the generated type decodes as that kind.
    let is_kind = |number: &u32| {
        let object = proto::raftsman_v1::Object::decode(&field(*number, &[])[..]).expect("an Object").object;
        format!("{object:?}").starts_with(&format!("Some({}(", info.kind))
    };
    let object = field((1..100).find(is_kind).expect("Commit takes every kind"), message);
    let request = [field(1, &field(1, &field(verb as u32 + 1, &object))), field(2, b"All")].concat();
    let response = call(&plane.channel, "CommitService/Commit", request).await.expect("a result per group");
    let told = warnings(response.metadata());
    let told = told.iter().map(|text| text.split_once(": ").expect("the object's name first").1.to_owned());
    let mut groups = CommitResponse::decode(response.into_inner()).expect("a response").groups;
    Verdict::new(groups.remove(0).error, told.collect())
}

/// Sends one object every way, and returns the common verdict.
async fn compare(plane: &Plane, info: &KindInfo, verb: Verb, object: &Value, seed: u64) -> Verdict {
    let case = format!("seed {seed}: {verb:?} {} {object}", info.kind);
    let expected = rest(plane, info, verb, "application/json", object.to_string().into_bytes()).await;
    let message = objects::encode(object, schema(info));
    let envelope = api::storage::wrap(&info.api_version(), info.kind, &message);
    assert_eq!(rest(plane, info, verb, "application/vnd.kubernetes.protobuf", envelope).await, expected, "{case}");
    let typed = grpc(plane, info, verb, &message).await;
    let expected = if typed.message.contains("(shortened") {
        assert_eq!((typed.code, &typed.causes[0][..2]), (expected.code, &expected.causes[0][..2]), "{case}");
        expected
    } else {
        assert_eq!(typed.over_rest(), expected, "{case}");
        typed
    };
    // A Commit records no field managers, so it validates the `managedFields` that the other ways replace.
    if object["metadata"]["managedFields"].is_null() || expected.code == 400 {
        assert_eq!(commit(plane, info, verb, &message).await, expected, "Commit, {case}");
    }
    expected
}

#[tokio::test(flavor = "multi_thread")]
async fn only_grpc_and_commit_carry_typed_causes() {
    let plane = plane::start().await;
    let info = api::kind::ALL.iter().find(|info| info.kind == "Pod").expect("a known kind");
    let mut pod = objects::valid("Pod", "new");
    pod["spec"]["serviceAccountName"] = "absent".into();
    let verdict = compare(&plane, info, Verb::Create, &pod, 0).await;
    assert_eq!(verdict.causes, [["absent", "raftsman.io/ServiceAccountMissing", ""]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_frontend_gives_the_same_verdict_causes_and_warnings() {
    let plane = plane::start().await;
    let mut kinds = Vec::new();
    for info in api::kind::ALL {
        let created = face::post(plane.address, &collection(info), &objects::valid(info.kind, "stored")).await;
        assert_eq!(created.code, 201, "{}", created.text());
        let mut stored = created.json();
        stored["metadata"]["managedFields"] = Value::Null;
        // Kinds with a Pod spec have most of the fields.
        let weight = if stored.to_string().contains("containers") { 4 } else { 1 };
        kinds.extend(std::iter::repeat_n((*info, stored), weight));
    }
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(0).max(600);
    let (mut codes, mut warned) = (BTreeMap::<i32, u32>::new(), 0);
    for seed in 0..cases {
        let mut random = StdRng::seed_from_u64(seed);
        let (info, stored) = &kinds[random.random_range(0..kinds.len())];
        let (verb, mut object) = match random.random_range(0..4) {
            0 => (Verb::Update, stored.clone()),
            1 if info.status => (Verb::UpdateStatus, stored.clone()),
            _ => (Verb::Create, objects::valid(info.kind, "new")),
        };
        for _ in 0..random.random_range(0..3) {
            objects::mutate(&mut object, schema(info), false, &mut random);
        }
        // Only one, because which of two undecodable values is reported depends on their order in the request.
        if random.random_bool(0.7) {
            objects::mutate(&mut object, schema(info), true, &mut random);
        }
        let verdict = compare(&plane, info, verb, &object, seed).await;
        *codes.entry(verdict.code).or_default() += 1;
        warned += u32::from(!verdict.warnings.is_empty());
    }
    let often = |code| codes.get(&code).is_some_and(|count| *count >= 20);
    assert!(often(0) && often(400) && often(422) && warned >= 20, "{codes:?}, {warned} with warnings");
}
