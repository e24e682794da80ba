//! An interrupted run ends like an undisturbed one, or says what is missing.

use std::process::Command;

use serde_json::json;
use tests::cluster::Cluster;
use tests::jobs::{ends, pods};
use tests::patience::wait_for_text;
use tests::peers::python;
use tests::prerequisites::require_root;
use tests::process::{Ran, assert_has, binary, top};
use tests::quotas::quota;

use super::fill_quota;
use super::user::User;

/// Counts the attempts of a task in `$n`.
const COUNT: &str = "n=$(($(cat state/n 2>/dev/null || echo 0) + 1))";
const SLICES: &str = "--checkpoint state/ --checkpoint-exit-code 85";

#[test]
fn collected_files_follow_their_checkpoint_and_are_no_progress() {
    let admin = Cluster::shared("collected-continue");
    let user = User::add(&admin);
    let script = format!(
        "{COUNT}; echo $WORD >> out/log
         [ $n != 1 ] || {{ mkdir out/empty tmp; echo best > tmp/best; ln -s ../state/n out/n; ln -s /work/tmp/best out/best; }}
         [ $WORD = unsaved ] || echo $n > state/n
         case $WORD in unsaved) exit 85;; last) rmdir out/empty;; *) exit 1;; esac"
    );
    user.run(&format!("job run --name job {SLICES} --collect out/ --env WORD=first -- {script}")).fails(1);
    for (number, flags) in (1..).zip(["second", "unsaved", "torn"]) {
        user.run(&format!("job retry job --env WORD={flags}")).ok();
        ends(&admin, &format!("job-r{number}"), "Failed");
    }
    assert_eq!(pods(&admin, "job-r2").len(), 1, "collected files alone do not continue a task");
    user.run("job retry job --env WORD=last --from-checkpoint previous").ok();
    ends(&admin, "job-r4", "Complete");
    let download = user.run("job download job");
    assert_eq!((download.code, download.stderr.as_str()), (Some(0), ""));
    let read = |name| user.read(&format!("job/out/{name}"));
    assert_eq!(["log", "n", "best"].map(read), ["first\nsecond\nlast\n", "3\n", "best\n"]);
    user.run("job download job --checkpoint").ok();
    assert!(!user.path("job/checkpoint/out").exists());
}

#[test]
fn a_new_upload_replaces_collected_code() {
    let admin = Cluster::shared("collected-code");
    let user = User::add(&admin);
    user.write("task.sh", "echo old >> log; echo saved > state/n; exit 1");
    user.run("job run --name job --upload task.sh --checkpoint state/ --collect . -- sh task.sh").fails(1);
    user.write("task.sh", "echo new >> log");
    user.run("job retry job --upload task.sh").ok();
    ends(&admin, "job-r1", "Complete");
    user.run("job download job").ok();
    assert_eq!(user.read("job/log"), "old\nnew\n");
}

#[test]
fn collected_files_that_are_too_large_cost_no_checkpoint_and_are_reported() {
    let user = User::add(&Cluster::shared("collected-large"));
    let script = format!(
        "{COUNT}; echo $n > state/n; echo $n >> out/log; [ $n != 1 ] || truncate -s 6G out/huge; [ $n = 3 ] || exit 85"
    );
    let ran = user.run(&format!("job run --name job {SLICES} --collect out/ -- {script}"));
    assert_eq!(ran.code, Some(0), "{ran}");
    let why = user.run("job why job");
    for said in [ran.stderr, user.run("job download job").stderr, why.stdout + &why.stderr] {
        assert_has(&said, &["these results may be incomplete"]);
    }
    assert_eq!(user.read("job/out/log"), "1\n2\n3\n");
}

#[test]
fn a_rank_that_is_replaced_alone_resumes_from_its_own_checkpoint() {
    let user = User::add(&Cluster::shared("rank-alone"));
    let script = format!(
        "[ $JOB_COMPLETION_INDEX = 1 ] || exec sleep 600; {COUNT}; echo $n > state/n; echo attempt $n; [ $n = 2 ]"
    );
    user.run(&format!(
        "job run -d --name job --array 2 --gang --no-restart-all --retries 1 --checkpoint state/ -- {script}"
    ))
    .ok();
    wait_for_text(&["attempt 2"], || user.run("job logs job --index 1").stdout);
    user.run("job cancel job").ok();
}

#[test]
fn ranks_that_continue_together_are_not_shown_as_failed() {
    let admin = Cluster::shared("ranks-continued");
    let user = User::add(&admin);
    let script = "[ $JOB_COMPLETION_INDEX = 1 ] && { [ -e out/again ] && exit; touch out/again; exit 85; }
        [ -e state/n ] && exit; echo 1 > state/n; exit 85";
    user.run(&format!("job run --name job --array 2 --gang {SLICES} --collect out/ -- {script}")).ok();
    let table = admin.kubectl(&["get", "pods"]).stdout;
    assert_eq!(["Continued", "Completed"].map(|word| table.matches(word).count()), [2, 2], "{table}");
}

#[test]
fn a_stop_sends_the_chosen_signal_first_and_the_stop_signal_last() {
    let admin = Cluster::shared("stop-notice");
    let user = User::add(&admin);
    for (name, grace, traps) in [
        ("signal", "10m", "trap 'sleep 1; echo USR1 > state/saved; exit 0' USR1; trap 'exit 1' TERM"),
        ("unhandled", "10m", "trap 'echo TERM > state/saved; exit 0' TERM"),
        ("term", "15s", "trap 'echo USR1 > state/saved' USR1; trap 'echo TERM >> state/saved; exit 0' TERM"),
    ] {
        let script = format!("cat state/saved && exit; {traps}; echo ready; while :; do sleep 1 & wait || :; done");
        let flags = format!("--checkpoint state/ --timeout 1h --signal USR1@1m --grace-period {grace}");
        user.run(&format!("job run -d --name {name} {flags} -- {script}")).ok();
        wait_for_text(&["ready"], || user.run(&format!("job logs {name}")).stdout);
        user.run(&format!("job suspend {name}")).ok();
    }
    for (name, saved) in [("signal", "USR1\n"), ("unhandled", "TERM\n"), ("term", "USR1\nTERM\n")] {
        // A copy may be stored during the grace period.
        tests::patience::wait_until("its Pod has gone", || pods(&admin, name).is_empty());
        user.run(&format!("job download {name} --checkpoint")).ok();
        assert_eq!(user.read(&format!("{name}/checkpoint/state/saved")), saved);
    }
}

#[test]
fn a_pod_that_only_stores_its_results_holds_no_resource_quota() {
    let admin = Cluster::shared("storing-quota");
    let user = User::add(&admin);
    fill_quota(&admin, json!({"pods": "1"}));
    user.run("job run -d --name first --collect out -- echo result > out").ok();
    wait_for_text(&["waits for its results to be stored", "no room"], || user.run("job why first").stdout);
    user.run("job run --name second -- true").ok();
    admin.delete("resourcequota", "full");
    ends(&admin, "first", "Complete");
}

#[test]
fn storing_results_does_not_count_toward_a_queues_run_time_limit() {
    let admin = Cluster::shared("storing-limit");
    let user = User::add(&admin);
    admin.raftsman(&["queue", "create", "storing-limit", "--cpu", "1", "--default-run-time", "20s"]).ok();
    fill_quota(&admin, json!({}));
    let jobs = [("one", "--checkpoint state/"), ("array", "--array 2")];
    for (name, flags) in jobs {
        let flags = format!("--name {name} --queue storing-limit --cpu 10m --collect out {flags}");
        user.run(&format!("job run -d {flags} -- echo result > out")).ok();
        wait_for_text(&["no room"], || user.run(&format!("job why {name}")).stdout);
    }
    user.run("job run --name later --queue storing-limit --cpu 10m -- sleep 600").fails(124);
    admin.delete("resourcequota", "full");
    for (name, count) in [("one", 1), ("array", 2)] {
        ends(&admin, name, "Complete");
        assert_eq!(pods(&admin, name).len(), count);
    }
}

#[test]
fn partial_results_that_wait_on_their_node_are_listed_and_rescued() {
    let admin = Cluster::shared("unsent-partial");
    let user = User::add(&admin);
    admin.create(&quota("full", json!({"raftsman.io/files": "1"})));
    // The node keeps the first as an archive, and the second as a directory.
    let script = "echo kept > out/log; [ $JOB_COMPLETION_INDEX = 0 ] || truncate -s 17M out/large; exit 1";
    user.run(&format!("job run -d --name job --array 2 --collect out/ -- {script}")).ok();
    ends(&admin, "job", "Failed");
    tests::patience::wait_until("both are listed", || {
        user.run("job download job --list").stdout.matches("rescue,unsent").count() == 2
    });
    assert_has(&user.run("job download job --partial").fails(1), &["--rescue"]);
    user.run("job download job --rescue").ok();
    assert_eq!(["job/rescue/0/out/log", "job/rescue/1/out/log"].map(|path| user.read(path)), ["kept\n"; 2]);
}

/// `make test-interruptions` runs the whole table.
fn table(cells: &[&str]) {
    require_root();
    let mut command = Command::new(python());
    command.arg("-B").arg(top().join("tests/interruptions/table.py")).arg("--binary").arg(binary("raftsman"));
    Ran::run(command.args(["--jobs", "1"]).args(cells)).ok();
}

#[test]
fn table_of_tasks_and_calls() {
    table(&["task/preemption", "map/preemption", "pipeline/full-quota", "sweep/checkpoint-exit"]);
}

#[test]
fn table_of_gangs() {
    table(&[
        "gang/crash",
        "gang/drain-finished-rank",
        "gang-rank0/checkpoint-exit",
        "gang/out-of-memory",
        "gang-rank0/killed-while-saving",
    ]);
}

#[test]
fn table_of_restores() {
    table(&["task/restore", "pipeline/restore-after-success"]);
}
