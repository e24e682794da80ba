//! Per-caller fairness: one caller cannot use up what others need.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::convert::Infallible;
use std::process::Command;

use axum::body::{Body, Bytes};
use axum::http::{Request, Response};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde_json::json;
use tests::cluster::{Client, Cluster, job};
use tests::exposition::Exposition;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};
use tokio::runtime::Runtime;
use tonic::codegen::Service;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const REJECTED: &str = "apiserver_flowcontrol_rejected_requests_total";

/// The token of a new ServiceAccount that has a ClusterRole in the client's namespace.
pub fn user(admin: &Client, name: &str, role: &str) -> String {
    admin.create(&json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}));
    let account = format!("--serviceaccount={}:{name}", admin.namespace);
    admin.kubectl(&["create", "rolebinding", name, "--clusterrole", role, &account]).ok();
    admin.kubectl(&["create", "token", name]).ok().trim().to_owned()
}

/// An HTTP/2 connection that never repeats a request.
#[derive(Clone)]
pub struct Caller {
    channel: Channel,
    token: String,
}

impl Caller {
    pub fn new(runtime: &Runtime, admin: &Client, token: &str) -> Caller {
        let ca = Certificate::from_pem(std::fs::read(admin.data().join("pki/ca.crt")).unwrap());
        let endpoint =
            Endpoint::from_shared(admin.api()).unwrap().tls_config(ClientTlsConfig::new().ca_certificate(ca));
        Caller { channel: runtime.block_on(endpoint.unwrap().connect()).unwrap(), token: token.to_owned() }
    }

    pub async fn send(&self, method: &str, path: &str, body: Body) -> Response<Body> {
        let content_type = if path.starts_with("/raftsman.") { "application/grpc" } else { "application/json" };
        let request = Request::builder().method(method).uri(path).header("content-type", content_type);
        let request = request.header("authorization", format!("Bearer {}", self.token));
        let mut channel = self.channel.clone();
        std::future::poll_fn(|context| channel.poll_ready(context)).await.unwrap();
        channel.call(request.body(tonic::body::Body::new(body)).unwrap()).await.unwrap().map(Body::new)
    }

    pub async fn create(&self, path: &str, object: &serde_json::Value) -> u16 {
        self.send("POST", path, Body::from(object.to_string())).await.status().as_u16()
    }

    async fn watch(&self) -> Response<Body> {
        self.send("GET", &format!("{CONFIG_MAPS}?watch=true"), Body::empty()).await
    }

    async fn watch_by_grpc(&self) -> Response<Body> {
        // One uncompressed message, whose field 1 is the namespace.
        self.send("POST", "/raftsman.v1.ConfigMapService/Watch", Body::from(&b"\0\0\0\0\x09\x0a\x07default"[..])).await
    }

    /// A create whose body stops after `bytes`.
    async fn stalled(&self, bytes: usize) -> Response<Body> {
        let start = futures::stream::iter([Ok::<_, Infallible>(Bytes::from(vec![b' '; bytes]))]);
        self.send("POST", CONFIG_MAPS, Body::from_stream(start.chain(futures::stream::pending()))).await
    }
}

pub fn metric(admin: &Client, name: &str, label: &str) -> f64 {
    let metrics = Exposition::parse(&admin.get_raw("/metrics").unwrap());
    metrics.value(name, label).unwrap_or_else(|| panic!("there is no {name} with {label}"))
}

fn rejected(admin: &Client, reason: &str) -> f64 {
    let labels = format!(r#"priority_level="users",reason="{reason}""#);
    metric(admin, REJECTED, &labels)
}

#[track_caller]
fn assert_throttled(runtime: &Runtime, response: Response<Body>, words: &str) {
    assert_eq!((response.status().as_u16(), response.headers()["retry-after"].to_str().unwrap()), (429, "1"));
    let body = runtime.block_on(axum::body::to_bytes(response.into_body(), 1 << 20)).unwrap();
    let status: serde_json::Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(status["reason"], "TooManyRequests");
    assert!(status["message"].as_str().unwrap().contains(words), "{status}");
}

struct Stage {
    runtime: Runtime,
    admin: Client,
    /// Behaves well, and must always be served.
    bystander: Caller,
}

impl Stage {
    fn caller(&self, name: &str) -> Caller {
        Caller::new(&self.runtime, &self.admin, &user(&self.admin, name, "edit"))
    }

    #[track_caller]
    fn bystander_writes(&self, bytes: usize) {
        let object = json!({"metadata": {"generateName": "b-"}, "data": {"a": "x".repeat(bytes)}});
        assert_eq!(self.runtime.block_on(self.bystander.create(CONFIG_MAPS, &object)), 201);
    }
}

#[test]
fn one_caller_is_limited_and_the_others_are_served() {
    let cluster = Cluster::start(&[]);
    let (runtime, admin) = (Runtime::new().unwrap(), cluster.client());
    let bystander = Caller::new(&runtime, &admin, &user(&admin, "bystander", "edit"));
    let stage = Stage { runtime, admin, bystander };
    watches_are_capped_except_for_admins(&stage);
    a_flood_fills_only_its_own_queue(&stage);
    body_bytes_are_capped(&stage);
    events_are_rate_limited_except_for_admins(&stage);
}

fn watches_are_capped_except_for_admins(stage: &Stage) {
    let Stage { runtime, admin, bystander } = stage;
    let open = |caller: &Caller, pairs: usize| -> Vec<Response<Body>> {
        let pair = |_| [runtime.block_on(caller.watch()), runtime.block_on(caller.watch_by_grpc())];
        let open: Vec<_> = (0..pairs).flat_map(pair).collect();
        assert!(open.iter().all(|watch| watch.status() == 200 && !watch.headers().contains_key("grpc-status")));
        open
    };
    let watcher = stage.caller("watcher");
    let mut watches = open(&watcher, 50);
    assert_throttled(runtime, runtime.block_on(watcher.watch()), "100 watches");
    let by_grpc = runtime.block_on(watcher.watch_by_grpc());
    let header = |name: &str| by_grpc.headers()[name].to_str().unwrap();
    assert_eq!([header("grpc-status"), header("retry-after"), header("grpc-retry-pushback-ms")], ["8", "1", "1000"]);
    assert_eq!(rejected(admin, "watches"), 2.0);
    assert_eq!(runtime.block_on(watcher.send("GET", CONFIG_MAPS, Body::empty())).status(), 200);
    open(bystander, 1);

    watches.pop();
    eventually(seconds(60), || match runtime.block_on(watcher.watch()).status().as_u16() {
        200 => Ok(()),
        code => Err(format!("a closed watch still counts: {code}")),
    });
    open(&Caller::new(runtime, admin, &admin.token()), 60);
    admin
        .kubectl(&[
            "create",
            "clusterrolebinding",
            "w",
            "--clusterrole=cluster-admin",
            "--serviceaccount=default:watcher",
        ])
        .ok();
    open(&watcher, 10);
}

fn a_flood_fills_only_its_own_queue(stage: &Stage) {
    let Stage { runtime, admin, .. } = stage;
    let users = r#"priority_level="users""#;
    let seats = metric(admin, "apiserver_flowcontrol_nominal_limit_seats", users);
    let flooder = stage.caller("flooder");
    let send = |_| {
        let flooder = flooder.clone();
        runtime.spawn(async move { flooder.stalled(1).await })
    };
    let mut flood: FuturesUnordered<_> = (0..seats as usize + 300).map(send).collect();
    assert_throttled(runtime, runtime.block_on(flood.next()).unwrap().unwrap(), "Too many requests");
    assert!(rejected(admin, "queue-full") + rejected(admin, "time-out") > 0.0);
    (0..10).for_each(|_| stage.bystander_writes(1));

    // The node's Lease does not go through the users' seats.
    assert!(metric(admin, "apiserver_flowcontrol_dispatched_requests_total", r#"priority_level="node-leases""#) > 0.0);
    flood.iter().for_each(tokio::task::JoinHandle::abort);
    eventually(seconds(60), || {
        let gauges = ["current_inqueue_requests", "current_executing_seats"];
        let left = gauges.map(|gauge| metric(admin, &format!("apiserver_flowcontrol_{gauge}"), users));
        if left == [0.0; 2] { Ok(()) } else { Err(format!("requests of a client that has left: {left:?}")) }
    });
    assert_eq!(runtime.block_on(flooder.send("GET", CONFIG_MAPS, Body::empty())).status(), 200);
}

fn body_bytes_are_capped(stage: &Stage) {
    let uploader = stage.caller("uploader");
    let mut uploads: FuturesUnordered<_> = (0..9).map(|_| uploader.stalled(2 << 20).boxed()).collect();
    assert_throttled(&stage.runtime, stage.runtime.block_on(uploads.next()).unwrap(), "16 MiB");
    stage.bystander_writes(1 << 19);
    assert!(rejected(&stage.admin, "body-bytes") > 0.0);
}

fn events_are_rate_limited_except_for_admins(stage: &Stage) {
    let Stage { runtime, admin, bystander } = stage;
    let write = |caller: &Caller, bytes: usize| {
        let about = json!({"namespace": "default"});
        let event = json!({"metadata": {"generateName": "e-"}, "involvedObject": about, "message": "x".repeat(bytes)});
        runtime.block_on(caller.create("/api/v1/namespaces/default/events", &event))
    };
    // Each counts as 1,000 events, which take 20 seconds to earn.
    let (talker, master) = (stage.caller("talker"), Caller::new(runtime, admin, &admin.token()));
    assert_eq!(write(&talker, 1 << 20), 201);
    assert!((0..5).any(|_| write(&talker, 1 << 20) == 429));
    assert_eq!([write(bystander, 10), write(&master, 1 << 20), write(&master, 1 << 20)], [201; 3]);
    assert_eq!(runtime.block_on(talker.create(CONFIG_MAPS, &json!({"metadata": {"name": "no-event"}}))), 201);
    assert_eq!(rejected(admin, "events"), 1.0);
}

#[test]
fn the_cli_of_a_plain_user_follows_a_large_job_and_waits_for_a_free_watch() {
    let cluster = Cluster::start(&["--runtime", "simulated", "--max-pods", "400", "--max-watches-per-user", "2"]);
    let (runtime, admin) = (Runtime::new().unwrap(), cluster.client());
    let token = user(&admin, "ann", "edit");
    let kubeconfig = cluster.folder.path().join("ann.kubeconfig");
    let config = json!({
        "clusters": [{"name": "c", "cluster": {"server": admin.api(), "certificate-authority": admin.data().join("pki/ca.crt")}}],
        "users": [{"name": "u", "user": {"token": token}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "x",
    });
    std::fs::write(&kubeconfig, config.to_string()).unwrap();
    let ann =
        |args: &[&str]| Ran::run(Command::new(binary("raftsman")).args(args).env("RAFTSMAN_KUBECONFIG", &kubeconfig));

    let mut large: serde_json::Value =
        serde_json::from_str(&job("large", "true", r#""completions": 200, "parallelism": 200"#)).unwrap();
    large["spec"]["template"]["metadata"] = json!({"annotations": {"raftsman.io/simulate": "run=3s,exit=0"}});
    admin.create(&large);
    ann(&["job", "logs", "--follow", "large"]).ok();
    // Simulated containers print nothing, so the server tells how many logs were read.
    assert!(metric(&admin, "grpc_server_handled_total", r#"grpc_method="Read",grpc_code="OK""#) >= 200.0);

    let caller = Caller::new(&runtime, &admin, &token);
    let watch = || {
        eventually(seconds(60), || {
            Some(runtime.block_on(caller.watch())).filter(|watch| watch.status() == 200).ok_or(String::new())
        })
    };
    let watches = [watch(), watch()];
    admin.create_from(&job("held", "true", r#""suspend": true"#));
    // Without kubectl, which may take longer to start than the CLI retries.
    let scraper = Caller::new(&runtime, &admin, &admin.token());
    let rejections = || {
        let response = runtime.block_on(scraper.send("GET", "/metrics", Body::empty()));
        let text = runtime.block_on(axum::body::to_bytes(response.into_body(), usize::MAX)).unwrap();
        Exposition::parse(str::from_utf8(&text).unwrap()).value(REJECTED, r#"reason="watches""#).unwrap()
    };
    let before = rejections();
    std::thread::scope(|scope| {
        let watching = scope.spawn(|| ann(&["job", "watch", "held", "--timeout", "2m"]));
        eventually(seconds(60), || (rejections() > before).then_some(()).ok_or("no 429".to_owned()));
        drop(watches);
        ann(&["job", "resume", "held"]).ok();
        watching.join().unwrap().ok();
    });
}

#[test]
fn the_benchmark_reports_each_flood() {
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let args =
        ["bench", "fairness", "--seconds", "1", "--objects", "20", "--concurrency", "4", "--floods", "list,write"];
    let report = cluster.client().raftsman(&args).ok();
    let starts: Vec<&str> = report.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(starts, ["flood", "list", "write", "node"], "{report}");
}
