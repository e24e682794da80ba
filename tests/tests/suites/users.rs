//! `raftsman user`, and tokens in the store.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::members::{Members, Program};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

use crate::grpcurl;

/// An administrator with a working directory for the kubeconfigs.
struct Admin {
    client: Client,
    directory: tempfile::TempDir,
}

impl Admin {
    fn of(client: Client) -> Admin {
        Admin { client, directory: tempfile::tempdir().unwrap() }
    }

    fn file(&self, user: &str) -> PathBuf {
        self.directory.path().join(format!("{user}.kubeconfig"))
    }

    /// Runs `raftsman` with the words of `line`.
    fn run_as(&self, kubeconfig: &Path, line: &str) -> Ran {
        let mut command = Command::new(binary("raftsman"));
        command.args(line.split(' ')).env("RAFTSMAN_KUBECONFIG", kubeconfig).env("HOME", self.directory.path());
        Ran::run(command.current_dir(self.directory.path()))
    }

    fn run(&self, line: &str) -> Ran {
        self.run_as(Path::new(&self.client.kubeconfig()), line)
    }

    /// Runs `user add`, and returns what it says.
    #[track_caller]
    fn add(&self, line: &str) -> String {
        let ran = self.run(&format!("user add {line}"));
        assert_eq!(ran.code, Some(0), "{ran}");
        ran.stderr
    }

    fn kubectl_command(&self, user: &str, line: &str) -> Command {
        let mut command = self.client.kubectl_command(&line.split(' ').collect::<Vec<_>>());
        command.env("KUBECONFIG", self.file(user));
        command
    }

    fn kubectl(&self, user: &str, line: &str) -> Ran {
        Ran::run(&mut self.kubectl_command(user, line))
    }

    fn token(&self, user: &str) -> String {
        self.kubectl(user, "config view --raw -o=jsonpath={.users[0].user.token}").ok()
    }

    /// The user's entry in `user list`.
    fn listed(&self, user: &str) -> Value {
        let list: Value = serde_json::from_str(&self.run("user list -o json").ok()).unwrap();
        list["items"].as_array().unwrap().iter().find(|item| item["name"] == user).cloned().unwrap_or_default()
    }
}

#[test]
fn a_new_user_runs_jobs_in_a_baseline_namespace_until_revoked() {
    let admin = Admin::of(Cluster::shared("alice"));
    let said = admin.add("alice --namespace team-alice --role edit");
    assert!(said.contains("Created namespace team-alice") && said.contains("host network"), "{said}");
    assert!(!said.contains("does not enforce") && !said.contains(&admin.token("alice")), "{said}");
    assert_eq!(std::fs::metadata(admin.file("alice")).unwrap().permissions().mode() & 0o777, 0o600);

    assert_eq!(admin.run_as(&admin.file("alice"), "job run --image busybox -- echo mine").ok(), "mine\n");
    for (line, refusal) in [
        ("get pods -n default", "Forbidden"),
        ("run root --image=busybox --privileged", "violates PodSecurity"),
        ("label namespace team-alice pod-security.kubernetes.io/enforce-", "Forbidden"),
    ] {
        assert!(admin.kubectl("alice", line).fails(1).contains(refusal), "{line}");
    }
    for line in ["user add mallory --admin", "user list", "user revoke admin"] {
        let ran = admin.run_as(&admin.file("alice"), line);
        assert!(ran.code != Some(0) && ran.stderr.contains("forbidden"), "{ran}");
    }

    let mut watch = admin.kubectl_command("alice", "get jobs --watch -o=name");
    let mut watch = watch.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().starts_with("job.batch/echo-"));
    assert!(admin.run("user revoke alice").ok().contains("Removed role edit in namespace team-alice"));
    assert!(admin.kubectl("alice", "auth whoami").fails(1).contains("Unauthorized"));
    eventually(seconds(60), || watch.try_wait().unwrap().ok_or_else(|| "the watch is still open".to_owned()));
    assert_eq!(admin.listed("alice"), Value::Null);
    assert!(admin.run("user revoke alice").fails(1).contains("has no tokens or roles"));

    // The name can be used again, but the old token and role do not come back.
    let old = admin.token("alice");
    admin.add("alice");
    assert_ne!(admin.token("alice"), old);
    assert!(admin.kubectl("alice", "get jobs").fails(1).contains("Forbidden"));
}

#[test]
fn repeating_user_add_keeps_the_token_and_replaces_the_role() {
    let admin = Admin::of(Cluster::shared("bob"));
    let existing = &admin.client.namespace;
    let said = admin.add(&format!("bob -n {existing} --role edit --group bobs"));
    assert!(said.contains(&format!("Warning: namespace {existing} does not enforce Pod Security baseline")), "{said}");
    assert_eq!(admin.client.get("namespace", existing)["metadata"]["labels"].as_object().unwrap().len(), 1);
    let token = admin.token("bob");

    admin.add("bob -n team-bob --role admin");
    assert!(admin.add(&format!("bob -n {existing} --role view")).contains("instead of edit"));
    assert_eq!(admin.token("bob"), token);
    admin.kubectl("bob", "auth can-i create jobs").fails(1);
    admin.kubectl("bob", "auth can-i create roles -n team-bob").ok();
    let table = admin.run("user list -n team-bob").ok();
    let row: Vec<&str> = table.lines().find(|row| row.starts_with("bob ")).unwrap().split_whitespace().collect();
    assert_eq!(row, ["bob", &format!("{existing}/view,team-bob/admin"), "bobs", &token[4..12], "<never>"]);

    admin.run("user revoke bob -n team-bob").ok();
    admin.kubectl("bob", "auth can-i create roles -n team-bob").fails(1);
    admin.kubectl("bob", "get jobs").ok();

    // A second token, and the first one revoked alone.
    admin.add("bob --expires 1h");
    admin.run(&format!("user revoke bob --token {}", &token[4..12])).ok();
    assert!(admin.client.kubectl_as(&token, &["auth", "whoami"]).fails(1).contains("Unauthorized"));
    assert!(admin.kubectl("bob", "auth whoami").ok().contains("bobs"));
    assert_eq!(admin.listed("bob")["tokens"].as_array().unwrap().len(), 1);
}

#[test]
fn administrators_cluster_wide_roles_and_expiry() {
    let admin = Admin::of(Cluster::shared("roles"));
    admin.add("brief --expires 1s");
    admin.add("carol --admin");
    admin.run_as(&admin.file("carol"), "user add auditor@example.com -A --role view").ok();
    admin.kubectl("auditor@example.com", "get jobs -A").ok();
    assert!(admin.kubectl("auditor@example.com", "get secrets -A").fails(1).contains("Forbidden"));
    assert_eq!(admin.listed("auditor@example.com")["tokens"][0]["createdBy"], "carol");
    eventually(seconds(30), || match admin.kubectl("brief", "auth whoami") {
        ran if ran.stderr.contains("Unauthorized") => Ok(()),
        ran => Err(ran.to_string()),
    });
    assert!(admin.run("user list").ok().contains("(expired)"));
    assert!(admin.run_as(&admin.file("brief"), "job list").fails(4).contains("expired, revoked"));
    let renewed = admin.add("brief");
    assert!(renewed.contains("Created token") && !renewed.contains("valid until revoked"), "{renewed}");
    assert!(admin.add("brief --out elsewhere").contains("this one does not expire"));
    let is_fixed = |line| {
        admin.add(line);
        std::fs::read_to_string(admin.file("far")).unwrap().contains("cluster.example")
    };
    assert_eq!(["far --server https://cluster.example:6443", "far", "far --force"].map(is_fixed), [true, true, false]);
    let printed = admin.run("user add piped --out - --server https://cluster.example:6443").ok();
    assert!(printed.contains("https://cluster.example:6443") && printed.contains("rmu-"), "{printed}");

    // The permission to create tokens is not a way to become someone else.
    let rules = json!([{"apiGroups": ["raftsman.io"], "resources": ["usertokens"], "verbs": ["*"]}]);
    let metadata = json!({"name": "token-clerk"});
    let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": metadata, "rules": rules});
    admin.client.create(&role);
    admin.add("clerk -A --role token-clerk");
    let ran = admin.run_as(&admin.file("clerk"), "user add carol --out stolen");
    assert!(ran.code != Some(0) && ran.stderr.contains("cannot impersonate"), "{ran}");
}

#[test]
fn grpcurl_creates_lists_and_revokes_a_token() {
    let client = Cluster::shared("user-grpc");
    let call = |method: &str, request| grpcurl::call(&client, &format!("raftsman.v1.UserService/{method}"), &request);
    let created = grpcurl::parse(&call("CreateToken", json!({"user": "heidi", "lifetimeSeconds": 3600})).ok());
    assert!(client.kubectl_as(created["secret"].as_str().unwrap(), &["auth", "whoami"]).ok().contains("heidi"));
    let tokens = json!({"tokens": [created["token"]]});
    assert_eq!(grpcurl::parse(&call("ListTokens", json!({"user": "heidi"})).ok()), tokens);
    for (method, request) in [("RevokeTokens", json!({})), ("CreateToken", json!({"user": "a", "lifetimeSeconds": -1}))]
    {
        assert!(call(method, request).stderr.contains("InvalidArgument"), "{method}");
    }
    assert_eq!(grpcurl::parse(&call("RevokeTokens", json!({"user": "heidi"})).ok()), tokens);
    call("Block", json!({"user": "heidi"})).ok();
    assert!(call("ListBlocks", json!({})).ok().contains("heidi"));
    call("Unblock", json!({"user": "heidi"})).ok();
    assert!(call("Block", json!({"unlisted": true})).stderr.contains("InvalidArgument"));
}

#[test]
fn bad_input_changes_nothing() {
    let admin = Admin::of(Cluster::shared("bad-user"));
    std::fs::write(admin.directory.path().join("notes"), "mine").unwrap();
    for (line, code, message) in [
        ("dave --role edit", 2, "either --namespace or --all-namespaces"),
        ("dave -n team-dave", 2, "needs --role"),
        ("dave -n Team_Dave --role edit", 2, "invalid --namespace"),
        ("dave -n team-dave --role edit --expires 0", 2, "minimum"),
        ("dave -n team-dave --role edit --server cluster", 2, "https://HOST:PORT"),
        ("dave -n team-dave --role edit --out .", 2, "not a regular file"),
        ("dave -n team-dave --role edti", 1, "role \"edti\" not found"),
        ("dave -n team-dave --role edit --group system:nodes", 1, "reserved"),
        ("system:node:n1 -n team-dave --role edit", 1, "reserved"),
        ("../dave -n team-dave --role edit", 1, "must start with a letter"),
        ("dave -n team-dave --role edit --out missing/file", 1, "cannot write missing/file"),
        ("dave -n team-dave --role edit --out notes", 1, "--force"),
    ] {
        let said = admin.run(&format!("user add {line}")).fails(code);
        assert!(said.contains(message), "{line}: {said}");
    }
    assert_eq!(admin.listed("dave"), Value::Null);
    admin.client.kubectl(&["get", "namespace", "team-dave"]).fails(1);
    assert_eq!(std::fs::read_to_string(admin.directory.path().join("notes")).unwrap(), "mine");
    admin.add("dave -n team-dave --role edit --out notes --force");
}

#[test]
fn a_node_that_runs_pods_on_its_own_files_is_named() {
    let cluster = Cluster::start(&["--image-root", "*=/"]);
    let admin = Admin::of(cluster.client());
    let node = admin.client.kubectl(&["get", "nodes", "-o=jsonpath={.items[0].metadata.name}"]).ok();
    let warning = format!("does not separate tenants on node {node}: with --image-root '*=/'");
    let said = admin.add("erin -n team --role edit");
    assert!(said.contains(&warning), "{said}");

    // A cluster-wide role makes every namespace a tenant's.
    assert!(!admin.run("status").stdout.contains("not enforce Pod Security"));
    admin.add("erin -A --role edit");
    let status = admin.run("status").to_string();
    assert!(status.contains(&warning) && status.contains("namespaces default, "), "{status}");
}

#[test]
fn tokens_and_revocations_reach_every_server() {
    let mut members = Members::start(Program::Server);
    let admin = Admin::of(members.admin(0, "default"));
    let (pki, urls) = (members.pki(), [0, 1, 2].map(|index| members.api_url(index)));
    let is_accepted = |token: &str, index: usize| {
        let mut command = admin.client.kubectl_command(&["auth", "whoami", "--server", &urls[index], "--token", token]);
        let ran =
            Ran::run(command.arg("--certificate-authority").arg(pki.join("ca.crt")).env("KUBECONFIG", "/dev/null"));
        assert!(ran.code == Some(0) || ran.stderr.contains("Unauthorized"), "{ran}");
        ran.code == Some(0)
    };
    let wait_until = |token: &str, index, expected| {
        eventually(seconds(60), || {
            if is_accepted(token, index) == expected { Ok(()) } else { Err(format!("server {index}")) }
        });
    };
    eventually(seconds(60), || {
        let ran = admin.run("user add frank -n team --role edit");
        let file = std::fs::read_to_string(admin.file("frank")).unwrap_or_default();
        if urls.iter().all(|url| file.contains(url)) { Ok(()) } else { Err(ran.to_string()) }
    });
    admin.add("grace");
    assert!([2, 1, 0].into_iter().all(|index| is_accepted(&admin.token("grace"), index)), "at once");

    let token_command =
        |line: &str, directory: &Path| admin.run(&format!("token {line} --pki-dir {}", directory.display()));
    assert!(token_command("create --user ci", &pki).fails(1).contains("not a server's PKI directory"));
    let ci = token_command("create --user ci", &pki.join("a")).ok().trim().to_owned();
    wait_until(&ci, 2, true);

    // Server c misses the revocation, and comes back with a file that still lists the token.
    let admin_token = admin.client.token();
    members.kill(2);
    token_command(&format!("revoke {}", &admin_token[3..9]), &pki.join("a")).ok();
    members.leader();
    wait_until(&admin_token, 1, false);
    members.restart(2);
    assert!(!is_accepted(&admin_token, 2));
    admin.run("user revoke ci").ok();
    assert!(!is_accepted(&ci, 0));

    members.kill(0);
    members.leader();
    admin.kubectl("frank", "--context raftsman-b get jobs").ok();
    admin.run_as(&admin.file("frank"), "job list").ok();
}

#[test]
fn a_role_for_an_administrator_says_how_to_demote() {
    let admin = Admin::of(Cluster::shared("demoted"));
    admin.add("demoted --admin");
    let said = admin.add("demoted -n team-demoted --role view");
    let advice = said.lines().find(|line| line.contains("still an administrator")).expect(&said);
    admin.run(advice.split('`').nth(1).unwrap().strip_prefix("raftsman ").unwrap()).ok();
    assert!(!admin.add("demoted -n team-demoted --role view").contains("system:masters"));
    admin.kubectl("demoted", "get nodes").fails(1);
}

#[test]
fn simulated_nodes_cause_no_advice_to_turn_the_pod_network_on() {
    let mut team = tests::team::Team::prepare(Default::default());
    team.init("a", &["--pod-network"]);
    team.join_agent("n1", &["--runtime", "simulated"]);
    team.admin().wait_for_condition("node", "n1", "Ready", seconds(60));
    let said = Admin::of(team.admin()).add("fay -n team --role edit");
    assert!(!said.contains("host network"), "{said}");
}
