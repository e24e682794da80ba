//! Nodes that vanish one after another, or together.

use serde_json::json;
use tests::patience::{eventually, seconds};
use tests::queue_fixture::job;

use super::on_nodes;

#[test]
fn earlier_losses_do_not_pause_eviction_but_losing_the_rest_does() {
    on_nodes(4, |nodes, lab| {
        nodes.boot_with("n3", &[("RAFTSMAN_TEMPORARY", "1m")]);
        lab.raftsman(&["node", "cordon", "n1", "n2", "n4"]).ok();
        lab.start(job("train", "", 64).spec(json!({"backoffLimit": 1})));
        lab.raftsman(&["node", "uncordon", "n4"]).ok();
        ["n1", "n2"].into_iter().for_each(|name| nodes.crash(name));
        // The time between the losses.
        std::thread::sleep(seconds(27));
        nodes.crash("n3");
        lab.wait_for("job", "train", seconds(45), |job| job["status"]["failed"] == 1 && job["status"]["ready"] == 1);
        assert_eq!(lab.node_of("train"), "n4");
        assert_eq!(lab.raftsman(&["node", "list", "-o", "name"]).ok(), "node/n1\nnode/n2\nnode/n4\n");

        nodes.crash("n4");
        lab.wait_for("node", "n4", seconds(25), |node| node.to_string().contains("EvictionPaused"));
        for (command, expected) in
            [(&["job", "why", "train"][..], "eviction is paused"), (&["status"], "Warning: Pods are not replaced")]
        {
            eventually(seconds(5), || {
                let text = lab.raftsman(command).stdout;
                if text.contains(expected) && !text.contains("5 minutes") { Ok(()) } else { Err(text) }
            });
        }
        nodes.boot("n3");
        lab.wait_for("node", "n4", seconds(10), |node| !node.to_string().contains("EvictionPaused"));
    });
}
