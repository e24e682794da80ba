//! Impersonation, access and token reviews, and service account tokens.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod impersonation;
mod reviews;
mod tokens;

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::peers::peer;
use tests::process::Ran;

use crate::grpcurl::parse;

/// grpcurl exits with 64 plus the gRPC code.
const INVALID_ARGUMENT: i32 = 67;
const PERMISSION_DENIED: i32 = 71;

/// Creates a ServiceAccount, and returns a token for it.
fn account(client: &Client, name: &str) -> String {
    client.create(&json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}));
    client.kubectl(&["create", "token", name]).ok().trim().to_owned()
}

fn user_name(client: &Client, account: &str) -> String {
    format!("system:serviceaccount:{}:{account}", client.namespace)
}

/// Grants rules to a user. `kind` is `Role` or `ClusterRole`.
fn grant(client: &Client, kind: &str, user: &str, rules: &Value) {
    let metadata = json!({"name": format!("{}:{user}", client.namespace)});
    let api_version = "rbac.authorization.k8s.io/v1";
    let role = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "rules": rules});
    let binding = json!({
        "apiVersion": api_version, "kind": format!("{kind}Binding"), "metadata": metadata,
        "roleRef": {"kind": kind, "name": metadata["name"]}, "subjects": [{"kind": "User", "name": user}],
    });
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": [role, binding]}));
}

fn rule(verb: &str, group: &str, resource: &str, names: &[&str]) -> Value {
    json!({"verbs": [verb], "apiGroups": [group], "resources": [resource], "resourceNames": names})
}

/// Calls a method of `raftsman.v1` with a token and further metadata.
fn rpc(client: &Client, token: &str, metadata: &[&str], method: &str, request: &Value) -> Ran {
    let mut command = Command::new(peer("grpcurl"));
    command.arg("-cacert").arg(client.data().join("pki/ca.crt"));
    for header in metadata.iter().copied().chain([format!("authorization: Bearer {token}").as_str()]) {
        command.args(["-rpc-header", header]);
    }
    command.args(["-d", &request.to_string(), &client.api().replace("https://", ""), &format!("raftsman.v1.{method}")]);
    Ran::run(&mut command)
}

/// Who the server takes the holder of a token for.
fn whoami(client: &Client, token: &str, flags: &[&str]) -> Result<Value, String> {
    let ran = client.kubectl_as(token, &[&["auth", "whoami", "-o", "json"], flags].concat());
    if ran.code == Some(0) { Ok(parse(&ran.stdout)["status"]["userInfo"].clone()) } else { Err(ran.stderr) }
}
