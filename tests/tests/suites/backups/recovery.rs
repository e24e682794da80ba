//! The loss of all servers of a cluster that was created with `--init`.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tests::cluster::{Client, job};
use tests::patience::{eventually, seconds, wait_for_text};
use tests::process::{Ran, raftsman, text};
use tests::snapshots::listed;
use tests::team::Team;

const PASSWORD: &str = "correct-horse-battery-staple";

/// What is left of a cluster whose server `a` is gone. The agent `n1` still runs.
struct Disaster {
    team: Team,
    snapshot: PathBuf,
    recovery_key: PathBuf,
    alice: PathBuf,
}

/// `later` runs after the snapshot.
fn disaster(later: impl FnOnce(&mut Team)) -> Disaster {
    let mut team = Team::start();
    let data = team.data_dir("a");
    wait_for_text(&["only local"], || team.raftsman(&["status"]).to_string());
    team.join_agent("n1", &[]);
    let (admin, alice) = (team.admin(), team.folder().join("alice.kubeconfig"));
    admin.kubectl(&["create", "secret", "generic", "db", &format!("--from-literal=password={PASSWORD}")]).ok();
    admin.kubectl(&["create", "configmap", "settings"]).ok();
    let annotations = json!({"kubernetes.io/service-account.name": "default"});
    let metadata = json!({"name": "ci", "annotations": annotations});
    admin.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "kubernetes.io/service-account-token"}));
    team.raftsman(&["user", "add", "alice", "--namespace", "default", "--role", "edit", "--out", text(&alice)]).ok();

    // The default schedule has taken its first snapshot. The next one has everything above.
    let first = listed(&["--data-dir", text(&data)]);
    let trial = team.folder().join("trial");
    restore(Path::new(&first[0]), &trial, &["--recovery-key", text(&data.join("recovery.key"))]).ok();
    assert!(trial.join("admin.kubeconfig").exists(), "even the first snapshot has the CAs");
    team.stop("a");
    team.start_as("a", &["server", "--snapshot-schedule", "@every 1s", "--snapshot-retention", "1000"]);
    let newest = eventually(seconds(90), || {
        listed(&["--data-dir", text(&data)]).pop().filter(|newest| !first.contains(newest)).ok_or("no new one".into())
    });
    let (snapshot, recovery_key) = (team.folder().join("copy.snap"), team.folder().join("copy.key"));
    fs::copy(newest, &snapshot).unwrap();
    fs::copy(data.join("recovery.key"), &recovery_key).unwrap();

    later(&mut team);
    team.kill("a");
    fs::remove_dir_all(data).unwrap();
    Disaster { team, snapshot, recovery_key, alice }
}

fn restore(snapshot: &Path, data: &Path, flags: &[&str]) -> Ran {
    raftsman(&[&["snapshot", "restore", text(snapshot), "--data-dir", text(data), "-o", "json"], flags].concat())
}

fn runs_a_job_on(admin: &Client, node: &str) {
    let name = format!("on-{node}");
    let mut job: Value = serde_json::from_str(&job(&name, "true", "")).unwrap();
    job["spec"]["template"]["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": node});
    admin.create(&job);
    admin.wait_for_job(&name, "Complete", seconds(120));
}

fn password(admin: &Client, flags: &[&str]) -> Ran {
    admin.kubectl(&[&["get", "secret", "db", "-o", "go-template={{.data.password | base64decode}}"], flags].concat())
}

fn rejoin(team: &mut Team, node: &str) {
    let (url, token) = (team.url(), team.token(&[]));
    team.stop(node);
    team.start_as(node, &["agent", "--join", &url, "--token", &token]);
}

#[test]
fn a_snapshot_and_the_recovery_key_restore_everything() {
    let Disaster { mut team, snapshot, recovery_key, alice } = disaster(|team| {
        team.raftsman(&["user", "revoke", "alice"]).ok();
        team.join_agent("late", &[]);
    });
    let key = ["--recovery-key", text(&recovery_key)];

    // At the old address, agents and users notice nothing.
    let ran = restore(&snapshot, &team.data_dir("a"), &[&key[..], &["--name", "a"]].concat());
    assert!(ran.stderr.contains("(alice)") && ran.stderr.contains("raftsman user revoke"), "{ran}");
    let report: Value = serde_json::from_str(&ran.ok()).unwrap();
    let valid = &report["validCredentials"];
    assert_eq!((&valid["nodes"], &valid["serviceAccountTokenSecrets"]), (&json!(["n1"]), &json!(["default/ci"])));
    assert!(valid["joinTokens"].to_string().contains("\"server\""), "{valid}");
    team.start_as("a", &["server"]);
    assert_eq!(password(&team.admin(), &["--kubeconfig", text(&alice)]).ok(), PASSWORD);
    runs_a_job_on(&team.admin(), "n1");
    rejoin(&mut team, "late");
    runs_a_job_on(&team.admin(), "late");

    // On a machine with another name and address, they need only that address.
    team.kill("late");
    team.kill("a");
    restore(&snapshot, &team.data_dir("z"), &[&key[..], &["--name", "z"]].concat()).ok();
    team.start_as("z", &["server"]);
    let url = team.api_url("z");
    assert_eq!(password(&team.admin(), &["--kubeconfig", text(&alice), "--server", &url]).ok(), PASSWORD);
    team.stop("n1");
    team.start_as("n1", &["agent", "--join", &url]);
    runs_a_job_on(&team.admin(), "n1");
    team.join_server("y", &[]);
    assert_eq!(password(&team.admin_at("y"), &[]).ok(), PASSWORD);
}

#[test]
fn without_the_recovery_key_all_but_the_secrets_is_restored() {
    let Disaster { mut team, snapshot, recovery_key, alice } = disaster(|_| {});
    let (data, other_key) = (team.data_dir("z"), team.folder().join("other.key"));
    pki::seal::ClusterKey::generate().write(&other_key).unwrap();
    for (flags, reason) in [
        (&[][..], "--without-recovery-key"),
        (&["--recovery-key", text(&other_key)], "but this snapshot needs recovery key"),
        (&["--recovery-key", text(&alice)], "not a Raftsman cluster key"),
        (&["--recovery-key", "/nonexistent/key"], "cannot read /nonexistent/key"),
    ] {
        let error = restore(&snapshot, &data, flags).fails(1);
        assert!(error.contains(reason), "{error}");
        assert_eq!(fs::read_dir(&data).map_or(0, Iterator::count), 0, "a failed restore leaves nothing");
    }

    let ran = restore(&snapshot, &data, &["--without-recovery-key", "--name", "z"]);
    assert!(ran.stderr.contains("default/db") && ran.stderr.contains("new CA"), "{ran}");
    let report: Value = serde_json::from_str(&ran.ok()).unwrap();
    assert_eq!(report["lostSecrets"], json!(["default/ci", "default/db"]), "all Secrets were encrypted");
    let bytes = fs::read(&snapshot).unwrap();
    for secret in [PASSWORD, "PRIVATE KEY"] {
        assert!(!bytes.windows(secret.len()).any(|window| window == secret.as_bytes()), "{secret}");
    }
    assert_ne!(fs::read(data.join("recovery.key")).unwrap(), fs::read(recovery_key).unwrap());

    team.start_as("z", &["server"]);
    let (admin, url) = (team.admin(), team.api_url("z"));
    admin.get("configmap", "settings");
    assert!(password(&admin, &[]).fails(1).contains("NotFound"));
    assert!(password(&admin, &["--kubeconfig", text(&alice), "--server", &url]).fails(1).contains("certificate"));
    admin.kubectl(&["create", "secret", "generic", "db", "--from-literal=password=new"]).ok();
    assert_eq!(password(&admin, &[]).ok(), "new");
    rejoin(&mut team, "n1");
    runs_a_job_on(&admin, "n1");
}
