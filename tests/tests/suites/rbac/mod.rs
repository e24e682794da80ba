//! RBAC with the real executable and real clients. `crates/control_plane/apiserver/tests/oracle/rbac.rs` compares decisions with Kubernetes.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod commands;
mod grpc;
mod roles;
mod startup;
mod streams;

use std::fs;
use std::ops::Deref;
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;
use tests::cluster::Client;
use tests::peers::peer;
use tests::process::{Ran, binary};

/// A ServiceAccount in the admin's namespace, and clients that have only its token.
struct User {
    client: Client,
    _directory: TempDir,
}

impl User {
    fn new(admin: &Client, name: &str) -> User {
        User::with_token(admin, &sh(admin, &format!("k create serviceaccount {name} >&2; k create token {name}")).ok())
    }

    fn with_token(admin: &Client, token: &str) -> User {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::create_dir(path.join("pki")).unwrap();
        fs::copy(admin.data().join("pki/ca.crt"), path.join("pki/ca.crt")).unwrap();
        fs::write(path.join("admin.token"), token).unwrap();
        let kubeconfig = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\ncontexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n\
             users: [{{name: u, user: {{token: {}}}}}]\nclusters:\n- name: c\n  cluster:\n    server: {}\n    \
             certificate-authority: {}/pki/ca.crt\n",
            token.trim(),
            admin.api(),
            path.display(),
        );
        fs::write(path.join("admin.kubeconfig"), kubeconfig).unwrap();
        User { client: Client::at(path, &admin.namespace), _directory: directory }
    }

    /// With a RoleBinding, also called `name`, to a ClusterRole.
    fn bound_to(admin: &Client, name: &str, role: &str) -> User {
        sh(admin, &format!("k create rolebinding {name} --clusterrole {role} --serviceaccount $NS:{name}")).ok();
        User::new(admin, name)
    }

    /// With a Role and a RoleBinding that are also called `name`.
    fn with_rules(admin: &Client, name: &str, rules: &serde_json::Value) -> User {
        let api_version = "rbac.authorization.k8s.io/v1";
        admin.create(&json!({"apiVersion": api_version, "kind": "Role", "metadata": {"name": name}, "rules": rules}));
        sh(admin, &format!("k create rolebinding {name} --role {name} --serviceaccount $NS:{name}")).ok();
        User::new(admin, name)
    }
}

impl Deref for User {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

/// A script that stops at the first failure. `k` is kubectl and `r` is raftsman, both in the client's namespace `$NS`.
fn script(client: &Client, text: &str) -> Command {
    let prelude = r#"k() { "$KUBECTL" -n "$NS" "$@"; }; r() { "$RAFTSMAN" "$1" "$2" -n "$NS" "${@:3}"; }"#;
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", &format!("{prelude}\n{text}")]);
    command.env("KUBECTL", peer("kubectl")).env("RAFTSMAN", binary("raftsman")).env("NS", &client.namespace);
    command.env("KUBECONFIG", client.kubeconfig()).env("RAFTSMAN_KUBECONFIG", client.kubeconfig());
    command.env("HOME", client.data());
    command
}

fn sh(client: &Client, text: &str) -> Ran {
    Ran::run(&mut script(client, text))
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// Runs a script that must fail with `message` on stderr.
#[track_caller]
fn refused(client: &Client, text: &str, message: &str) {
    let ran = sh(client, text);
    assert!(ran.code != Some(0) && ran.stderr.contains(message), "expected {message:?}: {ran}");
}
