//! Tiny forms of the benchmarks of queues, cluster age, nodes, real processes and releases. Each must run to its end; no figure is judged.

use std::process::Command;

use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary, raftsman, text, top};
use tests::turn::LIGHT;

fn names(client: &Client, kinds: &str) -> String {
    client.kubectl_anywhere(&["get", kinds, "--all-namespaces", "--output=name"]).ok()
}

#[test]
fn backlogs_drain_with_and_without_queues() {
    let cluster = Cluster::start(&["--runtime", "simulated", "--reserve-after", "1s"]);
    let client = cluster.client();
    for queues in ["0", "3"] {
        let report = client.raftsman(&["bench", "queue", "--jobs=12", "--sizes=5", "--queues", queues]).ok();
        for part in [&format!("12 Jobs of 5 sizes in {queues} queues"), "kB a Job", "all 12 completed"] {
            assert!(report.contains(part), "{part}: {report}");
        }
    }
    let report = client.raftsman(&["bench", "reservations", "--seconds=1"]).ok();
    assert!(report.contains("% of 1 nodes") && report.contains(" of 1 started"), "{report}");

    let nodes = client.list("nodes", "raftsman.io/bench");
    assert!(nodes.is_empty(), "the nodes keep the benchmark's label: {nodes:?}");
    eventually(seconds(120), || match names(&client, "jobs,localqueues,clusterqueues,resourceflavors") {
        left if left.trim().is_empty() => Ok(()),
        left => Err(format!("the benchmarks left {left}")),
    });
}

#[test]
fn a_cluster_with_real_nodes_is_refused() {
    let refusal = Cluster::shared("bench").raftsman(&["bench", "queue"]).fails(1);
    assert!(refusal.contains("needs a cluster of simulated nodes"), "{refusal}");
}

/// Runs a benchmark that starts its own cluster, which it must remove even if it fails.
fn with_own_cluster(args: &[&str]) -> Ran {
    let (_turn, dir) = (LIGHT.take(), tempfile::tempdir().expect("a temporary directory"));
    let ran = raftsman(&[&["bench"], args, &["--dir", text(dir.path())]].concat());
    std::fs::remove_dir(dir.path()).expect("the benchmark removes its cluster");
    ran
}

#[test]
fn a_cluster_ages_and_an_early_array_is_retried() {
    let args = ["age", "--tasks=30", "--array-size=20", "--jobs=5", "--early-arrays=15", "--retirement=pods=5"];
    let report = with_own_cluster(&args).ok();
    let rows = |start: &str| report.lines().filter(|line| line.starts_with(start)).count();
    assert_eq!(["arrays ", "jobs ", "kill -9"].map(rows), [2, 1, 2], "{report}");
    assert!(report.contains("ran only the 3 failed indexes") && report.contains("all 35 tasks"), "{report}");
}

#[test]
fn separate_agents_are_measured_and_survive_server_failures() {
    let args = ["nodes", "--nodes=2", "--tasks=6", "--idle-seconds=1", "--failover-nodes=3", "--observe-seconds=0"];
    let agents = tempfile::tempdir().unwrap();
    let report = with_own_cluster(&[&args[..], &["--agent-dir", agents.path().to_str().unwrap()]].concat()).ok();
    assert_eq!(agents.path().read_dir().unwrap().count(), 0);
    assert!(report.contains("\n    2 ") && report.contains("all 6 Pods still run"), "{report}");
}

#[test]
fn a_server_that_exits_fails_the_benchmark() {
    let error = with_own_cluster(&["age", "--server-flag=--no-such-flag"]).fails(1);
    assert!(error.contains("server-0 ended unexpectedly") && error.contains("--no-such-flag"), "{error}");
}

#[test]
fn real_processes_are_timed() {
    let _turn = LIGHT.take();
    let mut command = Command::new(top().join("scripts/netns.sh"));
    command.arg(top().join("scripts/bench_processes.py")).arg(binary("raftsman"));
    let report = Ran::run(command.args([
        "--tasks=4",
        "--parallel=2",
        "--rounds=1",
        "--steps=1",
        "--systems",
        "raftsman",
        "floor",
    ]))
    .ok();
    let figures = report.lines().find(|line| line.starts_with("raftsman: "));
    assert!(figures.is_some_and(|line| line.contains("tasks/s") && line.contains("in a chain")), "{report}");
}

/// Compares the executable with itself in one pair, and checks the part and the name of each figure.
fn compare_with_itself(flags: &[&str], expected: &[&str]) {
    let _turn = LIGHT.take();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("figures.json");
    let mut command = Command::new(top().join("scripts/bench_release.sh"));
    command.args([binary("raftsman"), binary("raftsman")]).args(["--pairs=1", "--json", text(&file)]).args(flags);
    let report = Ran::run(&mut command).ok();
    let json = std::fs::read(file).expect("the comparison writes its figures");
    let figures: serde_json::Value = serde_json::from_slice(&json).expect("the figures are JSON");
    let rows = figures["rows"].as_array().expect("the figures have rows");
    for name in expected {
        let (part, figure) = name.split_once(": ").expect("a name has two parts");
        let row = rows.iter().find(|row| row["part"] == part && row["figure"] == figure);
        assert!(row.is_some_and(|row| row["ratio"]["median"].is_number()), "{name} has no ratio in:\n{report}");
    }
}

#[test]
fn a_release_is_compared_on_simulated_work() {
    compare_with_itself(
        &["--parts=arrays,jobs,backlog", "--tasks=8", "--jobs=4", "--backlog=4"],
        &["arrays: CPU per task", "arrays: Server memory afterwards", "jobs: CPU per task", "backlog: CPU per task"],
    );
}

#[test]
fn a_release_is_compared_on_idle_nodes() {
    compare_with_itself(&["--parts=nodes", "--nodes=2", "--idle-seconds=1"], &["nodes: Idle CPU with 2"]);
}

#[test]
fn a_release_is_compared_on_real_containers() {
    compare_with_itself(&["--parts=containers", "--containers=2"], &["containers: CPU per task", "containers: Rate"]);
}
