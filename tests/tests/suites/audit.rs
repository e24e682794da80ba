//! The audit log, as an operator reads it.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::peers::peer;
use tests::process::Ran;
use tests::small_disk::SmallDisk;
use tests::team::Team;
use tokio::runtime::Runtime;

use crate::fairness::{Caller, metric, user};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const ANN: &str = "system:serviceaccount:default:ann";

/// The complete lines of a log file, all of which must be JSON.
fn events(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
}

/// `USER VERB RESOURCE/SUBRESOURCE NAMESPACE/NAME CODE`
fn summary(event: &Value) -> String {
    let text = |pointer: &str| event.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let resource = format!("{}/{}", text("/objectRef/resource"), text("/objectRef/subresource"));
    let object = format!("{}/{}", text("/objectRef/namespace"), text("/objectRef/name"));
    let (user, code) = (text("/user/username"), &event["responseStatus"]["code"]);
    format!("{user} {} {} {} {code}", text("/verb"), resource.trim_matches('/'), object.trim_matches('/'))
}

/// Waits for the `ResponseComplete` event that has this summary and a URI with this start.
#[track_caller]
fn logged(path: &Path, uri: &str, wanted: &str) -> Value {
    eventually(seconds(60), || {
        let events = events(path);
        let is_wanted = |event: &&Value| {
            summary(event) == wanted
                && event["stage"] == "ResponseComplete"
                && event["requestURI"].as_str().unwrap().starts_with(uri)
        };
        let seen =
            || format!("no {wanted:?} at {uri} in\n{}", events.iter().map(summary).collect::<Vec<_>>().join("\n"));
        events.iter().find(is_wanted).cloned().ok_or_else(seen)
    })
}

struct Stage {
    admin: Client,
    /// Of a ServiceAccount with `edit` in `default`.
    token: String,
    log: std::path::PathBuf,
}

impl Stage {
    fn kubectl(&self, args: &str) -> Ran {
        self.admin.kubectl_as(&self.token, &args.split(' ').collect::<Vec<_>>())
    }

    fn rpc(&self, token: &str, method: &str, request: &Value) -> Ran {
        let mut command = Command::new(peer("grpcurl"));
        command.arg("-cacert").arg(self.admin.data().join("pki/ca.crt"));
        command.args(["-rpc-header", &format!("authorization: Bearer {token}"), "-d", "@"]);
        command.args([self.admin.api().trim_start_matches("https://"), &format!("raftsman.v1.{method}")]);
        Ran::with_input(&mut command, request.to_string().as_bytes())
    }

    #[track_caller]
    fn by_ann(&self, uri: &str, wanted: &str) -> Value {
        logged(&self.log, uri, &format!("{ANN} {wanted}"))
    }
}

#[test]
fn rest_and_grpc_are_logged_alike_without_bodies_or_tokens() {
    let cluster = Cluster::start(&[]);
    let admin = cluster.client();
    let stage = Stage { token: user(&admin, "ann", "edit"), log: cluster.data().join("audit/audit.log"), admin };
    writes_over_rest(&stage);
    writes_over_grpc(&stage);
    denials_and_impersonation(&stage);
    a_commit_cannot_flood_the_log_or_hide_from_it(&stage);
    exec_has_a_start_and_an_end(&stage);

    let text = fs::read_to_string(&stage.log).unwrap();
    for secret in ["hunter2", "aHVudGVyMg", "wrong-token", &stage.token, &stage.admin.token()] {
        assert!(!text.contains(secret), "the log has {secret}");
    }
    for event in events(&stage.log).iter().filter(|event| event["responseStatus"]["code"].as_u64() < Some(400)) {
        let is_user =
            event["user"]["username"] == ANN || event["user"]["groups"].to_string().contains("system:masters");
        let is_sensitive = event["objectRef"]["resource"] == "secrets" || event["objectRef"]["subresource"] == "token";
        let is_write = !["get", "list", "watch"].contains(&event["verb"].as_str().unwrap());
        let is_management =
            event["objectRef"]["apiGroup"] == "raftsman.io" && event["objectRef"]["resource"] != "commits";
        assert!(
            is_sensitive || is_management || (is_user && is_write) || event["impersonatedUser"].is_object(),
            "{event}"
        );
    }
    assert_eq!(fs::metadata(&stage.log).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(metric(&stage.admin, "apiserver_audit_event_total", "") > 20.0);
}

fn writes_over_rest(stage: &Stage) {
    stage.kubectl("create secret generic password --from-literal=value=hunter2").ok();
    let event = stage.by_ann("/api/v1/namespaces/default/secrets", "create secrets default/password 201");
    assert_eq!([&event["kind"], &event["apiVersion"], &event["level"]], ["Event", "audit.k8s.io/v1", "Metadata"]);
    assert_eq!((&event["sourceIPs"], &event["objectRef"]["apiVersion"]), (&json!(["127.0.0.1"]), &json!("v1")));
    assert!(event["userAgent"].as_str().unwrap().starts_with("kubectl") && event["user"]["uid"].is_string());
    assert!(event["requestReceivedTimestamp"].as_str().unwrap() <= event["stageTimestamp"].as_str().unwrap());
    stage.kubectl("get secret password").ok();
    stage.by_ann("/api/", "get secrets default/password 200");
    stage.kubectl("create secret generic password").fails(1);
    assert_eq!(
        stage.by_ann("/api/", "create secrets default/password 409")["responseStatus"]["reason"],
        "AlreadyExists"
    );
    // The message of this error quotes the value.
    stage.kubectl("label secret password a=hunter2!").fails(1);
    stage.kubectl("get configmaps").ok();
    stage.kubectl("create token ann").ok();
    stage.by_ann("/api/", "create serviceaccounts/token default/ann 201");

    let runtime = Runtime::new().unwrap();
    let object = json!({"metadata": {"generateName": "rest-"}}).to_string();
    let caller = Caller::new(&runtime, &stage.admin, &stage.token);
    let response = runtime.block_on(caller.send("POST", &format!("{CONFIG_MAPS}?access_token=hunter2"), object.into()));
    let id = response.headers()["audit-id"].to_str().unwrap().to_owned();
    let body = runtime.block_on(axum::body::to_bytes(response.into_body(), 1 << 20)).unwrap();
    let created: Value = serde_json::from_slice(&body).unwrap();
    let name = created["metadata"]["name"].as_str().unwrap();
    assert_eq!(stage.by_ann(CONFIG_MAPS, &format!("create configmaps default/{name} 201"))["auditID"], id);
}

fn writes_over_grpc(stage: &Stage) {
    let named = |namespace: &str, name: &str| json!({"metadata": {"namespace": namespace, "name": name}});
    let rpc = |method: &str, request: Value| stage.rpc(&stage.token, method, &request);
    rpc("ConfigMapService/Create", json!({"configMap": named("default", "rpc")})).ok();
    stage.by_ann("/raftsman.v1.ConfigMapService/Create", "create configmaps default/rpc 201");
    rpc("SecretService/Get", json!({"name": "password"})).ok();
    stage.by_ann("/raftsman.v1.SecretService/Get", "get secrets default/password 200");
    rpc("ConfigMapService/Delete", json!({"name": "rpc", "options": {"dryRun": ["All"]}})).ok();
    assert_eq!(
        stage.by_ann("/raftsman.", "delete configmaps default/rpc 200")["annotations"]["raftsman.io/dry-run"],
        "true"
    );

    let group = |object: Value| json!({"writes": [{"create": {"configMap": object}}]});
    rpc("CommitService/Commit", json!({"groups": [group(named("kube-system", "c1")), group(named("default", "c2"))]}))
        .ok();
    let denied = stage.by_ann("/raftsman.v1.CommitService", "create configmaps kube-system/c1 403");
    assert_eq!(
        stage.by_ann("/raftsman.v1.CommitService", "create configmaps default/c2 201")["auditID"],
        denied["auditID"]
    );

    let document = |name: &str| {
        format!("---\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {{a: hunter2}}\n")
    };
    rpc("ManifestService/Apply", json!({"manifest": document("applied") + &document("rpc")})).ok();
    stage.by_ann("/raftsman.v1.ManifestService", "create configmaps default/applied 201");
    stage.by_ann("/raftsman.v1.ManifestService", "patch configmaps default/rpc 200");
}

fn denials_and_impersonation(stage: &Stage) {
    stage.kubectl("get pods --namespace kube-system").fails(1);
    let event = stage.by_ann("/api/", "list pods kube-system 403");
    assert!(event["responseStatus"]["message"].as_str().unwrap().contains("cannot list resource"), "{event}");
    assert_eq!(event["annotations"]["authorization.k8s.io/decision"], "forbid");
    let elsewhere = json!({"configMap": {"metadata": {"namespace": "kube-system", "name": "denied"}}});
    stage.rpc(&stage.token, "ConfigMapService/Create", &elsewhere).fails(71);
    stage.by_ann("/raftsman.", "create configmaps kube-system/denied 403");

    stage.admin.kubectl_as("wrong-token", &["get", "--raw", &format!("{CONFIG_MAPS}/x")]).fails(1);
    assert_eq!(logged(&stage.log, "/api/", " get configmaps default/x 401")["user"], json!({}));
    stage.rpc("wrong-token", "SecretService/List", &json!({})).fails(80);
    logged(&stage.log, "/raftsman.v1.SecretService/List", " list secrets  401");

    stage.kubectl("get configmap rpc --as system:serviceaccount:default:default").fails(1);
    let acted = |event: &Value| event["impersonatedUser"]["username"] == "system:serviceaccount:default:default";
    assert!(acted(&stage.by_ann("/api/", "get configmaps default/rpc 403")));
    stage.kubectl(&format!("get configmap applied --as {ANN}")).ok();
    assert_eq!(stage.by_ann("/api/", "get configmaps default/applied 200")["impersonatedUser"]["username"], ANN);
}

fn a_commit_cannot_flood_the_log_or_hide_from_it(stage: &Stage) {
    let delete = |name: &str| json!({"delete": {"resource": "configmaps", "namespace": "kube-system", "name": name}});
    let commit = |count: usize| json!({"groups": [{"writes": vec![delete("many"); count]}]});
    stage.rpc(&stage.token, "CommitService/Commit", &commit(401)).fails(72);
    stage.rpc(&stage.token, "CommitService/Commit", &commit(400)).ok();

    // A Commit that is held back is still pending when its client gives up.
    let write = json!({"create": {"configMap": {"metadata": {"namespace": "default", "name": "left"}}}});
    let mut limit = 0;
    eventually(seconds(120), || {
        let at = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 19;
        let request = json!({"groups": [{"writes": [&write]}], "notBefore": {"seconds": at}}).to_string();
        // On a busy machine, the first limits pass before the Commit is sent.
        limit += 1;
        let flags = ["-max-time", &limit.to_string(), "-d", &request];
        Ran::run(&mut crate::grpcurl::grpcurl(&stage.admin, &flags, &["raftsman.v1.CommitService/Commit"]));
        let is_logged = |event: &Value| summary(event).ends_with(" create configmaps default/left 499");
        events(&stage.log).iter().any(is_logged).then_some(()).ok_or("no event with 499".to_owned())
    });
    assert_eq!(names(&stage.log).iter().filter(|name| *name == "many").count(), 1);
}

fn exec_has_a_start_and_an_end(stage: &Stage) {
    stage.kubectl("run shell --image busybox --command -- sleep 600").ok();
    stage.admin.wait_for_pod("shell", "Running");
    assert_eq!(stage.kubectl("exec shell -- echo hello").ok(), "hello\n");
    let end =
        stage.by_ann("/api/v1/namespaces/default/pods/shell/exec?command=echo", "create pods/exec default/shell 101");
    let stages = events(&stage.log).into_iter().filter(|event| event["auditID"] == end["auditID"]);
    assert_eq!(stages.map(|event| event["stage"].clone()).collect::<Vec<_>>(), ["ResponseStarted", "ResponseComplete"]);
    stage.kubectl("delete pod shell --force --wait=false").ok();
}

#[test]
fn joins_and_management_calls_are_logged_without_their_secrets() {
    let mut team = Team::start();
    let token = team.token(&[]);
    team.start_as("n1", &["agent", "--join", &team.url(), "--token", &token, "--runtime", "simulated"]);
    let kubeconfig = team.folder().join("bob.kubeconfig").display().to_string();
    team.raftsman(&["user", "add", "bob", "--namespace", "b", "--role", "edit", "--out", &kubeconfig]).ok();

    let log = team.data_dir("a").join("audit/audit.log");
    let join = logged(&log, "/raftsman.v1.JoinService/JoinNode", "system:anonymous create nodejoins n1 201");
    let id = join["annotations"]["raftsman.io/join-token"].as_str().unwrap();
    assert!(token.contains(id) && join["sourceIPs"][0].is_string(), "{join}");
    logged(&log, "/raftsman.v1.JoinTokenService/Create", &format!("admin create jointokens {id} 201"));
    logged(&log, "/raftsman.v1.UserService/CreateToken", "admin create usertokens bob 201");
    let text = fs::read_to_string(&log).unwrap();
    assert!(!text.contains(token.split('.').nth(1).unwrap()) && !text.contains("rmu-"));
}

/// Sends so many writes, each of which must be served. They are dry runs, and a long URI makes their events about 3 KiB.
fn write(admin: &Client, name: &str, count: usize) {
    let runtime = Runtime::new().unwrap();
    let (caller, path) =
        (Caller::new(&runtime, admin, &admin.token()), format!("{CONFIG_MAPS}?dryRun=All&pretty={}", "x".repeat(2400)));
    for number in 0..count {
        let object = json!({"metadata": {"name": format!("{name}-{number}")}});
        assert_eq!(runtime.block_on(caller.create(&path, &object)), 201);
    }
}

fn names(path: &Path) -> Vec<String> {
    events(path).iter().filter_map(|event| event["objectRef"]["name"].as_str().map(str::to_owned)).collect()
}

#[test]
fn the_log_rotates_and_a_full_disk_only_drops_events() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), "size=1m");
    let file = |suffix: &str| directory.path().join(format!("log{suffix}"));
    let path = file("").display().to_string();
    let flags = ["--audit-log-path", &path, "--audit-log-max-size", "64Ki", "--audit-log-max-files", "3"];
    let mut cluster = Cluster::start(&[&flags[..], &["--runtime", "simulated"]].concat());
    let admin = cluster.client();
    let has = |name: &str| {
        eventually(seconds(60), || names(&file("")).contains(&name.to_owned()).then_some(()).ok_or(name.to_owned()))
    };

    write(&admin, "n", 90);
    has("n-89");
    let kept: Vec<String> = [".2", ".1", ""].iter().flat_map(|suffix| names(&file(suffix))).collect();
    assert_eq!(kept, (90 - kept.len()..90).map(|number| format!("n-{number}")).collect::<Vec<_>>());
    assert!((30..90).contains(&kept.len()) && !file(".3").exists(), "{}", kept.len());
    assert!(fs::metadata(file(".1")).unwrap().len() <= 64 << 10);

    // Without older files, rotation frees nothing.
    [".2", ".1"].iter().for_each(|suffix| fs::remove_file(file(suffix)).unwrap());
    disk.fill(0);
    write(&admin, "lost", 5);
    let dropped = || metric(&admin, "apiserver_audit_error_total", "write-failed");
    eventually(seconds(60), || (dropped() > 0.0).then_some(()).ok_or("nothing was dropped".to_owned()));
    assert!(cluster.daemon.log().contains(&format!("cannot write the audit log: {path}: No space left")));
    disk.free();
    write(&admin, "again", 1);
    assert_eq!(cluster.daemon.stop(), Some(0));
    has("again-0");
}

#[test]
fn a_log_that_hangs_blocks_neither_requests_nor_the_shutdown_and_it_can_be_turned_off() {
    let directory = tempfile::tempdir().unwrap();
    let pipe = directory.path().join("unread");
    Ran::run(Command::new("mkfifo").arg(&pipe)).ok();
    let mut cluster = Cluster::start(&["--runtime", "simulated", "--audit-log-path", pipe.to_str().unwrap()]);
    write(&cluster.client(), "n", 5);
    assert_eq!(metric(&cluster.client(), "apiserver_audit_event_total", ""), 0.0);
    assert_eq!(cluster.daemon.stop(), Some(0));
    assert!(cluster.daemon.log().contains("the queued events are lost"));

    cluster.kill_and_restart(&["--runtime", "simulated", "--no-audit-log"]);
    write(&cluster.client(), "n", 1);
    assert_eq!(cluster.daemon.stop(), Some(0));
    assert!(!cluster.data().join("audit").exists());
}
