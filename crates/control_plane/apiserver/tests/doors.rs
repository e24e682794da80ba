//! Closed doors: who may not do a thing is told so before anything of it is read, and no request costs others much.

use std::time::Duration;

use proto::core_v1::{Node, NodeCondition, NodeStatus};
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1 as pb;
use proto::raftsman_v1::commit_service_client::CommitServiceClient;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::face::{self, Answer, send};
use crate::plane;

const NODE: &str = "system:node:n1";
const ACCOUNT: &str = "system:serviceaccount:default:default";
const USERS: [(&str, &str); 4] = [
    ("admin", "system:masters"),
    (NODE, "system:nodes"),
    (ACCOUNT, "system:serviceaccounts"),
    ("scraper", "system:monitoring"),
];

/// A server that asks for credentials.
struct Guarded {
    plane: plane::Plane,
    server: std::net::SocketAddr,
}

impl Guarded {
    async fn start() -> Self {
        let mut plane = plane::start().await;
        let server = plane.guarded(&USERS).await;
        Guarded { plane, server }
    }

    /// Sends what `user` (empty: nobody) asks for.
    async fn send(
        &self,
        user: &str,
        method: &str,
        path: &str,
        content_type: &str,
        body: impl Into<bytes::Bytes>,
    ) -> Answer {
        let token = format!("Bearer {user}");
        let headers = [("content-type", content_type), ("authorization", token.as_str())];
        send(self.server, method, path, if user.is_empty() { &headers[..1] } else { &headers }, body).await
    }

    async fn patch(&self, user: &str, path: &str, kind: &str, body: &Value) -> Answer {
        self.send(user, "PATCH", path, &format!("application/{kind}-patch+json"), body.to_string()).await
    }

    async fn post(&self, user: &str, path: &str, body: &Value) -> Answer {
        self.send(user, "POST", path, "application/json", body.to_string()).await
    }

    async fn commits(
        &self,
        user: &str,
    ) -> CommitServiceClient<
        tonic::service::interceptor::InterceptedService<tonic::transport::Channel, impl tonic::service::Interceptor>,
    > {
        let channel = Endpoint::from_shared(format!("http://{}", self.server))
            .expect("a URL")
            .connect()
            .await
            .expect("connected");
        let token: tonic::metadata::MetadataValue<_> = format!("Bearer {user}").parse().expect("a header");
        CommitServiceClient::with_interceptor(channel, move |mut request: tonic::Request<()>| {
            request.metadata_mut().insert("authorization", token.clone());
            Ok(request)
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_not_write_learns_nothing_of_what_is_there() {
    let guarded = Guarded::start().await;
    let secret = json!({"metadata": {"name": "db"}, "data": {"password": "aHVudGVyMg=="}});
    let secrets = "/api/v1/namespaces/default/secrets";
    assert_eq!(guarded.post("admin", secrets, &secret).await.code, 201);
    let invalid = json!({"metadata": {"labels": 7}});
    let resources = face::get(guarded.plane.address, "/api/v1").await.json()["resources"].clone();
    let batch = face::get(guarded.plane.address, "/apis/batch/v1").await.json()["resources"].clone();
    let core = resources.as_array().expect("a list").iter().map(|resource| ("/api/v1", resource));
    let batch = batch.as_array().expect("a list").iter().map(|resource| ("/apis/batch/v1", resource));
    let mut kinds = 0;
    for (root, resource) in core.chain(batch).filter(|(_, resource)| !resource["name"].as_str().unwrap().contains('/'))
    {
        let namespace = if resource["namespaced"] == true { "/namespaces/default" } else { "" };
        let path = format!("{root}{namespace}/{}/db", resource["name"].as_str().unwrap());
        for user in ["", NODE, ACCOUNT] {
            let refused = guarded.patch(user, &path, "merge", &invalid).await;
            assert_eq!(refused.code, 403, "{user} {path}: {}", refused.text());
            assert!(!refused.text().contains("aHVudGVyMg"), "{}", refused.text());
        }
        kinds += 1;
    }
    assert!(kinds > 10, "{kinds}");
    // Who may, is told of the patch and not of the object.
    let refused = guarded.patch("admin", &format!("{secrets}/db"), "merge", &invalid).await;
    assert!(refused.code == 422 && !refused.text().contains("aHVudGVyMg"), "{}", refused.text());
    for name in ["db", "none"] {
        let path = format!("{secrets}/{name}");
        assert_eq!(guarded.send("", "DELETE", &path, "application/json", "").await.code, 403);
        let binding = json!({"target": {"name": "n1"}});
        let path = format!("/api/v1/namespaces/default/pods/{name}/binding");
        assert_eq!(guarded.post("", &path, &binding).await.code, 403);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_patch_takes_the_memory_or_the_time_of_others() {
    let guarded = Guarded::start().await;
    let path = "/api/v1/namespaces/default";
    let doubling: Vec<Value> = (0..40).map(|at| json!({"op": "copy", "from": "", "path": format!("/{at}")})).collect();
    let nesting = vec![json!({"op": "copy", "from": "", "path": "/a"}); 10_000];
    for bomb in [doubling, nesting] {
        assert_eq!(guarded.patch("admin", path, "json", &Value::Array(bomb)).await.code, 422);
    }
    let yaml = format!("{}{}", "[".repeat(1999), "]".repeat(1999));
    assert_eq!(guarded.send("admin", "POST", "/api/v1/namespaces", "application/yaml", yaml).await.code, 400);
}

/// The CPU time of this process's threads that have this name. Unlike wall time, it does not depend on the machine's load.
fn cpu_time(thread_name: &str) -> Duration {
    const TICK: Duration = Duration::from_millis(10);
    let threads = std::fs::read_dir("/proc/self/task").expect("procfs").flatten();
    let ticks = threads.filter_map(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).ok()?;
        let (_, fields) = stat.split_once(&format!("({thread_name}) "))?;
        // utime and stime.
        Some(fields.split(' ').skip(11).take(2).map(|ticks| ticks.parse::<u32>().expect("a number")).sum::<u32>())
    });
    TICK * ticks.sum::<u32>()
}

#[test]
fn a_long_list_is_merged_and_validated_in_linear_time() {
    const THREADS: &str = "long-list";
    // A debug build needs about 8 seconds. Quadratic work would take hours.
    const CPU_MAX: Duration = Duration::from_secs(60);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().thread_name(THREADS).enable_all().build().expect("a runtime");
    let patching = runtime.spawn(async {
        let guarded = Guarded::start().await;
        let patch = async |finalizers: Vec<String>| {
            let patch = json!({"metadata": {"finalizers": finalizers}});
            guarded.patch("admin", "/api/v1/namespaces/default", "strategic-merge", &patch).await
        };
        // An empty list would be replaced, not merged.
        assert_eq!(patch(vec!["example.com/first".to_owned()]).await.code, 200);
        let refused = patch((0..330_000).map(|name| name.to_string()).collect()).await;
        assert_eq!(refused.code, 422, "{:.300}", refused.text());
        assert_eq!(refused.json()["details"]["causes"][0]["field"], "metadata.finalizers[0]");
        assert!(!cpu_time(THREADS).is_zero(), "the server's threads are the ones that are measured");
    });
    while !patching.is_finished() {
        if cpu_time(THREADS) > CPU_MAX {
            // Dropping the runtime would wait for the work.
            runtime.shutdown_background();
            panic!("the patch has taken more than {CPU_MAX:?} of CPU time");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    runtime.block_on(patching).expect("its assertions hold");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_control_plane_fences_waits_and_writes_nothing() {
    let guarded = Guarded::start().await;
    let fence = pb::Fence { claim: "x".repeat(450_000), epoch: 1 };
    let group = pb::Group { fence: Some(fence), ..Default::default() };
    let request = pb::CommitRequest { groups: vec![group, pb::Group::default()], ..Default::default() };
    for (user, code) in
        [(ACCOUNT, Code::PermissionDenied), (NODE, Code::InvalidArgument), ("admin", Code::InvalidArgument)]
    {
        let refused = guarded.commits(user).await.commit(request.clone()).await.expect_err(user);
        assert_eq!(refused.code(), code, "{user}: {refused}");
    }
    let empty = pb::CommitRequest { groups: vec![pb::Group::default()], ..Default::default() };
    let soon = api::time::to_micro_time(chrono::Utc::now() + Duration::from_secs(10));
    let held = pb::CommitRequest { not_before: Some(soon), ..Default::default() };
    for request in [empty, held] {
        let refused = guarded.commits(NODE).await.commit(request).await.expect_err("a node");
        assert_eq!(refused.code(), Code::PermissionDenied);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_of_strangers_are_not_waited_for() {
    let guarded = Guarded::start().await;
    let mut stream = TcpStream::connect(guarded.server).await.expect("connected");
    let head = "POST /api/v1/namespaces HTTP/1.1\r\nHost: x\r\nContent-Length: 3000000\r\n\r\nx";
    stream.write_all(head.as_bytes()).await.expect("sent");
    let mut answer = vec![0; 64];
    let read = tokio::time::timeout(Duration::from_secs(5), stream.read(&mut answer)).await;
    assert!(read.expect("at once").expect("an answer") > 0 && answer.starts_with(b"HTTP/1.1 403"), "{answer:?}");
    // One that says nothing at all is let go, too.
    let mut silent = TcpStream::connect(guarded.server).await.expect("connected");
    let ended = tokio::time::timeout(Duration::from_secs(20), silent.read(&mut answer)).await;
    assert!(matches!(ended, Ok(Ok(0) | Err(_))), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn names_that_a_caller_invents_are_no_metrics() {
    let guarded = Guarded::start().await;
    for invented in 0..20 {
        for path in [
            format!("/api/v{invented}/namespaces/x/bindings"),
            format!("/raftsman.v1.PodService/x{invented}"),
            format!("/apis/x{invented}/v1/y"),
            format!("/api/v1/namespaces/x/pods/a/y{invented}"),
        ] {
            guarded.send("admin", "GET", &path, "application/json", "").await;
            guarded.send("", "POST", &path, "application/grpc", "").await;
        }
    }
    let metrics = |user: &'static str| guarded.send(user, "GET", "/metrics", "", "");
    let text = metrics("scraper").await.text();
    assert!(text.contains("apiserver_request_total"), "{text}");
    assert!(!text.contains("\"x1") && !text.contains("\"v1\",resource=\"y") && !text.contains("\"y1"), "{text}");
    assert_eq!((metrics(NODE).await.code, metrics("").await.code), (403, 403));
    assert_eq!(guarded.send("scraper", "GET", "/api/v1/pods", "", "").await.code, 403, "a scraper reads metrics only");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_makes_itself_no_more_than_a_node() {
    let guarded = Guarded::start().await;
    let node = |labels: Value| json!({"metadata": {"name": "n1", "labels": labels}});
    let nodes = "/api/v1/nodes";
    assert_eq!(guarded.post(NODE, nodes, &node(json!({"pool": "trusted"}))).await.code, 403);
    assert_eq!(guarded.post(NODE, nodes, &node(json!({"kubernetes.io/os": "linux"}))).await.code, 201);
    let own = format!("{nodes}/n1");
    let label = |name: &str| json!({"metadata": {"labels": {name: "x"}}});
    assert_eq!(guarded.patch(NODE, &own, "merge", &label("pool")).await.code, 403);
    assert_eq!(guarded.patch(NODE, &own, "merge", &label("kubernetes.io/hostname")).await.code, 403, "another's name");
    assert_eq!(guarded.patch(NODE, &own, "merge", &label("kubernetes.io/os")).await.code, 200);
    assert_eq!(guarded.patch(NODE, &own, "merge", &json!({"spec": {"unschedulable": true}})).await.code, 403);

    let event = |name: &str, message: usize, host: &str| {
        json!({"metadata": {"name": name}, "involvedObject": {"namespace": "default"}, "source": {"host": host},
               "message": "x".repeat(message)})
    };
    let events = "/api/v1/namespaces/default/events";
    assert_eq!(guarded.post(NODE, events, &event("large", 1_400_000, "n1")).await.code, 413);
    assert_eq!(guarded.post("admin", events, &event("other", 1, "n2")).await.code, 201);
    assert_eq!(guarded.patch(NODE, &format!("{events}/other"), "merge", &json!({"message": "mine"})).await.code, 403);
    // 32 MiB at once, then 1 MiB/s. A debug build cannot process JSON much faster than that, so this sends protobuf.
    let (mut codes, mut commits) = (Vec::new(), guarded.commits(NODE).await);
    let mut resource_version = guarded.send(NODE, "GET", &own, "", "").await.json()["metadata"]["resourceVersion"]
        .as_str()
        .expect("a version")
        .to_owned();
    while codes.last() != Some(&429) && codes.len() < 150 {
        let (reason, message) = (format!("R{}", codes.len()), "x".repeat(1_400_000));
        let condition =
            NodeCondition { r#type: "X".into(), status: "True".into(), reason, message, ..Default::default() };
        let node = Node {
            metadata: Some(ObjectMeta { name: "n1".into(), resource_version, ..Default::default() }),
            status: Some(NodeStatus { conditions: vec![condition], ..Default::default() }),
            spec: None,
        };
        let op = pb::write::Op::UpdateStatus(pb::Object { object: Some(pb::object::Object::Node(node.into())) });
        let groups = vec![pb::Group { writes: vec![pb::Write { op: Some(op) }], ..Default::default() }];
        let response = commits.commit(pb::CommitRequest { groups, ..Default::default() }).await.expect("a response");
        let mut result = response.into_inner().groups.remove(0);
        resource_version = result.written.pop().unwrap_or_default().resource_version;
        codes.push(result.error.map_or(200, |error| error.code));
    }
    assert_eq!((codes[0], codes.last()), (200, Some(&429)), "{codes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_other_sites_are_refused() {
    let plane = plane::start().await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}).to_string();
    let pods = "/api/v1/namespaces/default/pods";
    let origin = [("origin", "https://evil.example")];
    assert_eq!(send(plane.address, "POST", pods, &origin, pod.clone()).await.status().0, 403);
    let guessed = [origin[0], ("authorization", "Bearer guessed")];
    assert_eq!(send(plane.address, "POST", pods, &guessed, pod.clone()).await.code, 401);
    assert_eq!(send(plane.address, "POST", pods, &[], pod).await.code, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_with_a_token_may_have_any_origin() {
    let guarded = Guarded::start().await;
    for (authorization, code) in [("Bearer admin", 200), ("Bearer guessed", 401), ("Basic YTpi", 401), ("", 401)] {
        let headers = [("origin", "http://localhost"), ("authorization", authorization)];
        assert_eq!(send(guarded.server, "GET", "/api/v1/pods", &headers, "").await.code, code, "{authorization}");
    }
    let proxied = [("origin", "https://evil.example"), ("authorization", "Bearer admin"), ("x-forwarded-for", "::1")];
    assert_eq!(send(guarded.server, "GET", "/api/v1/pods", &proxied, "").await.code, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_token_has_opened_ends_with_it() {
    let guarded = Guarded::start().await;
    let bearer = [("authorization", "Bearer admin")];
    let watch = face::open(guarded.server, "GET", "/api/v1/pods?watch=true&timeoutSeconds=60", &bearer, "").await;
    assert_eq!(watch.status(), 200);
    std::fs::write(guarded.plane.tokens(), r#"{"tokens": []}"#).expect("written");
    let ended =
        tokio::time::timeout(Duration::from_secs(30), http_body_util::BodyExt::collect(watch.into_body())).await;
    assert!(ended.is_ok(), "the watch went on");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bound_token_ends_with_its_pod() {
    let guarded = Guarded::start().await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let pods = "/api/v1/namespaces/default/pods";
    assert_eq!(guarded.post("admin", pods, &pod).await.code, 201);
    let tokens = "/api/v1/namespaces/default/serviceaccounts/default/token";
    let asked = |kind: &str| json!({"spec": {"boundObjectRef": {"kind": kind, "apiVersion": "v1", "name": "p"}}});
    let refused = guarded.post("admin", tokens, &asked("ConfigMap")).await;
    assert_eq!(
        (refused.code, refused.status().2.as_str()),
        (400, "cannot bind token to object of type /v1, Kind=ConfigMap")
    );
    let mut another = asked("Pod");
    another["spec"]["boundObjectRef"]["uid"] = json!("other");
    let refused = guarded.post("admin", tokens, &another).await.status();
    let text = "Operation cannot be fulfilled on Pod \"p\": the UID in the bound object reference (other) does not match the UID in record. The object might have been deleted and then recreated";
    assert_eq!((refused.0, refused.2.as_str()), (409, text));
    let answer = guarded.post("admin", tokens, &asked("Pod")).await;
    let account = answer.json()["metadata"].clone();
    assert!(account["name"] == "default" && account["uid"].is_string(), "{account}");
    let token = answer.json()["status"]["token"].as_str().expect("a token").to_owned();
    let who = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    assert_eq!(guarded.post(&token, who, &json!({})).await.code, 201);
    guarded.send("admin", "DELETE", &format!("{pods}/p?gracePeriodSeconds=0"), "application/json", "").await;
    // The server's cache hears of the removal a moment later.
    let refused = async {
        while guarded.post(&token, who, &json!({})).await.code != 401 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), refused).await.expect("the token ends");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_admins_ask_what_others_may() {
    let guarded = Guarded::start().await;
    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    let about = |user: &str, group: &str| {
        let metrics = json!({"verb": "get", "path": "/metrics"});
        json!({"spec": {"user": user, "groups": [group], "nonResourceAttributes": metrics}})
    };
    for (group, may) in [("system:monitoring", true), ("system:serviceaccounts", false)] {
        let answer = guarded.post("admin", path, &about("somebody", group)).await;
        assert_eq!((answer.code, &answer.json()["status"]["allowed"]), (201, &json!(may)), "{group}");
    }
    assert_eq!(guarded.post(ACCOUNT, path, &about(ACCOUNT, "system:serviceaccounts")).await.code, 403);
    let refused = guarded.post("admin", path, &json!({})).await;
    let causes = refused.json()["details"]["causes"].clone();
    let fields: Vec<&str> = causes.as_array().unwrap().iter().map(|cause| cause["field"].as_str().unwrap()).collect();
    assert_eq!((refused.code, fields), (422, vec!["spec.resourceAttributes", "spec.user"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gets_tokens_for_its_own_pods_only() {
    let guarded = Guarded::start().await;
    let node = NODE.strip_prefix("system:node:").expect("a node");
    let mut uids = Vec::new();
    for (name, node) in [("mine", node), ("other", "elsewhere")] {
        let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]}});
        let made = guarded.post("admin", "/api/v1/namespaces/default/pods", &pod).await;
        uids.push(made.json()["metadata"]["uid"].clone());
    }
    let tokens = "/api/v1/namespaces/default/serviceaccounts/default/token";
    let bound = |name: &str, uid: &Value| json!({"spec": {"boundObjectRef": {"kind": "Pod", "apiVersion": "v1", "name": name, "uid": uid}}});
    assert_eq!(guarded.post(NODE, tokens, &bound("mine", &uids[0])).await.code, 201);
    for (asked, why) in [
        (json!({}), "not bound to a pod"),
        (bound("mine", &json!("")), "without a uid"),
        (bound("other", &uids[1]), "scheduled on a different node"),
        (bound("none", &uids[1]), "scheduled on a different node"),
    ] {
        let refused = guarded.post(NODE, tokens, &asked).await;
        assert_eq!(refused.code, 403);
        assert!(refused.text().contains(why), "{}", refused.text());
    }
    let unused = "/api/v1/namespaces/kube-system/serviceaccounts/default/token";
    assert_eq!(guarded.post(NODE, unused, &bound("mine", &uids[0])).await.code, 403, "no Pod of its uses that account");
}

/// What a node's credential is worth to who has stolen it: the Secrets that the node's own Pods name, one by one.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_reads_no_secrets_but_those_of_its_pods() {
    let guarded = Guarded::start().await;
    let secrets = "/api/v1/namespaces/default/secrets";
    for name in ["own", "others", "nobodys"] {
        let secret = json!({"metadata": {"name": name}, "stringData": {"password": "hunter2"}});
        assert_eq!(guarded.post("admin", secrets, &secret).await.code, 201);
    }
    let pods = "/api/v1/namespaces/default/pods";
    let pod = |name: &str, node: &str| {
        let env = json!([{"name": "A", "valueFrom": {"secretKeyRef": {"name": name, "key": "password"}}}]);
        json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i", "env": env}]}})
    };
    assert_eq!(guarded.post("admin", pods, &pod("own", "n1")).await.code, 201);
    assert_eq!(guarded.post("admin", pods, &pod("others", "n2")).await.code, 201);
    let get = async |path: &str| guarded.send(NODE, "GET", path, "application/json", "").await;
    let own = get(&format!("{secrets}/own")).await;
    assert!(own.text().contains("aHVudGVyMg=="), "{}", own.text());
    let ways = ["/others", "/nobodys", "", "?watch=true&timeoutSeconds=1", "?fieldSelector=metadata.name=own"];
    for path in ways.map(|way| format!("{secrets}{way}")).into_iter().chain(["/api/v1/secrets".to_owned()]) {
        let refused = get(&path).await;
        assert_eq!(refused.code, 403, "{path}: {}", refused.text());
    }
    // Nor does it make a Pod that would name one, or take another node's.
    assert_eq!(guarded.post(NODE, pods, &pod("nobodys", "n1")).await.code, 403);
    let bound = guarded.patch(NODE, &format!("{pods}/others"), "merge", &json!({"spec": {"nodeName": "n1"}})).await;
    assert_eq!(bound.code, 403, "{}", bound.text());
    let binding = json!({"target": {"name": "n1"}});
    assert_eq!(guarded.post(NODE, &format!("{pods}/others/binding"), &binding).await.code, 403);
}
