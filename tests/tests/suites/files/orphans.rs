//! What was stored after the snapshot from which a cluster is restored.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tests::cluster::Client;
use tests::patience::{until_ok, wait_for_text, wait_until};
use tests::process::{assert_has, raftsman, text};
use tests::team::Team;

use super::user::User;

fn save(team: &Team) -> PathBuf {
    let snapshot = team.folder().join("backup.snap");
    let store = format!("--store-endpoints=https://{}:2379", team.host("a"));
    raftsman(&["snapshot", "save", text(&snapshot), &store, "--pki-dir", text(&team.data_dir("a").join("pki"))]).ok();
    snapshot
}

/// Replaces only the store of the stopped server, and starts it.
fn restore(team: &mut Team, snapshot: &Path) {
    let data = team.data_dir("a");
    fs::rename(data.join("store"), team.folder().join("old-store")).unwrap();
    raftsman(&["snapshot", "restore", text(snapshot), "--data-dir", text(&data)]).ok();
    team.start_as("a", &["server"]);
}

#[test]
fn newer_results_and_logs_are_listed_as_orphans_and_can_be_read() {
    let mut team = Team::start();
    team.join_agent("n1", &[]);
    let data = team.data_dir("a");
    let known = User::add(&Client::at(&data, "known"));
    let snapshot = save(&team);

    known.run("job run --name train --collect out -- echo 42 | tee out").ok();
    User::add(&Client::at(&data, "forgotten")).run("job run --name other --collect out -- echo 43 | tee out").ok();
    let logs = || walkdir::WalkDir::new(data.join("log-archive")).min_depth(4).into_iter().flatten();
    wait_until("both logs are archived", || logs().filter(|log| text(log.path()).ends_with(".ok")).count() == 2);
    team.stop("n1");
    team.stop("a");
    restore(&mut team, &snapshot);

    wait_for_text(&["Results,Orphaned", "Logs,Orphaned", "train"], || known.run("files list").stdout);
    assert_eq!(known.run("job logs train").fails(0).matches("orphans").count(), 1);
    assert_eq!(known.run("job logs train").stdout, "42\n");
    assert_has(&known.run("job download train").fails(1), &["may be incomplete"]);
    assert_eq!(known.read("train/out"), "42\n");

    // Only administrators get what belonged to a namespace that the snapshot lacks.
    assert!(!known.run("files list").stdout.contains("other"));
    let system = |args: &[&str]| team.raftsman(&[args, &["--namespace=kube-system"]].concat());
    wait_for_text(&["Results,Orphaned", "Logs,Orphaned", "other"], || system(&["files", "list"]).stdout);
    assert_eq!(system(&["job", "logs", "other"]).stdout, "43\n");

    let listed: Value = serde_json::from_str(&known.run("files list -o json").stdout).unwrap();
    for item in listed["items"].as_array().unwrap() {
        until_ok(|| known.run(&format!("files delete {}", item["id"].as_str().unwrap())));
    }
    assert_has(&known.run("job logs train").fails(1), &["not found"]);
}

#[test]
fn logs_and_files_that_were_still_on_a_node_can_be_read() {
    let mut team = Team::start();
    team.join_agent("n1", &[]);
    let data = team.data_dir("a");
    let known = User::add(&Client::at(&data, "known"));
    let snapshot = save(&team);

    let forgotten = User::add(&Client::at(&data, "forgotten"));
    known.run("job run --name typo --collect absent -- echo 41 > out").fails(120);
    for (user, name) in [(&known, "train"), (&forgotten, "other")] {
        user.run(&format!("job run -d --name {name} --collect out -- echo {name} > out; cat out; exec sleep 600")).ok();
        wait_for_text(&[name], || user.run(&format!("job logs {name}")).stdout);
    }
    team.kill("a");
    restore(&mut team, &snapshot);

    wait_for_text(&["train\n"], || known.run("job logs train").stdout);
    wait_for_text(&["other\n"], || team.raftsman(&["job", "logs", "other", "--namespace=kube-system"]).stdout);
    for (name, content) in [("typo", "41\n"), ("train", "train\n")] {
        until_ok(|| known.run(&format!("job download {name} --rescue")));
        assert_eq!(known.read(&format!("{name}/rescue/out")), content);
    }
    assert_has(&known.run("job download absent --rescue").fails(1), &["not found"]);

    let rescued = team.folder().join("rescued");
    until_ok(|| team.raftsman(&["job", "download", "other", text(&rescued), "--rescue", "--namespace=forgotten"]));
    assert_eq!(fs::read_to_string(rescued.join("rescue/out")).unwrap(), "other\n");
    let new_owner = User::add(&Client::at(&data, "forgotten"));
    assert_has(&new_owner.run("job download other --rescue").fails(1), &["not found"]);
}
