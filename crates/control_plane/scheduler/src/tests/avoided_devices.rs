//! Pods that exclude the first GPU of the node `a`.

use api::proto::core_v1::{Node, Pod};
use serde_json::json;

use crate::testing::{node, now, on, pod, world};
use crate::tests::queues::lab::object;

fn host(name: &str, gpus: &str) -> Node {
    node(name, &[("cpu", "4"), ("pods", "9"), ("x.io/gpu", gpus)])
}

fn avoiding(name: &str, gpus: &str) -> Pod {
    let mut pod = pod(name, &[("x.io/gpu", gpus)]);
    pod.spec.as_mut().unwrap().avoided_nodes = Some(object(&json!({"devices": [{"node": "a", "name": "x.io/gpu=0"}]})));
    pod
}

fn placed(nodes: &[Node], pods: Vec<Pod>) -> usize {
    world(nodes, pods).pass(now()).placements.len()
}

#[test]
fn the_other_devices_of_the_node_stay_in_use() {
    let mut world = world(&[host("a", "3")], ["p", "q", "r"].map(|name| avoiding(name, "1")).into());
    let first = world.pass(now()).placements;
    assert_eq!(first.len(), 2);
    world.pod_gone(&first[0].pod.uid);
    assert_eq!(world.pass(now()).placements.len(), 1);
    world.see(pod("of-another-user", &[("x.io/gpu", "1")]));
    assert_eq!(world.pass(now()).placements.len(), 1);
}

#[test]
fn a_pod_that_needs_all_devices_waits_only_if_another_node_has_as_many() {
    for (gpus, expected) in [("2", 0), ("1", 1)] {
        let pods = vec![on("b", pod("busy", &[("x.io/gpu", "1")])), avoiding("p", "2")];
        assert_eq!(placed(&[host("a", "2"), host("b", gpus)], pods), expected);
    }
}

#[test]
fn a_device_that_has_been_disabled_is_not_subtracted_twice() {
    let mut node = host("a", "2");
    node.status.as_mut().unwrap().devices.push(object(&json!({"name": "x.io/gpu=0", "state": "Disabled"})));
    assert_eq!(placed(&[node], vec![avoiding("p", "1"), avoiding("q", "1")]), 2);
}
