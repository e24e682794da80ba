//! Bearer tokens in place of a certificate: very large ones, and those of a credential plugin.

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::until_ok;
use tests::process::{Ran, assert_has};
use tests::team::Team;

use super::{assert_contains, raftsman, run, text};

fn list_jobs_as(admin: &Client, user: Value) -> Ran {
    let path = admin.data().join("user.kubeconfig");
    let kubeconfig = json!({
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "clusters": [{"name": "a", "cluster": {"server": admin.api(), "certificate-authority": "pki/ca.crt"}}],
        "users": [{"name": "a", "user": user}],
    });
    std::fs::write(&path, kubeconfig.to_string()).unwrap();
    raftsman(&["job", "list", "--kubeconfig", text(&path)])
}

#[test]
fn headers_have_the_same_limit_and_error_in_every_protocol() {
    let team = Team::start();
    let (admin, too_large) = (team.admin(), ["the limit is 64 KiB", "only the groups"]);
    // The second token fits by itself, so it is the server that rejects it.
    for (bytes, expected) in [(63 << 10, &["Unauthorized"][..]), ((64 << 10) - 10, &too_large), (100 << 10, &too_large)]
    {
        let token = "x".repeat(bytes);
        assert_has(&list_jobs_as(&admin, json!({"token": token})).stderr, expected);
        assert_has(&admin.kubectl_as(&token, &["get", "--raw", "/api"]).stderr, expected);
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--http1.1", "--noproxy", "*", "-H", &format!("Authorization: Bearer {token}"), "--cacert"]);
        assert_has(&Ran::run(curl.arg(admin.data().join("pki/ca.crt")).arg(admin.api() + "/api")).ok(), expected);
    }
    assert_has(&list_jobs_as(&admin, json!({"token": "x".repeat(1 << 20)})).fails(1), &too_large);
}

#[test]
fn a_plugin_without_an_expiry_runs_again_after_a_401() {
    let team = Team::start();
    let (admin, alice) = (team.admin(), team.folder().join("alice"));
    run(&admin, &format!("user add alice --role edit --out {}", text(&alice))).ok();
    until_ok(|| raftsman(&["job", "list", "--kubeconfig", text(&alice)]));
    let view = ["config", "view", "--raw", "-o", "jsonpath={.users[0].user.token}", "--kubeconfig", text(&alice)];
    let token = admin.kubectl(&view).ok();
    let plugin = |choose: &str| {
        let script = format!(r#"printf '{{"status": {{"token": "%s"}}}}' $({choose})"#);
        let args = json!(["-c", script, team.folder().join("ran")]);
        json!({"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": args}})
    };
    list_jobs_as(&admin, plugin(&format!("mkdir $0 && echo stale || echo {token}"))).ok();
    for always_wrong in ["echo stale", "echo $$"] {
        assert_contains(&list_jobs_as(&admin, plugin(always_wrong)).fails(4), "Unauthorized");
    }
}
