//! Each attempt of a task starts with what the last one saved.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::process::Command;

use serde_json::json;
use tests::cluster::{Client, Cluster, Daemon};
use tests::jobs::{create_class, ends, pods};
use tests::members::{Members, Program, Setup};
use tests::patience::{until_ok, wait_for_text};
use tests::process::{assert_has, binary, text};
use tests::quotas::quota;
use tests::small_disk::SmallDisk;

use super::user::User;

/// Saves only on SIGTERM, and then exits with 0. Appends each step to the node's file `$STEPS`.
const TRAIN: &str = r#"
step=0 weights=seed
[ ! -e state/saved ] || read step weights < state/saved
trap 'echo $step $weights > state/saved; exit 0' TERM
while [ $step -lt 9 ]; do
  step=$((step + 1)) weights=$(echo $step $weights | cksum)
  printf $step >> $STEPS
  case $step in HANGS) sleep 600 & wait;; esac
done
echo $weights > model
"#;

/// Counts the attempts of a task in `$n`.
const COUNT: &str = "n=$(($(cat state/n 2>/dev/null || echo 0) + 1)); echo $n > state/n";

fn servers() -> Members {
    Members::start_with(Setup { count: 1, nodes: vec!["n1".to_owned(), "n2".to_owned()], ..Setup::of(Program::Server) })
}

/// A node with room for one Pod.
fn agent(members: &Members, name: &str) -> Daemon {
    let mut command = Command::new(binary("raftsman"));
    command.args(["agent", "--node-name", name, "--max-pods", "1", "--server", &members.api_url(0)]);
    command.arg("--kubeconfig").arg(members.pki().join(format!("node-{name}.kubeconfig")));
    command.arg("--data-dir").arg(members.folder().join(name));
    let mut agent = Daemon::launch(members.folder(), name, command);
    agent.wait_ready();
    agent
}

#[test]
fn a_training_run_survives_a_preemption_a_move_a_timeout_and_a_fix() {
    let members = servers();
    let (admin, _first) = (members.admin(0, "default").new_namespace("lab"), agent(&members, "n1"));
    let (user, steps) = (User::add(&admin), members.folder().join("steps"));
    let done = || fs::read_to_string(&steps).unwrap_or_default();
    let flags =
        format!("--upload . --collect model --checkpoint state/ --env STEPS={} -- exec sh train.sh", text(&steps));
    user.write("train.sh", TRAIN.replace("HANGS", "3|6"));
    user.run(&format!("job run -d --name train {flags}")).ok();
    wait_for_text(&["123"], done);

    let _second = agent(&members, "n2");
    create_class(&admin, "urgent", 1000);
    let mut urgent = super::job_with_files("urgent", &json!({}), "exec sleep 600");
    let pod = &mut urgent["spec"]["template"]["spec"];
    (pod["priorityClassName"], pod["nodeSelector"]) = (json!("urgent"), json!({"kubernetes.io/hostname": "n1"}));
    admin.create(&urgent);
    wait_for_text(&["456"], done);
    assert!(pods(&admin, "train").iter().any(|pod| pod["spec"]["nodeName"] == "n2"));
    admin.delete("job", "urgent");
    admin.patch("job", "train", &json!({"spec": {"activeDeadlineSeconds": 1}}));
    assert_has(&ends(&admin, "train", "Failed"), &["deadline"]);

    user.write("train.sh", TRAIN.replace("HANGS", "never"));
    user.run("job retry train --upload . --timeout 1h").ok();
    ends(&admin, "train-r1", "Complete");
    assert_eq!(done(), "123456789");
    user.run(&format!("job run --name undisturbed {flags}")).ok();
    user.run("job download train").ok();
    user.run("job download undisturbed").ok();
    assert_eq!(user.read("train/model"), user.read("undisturbed/model"));
    a_job_continues_past_its_run_time_behind_those_that_wait(&admin, &user);
}

#[test]
fn the_exit_code_continues_a_task_while_it_saves_and_up_to_the_limit() {
    let user = User::add(&Cluster::shared("checkpoint-continue"));
    let run = |flags: &str, script: &str| {
        user.run(&format!("job run {flags} --checkpoint state --checkpoint-exit-code 85 -- {script}"))
    };
    let script = "printf $JOB_COMPLETION_INDEX >> state/own; [ $(wc -c < state/own) = 3 ] || exit 85";
    run("--name array --array 2 --collect state/own", script).ok();
    user.run("job download array").ok();
    assert_eq!([user.read("array/0/state/own"), user.read("array/1/state/own")], ["000", "111"]);

    for (name, script, output, why) in [
        ("stuck", "echo same | tee state/n; exit 85".to_owned(), "same\nsame\n", "saved nothing new"),
        ("endless", format!("{COUNT}; echo $n; exit 85"), "1\n2\n3\n", "limit of 2"),
    ] {
        let ran = run(&format!("--name {name} --max-continuations 2"), &script);
        assert_eq!(ran.stdout, output, "{ran}");
        assert_has(&ran.fails(85), &[why]);
        assert_has(&user.run(&format!("job why {name}")).stdout, &[why]);
    }
}

/// A queue is cluster-wide, so this cannot use the shared cluster.
fn a_job_continues_past_its_run_time_behind_those_that_wait(admin: &Client, user: &User) {
    let queue = "slices";
    admin.raftsman(&["queue", "create", queue, "--pods", "1", "--default-run-time", "10s"]).ok();
    let script = format!("{COUNT}; trap 'exit 0' TERM; [ $n = 2 ] || sleep 600 & wait");
    user.run(&format!("job run -d --name long --queue {queue} --checkpoint state -- {script}")).ok();
    user.run(&format!("job run -d --name next --queue {queue} --timeout 1h -- true")).ok();
    ends(admin, "long", "Complete");
    let [long, next] = ["long", "next"].map(|name| admin.get("job", name)["status"].take());
    assert!(long["restarts"]["continuations"] == 1 && long["failed"].is_null(), "{long}");
    assert!(long["queue"]["sequence"].as_i64() > next["queue"]["sequence"].as_i64(), "{long} {next}");
    assert_eq!(next["succeeded"], 1);
}

#[test]
fn attempts_are_named_by_why_they_ended_also_when_their_pods_are_gone() {
    let admin = Cluster::shared("checkpoint-attempts");
    let user = User::add(&admin);
    let script = format!("{COUNT}; echo attempt $n; case $n in 1) exit 85;; 2) exec sleep 600;; esac");
    let flags = "--checkpoint state/ --checkpoint-exit-code 85 --grace-period 1s";
    user.run(&format!("job run -d --name job {flags} -- {script}")).ok();
    assert_eq!(admin.get("job", "job")["spec"]["requeueLimit"], 10);
    wait_for_text(&["attempt 2"], || user.run("job logs job").stdout);
    user.run("job suspend job").ok();
    tests::jobs::wait_until(&admin, "job", |status| status["startTime"].is_null() && status["active"].is_null());
    user.run("job resume job").ok();
    ends(&admin, "job", "Complete");
    admin.kubectl(&["delete", "pods", "--all"]).ok();
    let attempts = || user.run("job tasks job --attempts").stdout;
    wait_for_text(&["continued from its checkpoint", "suspended", "succeeded"], attempts);
    assert!(!attempts().contains("failed"), "{}", attempts());
}

#[test]
fn a_retry_starts_from_the_chosen_checkpoint() {
    let admin = Cluster::shared("checkpoint-choice");
    let user = User::add(&admin);
    let script = "echo saw $(ls state).; [ ! -e state/a ] || [ $(stat -c %Y state/a) = 1700000000 ] || echo touched; rm -f state/*
                  case $SAVE in nothing) ;; gone) rmdir state;; huge) truncate -s 31G state/huge;; *) touch -d @1700000000 state/$SAVE;; esac; exit 1";
    user.run(&format!("job run --name job --checkpoint state/ --env SAVE=a -- {script}")).fails(1);
    let retries = [
        ("torn", "a"),
        ("gone", "torn"),
        ("nothing --from-checkpoint previous", "a"),
        ("b", "a"),
        ("huge", "b"),
        ("nothing", "b"),
        ("nothing --from-checkpoint none", ""),
    ];
    for (number, (flags, seen)) in (1..).zip(retries) {
        let name = format!("job-r{number}");
        user.run(&format!("job retry job --env SAVE={flags}")).ok();
        ends(&admin, &name, "Failed");
        assert_eq!(admin.kubectl(&["logs", &format!("job/{name}")]).ok(), format!("saw {seen}.\n"), "{flags}");
        if flags == "huge" {
            assert_has(
                &user.run(&format!("job why {name}")).stdout,
                &["CheckpointFailed", "limit of 32212254720 bytes", "--rescue"],
            );
        }
    }
}

#[test]
fn every_stop_stores_the_checkpoint_before_the_next_attempt() {
    let admin = Cluster::shared("checkpoint-stops");
    let user = User::add(&admin);
    let reaches =
        |name: &str, attempt: &str| wait_for_text(&[attempt], || user.run(&format!("job logs {name}")).stdout);
    let script = format!("{COUNT}; [ $n != 4 ] || truncate -s 31G state/huge; echo attempt $n; exec sleep 600");
    user.run(&format!("job run -d --name job --checkpoint state/ -- {script}")).ok();
    reaches("job", "attempt 1");
    // The quota holds the first Pod in its transfer.
    admin.create(&quota("full", json!({"raftsman.io/files": "1"})));
    user.run("job suspend job").ok();
    wait_for_text(&["StoringFiles"], || json!(pods(&admin, "job")).to_string());
    user.run("job resume job").ok();
    tests::jobs::wait_until(&admin, "job", |status| status["startTime"].is_string());
    assert_eq!(pods(&admin, "job").len(), 1);
    admin.delete("resourcequota", "full");
    reaches("job", "attempt 2");

    user.run("job cancel job").ok();
    until_ok(|| user.run("job retry job --task-timeout 2s"));
    ends(&admin, "job-r1", "Failed");
    user.run("job retry job-r1 --task-timeout 1h").ok();
    reaches("job-r2", "attempt 4");
    user.run("job suspend job-r2").ok();
    wait_for_text(&["CheckpointFailed", "--rescue"], || user.run("job why job-r2").stdout);
}

#[test]
fn files_that_fill_most_of_the_disk_are_stored() {
    let members = servers();
    let _disk = SmallDisk::mount(&members.folder().join("n1/agent/files"), "size=30m");
    let (admin, _agent) = (members.admin(0, "default").new_namespace("lab"), agent(&members, "n1"));
    let user = User::add(&admin);
    let script = "[ ! -e state/model ] || exit 0; head -c 20M /dev/urandom > state/model; exit 1";
    user.run(&format!("job run --name big --checkpoint state/ --collect state/ -- {script}")).fails(1);
    tests::patience::wait_until("the partial result is stored", || {
        user.run("job download big failed --partial");
        user.path("failed/partial/state/model").exists()
    });
    user.run("job retry big").ok();
    ends(&admin, "big-r1", "Complete");
    user.run("job download big").ok();
    let [partial, result] =
        ["failed/partial/state/model", "big/state/model"].map(|path| fs::read(user.path(path)).unwrap());
    assert!(result.len() == 20 << 20 && result == partial);
}

#[test]
fn a_lost_node_leaves_the_previous_checkpoint_in_force_also_when_it_returns() {
    let members = servers();
    let (admin, mut lost) = (members.admin(0, "default").new_namespace("lab"), agent(&members, "n1"));
    let (user, steps) = (User::add(&admin), members.folder().join("steps"));
    let done = || fs::read_to_string(&steps).unwrap_or_default();
    let script = format!("{COUNT}; printf $n >> $STEPS; case $(cat $STEPS) in 1) exit 85;; 12) exec sleep 600;; esac");
    let flags = format!("--checkpoint state/ --checkpoint-exit-code 85 --env STEPS={}", text(&steps));
    user.run(&format!("job run -d --name job {flags} -- {script}")).ok();
    wait_for_text(&["12"], done);
    tests::jobs::wait_ready(&admin, "job", 1);

    lost.kill();
    admin.raftsman(&["node", "cordon", "n1"]).ok();
    // The node controller writes this once the Pod's toleration of several minutes has passed.
    let disruption = json!({"type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager"});
    let status = json!({"status": {"phase": "Failed", "reason": "NodeLost", "conditions": [disruption]}});
    let running = pods(&admin, "job").into_iter().find(|pod| pod["status"]["phase"] != "Failed").unwrap();
    admin.patch("pod", &format!("{}/status", running["metadata"]["name"].as_str().unwrap()), &status);
    let _other = agent(&members, "n2");
    ends(&admin, "job", "Complete");
    assert_eq!(done(), "122");

    let _returned = agent(&members, "n1");
    let volumes = members.folder().join("n1/agent/files/pods");
    tests::patience::wait_until("the lost Pod is removed", || fs::read_dir(&volumes).unwrap().next().is_none());
    user.run("job download job --checkpoint").ok();
    assert_eq!(user.read("job/checkpoint/state/n"), "1\n");
}
