//! Access reviews, rules reviews and token reviews, over REST and gRPC.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::process::Ran;

use super::{INVALID_ARGUMENT, PERMISSION_DENIED, account, grant, rpc, rule, user_name};
use crate::grpcurl::parse;

/// Creates a review with kubectl, which finds its resource by discovery and validates it against OpenAPI.
fn review(client: &Client, kind: &str, spec: &Value, flags: &[&str]) -> Ran {
    let group = if kind == "TokenReview" { "authentication" } else { "authorization" };
    let object = json!({"apiVersion": format!("{group}.k8s.io/v1"), "kind": kind, "spec": spec});
    client.kubectl_with(&[&["create", "-f", "-", "-o", "json"], flags].concat(), &object.to_string())
}

fn status(ran: Ran) -> Value {
    parse(&ran.ok())["status"].clone()
}

#[test]
fn access_reviews_give_the_decision_and_its_reason() {
    let client = Cluster::shared("reviews");
    let (namespace, token, owner) = (&client.namespace, account(&client, "owner"), user_name(&client, "owner"));
    client.kubectl(&["create", "rolebinding", "owner", "--clusterrole=admin", "--user", &owner]).ok();
    client.kubectl(&["create", "rolebinding", "readers", "--clusterrole=view", "--group=readers"]).ok();
    let spec = |verb: &str, namespace: &str| json!({"groups": ["readers"], "resourceAttributes": {"verb": verb, "resource": "pods", "namespace": namespace}});
    let reason =
        format!(r#"RBAC: allowed by RoleBinding "readers/{namespace}" of ClusterRole "view" to Group "readers""#);
    let allowed = json!({"allowed": true, "reason": reason});
    assert_eq!(status(review(&client, "SubjectAccessReview", &spec("get", namespace), &[])), allowed);
    for denied in [spec("delete", namespace), spec("get", "")] {
        assert_eq!(status(review(&client, "SubjectAccessReview", &denied, &[])), json!({"allowed": false}));
    }

    let (local, as_owner) = ("LocalSubjectAccessReview", ["--as", &owner]);
    assert_eq!(status(review(&client, local, &spec("get", namespace), &as_owner)), allowed);
    let outside = review(&client, local, &spec("get", "default"), &as_owner).fails(1);
    assert!(outside.contains("must match metadata.namespace"), "{outside}");
    let path = json!({"user": "u", "nonResourceAttributes": {"verb": "get", "path": "/metrics"}});
    assert!(review(&client, local, &path, &as_owner).fails(1).contains("disallowed on this kind of request"));
    assert!(review(&client, "SubjectAccessReview", &path, &as_owner).fails(1).contains("Forbidden"));

    let call = |kind: &str, namespace: &str| {
        let request = json!({"metadata": {"namespace": namespace}, "spec": spec("get", namespace)});
        rpc(&client, &token, &[], &format!("ReviewService/{kind}"), &request)
    };
    assert_eq!(status(call(local, namespace)), allowed);
    call(local, "default").fails(PERMISSION_DENIED);
    call("SubjectAccessReview", "").fails(PERMISSION_DENIED);
    assert!(client.kubectl(&["explain", "localsubjectaccessreview.spec"]).ok().contains("resourceAttributes"));
}

#[test]
fn users_can_list_their_own_permissions() {
    let client = Cluster::shared("rules");
    let (token, user) = (account(&client, "reader"), user_name(&client, "reader"));
    grant(&client, "Role", &user, &json!([rule("get", "", "secrets", &["only-this"])]));
    let can_i =
        |args: &[&str]| client.kubectl_as(&token, &[&["auth", "can-i", "-n", &client.namespace], args].concat());
    assert_eq!(can_i(&["get", "secrets/only-this"]).ok(), "yes\n");
    for denied in [&["get", "secrets"][..], &["get", "secrets/other"], &["get", "secrets/only-this", "-A"]] {
        assert_eq!(can_i(denied).stdout, "no\n", "{denied:?}");
    }
    let listed = can_i(&["--list"]).ok();
    assert!(
        listed.lines().any(|line| line.split_whitespace().eq(["secrets", "[]", "[only-this]", "[get]"])),
        "{listed}"
    );
    assert!(!can_i(&["--list", "-n", "default"]).ok().contains("only-this"));

    let rules = |spec: Value| rpc(&client, &token, &[], "ReviewService/SelfSubjectRulesReview", &json!({"spec": spec}));
    assert!(rules(json!({"namespace": client.namespace})).ok().contains("only-this"));
    rules(json!({})).fails(INVALID_ARGUMENT);
    let as_node = ["--as=system:node:n", "--as-group=system:nodes"];
    let of_node = status(review(&client, "SelfSubjectRulesReview", &json!({"namespace": "default"}), &as_node));
    assert_eq!(of_node["incomplete"], true);
}

#[test]
fn a_token_review_checks_audience_and_validity() {
    let client = Cluster::shared("token-review");
    let (token, user) = (account(&client, "app"), user_name(&client, "app"));
    let for_vault = client.kubectl(&["create", "token", "app", "--audience=vault"]).ok();
    let reviewed = |token: &str, audiences: &[&str]| {
        status(review(&client, "TokenReview", &json!({"token": token.trim(), "audiences": audiences}), &[]))
    };
    let valid = reviewed(&token, &[]);
    assert_eq!((&valid["authenticated"], &valid["user"]["username"]), (&json!(true), &json!(user)));
    assert_eq!(valid["audiences"], json!(["https://kubernetes.default.svc"]));
    assert_eq!(reviewed(&for_vault, &["other", "vault"])["audiences"], json!(["vault"]));
    assert_eq!(reviewed(&client.token(), &[])["user"]["username"], "admin");
    for (token, audiences, error) in [
        (for_vault.as_str(), &[][..], "is invalid for the target audiences"),
        (&token, &["vault"], "is invalid for the target audiences"),
        (&client.token(), &["vault"], "invalid bearer token"),
        ("garbage", &[], "invalid bearer token"),
    ] {
        let rejected = reviewed(token, audiences);
        assert!(
            rejected["authenticated"].is_null() && rejected["error"].as_str().unwrap().contains(error),
            "{rejected}"
        );
    }
    assert!(review(&client, "TokenReview", &json!({}), &[]).fails(1).contains("token is required"));

    let call =
        |caller: &str| rpc(&client, caller, &[], "ReviewService/TokenReview", &json!({"spec": {"token": token}}));
    call(&token).fails(PERMISSION_DENIED);
    assert_eq!(status(call(&client.token()))["user"]["username"], user);
    client.delete("serviceaccount", "app");
    assert!(status(call(&client.token()))["error"].as_str().unwrap().contains("has been invalidated"));
}
