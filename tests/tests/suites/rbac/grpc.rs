//! RPCs without a REST counterpart allow no more than REST does.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};

use super::{User, assert_has, sh};
use crate::grpcurl::{call, parse};

/// The error of a Commit of one write; empty if it was stored.
fn commit(client: &Client, write: &Value) -> String {
    let request = json!({"groups": [{"writes": [write]}]});
    let response = parse(&call(client, "raftsman.v1.CommitService/Commit", &request).ok());
    response["groups"][0]["error"]["message"].as_str().unwrap_or_default().to_owned()
}

#[track_caller]
fn assert_denied(client: &Client, method: &str, request: &Value, message: &str) {
    let ran = call(client, &format!("raftsman.v1.{method}"), request);
    assert!(ran.stderr.contains("PermissionDenied") && ran.stderr.contains(message), "{ran}");
}

#[test]
fn each_write_of_a_commit_or_manifest_is_authorized_like_a_request() {
    let admin = Cluster::shared("rbac-commit");
    let rules = json!([
        {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["create"]},
        {"apiGroups": [""], "resources": ["secrets"], "resourceNames": ["named"], "verbs": ["create", "patch"]},
        {"apiGroups": ["*"], "resources": ["*/status"], "verbs": ["update"]},
        {"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["rolebindings"], "verbs": ["create"]},
    ]);
    let (user, ns) = (User::with_rules(&admin, "user", &rules), admin.namespace.as_str());
    let object = |namespace: &str| json!({"metadata": {"namespace": namespace, "name": "named"}});
    assert_eq!(commit(&user, &json!({"create": {"configMap": object(ns)}})), "");
    assert_has(&commit(&user, &json!({"create": {"configMap": object("default")}})), r#"in the namespace "default""#);
    assert_has(&commit(&user, &json!({"create": {"secret": object(ns)}})), r#"cannot create resource "secrets""#);
    let mut binding = object(ns);
    binding["roleRef"] = json!({"kind": "ClusterRole", "name": "admin"});
    assert_has(&commit(&user, &json!({"create": {"roleBinding": binding}})), "not currently held");

    let apply = |name: &str| json!({"namespace": ns, "manifest": format!("{{apiVersion: v1, kind: Secret, metadata: {{name: {name}}}}}")});
    assert_has(&call(&user, "raftsman.v1.ManifestService/Apply", &apply("named")).ok(), "created");
    assert_denied(&user, "ManifestService/Apply", &apply("other"), r#"cannot patch resource "secrets""#);

    // A Secret has no status, so these would replace all of it.
    let whole = r#"cannot update resource "secrets""#;
    assert_has(&commit(&user, &json!({"updateStatus": {"secret": object(ns)}})), whole);
    assert_denied(&user, "SecretService/UpdateStatus", &json!({"secret": object(ns)}), whole);
}

#[test]
fn cluster_admin_in_a_namespace_reaches_nothing_cluster_scoped() {
    let admin = Cluster::shared("rbac-scope");
    let (user, ns) = (User::bound_to(&admin, "user", "cluster-admin"), admin.namespace.as_str());
    for method in ["NodeService/List", "NamespaceService/List", "ElectionService/Claim", "UserService/ListTokens"] {
        assert_denied(&user, method, &json!({}), "at the cluster scope");
    }
    assert_denied(&user, "JobService/List", &json!({}), "at the cluster scope");
    assert_denied(&user, "NodeService/List", &json!({"namespace": ns}), "at the cluster scope");
    assert_denied(&user, "CommitService/Commit", &json!({"groups": [{}]}), r#"cannot update resource "claims""#);
    call(&user, "raftsman.v1.NamespaceService/Get", &json!({"name": ns})).ok();
    sh(&admin, "k delete rolebinding user").ok();
    assert_denied(&user, "CommitService/Commit", &json!({}), r#"cannot create resource "commits""#);
}

/// That reason restarts a queue's run time limit.
#[test]
fn a_tenant_cannot_attribute_a_deletion_to_a_node_failure() {
    let admin = Cluster::shared("rbac-disruption");
    let user = User::bound_to(&admin, "user", "edit");
    for (name, reason, stored) in [("drained", "EvictionByEvictionAPI", true), ("forged", "NodeFailure", false)] {
        let spec = json!({"nodeName": "absent", "containers": [{"name": "main", "image": "busybox"}]});
        admin.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}));
        let delete =
            json!({"resource": "pods", "namespace": admin.namespace, "name": name, "disruption": {"reason": reason}});
        assert_eq!(commit(&user, &json!({"delete": delete})), "");
        let pod = sh(&admin, &format!("k get pod {name} -o json; k delete pod {name} --force")).ok();
        assert_eq!(pod.contains(reason), stored, "{pod}");
    }
}
