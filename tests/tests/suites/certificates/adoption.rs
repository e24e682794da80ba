//! `raftsman pki adopt` on a running cluster whose CAs have path length 0, as those of earlier releases do.

use std::path::Path;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tests::members::{Members, Program, Setup};
use tests::process::Ran;

use super::{OldPod, assert_contains, certificate, client_certificate, of_kind, text, wait_listed, wait_until};

/// Signs the API CA's certificate again with path length 0, and puts that into every file.
fn limit_path_length(pki: &Path) {
    let extensions = pki.join("extensions");
    std::fs::write(&extensions, "basicConstraints=critical,CA:TRUE,pathlen:0\n").unwrap();
    let mut openssl = Command::new("openssl");
    openssl.args(["x509", "-days", "3650", "-in"]).arg(pki.join("ca.crt")).arg("-key").arg(pki.join("a/ca.key"));
    let new = Ran::run(openssl.arg("-extfile").arg(&extensions)).ok();
    let old = std::fs::read_to_string(pki.join("ca.crt")).unwrap();
    for entry in walkdir::WalkDir::new(pki).into_iter().map(Result::unwrap).filter(|entry| entry.path().is_file()) {
        let contents = std::fs::read_to_string(entry.path()).unwrap();
        let contents = contents.replace(&old, &new).replace(&STANDARD.encode(&old), &STANDARD.encode(&new));
        std::fs::write(entry.path(), contents).unwrap();
    }
    assert_eq!(certificate(&pki.join("a/ca.crt")).path_length, Some(0));
}

#[test]
fn a_running_cluster_is_adopted_and_rotated_without_losing_a_pod() {
    let mut members = Members::prepare(Setup { nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) });
    let pki = members.pki();
    limit_path_length(&pki);
    (0..3).for_each(|index| members.launch(index));
    (0..3).for_each(|index| members.wait_ready(index));
    let (admin, _agent) = (members.admin(0, "default"), members.agent("n1"));
    let pod = OldPod::start(&admin, "survivor", members.folder());
    let list = wait_listed(&admin, |list| of_kind(list, "Server").len() == 15 && of_kind(list, "Node").len() == 1);
    assert!(list["managed"] == false && of_kind(&list, "Node")[0]["renews"] == false, "{list}");
    assert_contains(&admin.raftsman(&["certificate", "rotate-ca"]).fails(1), "raftsman pki adopt");

    let adopt = |key: &str, timeout| {
        admin.raftsman(&["pki", "adopt", "--store-ca-key", text(&pki.join(key)), "--timeout", timeout])
    };
    assert_contains(&adopt("a/ca.key", "2m").fails(1), "does not belong to the certificate of raftsman-store-ca");
    assert_contains(&adopt("ca.crt", "2m").fails(1), "not an unencrypted private key");
    assert_contains(&adopt("missing.key", "2m").fails(1), "cannot read");
    assert!(!pki.join("a/cluster.key").exists());

    // One server is down, and the command gives up on it.
    members.kill(2);
    assert_contains(&adopt("store-ca.key", "0").fails(1), "timed out waiting for");
    wait_listed(&admin, |list| list["pendingServers"] == serde_json::json!(["c"]));
    members.restart(2);
    assert_contains(&adopt("store-ca.key", "2m").ok(), "All servers manage their certificates");
    for name in ["a", "b", "c"] {
        let exists = |file: &str| pki.join(name).join(file).exists();
        assert!(exists("cluster.key") && !exists("ca.key") && !exists("sa.key"), "{name}");
        assert_eq!(certificate(&pki.join(name).join("peer.crt")).validity().lifetime(), 90 * 86_400);
    }
    let uid = admin.get("node", "n1")["metadata"]["uid"].as_str().map(str::to_owned);
    wait_until("the node has renewed", || client_certificate(&pki.join("node-n1.kubeconfig")).uid == uid);
    let handover = || members.etcdctl([0], &["get", "--keys-only", "/registry/raftsman.io/pki/handover"]).ok();
    wait_until("the store no longer has the cluster key", || handover().is_empty());
    let mut with_token = admin.kubectl_command(&["--token", &admin.token(), "get", "nodes"]);
    Ran::run(&mut with_token).ok();
    admin.raftsman(&["join-token", "create"]).ok();

    // This CA cannot cross-sign, so it stays until the Pod that knows only it has ended.
    admin.raftsman(&["certificate", "rotate-ca", "--retire-old", "--timeout", "0"]).fails(1);
    wait_listed(&admin, |list| list["rotation"]["phase"] == "Signing");
    admin.raftsman(&["certificate", "rotate-ca", "--retire-old", "--timeout", "0"]).fails(1);
    wait_listed(&admin, |list| {
        list["rotation"]["waitingFor"]
            .as_array()
            .is_some_and(|all| all.len() == 1 && all[0].to_string().contains("default/survivor"))
    });
    pod.finish(&admin);
    wait_listed(&admin, |list| list["rotation"].is_null() && list["pendingServers"] == serde_json::json!([]));
    assert_ne!(certificate(&pki.join("c/api.crt")).issuer, "raftsman-api-ca");
    OldPod::start(&admin, "after", members.folder()).finish(&admin);
}
