//! Among victims that policy ranks equal, those that lose the least work stop.

use api::proto::core_v1::Pod;
use serde_json::json;

use super::cases::lab;
use super::lab::{FOREVER, GPU, job, object};
use crate::testing;

/// The guest's Jobs on one node (name, Pods, GPUs of each, seconds until the next Job), the GPUs wanted, and the victims.
type Case = (&'static [(&'static str, i64, i64, i64)], i64, &'static [&'static str]);

const CASES: [Case; 5] = [
    (&[("small", 1, 1, 1), ("gang", 7, 1, 8)], 1, &["small"]),
    (&[("small", 1, 1, 1), ("large", 1, 7, 8)], 1, &["small"]),
    (&[("small", 1, 1, 900), ("large", 1, 7, 8)], 1, &["large"]),
    (&[("a", 1, 2, 1), ("b", 1, 2, 30), ("large", 1, 4, 100)], 4, &["large"]),
    (&[("large", 1, 4, 30), ("a", 1, 2, 1), ("b", 1, 2, 100)], 4, &["a", "b"]),
];

#[test]
fn the_least_work_is_lost_for_quota_for_nodes_and_for_an_unqueued_pod() {
    for (lack, nodes, quota) in [("quota", 2, 8), ("nodes", 1, 99), ("both", 1, 8), ("unqueued", 1, 8)] {
        for (running, wanted, victims) in CASES {
            let mut lab = lab(nodes, &[("owner", quota), ("guest", 0)]);
            for &(name, pods, gpus, seconds) in running {
                let draft = job("guest", gpus, FOREVER).on(0);
                lab.submit(name, if pods > 1 { draft.gang(pods) } else { draft });
                lab.advance(seconds);
            }
            if lack == "unqueued" {
                let containers = json!([{"resources": {"requests": {GPU: wanted.to_string()}}}]);
                let spec = json!({"priority": 9, "resolvedPriorityClass": {"value": 9}, "containers": containers});
                lab.world.see(Pod { spec: Some(object(&spec)), ..testing::pod("mine", &[]) });
            } else {
                lab.submit("mine", job("owner", wanted, FOREVER));
            }
            lab.advance(1);
            assert_eq!(lab.victims(), victims, "{lack}: {running:?}");
        }
    }
}

#[test]
fn many_new_tasks_stop_before_one_old_job_unless_their_priority_is_higher() {
    for (priority, victims) in [(0, vec!["tasks"; 8]), (1, vec!["old"])] {
        let mut lab = lab(2, &[("owner", 16), ("guest", 0)]);
        lab.run("old", job("guest", 8, FOREVER));
        lab.advance(900);
        lab.run("tasks", job("guest", 1, FOREVER).pods(99, 8).class(priority));
        lab.run("mine", job("owner", 8, FOREVER));
        assert_eq!(lab.victims(), victims);
    }
}
