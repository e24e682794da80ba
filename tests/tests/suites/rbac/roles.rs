//! The four kinds through kubectl: default roles, escalation prevention, aggregation and cleanup.

use serde_json::json;
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};

use super::{User, assert_has, refused, sh};

fn until(client: &Client, script: &str, expected: &str) {
    eventually(seconds(60), || match sh(client, script) {
        ran if ran.stdout.trim() == expected => Ok(()),
        ran => Err(ran.to_string()),
    });
}

#[test]
fn view_and_edit_hold_in_their_namespace_only() {
    let admin = Cluster::shared("rbac-defaults");
    let (viewer, editor) = (User::bound_to(&admin, "viewer", "view"), User::bound_to(&admin, "editor", "edit"));
    sh(&editor, "k create secret generic s; k get secret s").ok();
    sh(&viewer, "k get jobs,pods,events.events.k8s.io,pods.metrics.k8s.io; k get namespace $NS").ok();
    let ns = &admin.namespace;
    let denial = format!(
        r#"secrets "s" is forbidden: User "system:serviceaccount:{ns}:viewer" cannot get resource "secrets" in API group "" in the namespace "{ns}""#
    );
    refused(&viewer, "k get secret s", &denial);
    refused(&editor, "k get jobs -A", r#"cannot list resource "jobs" in API group "batch" at the cluster scope"#);
    refused(&editor, "k get namespace default", r#"in the namespace "default""#);
    refused(&editor, "k get rolebindings", "Forbidden");
    refused(&editor, "k get --raw /apis/metrics.k8s.io/v1beta1/namespaces/$NS/nodes", "NotFound");
    let answers =
        "k auth can-i create jobs; k auth can-i update jobs --subresource status || k auth can-i list jobs -A || :";
    assert_eq!(sh(&editor, answers).ok(), "yes\nno\nno\n");
    let table = sh(&admin, "k get rolebinding viewer -o wide").ok();
    let cells: Vec<&str> = table.split_whitespace().collect();
    assert_eq!(cells[..8], ["NAME", "ROLE", "AGE", "USERS", "GROUPS", "SERVICEACCOUNTS", "viewer", "ClusterRole/view"]);
    assert_has(&sh(&viewer, "k explain clusterrole.rules.verbs").ok(), "`*` is all verbs");
}

#[test]
fn a_namespace_admin_grants_only_what_they_hold() {
    let admin = Cluster::shared("rbac-escalation");
    let owner = User::bound_to(&admin, "owner", "admin");
    sh(&owner, "k create role runner --verb create,get --resource jobs; k create rolebinding r --role runner --user u")
        .ok();
    sh(&owner, "k create rolebinding e --clusterrole edit --user u").ok();
    let not_held = "is attempting to grant RBAC permissions not currently held:";
    let status = "k create role status --verb get,update --resource jobs/status";
    let lacking = r#"{APIGroups:["batch"], Resources:["jobs/status"], Verbs:["update"]}"#;
    refused(&owner, status, &format!("{not_held}\n{lacking}"));
    let widen = r#"k patch role runner -p '{"rules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]}'"#;
    refused(&owner, widen, not_held);
    let all = "k create rolebinding all --clusterrole cluster-admin --user u";
    refused(&owner, all, not_held);
    refused(&owner, "k create rolebinding later --role later --user u", r#""later" not found"#);
    refused(&owner, r#"k patch rolebinding r -p '{"roleRef": {"name": "view", "kind": "ClusterRole"}}'"#, "roleRef");

    sh(&admin, "k create role more --verb bind --resource clusterroles --resource-name cluster-admin").ok();
    sh(&admin, "k create rolebinding more --role more --serviceaccount $NS:owner").ok();
    sh(&owner, all).ok();
    refused(&owner, status, not_held);
}

#[test]
fn an_aggregated_role_follows_the_roles_that_it_selects() {
    let admin = Cluster::shared("rbac-aggregation");
    let name = &admin.namespace;
    sh(&admin, "k create clusterrole $NS --aggregation-rule part-of=$NS").ok();
    let user = User::bound_to(&admin, "user", name);
    sh(
        &admin,
        "k create clusterrole $NS-part --verb list --resource podtemplates; k label clusterrole $NS-part part-of=$NS",
    )
    .ok();
    until(&user, "k auth can-i list podtemplates", "yes");
    assert_eq!(admin.get("clusterrole", name)["rules"][0]["resources"], json!(["podtemplates"]));
    let manifest = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": name},
        "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"part-of": name}}]}, "rules": [],
    });
    for write in ["apply", "apply --server-side --force-conflicts", "replace"] {
        let stored =
            sh(&admin, &format!("echo '{manifest}' | k {write} -f - -o 'jsonpath={{.rules[*].resources[*]}}'"));
        assert_eq!(stored.ok(), "podtemplates", "{write} must not store the role without its rules");
    }
    sh(&admin, "k label clusterrole $NS-part part-of-").ok();
    until(&user, "k auth can-i list podtemplates", "no");
}

#[test]
fn roles_and_bindings_go_with_their_owner_and_their_namespace() {
    let admin = Cluster::shared("rbac-garbage");
    sh(&admin, "k create clusterrole $NS --verb get --resource pods; k create role r --verb get --resource pods").ok();
    let api_version = "rbac.authorization.k8s.io/v1";
    let uid = admin.get("clusterrole", &admin.namespace)["metadata"]["uid"].clone();
    let owner = json!({"apiVersion": api_version, "kind": "ClusterRole", "name": admin.namespace, "uid": uid});
    for (name, owners) in [("system:owned", json!([owner])), ("kept", json!([]))] {
        let metadata = json!({"name": name, "ownerReferences": owners});
        let role = json!({"kind": "Role", "name": "r"});
        admin.create(&json!({"apiVersion": api_version, "kind": "RoleBinding", "metadata": metadata, "roleRef": role}));
    }
    sh(&admin, "k delete clusterrole $NS").ok();
    admin.wait_until_gone("rolebinding", "system:owned", seconds(60));
    assert_eq!(sh(&admin, "k get rolebindings -o name").ok(), "rolebinding.rbac.authorization.k8s.io/kept\n");
    assert_eq!(sh(&admin, "k delete namespace $NS --timeout 60s >&2; k get roles,rolebindings -o name").ok(), "");
}
