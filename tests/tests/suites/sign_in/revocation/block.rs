//! `raftsman user block`, and what a mere revocation leaves open.

use std::fs;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use pki::seal::{self, ClusterKey};
use pki::{Keyring, Subject};
use serde_json::{Value, json};
use tests::patience::{seconds, until_ok, wait_for_text};
use tests::process::{Ran, assert_has, raftsman, text};
use tests::team::{Setup, Team};

use crate::sign_in::{CODE, NAMESPACES, SESSION, Site};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(team: &Team, line: &str) -> Ran {
    team.raftsman(&words(line))
}

fn run_as(kubeconfig: &str, line: &str) -> Ran {
    raftsman(&[words(line), vec!["--kubeconfig", kubeconfig]].concat())
}

#[track_caller]
fn warnings(ran: Ran) -> String {
    assert_eq!(ran.code, Some(0), "{ran}");
    ran.stderr
}

/// The token in the kubeconfig that `user add` has printed.
fn token_of(added: Ran) -> String {
    let kubeconfig: Value = serde_saphyr::from_str(&added.ok()).unwrap();
    kubeconfig["users"][0]["user"]["token"].as_str().unwrap().to_owned()
}

/// The path of a kubeconfig with a new administrator's certificate for `user`.
fn certificate(team: &Team, user: &str) -> String {
    let directory = team.data_dir("a").join("pki");
    let key = ClusterKey::read(&directory.join(seal::FILE_NAME)).unwrap();
    let keyring = Keyring::open(&fs::read(directory.join("keyring.json")).unwrap(), &key).unwrap();
    let subject = Subject::client(user, "system:masters");
    let issued = keyring.api.signer().issue(&subject, seconds(86_400), std::time::SystemTime::now().into()).unwrap();
    let mut config: Value = serde_saphyr::from_str(&fs::read_to_string(team.admin().kubeconfig()).unwrap()).unwrap();
    let [certificate, key] = [issued.certificate, issued.key].map(|pem| BASE64_STANDARD.encode(pem));
    config["users"][0]["user"] = json!({"client-certificate-data": certificate, "client-key-data": key});
    let path = team.folder().join(user);
    fs::write(&path, config.to_string()).unwrap();
    text(&path).to_owned()
}

#[test]
fn a_block_covers_every_credential_on_every_server_until_it_is_lifted() {
    let mut team = Team::start();
    team.join_server("b", &[]);
    let admin = team.admin_at("a");
    let (site, ann) = (Site::api(&admin).at(&team.api_url("b")), certificate(&team, "ann"));
    let [token, lost] = [(); 2].map(|()| token_of(run(&team, "user add ann -A --role cluster-admin --out -")));
    admin
        .kubectl(&words("create clusterrolebinding ci --clusterrole cluster-admin --serviceaccount default:default"))
        .ok();
    let requested = until_ok(|| admin.kubectl_as(&token, &words("create token default")));
    let chained = admin.kubectl_as(requested.trim(), &words("create token default")).ok();
    let colleague = token_of(run_as(&ann, "user add bob --admin --out -"));
    let join = run_as(&ann, "join-token create").ok();
    let session = site.in_session(&site.sign_in(&token));
    let link = site.with_token(&token).post(CODE, &json!({})).json(201);
    let impersonator = site.with_token(&colleague).with("Impersonate-User: ann");
    let (stream, mut impersonated) = (session.watch("default"), impersonator.watch("default"));

    run(&team, "user block ann --reason departed").ok();
    let later =
        raftsman(&["token", "create", "--user", "ann", "--pki-dir", text(&team.data_dir("b").join("pki"))]).ok();
    let mut callers = [&token, &requested, &chained, &later].map(|token| site.with_token(token)).to_vec();
    callers.push(session);
    for caller in &callers {
        wait_for_text(&["UserBlocked", "raftsman user unblock ann"], || caller.get(NAMESPACES).body);
    }
    assert_eq!(site.redeem(link["code"].as_str().unwrap()).status, 401);
    assert_has(&impersonator.get(NAMESPACES).json(403).to_string(), &["is blocked"]);
    for token in [&token, &requested] {
        let spec =
            json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token.trim()}});
        let review = site.with_token(&colleague).post("/apis/authentication.k8s.io/v1/tokenreviews", &spec).json(201);
        assert_ne!(review["status"]["authenticated"], true);
    }
    assert_has(&run_as(&ann, "certificate renew").fails(4), &["is blocked"]);
    assert_has(&run(&team, "user add ann --out -").fails(4), &["raftsman user unblock ann"]);
    let url = team.url();
    let agent = ["agent", "--runtime", "simulated", "--join", &url, "--token", join.trim()];
    assert_has(&team.fails("n1", &agent, 4), &["its creator is blocked"]);
    for line in ["user list", "credential list --user ann"] {
        assert_has(&run(&team, line).ok(), &["blocked by admin", "departed"]);
    }
    let log = |name: &str| fs::read_to_string(team.data_dir(name).join("audit/audit.log")).unwrap_or_default();
    wait_for_text(&["userblocks", r#"block-reason":"departed""#], || [log("a"), log("b")].concat());
    stream.wait_until_cut();
    tests::patience::wait_until("the impersonated watch has ended", || impersonated.curl.ended().is_some());

    run(&team, &format!("user revoke ann --token {}", &lost[4..12])).ok();
    team.restart("b");
    wait_for_text(&["UserBlocked"], || callers[0].get(NAMESPACES).body);
    assert_has(&warnings(run(&team, "user unblock ann")), &[&token[4..12], "JOIN="]);
    callers.iter().for_each(|caller| caller.wait_for(NAMESPACES, 200));
    assert_eq!(site.with_token(&lost).get(SESSION).status, 401);
    until_ok(|| run_as(&ann, "job list"));

    run(&team, "user revoke bob").ok();
    assert_has(&warnings(run(&team, "user block bob")), &["was an administrator", "is not listed"]);
}

#[test]
fn a_block_rejects_mistakes_and_lists_what_is_left_behind() {
    let mut team = Team::prepare(Setup::default());
    let issuer = format!("https://127.0.0.1:{}", tests::process::free_port());
    team.init("a", &["--oidc-issuer-url", &issuer, "--oidc-client-id", "raftsman", "--oidc-username-prefix", "sso:"]);
    assert_has(&warnings(run(&team, "user block sso:leaver")), &["check its spelling"]);
    let ann = certificate(&team, "ann@example.com");
    assert_has(&run_as(&ann, "user block ann@example.com").fails(1), &["lock you out"]);
    for (line, code, expected) in [
        ("block admin --unlisted", 1, "credential revoke --user admin"),
        ("block system:node:n1 --unlisted", 1, "kubectl delete node n1"),
        ("block system:serviceaccount:a:b", 1, "kubectl delete serviceaccount b -n a"),
        ("block Ann", 1, "raftsman user block ann@example.com"),
        ("block sso:anne@example.com", 1, "raftsman user block ann@example.com"),
        ("block zoe", 1, "--unlisted"),
        (&format!("block zoe --reason {}", "x".repeat(1025)), 1, "1024 bytes"),
        ("block ann@example.com -n default", 2, "whole cluster"),
        ("unblock ann@example.com", 1, "is not blocked"),
    ] {
        assert_has(&run(&team, &format!("user {line}")).fails(code), &[expected]);
    }
    assert_has(&warnings(run(&team, "user block zoe --unlisted")), &["only this exact name"]);
    assert_has(&run_as(&certificate(&team, "zoe"), "job list").fails(4), &["is blocked"]);

    for line in
        ["create job train --image x", "run shell --image x", "create cronjob report --image x --schedule @yearly"]
    {
        until_ok(|| team.admin().kubectl(&[words(line), vec!["--kubeconfig", ann.as_str()]].concat()));
    }
    for line in ["user add bob --out -", "join-token create"] {
        run_as(&ann, line).ok();
    }
    let left = || -> Vec<String> {
        let said = warnings(run(&team, "user block ann@example.com"));
        said.lines().filter_map(|line| Some(line.split_once("To end them: ")?.1.replace('`', ""))).collect()
    };
    let commands = left();
    assert_eq!(commands.len(), 5, "{commands:?}");
    for command in commands {
        match command.split_once(' ').unwrap() {
            ("kubectl", line) => team.admin().kubectl(&words(line)).ok(),
            (_, line) => run(&team, line).ok(),
        };
    }
    tests::patience::wait_until("nothing is left", || left().is_empty());

    let (data, snapshot, restored) = (team.data_dir("a"), team.folder().join("snapshot"), team.folder().join("new"));
    team.stop("a");
    raftsman(&["snapshot", "save", text(&snapshot), "--data-dir", text(&data)]).ok();
    let restore = ["snapshot", "restore", text(&snapshot), "--data-dir", text(&restored), "--without-recovery-key"];
    assert_has(&warnings(raftsman(&restore)), &["Blocked in the snapshot: ann@example.com, sso:leaver, zoe"]);
}

#[test]
fn a_revocation_says_what_it_leaves_open_and_spares_the_next_certificate() {
    let mut team = Team::prepare(Setup::default());
    team.init("a", &[]);
    for _ in 0..3 {
        let ann = certificate(&team, "ann");
        run_as(&ann, "job list").ok();
        run(&team, "credential revoke --user ann").ok();
        assert_has(&run_as(&ann, "job list").fails(4), &["was revoked"]);
    }
    run_as(&certificate(&team, "ann"), "user add ann --out -").ok();
    let expected = ["certificate X509SHA256=", "system:masters", "ServiceAccount", "raftsman user block ann"];
    assert_has(&warnings(run(&team, "user revoke ann")), &expected);
    assert_has(&run(&team, "user revoke ann").fails(1), &expected);
}
