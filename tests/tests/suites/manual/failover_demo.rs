//! `make demo-cluster` without a Docker engine. The `docker` suite runs it with one.

use std::fs;
use std::process::Command;

use tests::process::{Ran, assert_has, binary, text, top};
use tests::turn::HEAVY;

pub const VERIFIED: [&str; 3] = ["The new leader is", "30 tasks ran exactly once", "scheduled times ran exactly once"];

#[test]
fn without_docker_it_uses_local_processes_and_leaves_nothing() {
    let _turn = HEAVY.take();
    let directory = tempfile::tempdir().unwrap();
    let path = text(directory.path());
    let mut demo = Command::new(top().join("scripts/netns.sh"));
    demo.arg(top().join("scripts/demo_cluster.sh")).arg(binary("raftsman")).env_remove("KEEP").env_remove("DOCKER");
    demo.env("DOCKER_HOST", format!("unix://{path}/missing.sock")).env("TMPDIR", path);
    let printed = Ran::run(demo.env("RAFTSMAN_HEARTBEAT_INTERVAL", "500ms")).ok();
    assert_has(&printed, &["No Docker engine is reachable", "as local processes"]);
    assert_has(&printed, &VERIFIED);

    assert_eq!(fs::read_dir(path).unwrap().count(), 0);
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let commands = processes.filter_map(|process| fs::read_to_string(process.path().join("cmdline")).ok());
    assert_eq!(commands.filter(|command| command.contains(path)).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn lost_repeated_and_unexpected_tasks_fail_the_check() {
    let check = |starts: &str| {
        Ran::with_input(Command::new(top().join("scripts/ran_once.sh")).args(["0", "1"]), starts.as_bytes())
    };
    check("1\n0\n").ok();
    for (starts, error) in [
        ("", "task 0 ran 0 times\ntask 1 ran 0 times\n"),
        ("0\n0\n", "task 0 ran 2 times\ntask 1 ran 0 times\n"),
        ("0\n1\n2\n", "task 2 was not expected\n"),
    ] {
        assert_eq!(check(starts).fails(1), error);
    }
}
