//! `agent --join`, its tokens, and what deleting a Node does.

use std::process::Command;

use serde_json::{Value, json};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};
use tests::team::Team;

use super::{assert_has, listed, mistyped, printed, simulated, wait_for_node};

fn join<'a>(url: &'a str, token: &'a str) -> Vec<&'a str> {
    vec!["agent", "--join", url, "--token", token]
}

#[test]
fn bad_tokens_and_names_are_explained_and_the_corrected_command_works() {
    let mut team = Team::start_with(simulated());
    let (url, once, server) = (team.url(), team.token(&["--uses", "1"]), team.token(&["--type", "server"]));
    let (expired, revoked) = (team.token(&["--ttl", "1s"]), team.token(&[]));
    team.raftsman(&["join-token", "revoke", &revoked]).ok();
    eventually(seconds(30), || (listed(&team, &expired)["state"] == "expired").then_some(()).ok_or(String::new()));
    let secret = once.split('.').nth(1).unwrap();
    for (token, code, expected) in [
        ("", 2, "it is empty"),
        (&once[..once.len() - 1], 2, "CA pin must be 64 hexadecimal digits"),
        (&mistyped(&once, 0), 4, "is mistyped, was revoked"),
        (&mistyped(&once, 1), 4, "is mistyped, was revoked"),
        (&mistyped(&once, 2), 1, "does not match the pin"),
        (&revoked, 4, "is mistyped, was revoked"),
        (&expired, 4, "expired at"),
        (&server, 2, "is for servers and cannot join agents"),
    ] {
        let stderr = team.fails("n1", &join(&url, token), code);
        assert_has(&stderr, &[expected]);
        assert!(!stderr.contains(secret), "{stderr}");
    }
    let nowhere = team.api_url("nobody");
    assert_has(&team.fails("n1", &[join(&nowhere, &once), vec!["--join-timeout", "0"]].concat(), 3), &[&nowhere]);
    assert_has(&team.fails("n1", &["agent", "--join", &url], 2), &["no join token is set"]);
    assert_has(&team.fails("n1", &["agent", "--join", &url, "--token-file", "/no/such"], 1), &["/no/such"]);
    assert_eq!(listed(&team, &once)["uses"], 0, "the right secret with the wrong pin was never sent");

    team.start_as("n1", &join(&url, &once));
    let uid = wait_for_node(&team, "n1")["metadata"]["uid"].clone();
    assert_has(&team.fails("n2", &join(&url, &once), 4), &["was already used (1 of 1 uses)"]);
    let fresh = team.token(&["--uses", "1"]);
    let taken = team.fails("n2", &[join(&url, &fresh), vec!["--node-name", "n1"]].concat(), 1);
    assert_has(&taken, &["node n1 already exists", "--node-name"]);
    team.start_as("n2", &join(&url, &fresh));

    // The same command with its used token, and no flags at all.
    team.restart("n1");
    team.start_as("n1", &["agent"]);
    assert_has(&team.fails("n1", &["agent", "--node-name", "other"], 1), &["belongs to node n1"]);

    // A reinstalled machine takes its Node over only with a token that names it.
    let named = team.token(&["--node", "n1", "--label", "generation=2"]);
    assert_has(&team.fails("n3", &join(&url, &named), 4), &["only for node n1"]);
    team.launch("n3", &[join(&url, &named), vec!["--node-name", "n1"]].concat(), &[]);
    eventually(seconds(60), || team.log("n3").contains("joined the cluster").then_some(()).ok_or(team.log("n3")));
    let metadata = &team.admin().get("node", "n1")["metadata"];
    assert_eq!((&metadata["uid"], &metadata["labels"]["generation"]), (&uid, &json!("2")));
    assert!(!team.log("a").contains(secret) && !team.log("n1").contains(secret));
}

#[test]
fn a_token_gives_labels_and_taints_that_the_agent_cannot_change() {
    let mut team = Team::start_with(simulated());
    for (flags, expected) in [
        (["--label", "a b=c"], "invalid label"),
        (["--label", "kubernetes.io/hostname=x"], "each node sets it"),
        (["--taint", "gpu"], "KEY[=VALUE]:EFFECT"),
        (["--node", "N_1"], "invalid node name"),
        (["--type=server", "--label=a=b"], "a server token cannot have"),
    ] {
        assert_has(&team.raftsman(&[&["join-token", "create"], &flags[..]].concat()).fails(1), &[expected]);
    }
    assert_has(&team.raftsman(&["join-token", "revoke", "agent-00000000"]).fails(1), &["not found"]);

    // From a configuration file, with a token file that appears later.
    let (file, config) = (team.folder().join("gpu.token"), team.folder().join("agent.toml"));
    std::fs::write(&config, format!("join = '{}'\ntoken-file = {file:?}\nwait-for-token-file = true", team.url()))
        .unwrap();
    team.launch("gpu", &["agent", "--config", config.to_str().unwrap()], &[]);
    let token = team.token(&["--label", "pool=gpu", "--taint", "gpu=a100:NoSchedule"]);
    eventually(seconds(60), || {
        team.log("gpu").contains("waiting for the token file").then_some(()).ok_or(team.log("gpu"))
    });
    std::fs::write(&file, format!("{token}\r\n")).unwrap();
    team.wait_ready("gpu");
    let node = wait_for_node(&team, "gpu");
    let labels = &node["metadata"]["labels"];
    assert_eq!(
        [&labels["pool"], &labels["kubernetes.io/hostname"], &labels["kubernetes.io/os"]],
        ["gpu", "gpu", "linux"]
    );
    assert_eq!(node["spec"]["taints"], json!([{"key": "gpu", "value": "a100", "effect": "NoSchedule"}]));
    assert_eq!(listed(&team, &token)["uses"], 1);

    let own = team.data_dir("gpu").join("node.kubeconfig").display().to_string();
    for change in [["label", "node", "gpu", "pool-"], ["taint", "node", "gpu", "gpu-"]] {
        assert_has(&team.admin().kubectl(&[&change[..], &["--kubeconfig", &own]].concat()).fails(1), &["forbidden"]);
    }
    assert_has(&team.raftsman(&["join-token", "create", "--kubeconfig", &own]).fails(4), &["jointokens"]);
    assert_has(&team.raftsman(&["member", "remove", "a", "--kubeconfig", &own]).fails(4), &["members"]);

    // The right to create tokens does not include server tokens.
    let admin = team.admin();
    let rule = json!({"apiGroups": ["raftsman.io"], "resources": ["jointokens"], "verbs": ["create"]});
    admin.create(&json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "tokens"}, "rules": [rule]}));
    admin.kubectl(&["create", "clusterrolebinding", "tokens", "--clusterrole=tokens", "--user=system:node:gpu"]).ok();
    eventually(seconds(30), || {
        let ran = team.raftsman(&["join-token", "create", "--kubeconfig", &own]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
    });
    assert_has(
        &team.raftsman(&["join-token", "create", "--type=server", "--kubeconfig", &own]).fails(4),
        &["escalate"],
    );
}

#[test]
fn a_deleted_node_loses_its_certificate_and_returns_only_with_a_valid_token() {
    let mut team = Team::start_with(simulated());
    let (url, once, stdout) = (team.url(), team.token(&["--uses", "1"]), team.stdout("a"));
    team.start_as("kept", &printed(&stdout, "agent"));
    team.start_as("gone", &join(&url, &once));
    let uid = wait_for_node(&team, "kept")["metadata"]["uid"].clone();
    let old = team.folder().join("old.kubeconfig").display().to_string();
    std::fs::copy(team.data_dir("kept").join("node.kubeconfig"), &old).unwrap();
    let admin = team.admin();
    let with_old_certificate = || admin.kubectl(&["get", "node", "kept", "--kubeconfig", &old]);
    with_old_certificate().ok();

    admin.kubectl(&["delete", "node", "kept", "gone"]).ok();
    assert_has(&with_old_certificate().fails(1), &["You must be logged in"]);
    assert_ne!(wait_for_node(&team, "kept")["metadata"]["uid"], uid);
    assert_has(&with_old_certificate().fails(1), &["You must be logged in"]);

    let (code, stderr) = team.wait_exit("gone");
    assert_eq!(code, Some(1));
    assert_has(&stderr, &["node gone was deleted", "already used", "raftsman join-token create"]);
    assert_has(&team.fails("gone", &["agent"], 4), &["node gone was deleted", "--join URL --token TOKEN"]);
    admin.kubectl(&["get", "node", "gone"]).fails(1);
    team.join_agent("gone", &[]);
    wait_for_node(&team, "gone");
}

#[test]
fn agents_that_race_through_two_servers_share_exactly_the_uses_of_a_token() {
    let mut team = Team::start_with(simulated());
    team.join_server("b", &[]);
    let (token, names) = (team.token(&["--uses", "2"]), ["n1", "n2", "n3", "n4", "n5"]);
    for (name, server) in names.into_iter().zip(["a", "b"].into_iter().cycle()) {
        team.launch(name, &join(&team.api_url(server), &token), &[]);
    }
    let has_joined = |name: &&str| {
        eventually(seconds(60), || match team.log(name) {
            log if log.contains("joined the cluster") => Ok(true),
            log if log.contains("was already used") => Ok(false),
            log => Err(log),
        })
    };
    let joined: String = names.into_iter().filter(has_joined).map(|name| format!("node/{name}\n")).collect();
    assert_eq!(joined.lines().count(), 2);
    assert_eq!(team.admin().kubectl(&["get", "nodes", "-o", "name"]).ok(), joined);
}

#[test]
fn an_agent_does_not_return_to_the_retired_ca_that_its_token_pins() {
    let mut team = Team::start_with(simulated());
    let (url, token) = (team.url(), team.token(&[]));
    team.start_as("n1", &join(&url, &token));
    // A copy of the cluster keeps the old CA and knows the token.
    team.stop("a");
    Ran::run(Command::new("cp").arg("-a").arg(team.data_dir("a")).arg(team.data_dir("copy"))).ok();
    team.restart("a");
    team.raftsman(&["certificate", "rotate-ca", "--retire-old"]).ok();
    let kubeconfig = team.data_dir("n1").join("node.kubeconfig");
    let trusted = || client::Config::from_kubeconfig(&kubeconfig).unwrap().ca.unwrap();
    let current = std::fs::read(team.data_dir("a").join("pki/ca.crt")).unwrap();
    eventually(seconds(90), || if trusted() == current { Ok(()) } else { Err("the old CA is trusted".into()) });

    team.stop("n1");
    team.admin().delete("node", "n1");
    team.restart("n1");
    wait_for_node(&team, "n1");

    team.kill("a");
    let (copy, host) = (team.data_dir("copy").display().to_string(), team.host("a"));
    team.start_as("copy", &["server", "--name", "a", "--data-dir", &copy, "--advertise-address", &host]);
    team.launch("n1", &join(&url, &token), &[]);
    eventually(seconds(60), || team.log("n1").contains("does not trust").then_some(()).ok_or(team.log("n1")));
    assert!(trusted() == current, "the agent has joined the copy");
}

#[test]
fn an_agent_moves_to_another_cluster_only_when_its_own_is_gone() {
    let mut team = Team::start_with(simulated());
    team.join_agent("n1", &[]);
    team.init("other", &[]);
    let stdout = team.stdout("other");
    let command = printed(&stdout, "agent");
    assert_has(&team.fails("n1", &command, 1), &["belongs to node n1 of another cluster"]);
    team.kill("a");
    team.start_as("n1", &command);
    wait_for_node(&team, "n1");
}

#[test]
fn doctor_checks_the_token_and_the_pin_without_joining() {
    let team = Team::start();
    let (url, token) = (team.url(), team.token(&["--uses", "1"]));
    let doctor = |flags: &[&str]| -> Value {
        let mut command = Command::new(binary("raftsman"));
        command.args(["doctor", "-o", "json", "--data-dir"]).arg(team.data_dir("new")).args(flags);
        let ran = Ran::run(command.env("RAFTSMAN_RUNTIME", "simulated"));
        serde_json::from_str(&ran.stdout).unwrap_or_else(|_| panic!("{ran}"))
    };
    for (url, token, status, expected) in [
        (&url, token.as_str(), "ok", "has the CA"),
        (&url, &mistyped(&token, 2), "failure", "does not match the pin"),
        (&url, "rm-agent-1", "failure", "three parts"),
        (&team.api_url("nobody"), &token, "failure", "cannot connect"),
    ] {
        let report = doctor(&["--role", "agent", "--join", url, "--token", token]);
        let check = report["checks"].as_array().unwrap().iter().find(|check| check["name"] == "join").unwrap();
        assert_has(&check.to_string(), &[&format!("\"{status}\""), expected]);
    }
    assert_eq!(listed(&team, &token)["uses"], 0);
    assert_has(&doctor(&["--join", &url, "--token", &token]).to_string(), &["\"agent\""]);
    let host = team.host("a");
    assert_has(
        &doctor(&["--init", "--advertise-address", &host]).to_string(),
        &[&format!("{host}:2380"), "--listen-peer"],
    );
}
