//! A rolling upgrade under admitted, waiting, parked and preempting Jobs.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use tests::jobs::{create_class, names, pods, wait_complete, wait_until};
use tests::members::{Members, Program, Setup};
use tests::queue_audit::{Audit, Limit};
use tests::queue_fixture::{Fixture, Manifest, job};
use tests::queues::wait_held;

use super::{HELD, make_leader, old_binary, released, upgrade};

/// With all that each queue can borrow.
const LIMITS: [(&str, Limit); 5] = [
    ("ranked", Limit::Pods(2)),
    ("sweep", Limit::Pods(3)),
    ("lender", Limit::Pods(1)),
    ("parked", Limit::Pods(1)),
    ("steps", Limit::Pods(2)),
];

fn script(name: &str, queue: &str, script: &str) -> Manifest {
    job(name, queue, 0)
        .container(json!({"command": ["/bin/sh", "-c", script], "resources": {"requests": {"cpu": "10m"}}}))
}

/// Its Pods ignore SIGTERM, and exit 0 when the file with its name is removed from `shared`.
fn lasting(shared: &Path, name: &str, queue: &str) -> Manifest {
    fs::write(shared.join(name), "").unwrap();
    script(name, queue, &format!("trap '' TERM; while [ -e /data/{name} ]; do sleep 1; done"))
        .volume(json!({"hostPath": {"path": shared}}))
}

fn submit(lab: &Fixture, busy: &Fixture, shared: &Path) {
    create_class(lab, "high", 100);
    lab.queue("create ranked --cpu 20m --preempt");
    lab.queue("create sweep --cpu 20m --cohort lab");
    lab.queue("create lender --cpu 10m --cohort lab");
    lab.queue("create parked --cpu 10m");
    lab.start(lasting(shared, "array", "sweep").indexed(5, 3));
    lab.start(lasting(shared, "spared", "ranked").stops_after(3600));
    lab.start(lasting(shared, "victim", "ranked").stops_after(3600));
    lab.submit(lasting(shared, "waiting", "ranked"));
    lab.submit(lasting(shared, "urgent", "ranked").class("high"));
    lab.submit(lasting(shared, "parked", "parked").pod(json!({"nodeSelector": {"disk": "fast"}})));
    busy.queue("create steps --cpu 20m");
    busy.submit(script("steps", "steps", "sleep 1").indexed(10_000, 2));
}

#[track_caller]
fn assert_undisturbed(lab: &Fixture, busy: &Fixture) {
    let succeeded = busy.get("job", "steps")["status"]["succeeded"].as_u64().unwrap_or(0);
    wait_held(lab, "urgent", "WaitingForPreemptedWorkloads");
    wait_held(lab, "waiting", "WaitingForQuota");
    wait_held(lab, "parked", "Unschedulable");
    lab.runs(&["array", "array", "array", "spared"]);
    assert_eq!(lab.victims(), ["victim"]);
    wait_until(busy, "steps", |status| status["succeeded"].as_u64() > Some(succeeded + 2));
}

#[test]
fn queues_are_upgraded_without_restarting_a_job() {
    let mut members = Members::prepare(Setup { nodes: vec!["n1".into()], ..Setup::of(Program::Server) });
    for index in 0..3 {
        members.set_binary(index, released());
        members.launch_as(index, "new", &HELD, &[]);
    }
    (0..3).for_each(|index| members.wait_ready(index));
    let mut agent = members.start_agent("n1", Command::new(old_binary()));
    let lab = Fixture::new(members.admin(0, "default"));
    let (busy, audit) = (Fixture::new(lab.new_namespace("busy")), Audit::start(&members, &LIMITS));
    let shared = &members.folder().join("shared");
    fs::create_dir(shared).unwrap();
    submit(&lab, &busy, shared);
    assert_undisturbed(&lab, &busy);

    // A new server decides, and then an old one again.
    upgrade(&mut members, 0);
    for leader in [0, 2] {
        make_leader(&members, leader);
        members.leader_with(&["controllers", "scheduler"]);
        assert_undisturbed(&lab, &busy);
    }
    (1..3).for_each(|index| upgrade(&mut members, index));
    members.wait_listed(0, "clusterVersion", &json!(vec![proto::CLUSTER_VERSION; 3]));
    assert_eq!(agent.stop(), Some(0));
    let _agent = members.agent("n1");
    assert_undisturbed(&lab, &busy);

    busy.submit(script("between", "steps", "true").class("high"));
    wait_complete(&busy, "between");
    wait_until(&lab, "array", |status| status["queue"]["admission"]["minCount"] == 1);
    lab.start(lasting(shared, "owner", "lender"));
    fs::remove_file(shared.join("victim")).unwrap();
    lab.runs(&["array", "array", "owner", "spared", "urgent"]);
    assert_eq!(lab.victims(), ["array", "victim"]);
    lab.patch("node", "n1", &json!({"metadata": {"labels": {"disk": "fast"}}}));
    lab.runs(&["array", "array", "owner", "parked", "spared", "urgent"]);

    let (findings, steps) = (audit.findings(), busy.get("job", "steps")["status"].take());
    assert_eq!(findings.violations, [""; 0]);
    let started = findings.started.iter().filter(|job| *job == "steps").count();
    assert!((1..=pods(&busy, "steps").len()).contains(&started), "one of {started} Pods was deleted");
    assert!(steps["failed"].is_null() && steps["queue"]["evictions"].is_null(), "{steps}");
    busy.delete("job", "steps");
    fs::read_dir(shared).unwrap().for_each(|file| fs::remove_file(file.unwrap().path()).unwrap());
    names(&lab, "jobs").iter().for_each(|name| drop(wait_complete(&lab, name)));
}
