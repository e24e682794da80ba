//! What Raftsman lacks: kinds that list as empty, and warnings for manifests that need something absent.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::process::Ran;

const BATCH_ONLY: &str = "Raftsman runs batch work only";
const EMPTY: &str = "deploy,rs,sts,ds,controllerrevisions,rc,ing,hpa,pdb";

fn object(api_version: &str, kind: &str, name: &str, mut rest: Value) -> Value {
    (rest["apiVersion"], rest["kind"]) = (json!(api_version), json!(kind));
    rest["metadata"]["name"] = json!(name);
    rest
}

fn list(items: &[Value]) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

/// A suspended Job. `container` and `pod` are added to its container and its Pod spec.
fn job(name: &str, mut container: Value, mut pod: Value) -> Value {
    (container["name"], container["image"]) = (json!("main"), json!("any"));
    (pod["restartPolicy"], pod["containers"]) = (json!("Never"), json!([container]));
    object("batch/v1", "Job", name, json!({"spec": {"suspend": true, "template": {"spec": pod}}}))
}

fn kubectl(client: &Client, args: &str, manifest: &Value) -> Ran {
    let args: Vec<&str> = args.split(' ').chain(["-f", "-"]).collect();
    client.kubectl_with(&args, &manifest.to_string())
}

/// The warnings of a successful kubectl command.
#[track_caller]
fn warnings(client: &Client, args: &str, manifest: &Value) -> String {
    let ran = kubectl(client, args, manifest);
    assert_eq!(ran.code, Some(0), "{ran}");
    ran.stderr
}

fn submit(client: &Client, manifest: &Value, flags: &[&str]) -> Ran {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, manifest.to_string()).unwrap();
    client.raftsman(&[&["job", "submit", file.path().to_str().unwrap()], flags].concat())
}

#[track_caller]
fn assert_lines(text: &str, expected: &[&str]) {
    for words in expected {
        assert!(text.contains(words), "{words} is not in\n{text}");
    }
    assert_eq!(text.lines().count(), expected.len(), "{text}");
}

#[test]
fn tools_that_list_long_running_kinds_work() {
    let client = Cluster::shared("empty-kinds");
    let listed = client.kubectl(&["get", EMPTY]);
    assert!(listed.stderr.starts_with("No resources found"), "{listed}");
    assert_eq!(listed.ok(), "");
    assert!(client.kubectl(&["get", "deployment", "web"]).fails(1).contains("deployments.apps \"web\" not found"));
    assert!(client.kubectl(&["delete", "sts", "db"]).fails(1).contains("statefulsets.apps \"db\" not found"));

    let selector = format!("suite={}", client.namespace);
    let labels = json!({"metadata": {"labels": {"suite": client.namespace}}});
    let [kept, pruned] = ["kept", "pruned"].map(|name| object("v1", "ConfigMap", name, labels.clone()));
    kubectl(&client, "apply", &list(&[kept.clone(), pruned])).ok();
    let applied = kubectl(&client, &format!("apply --prune -l {selector}"), &kept).ok();
    assert_eq!(applied, "configmap/kept unchanged\nconfigmap/pruned pruned\n");

    client.create(&job("only", json!({}), json!({})));
    assert_eq!(client.kubectl(&["get", "all", "-o", "name"]).ok(), "job.batch/only\n");
    let dump = client.kubectl(&["cluster-info", "dump", "--namespaces", &client.namespace]).ok();
    assert!(dump.contains("DeploymentList") && dump.contains("ReplicationControllerList"), "{dump}");

    let viewer = "--as=viewer";
    assert!(client.kubectl(&["get", "deployments", viewer]).fails(1).contains("cannot list resource"));
    client.kubectl(&["create", "rolebinding", "viewer", "--clusterrole=view", "--user=viewer"]).ok();
    client.kubectl(&["get", EMPTY, viewer]).ok();
    assert!(client.kubectl(&["get", "deployments", "--all-namespaces", viewer]).fails(1).contains("Forbidden"));
}

#[test]
fn creating_a_long_running_kind_explains_what_to_do() {
    let client = Cluster::shared("batch-only");
    let spec = json!({"spec": {"replicas": 1, "template": {"spec": {"containers": [{"name": "c", "image": "any"}]}}}});
    let deployment = object("apps/v1", "Deployment", "web", spec.clone());
    for args in ["create", "apply", "apply --server-side", "apply --dry-run=server"] {
        let error = kubectl(&client, args, &deployment).fails(1);
        assert!(error.contains(BATCH_ONLY) && error.contains("kubectl create service externalname"), "{error}");
    }
    assert!(client.kubectl(&["create", "deployment", "web", "--image=any"]).fails(1).contains(BATCH_ONLY));
    assert!(client.kubectl(&["explain", "daemonset"]).ok().contains("systemd"));

    // kubectl validates the items of a List itself, and goes on after a failure.
    let mixed = list(&[object("apps/v1", "StatefulSet", "db", spec), job("migrate", json!({}), json!({}))]);
    let error = submit(&client, &mixed, &[]).fails(1);
    assert!(error.contains(BATCH_ONLY), "{error}");
    let applied = kubectl(&client, "apply", &mixed);
    assert_eq!(applied.stdout, "job.batch/migrate created\n");
    assert!(applied.fails(1).contains("Indexed Job"));
}

#[test]
fn generic_clients_find_the_other_built_in_kinds() {
    let client = Cluster::shared("built-in-kinds");
    let kinds = "crd,csr,apiservices,runtimeclasses,csidrivers,horizontalpodautoscalers.v1.autoscaling";
    assert_eq!(client.kubectl(&["get", kinds, "-o", "name"]).ok(), "");
    assert!(client.kubectl(&["api-resources", "--api-group=autoscaling"]).ok().contains("autoscaling/v2"));
    for (api_version, kind, advice) in [
        ("apiextensions.k8s.io/v1", "CustomResourceDefinition", "create Jobs directly"),
        ("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "Pod Security"),
        ("resource.k8s.io/v1", "ResourceClaimTemplate", "resources.limits"),
        ("apps/v1", "Deployment", "docs/guides/database.md"),
    ] {
        let error = kubectl(&client, "apply", &object(api_version, kind, "one", json!({"spec": {}}))).fails(1);
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn missing_objects_are_reported_to_those_who_may_read_them() {
    let client = Cluster::shared("missing-objects");
    let namespace = &client.namespace;
    let container = json!({
        "envFrom": [{"configMapRef": {"name": "settings"}}],
        "env": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}}],
        "args": [format!("--host=db.{namespace}.svc.cluster.local"), "https://kubernetes.default.svc"],
    });
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    let dump = job("dump", container, json!({"volumes": volumes, "serviceAccountName": "backup"}));
    let command = format!("kubectl create service externalname db -n {namespace} --external-name HOST");
    let found = warnings(&client, "create --dry-run=server", &dump);
    let absent = ["ServiceAccount \"backup\"", "PersistentVolumeClaim \"data\"", "ConfigMap \"settings\""];
    assert_lines(&found, &[&absent[..], &["Secret \"login\" does not exist", &command]].concat());

    client.kubectl(&["create", "role", "submit", "--verb=create", "--resource=jobs"]).ok();
    client.kubectl(&["create", "rolebinding", "submit", "--role=submit", "--user=submitter"]).ok();
    assert_eq!(warnings(&client, "create --dry-run=server --as=submitter", &dump), "");

    // The printed command works, and objects later in the same input count as existing.
    let command = command.replace("HOST", "db.example.com");
    client.kubectl_anywhere(&command.split(' ').skip(1).collect::<Vec<_>>()).ok();
    let claim = json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    let all = list(&[
        dump.clone(),
        object("v1", "PersistentVolumeClaim", "data", claim),
        object("v1", "ConfigMap", "settings", json!({"data": {"CACHE_HOST": "redis"}})),
        object("v1", "Secret", "login", json!({"stringData": {"url": "http://hidden"}})),
        object("v1", "ServiceAccount", "backup", json!({})),
    ]);
    let submitted = submit(&client, &all, &[]);
    assert!(submitted.code == Some(0) && !submitted.stderr.contains("does not exist"), "{submitted}");

    let spec = json!({"spec": {"schedule": "@yearly", "suspend": true, "jobTemplate": {"spec": dump["spec"]}}});
    let mut nightly = object("batch/v1", "CronJob", "nightly", spec);
    assert_lines(&warnings(&client, "apply", &nightly), &["has no key \"password\"", "externalname redis"]);
    nightly["spec"]["schedule"] = json!("@monthly");
    assert_eq!(warnings(&client, "apply", &nightly), "", "the template has not changed");
}

#[test]
fn fields_and_annotations_without_effect_say_what_to_do() {
    let client = Cluster::shared("no-effect");
    let container = json!({"ports": [{"containerPort": 5432}], "resources": {"limits": {"example.com/tpu": 1}}});
    let pod = json!({
        "runtimeClassName": "gvisor",
        "schedulerName": "volcano",
        "schedulingGroup": {"podGroupName": "all"},
        "nodeSelector": {"cloud.google.com/gke-nodepool": "batch"},
        "volumes": [{"name": "vault", "csi": {"driver": "secrets-store.csi.k8s.io"}}],
    });
    let mut cloud = job("cloud", container, pod);
    cloud["spec"]["parallelism"] = json!(2);
    cloud["spec"]["template"]["metadata"] =
        json!({"annotations": {"vault.hashicorp.com/agent-inject": "true", "sidecar.istio.io/inject": "false"}});
    let role = json!({"metadata": {"annotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/r"}}});
    let manifest = list(&[cloud, object("v1", "ServiceAccount", "cloud", role)]);
    let expected = [
        "runtimeClassName; containers share",
        "unless you run the scheduler \"volcano\"",
        "schedulingGroup is dropped",
        "nodeSelector: no node has these labels",
        "no node offers the resource \"example.com/tpu\"",
        "volumes[vault]; use a secret volume",
        "port 5432, because no node has the Pod network",
        "spec.template.metadata.annotations[vault.hashicorp.com/agent-inject]: no secrets are injected",
        "no cloud credentials are injected",
    ];
    assert_lines(&warnings(&client, "create --dry-run=server", &manifest), &expected);

    let pod = json!({
        "nodeSelector": {"kubernetes.io/os": "linux"},
        "volumes": [{"name": "optional", "secret": {"secretName": "none", "optional": true}}],
    });
    let plain = job("plain", json!({"ports": [{"containerPort": 80}], "args": ["http://localhost"]}), pod);
    assert_eq!(warnings(&client, "create --dry-run=server", &plain), "");
}
