//! Capacity that is kept for a Job.

use serde_json::json;
use tests::patience::seconds;
use tests::queue_fixture::job;

use super::on_nodes;

#[test]
fn a_gang_keeps_its_other_node_through_a_drain_and_a_crash() {
    on_nodes(2, |nodes, lab| {
        lab.queue("create lab --cpu 128 --default-run-time 4h --fair-users");
        let gang = json!({"scheduling": {"schedulingPolicy": {"gang": {}}, "restart": "All"}});
        lab.submit(job("gang", "lab", 64).indexed(2, 2).spec(gang));
        lab.runs(&["gang", "gang"]);
        lab.submit(job("small", "lab", 1));
        for crashes in [false, true] {
            if crashes {
                lab.raftsman(&["node", "cordon", "n1"]).ok();
                nodes.crash("n1");
                nodes.boot("n1");
            } else {
                lab.raftsman(&["node", "drain", "n1"]).ok();
            }
            lab.wait(20, |running| running.is_empty());
            std::thread::sleep(seconds(if crashes { 13 } else { 2 }));
            lab.raftsman(&["node", "uncordon", "n1"]).ok();
            lab.runs(&["gang", "gang"]);
        }
    });
}

#[test]
fn a_job_behind_a_sweep_with_the_default_run_time_has_an_expected_start() {
    on_nodes(1, |_, lab| {
        lab.queue("create lab --cpu 64 --cohort all --default-run-time 4h");
        lab.submit(job("sweep", "lab", 32).indexed(4, 2));
        lab.runs(&["sweep", "sweep"]);
        lab.submit(job("whole", "lab", 64));
        let why = lab.raftsman(&["job", "why", "whole"]).stdout;
        assert!(why.contains("deadlines") && !why.contains("no deadline"), "{why}");
    });
}
