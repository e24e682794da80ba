//! The Jobs of one creator share what they learn about a node.

use std::thread::sleep;

use serde_json::{Value, json};
use tests::jobs::is_running;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::queue_fixture::{Fixture, job};

use super::on_nodes;

fn failed(lab: &Fixture) -> usize {
    lab.list("jobs", "").iter().filter(|job| job["status"]["failed"] == 1).count()
}

fn excludes_a_node(job: &Value) -> bool {
    job["status"]["avoidance"]["shared"][0]["excluded"] == true
}

#[test]
fn a_backlog_loses_one_job_to_each_probe_and_returns_to_a_repaired_node() {
    on_nodes(2, |nodes, lab| {
        nodes.faults("n2").fail_pods(true);
        lab.raftsman(&["node", "cordon", "n2"]).ok();
        (0..12).for_each(|number| lab.submit(job(&format!("j{number}"), "", 64)));
        lab.raftsman(&["node", "uncordon", "n2"]).ok();
        sleep(seconds(10));
        // The scheduler may bind a fourth Pod before the third failure is stored.
        let lost = failed(lab);
        assert!((3..=4).contains(&lost), "{lost}");
        let why = lab.raftsman(&["job", "why", "j11"]).stdout;
        assert!(why.contains("have failed on node n2, so the Job avoids it"), "{why}");

        nodes.members.kill(0);
        nodes.members.restart(0);
        sleep(seconds(65));
        assert_eq!(failed(lab), lost + 1);

        nodes.faults("n2").fail_pods(false);
        lab.raftsman(&["node", "cordon", "n1"]).ok();
        lab.wait(5, |running| running.len() == 2);
        eventually(seconds(20), || {
            lab.list("jobs", "").into_iter().find(is_held_back).map_or(Ok(()), |job| Err(job.to_string()))
        });
    });
}

fn is_held_back(job: &Value) -> bool {
    job["status"]["active"] == 1 && excludes_a_node(job)
}

#[test]
fn jobs_with_a_bug_do_not_wait_for_each_other() {
    on_nodes(2, |_, lab| {
        lab.queue("create lab --cpu 128");
        for number in 0..12 {
            let name = format!("j{number}");
            lab.submit(job(&name, "lab", 64).simulate("run=100ms,exit=1"));
            lab.wait_for_job(&name, "Failed", seconds(3));
        }
        lab.submit(job("fixed", "lab", 64).indexed(2, 2));
        lab.wait_for_pods("fixed", seconds(3), |pods| pods.iter().filter(|pod| is_running(pod)).count() == 2);
    });
}

#[test]
fn a_finding_outlives_its_jobs_and_the_leader() {
    tests::sim::scenario(|| {
        let nodes = vec!["n1".to_owned(), "n2".to_owned()];
        let mut members = Members::start_with(Setup { nodes, ..Setup::of(Program::Server) });
        let _agents = ["n1", "n2"].map(|name| members.simulated_agent(name));
        let leader = members.leader_with(&["controllers", "scheduler"]);
        let lab = Fixture::new(members.admin((leader + 1) % 3, "default"));
        lab.start(job("works", "", 64));
        for name in ["a", "b", "c"] {
            lab.submit(job(name, "", 64).simulate("run=100ms,exit=1").spec(json!({"ttlSecondsAfterFinished": 0})));
        }
        lab.wait_for_all(
            "jobs",
            "",
            seconds(10),
            |jobs| if jobs.len() == 1 { Ok(()) } else { Err(json!(jobs).to_string()) },
        );

        members.kill(leader);
        members.leader_with(&["controllers", "scheduler"]);
        lab.submit(job("next", "", 64));
        lab.wait_for("job", "next", seconds(10), is_held_back);
        Fixture::new(lab.new_namespace("other")).start(job("unaffected", "", 64));
    });
}
