//! `server --init` and `server --join` with wrong input, and later starts.

use std::process::Command;

use serde_json::Value;
use tests::cluster::Cluster;
use tests::process::{Ran, binary};
use tests::team::{Setup, Team};

use super::{assert_has, listed, mistyped, printed, wait_for_members};

fn join<'a>(url: &'a str, token: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    [&["server", "--join", url, "--token", token], more].concat()
}

#[test]
fn a_refused_server_changes_nothing_and_the_corrected_command_works() {
    let mut team = Team::start();
    let (url, token, agent) = (team.url(), team.token(&["--type", "server"]), team.token(&[]));
    let (disguised, wrong_secret, wrong_pin) =
        (agent.replace("agent", "server"), mistyped(&token, 1), mistyped(&token, 2));
    for (args, code, expected) in [
        (join(&url, &agent, &[]), 2, "is for agents and cannot join servers"),
        (join(&url, &disguised, &[]), 4, "is invalid"),
        (join(&url, &wrong_secret, &[]), 4, "is invalid"),
        (join(&url, &wrong_pin, &[]), 1, "does not match the pin"),
        (join(&url, &token, &["--name", "a"]), 1, "server a already exists"),
        (join(&url, &token, &["--name", "B_"]), 2, "invalid --name"),
        (join(&url, &token, &["--init"]), 2, "--init cannot be used with --join"),
        (join(&url, &token, &["--insecure"]), 2, "--insecure cannot be used"),
        (join(&url, &token, &["--max-cluster-version", "5"]), 1, "supports only version 5"),
        (join(&url, &token, &["--max-cluster-version", "4"]), 2, "needs cluster version 5 or higher"),
        (vec!["server"], 1, "has not finished joining"),
    ] {
        assert_has(&team.fails("b", &args, code), &[expected]);
    }
    // The server enforces the type, too.
    let credential = agent.strip_prefix("rm-").unwrap().rsplit_once('.').unwrap().0;
    let mut grpcurl = Command::new(tests::peers::peer("grpcurl"));
    grpcurl
        .arg("-cacert")
        .arg(team.data_dir("a").join("pki/ca.crt"))
        .arg("-import-path")
        .arg(tests::process::top().join("proto"));
    grpcurl.args(["-proto", "raftsman/v1/join.proto", "-d", &format!(r#"{{"token": "{credential}"}}"#)]);
    let refused = Ran::run(grpcurl.args([url.trim_start_matches("https://"), "raftsman.v1.JoinService/JoinServer"]));
    assert_has(&refused.stderr, &["PermissionDenied", "cannot join servers"]);
    assert_eq!(listed(&team, &token)["uses"], 0);
    assert!(!team.data_dir("b").join("pki").exists());
    wait_for_members(&team, &["a"]);
    assert_has(&team.raftsman(&["member", "remove", "a"]).fails(1), &["no quorum"]);

    team.start_as("b", &join(&url, &token, &[]));
    wait_for_members(&team, &["a", "b"]);
    assert_has(&team.fails("c", &join(&url, &token, &[]), 4), &["already used"]);
    assert_has(&team.raftsman(&["member", "remove", "c"]).fails(1), &["not found; the members are"]);

    assert_has(&team.fails("b", &["server", "--init"], 1), &["a cluster that this server has joined"]);
    assert_has(&team.fails("b", &["server", "--name", "x"], 1), &["belongs to server b"]);
    team.init("other", &[]);
    let stdout = team.stdout("other");
    assert_has(&team.fails("b", &printed(&stdout, "server"), 1), &["belongs to another cluster"]);
    team.start_as("b", &join(&url, &token, &[]));
    wait_for_members(&team, &["a", "b"]);
}

#[test]
fn a_server_that_the_cluster_cannot_reach_is_not_added() {
    let mut team = Team::start_with(Setup { network: true, machines: 3, ..Setup::default() });
    let (url, token, unused) = (team.url(), team.token(&["--type", "server"]), team.host("unused"));
    for address in [unused.as_str(), "127.0.0.1"] {
        let stderr = team.fails("b", &join(&url, &token, &["--advertise-address", address]), 1);
        assert_has(&stderr, &[&format!("cannot connect to this server at {address}:2380"), "--advertise-address"]);
    }
    team.start_as("b", &join(&url, &token, &[]));
    wait_for_members(&team, &["a", "b"]);
}

#[test]
fn later_starts_need_the_cluster_key_but_no_flags() {
    let mut team = Team::prepare(Setup::default());
    let token_file = team.folder().join("tokens/agent").display().to_string();
    let flags = ["server", "--init", "--agent-token-file", &token_file, "--agent-token-ttl", "0"];
    assert_has(&team.fails("a", &flags, 1), &["--agent-token-file"]);
    std::fs::create_dir(team.folder().join("tokens")).unwrap();
    team.start_as("a", &flags);
    let token = std::fs::read_to_string(&token_file).unwrap();
    assert!(
        !team.stdout("a").contains(token.trim()) && printed(&team.stdout("a"), "agent").contains(&token_file.as_str())
    );
    assert_eq!((&listed(&team, &token)["state"], &listed(&team, &token)["expires"]), (&"valid".into(), &Value::Null));
    team.admin().kubectl(&["create", "secret", "generic", "kept", "--from-literal=a=b"]).ok();

    let (key, recovery) = (team.data_dir("a").join("pki/cluster.key"), team.folder().join("copy.key"));
    std::fs::rename(team.data_dir("a").join("recovery.key"), &recovery).unwrap();
    team.restart("a");
    assert_eq!(team.stdout("a").lines().count(), 1, "only the ready line");
    assert!(!team.data_dir("a").join("recovery.key").exists(), "the operator has taken it away");
    assert_eq!(team.raftsman(&["join-token", "list", "-o", "name"]).ok().lines().count(), 2);

    std::fs::remove_file(&key).unwrap();
    for args in [&["server"][..], &["server", "--init"]] {
        assert_has(&team.fails("a", args, 1), &["cluster.key is missing", "recovery key"]);
    }
    std::fs::copy(&recovery, &key).unwrap();
    let mut bare = Command::new(binary("raftsman"));
    bare.args(["server", "--data-dir"]).arg(team.data_dir("a"));
    let mut daemon = tests::cluster::Daemon::launch(team.folder(), "bare", bare);
    daemon.wait_ready();
    assert_eq!(daemon.ready.field("api"), team.api_url("a"));
    daemon.kill();

    // The only server may move, and can be joined at its new address.
    let (moved, url) = (team.host("moved"), team.api_url("moved"));
    team.start_as("a", &["server", "--advertise-address", &moved]);
    assert_eq!(team.admin().get("secret", "kept")["data"]["a"], "Yg==");
    let token = team.token(&["--type", "server"]);
    team.start_as("b", &join(&url, &token, &[]));
    wait_for_members(&team, &["a", "b"]);

    team.kill("b");
    std::fs::remove_dir_all(team.data_dir("b").join("store")).unwrap();
    assert_has(
        &team.fails("b", &["server"], 1),
        &["store is missing", "Unless the cluster was restored", "member remove b"],
    );
}

#[test]
fn a_server_that_is_restored_with_its_own_pki_directory_can_be_joined() {
    let mut team = Team::start();
    team.stop("a");
    let path = |name: &str| team.folder().join(name).display().to_string();
    let (snapshot, key, data, pki) = (path("snap"), path("a/recovery.key"), path("new"), path("new-pki"));
    let raftsman = |args: &[&str]| Ran::run(Command::new(binary("raftsman")).args(args));
    raftsman(&["snapshot", "save", &snapshot, "--data-dir", &path("a")]).ok();
    let flags = ["--name", "new", "--recovery-key", &key, "--data-dir", &data, "--pki-dir", &pki];
    let restored = raftsman(&[&["snapshot", "restore", &snapshot], &flags[..]].concat());
    let said = format!("{}{}", restored.stdout, restored.stderr);
    let command = said.lines().find(|line| line.trim().starts_with("raftsman server --data-dir"));
    let command: Vec<&str> = command.unwrap_or_else(|| panic!("{restored}")).split_whitespace().skip(1).collect();
    // The harness's --advertise-address would hide a command that starts a manually configured server.
    assert!(command.contains(&"--init"), "{said}");
    team.start_as("new", &command);
    team.join_server("b", &[]);
    wait_for_members(&team, &["b", "new"]);
}

#[test]
fn init_refuses_the_directory_of_another_cluster() {
    let mut team = Team::prepare(Setup::default());
    let mut dev = Cluster::start(&["--runtime", "simulated"]);
    dev.daemon.stop();
    let data = dev.data().display().to_string();
    assert_has(&team.fails("a", &["server", "--init", "--data-dir", &data], 1), &["data of another cluster"]);

    let out = team.folder().join("pki").display().to_string();
    Ran::run(Command::new(binary("raftsman")).args([
        "pki",
        "create",
        "--out",
        &out,
        "--server",
        &format!("a={}", team.host("a")),
    ]))
    .ok();
    let (pki, api, client) =
        (format!("{out}/a"), format!("{}:6443", team.host("a")), format!("{}:2379", team.host("a")));
    assert_has(&team.fails("a", &["server", "--init", "--pki-dir", &pki], 1), &["certificates of another cluster"]);
    let manual = ["server", "--pki-dir", &pki, "--listen-api", &api, "--listen-client", &client];
    team.start_as("a", &manual);
    let mut create = Command::new(binary("raftsman"));
    let refused = Ran::run(create.args(["join-token", "create", "--kubeconfig", &format!("{out}/admin.kubeconfig")]));
    assert_has(&refused.fails(1), &["raftsman pki adopt"]);
    assert_has(&team.fails("a", &["server", "--init"], 1), &["data of another cluster"]);
    team.start_as("a", &manual);
}
