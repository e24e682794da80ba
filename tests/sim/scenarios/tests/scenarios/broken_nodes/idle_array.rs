//! A queued array that has lost all its nodes.

use serde_json::json;
use tests::patience::seconds;
use tests::process::assert_has;
use tests::queue_fixture::job;

use super::on_nodes;

#[test]
fn an_admitted_array_says_that_it_lacks_nodes_and_not_quota() {
    on_nodes(1, |_, lab| {
        lab.queue("create lab --cpu 128");
        lab.submit(job("sweep", "lab", 64).indexed(2, 1).simulate("run=5s"));
        lab.wait(5, |running| running.len() == 1);
        lab.patch("node", "n1", &json!({"spec": {"unschedulable": true}}));
        lab.wait_for("job", "sweep", seconds(30), |job| job["status"]["waiting"]["reason"] == "Unschedulable");
        assert_has(&lab.raftsman(&["job", "why", "sweep"]).stdout, &["0/1 nodes can take its next Pod", "uncordon"]);
        lab.raftsman(&["node", "uncordon", "n1"]).ok();
        lab.wait_for_job("sweep", "Complete", seconds(20));
    });
}
