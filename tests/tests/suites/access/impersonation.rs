//! `kubectl --as` and the same headers over gRPC.

use serde_json::json;
use tests::cluster::Cluster;

use super::{INVALID_ARGUMENT, PERMISSION_DENIED, account, grant, rpc, rule, user_name, whoami};
use crate::grpcurl::parse;

const AUTHENTICATION: &str = "authentication.k8s.io";

#[test]
fn each_part_of_an_identity_needs_its_own_permission() {
    let client = Cluster::shared("impersonate");
    let (token, proxy) = (account(&client, "proxy"), user_name(&client, "proxy"));
    let denied = client.kubectl_as(&token, &["get", "--raw", "/api/v1/pods", "--as=bob"]).fails(1);
    let expected = format!(r#"User "{proxy}" cannot impersonate-on:user-info:list resource "pods" in API group """#);
    assert!(denied.contains(&expected), "{denied}");
    let rules = json!([
        rule("impersonate", "", "users", &["bob"]),
        rule("impersonate", "", "groups", &["dev"]),
        rule("impersonate", AUTHENTICATION, "uids", &["42"]),
        rule("impersonate", AUTHENTICATION, "userextras/example.com/scopes", &["read"]),
    ]);
    grant(&client, "ClusterRole", &proxy, &rules);
    let allowed = ["--as=bob", "--as-group=dev", "--as-uid=42", "--as-user-extra=example.com/scopes=read"];
    let bob = json!({
        "username": "bob", "uid": "42", "groups": ["dev", "system:authenticated"], "extra": {"example.com/scopes": ["read"]},
    });
    assert_eq!(whoami(&client, &token, &allowed), Ok(bob));
    for other in ["--as=eve", "--as-group=system:masters", "--as-uid=0", "--as-user-extra=example.com/scopes=write"] {
        assert!(whoami(&client, &token, &[&allowed[..], &[other]].concat()).is_err(), "{other}");
    }

    let review = |metadata: &[&str]| rpc(&client, &token, metadata, "ReviewService/SelfSubjectReview", &json!({}));
    let headers = ["impersonate-user: bob", "impersonate-group: dev", "impersonate-uid: 42"];
    let seen = parse(&review(&headers).ok());
    assert_eq!(
        seen["status"]["userInfo"],
        json!({"username": "bob", "uid": "42", "groups": ["dev", "system:authenticated"]})
    );
    review(&["impersonate-user: eve"]).fails(PERMISSION_DENIED);
    assert!(review(&["impersonate-group: dev"]).fails(INVALID_ARGUMENT).contains("without impersonating a user name"));
}

#[test]
fn a_request_has_the_permissions_of_the_impersonated_user_alone() {
    let client = Cluster::shared("as-account");
    let (token, editor) = (account(&client, "editor"), user_name(&client, "editor"));
    client.kubectl(&["create", "rolebinding", "editor", "--clusterrole=edit", "--user", &editor]).ok();
    let default = user_name(&client, "default");
    let groups = json!([
        "system:serviceaccounts",
        format!("system:serviceaccounts:{}", client.namespace),
        "system:authenticated"
    ]);
    assert_eq!(whoami(&client, &token, &["--as", &default]).unwrap()["groups"], groups);
    assert!(whoami(&client, &token, &["--as=system:serviceaccount:kube-system:default"]).is_err());

    let denial = format!(r#"User "{default}" cannot list resource "secrets""#);
    let denied = client.kubectl_as(&token, &["get", "secrets", "-n", &client.namespace, "--as", &default]).fails(1);
    assert!(denied.contains(&denial), "{denied}");
    let list = |metadata: &[&str]| {
        rpc(&client, &token, metadata, "SecretService/List", &json!({"namespace": client.namespace}))
    };
    list(&[]).ok();
    assert!(list(&[&format!("impersonate-user: {default}")]).fails(PERMISSION_DENIED).contains(&denial));
}

#[test]
fn constrained_impersonation_holds_for_the_namespace_in_a_grpc_body() {
    let client = Cluster::shared("constrained");
    let (token, deputy) = (account(&client, "deputy"), user_name(&client, "deputy"));
    let reader = format!("reader-of-{}", client.namespace);
    grant(&client, "ClusterRole", &reader, &json!([rule("*", "", "configmaps", &[])]));
    grant(
        &client,
        "ClusterRole",
        &deputy,
        &json!([rule("impersonate:user-info", AUTHENTICATION, "users", &[&reader])]),
    );
    grant(&client, "Role", &deputy, &json!([rule("impersonate-on:user-info:list", "", "configmaps", &[])]));
    let kubectl = |namespace: &str, args: &[&str]| {
        client.kubectl_as(&token, &[args, &["-n", namespace, "--as", &reader]].concat())
    };
    // kubectl's discovery would be impersonated too, so these requests are raw.
    let list =
        |namespace: &str| kubectl(namespace, &["get", "--raw", &format!("/api/v1/namespaces/{namespace}/configmaps")]);
    assert!(list(&client.namespace).ok().contains("kube-root-ca.crt"));
    assert!(list("default").fails(1).contains("cannot impersonate-on:user-info:list"));

    let header = format!("impersonate-user: {reader}");
    let call =
        |method: &str, request| rpc(&client, &token, &[&header], &format!("ConfigMapService/{method}"), &request);
    assert!(call("List", json!({"namespace": client.namespace})).ok().contains("kube-root-ca.crt"));
    let denied = call("List", json!({"namespace": "default"})).fails(PERMISSION_DENIED);
    assert!(denied.contains("cannot impersonate-on:user-info:list"), "{denied}");
    call("Get", json!({"namespace": client.namespace, "name": "kube-root-ca.crt"})).fails(PERMISSION_DENIED);
}
