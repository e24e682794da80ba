//! What a pass decides: named scenarios first, then what must hold for any cluster.

use api::proto::core_v1::{Container, ContainerPort, Node, Pod, PodSpec, ResourceRequirements, Taint, Toleration};
use chrono::TimeDelta;
use proptest::{prelude::ProptestConfig, prelude::prop, prop_assert, prop_assert_eq, prop_assume, proptest};

use crate::model::class::Class;
use crate::pass::PASS_LIMIT;
use crate::testing::{ROOMY, World, amounts, decide, node, now, on, pod, world};
use crate::{Settings, Strategy};

#[test]
fn pods_spread_over_equal_nodes() {
    let nodes = [node("n1", ROOMY), node("n2", ROOMY), node("n3", ROOMY)];
    let pods = (1..=4).map(|index| pod(&format!("p{index}"), &[])).collect();
    assert_eq!(decide(&nodes, pods), ["p1 -> n1", "p2 -> n2", "p3 -> n3", "p4 -> n1"]);
}

#[test]
fn a_node_that_has_just_joined_is_not_called_full() {
    let expected = "p: 0/1 nodes are available: 1 node(s) have not reported their capacity yet.";
    assert_eq!(decide(&[node("new", &[])], vec![pod("p", &[("cpu", "1")])]), [expected]);
}

#[test]
fn the_emptier_node_is_taken_first() {
    let nodes = [node("small", &[("cpu", "2"), ("memory", "2Gi"), ("pods", "110")]), node("large", ROOMY)];
    let pods = (1..=3).map(|index| pod(&format!("p{index}"), &[("cpu", "1"), ("memory", "1Gi")])).collect();
    assert_eq!(decide(&nodes, pods), ["p1 -> large", "p2 -> large", "p3 -> small"]);
}

/// A wish, not a condition: the third finds both taken.
#[test]
fn pods_that_listen_on_one_port_are_kept_apart_where_there_is_room() {
    let nodes = [node("small", &[("cpu", "2"), ("memory", "2Gi"), ("pods", "110")]), node("large", ROOMY)];
    let listens = |index| {
        let mut pod = pod(&format!("p{index}"), &[("cpu", "1")]);
        let port = ContainerPort { container_port: 80, protocol: "TCP".into(), ..Default::default() };
        pod.spec.as_mut().unwrap().containers[0].ports.push(port);
        pod
    };
    let pods = (1..=3).map(listens).collect();
    assert_eq!(decide(&nodes, pods), ["p1 -> large", "p2 -> small", "p3 -> large"]);
}

#[test]
fn a_pod_with_several_containers_shares_no_declared_port() {
    let shaped = |name: &str, shape: &str, protocol: &str| {
        let mut pod = pod(name, &[]);
        let spec = pod.spec.as_mut().unwrap();
        let ports = vec![ContainerPort { container_port: 80, protocol: protocol.into(), ..Default::default() }];
        let listener = Container { ports, ..Default::default() };
        match shape {
            "single" => spec.containers = vec![listener],
            "second" => spec.containers.push(listener),
            "sidecar" => spec.init_containers.push(Container { restart_policy: Some("Always".into()), ..listener }),
            _ => spec.init_containers.push(listener),
        }
        pod
    };
    let shapes = ["single", "second", "sidecar", "init"];
    for (first, second) in shapes.iter().flat_map(|first| shapes.map(|second| (*first, second))) {
        let pods = |protocol| vec![shaped("a", first, "TCP"), shaped("b", second, protocol)];
        assert_eq!(decide(&[node("n", ROOMY)], pods("UDP")), ["a -> n", "b -> n"]);
        let mut scene = world(&[node("n", ROOMY)], pods("TCP"));
        let outcome = scene.pass(now());
        if (first, second) == ("single", "single") {
            assert_eq!(outcome.placements.len(), 2);
            continue;
        }
        assert!(outcome.refusals[0].message.message.contains("80/TCP is in use"), "{first} {second}");
        scene.cluster.forget("a");
        assert_eq!(&*scene.pass(now()).placements[0].pod.uid, "b");
    }
}

#[test]
fn huge_requests_that_come_and_go_leave_the_sums_exact() {
    for resource in ["cpu", "memory"] {
        let mut scene = world(&[node("n", ROOMY)], vec![pod("p", &[(resource, "500Gi")])]);
        for (name, amount) in [("small", "1"), ("a", "8Ei"), ("b", "8Ei"), ("c", "8Ei")] {
            scene.see(on("n", pod(name, &[(resource, amount)])));
        }
        ["a", "b", "c"].into_iter().for_each(|name| scene.cluster.forget(name));
        assert!(scene.pass(now()).placements.is_empty());
        let requested = &scene.cluster.node(0).load.requested;
        assert_eq!((requested.cpu, requested.memory), if resource == "cpu" { (1000, 0) } else { (0, 1) });
    }
}

#[test]
fn each_reason_is_counted_in_kubernetes_words() {
    let mut cordoned = node("cordoned", ROOMY);
    cordoned.spec.as_mut().unwrap().unschedulable = true;
    let mut tainted = node("tainted", ROOMY);
    tainted.spec.as_mut().unwrap().taints =
        vec![Taint { key: "gpu".into(), effect: "NoSchedule".into(), ..Default::default() }];
    let tiny = node("tiny", &[("cpu", "500m"), ("memory", "64Mi"), ("pods", "0")]);
    let slow = node("slow", &[("cpu", "500m"), ("memory", "8Gi"), ("pods", "110")]);
    let pods = vec![pod("p", &[("cpu", "1"), ("memory", "1Gi")])];
    assert_eq!(
        decide(&[cordoned, tainted, tiny, slow], pods),
        ["p: 0/4 nodes are available: 1 Insufficient memory, 1 Too many pods, 1 node(s) had untolerated taint(s), \
          1 node(s) were unschedulable, 2 Insufficient cpu."]
    );
}

#[test]
fn without_nodes_there_is_nothing_to_count() {
    assert_eq!(decide(&[], vec![pod("p", &[])]), ["p: no nodes available to schedule pods"]);
}

#[test]
fn a_selector_a_toleration_and_a_port_decide() {
    let mut labelled = node("labelled", ROOMY);
    labelled.metadata.as_mut().unwrap().labels.insert("disk".into(), "ssd".into());
    labelled.spec.as_mut().unwrap().taints =
        vec![Taint { key: "disk".into(), value: "ssd".into(), effect: "NoSchedule".into(), ..Default::default() }];
    let port = |name: &str| {
        let mut pod = pod(name, &[]);
        let spec = pod.spec.as_mut().unwrap();
        spec.node_selector.insert("disk".into(), "ssd".into());
        spec.tolerations = vec![Toleration { key: "disk".into(), operator: "Exists".into(), ..Default::default() }];
        spec.containers[0].ports =
            vec![ContainerPort { host_port: 80, container_port: 80, protocol: "TCP".into(), ..Default::default() }];
        pod
    };
    assert_eq!(
        decide(&[node("plain", ROOMY), labelled], vec![port("first"), port("second")]),
        [
            "first -> labelled",
            "second: 0/2 nodes are available: 1 node(s) didn't have free ports for the requested pod ports, \
          1 node(s) didn't match Pod's node affinity/selector."
        ]
    );
}

#[test]
fn the_higher_priority_goes_first_and_a_freed_place_is_used() {
    let mut urgent = pod("urgent", &[]);
    urgent.spec.as_mut().unwrap().priority = Some(10);
    let mut scene =
        world(&[node("n1", &[("cpu", "1"), ("memory", "1Gi"), ("pods", "1")])], vec![pod("p", &[]), urgent]);
    let first = scene.pass(now());
    assert_eq!(&*first.placements[0].pod.uid, "urgent");
    assert_eq!(first.refusals[0].message.message, "0/1 nodes are available: 1 Too many pods.");
    let again = scene.pass(now());
    assert!(again.placements.is_empty() && again.refusals.is_empty(), "told once");
    scene.cluster.forget("urgent");
    assert_eq!(&*scene.pass(now()).placements[0].pod.uid, "p");
}

#[test]
fn another_reason_is_told_after_a_pause() {
    let mut scene = world(&[], vec![pod("p", &[])]);
    assert_eq!(scene.pass(now()).refusals.len(), 1);
    scene.cluster.node_changed(&node("full", &[("cpu", "1"), ("memory", "1Gi"), ("pods", "0")]));
    let soon = scene.pass(now());
    assert!(soon.refusals.is_empty());
    let due = now() + TimeDelta::seconds(10);
    assert!(soon.wake_at.is_some_and(|at| at <= due));
    assert!(scene.pass(due - TimeDelta::seconds(1)).refusals.is_empty());
    let later = scene.pass(due);
    assert_eq!(later.refusals[0].message.message, "0/1 nodes are available: 1 Too many pods.");
}

#[test]
fn a_request_is_the_most_that_is_needed_at_once() {
    let container = |cpu: &str, policy: Option<&str>| Container {
        resources: Some(ResourceRequirements { requests: amounts(&[("cpu", cpu)]), ..Default::default() }),
        restart_policy: policy.map(str::to_owned),
        ..Default::default()
    };
    for (init, containers, overhead, expected) in [
        (vec![], vec![container("1", None), container("500m", None)], "0", 1_500),
        (vec![container("3", None), container("1", None)], vec![container("1", None)], "0", 3_000),
        (vec![container("1", Some("Always")), container("3", None)], vec![container("1", None)], "250m", 4_250),
        (vec![container("1", Some("Always"))], vec![container("2", None)], "0", 3_000),
    ] {
        let spec = PodSpec {
            init_containers: init,
            containers,
            overhead: amounts(&[("cpu", overhead)]),
            ..Default::default()
        };
        assert_eq!(Class::new(&spec).requested.cpu, expected);
    }
}

#[test]
fn ten_thousand_pods_over_a_thousand_nodes_take_moments() {
    let nodes: Vec<Node> = (0..1_000).map(|index| node(&format!("n{index}"), ROOMY)).collect();
    let pods = (0..10_000).map(|index| pod(&format!("p{index}"), &[("cpu", "100m")])).collect();
    let mut scene = world(&nodes, pods);
    let mut placed = 0;
    let steps = crate::steps::of(|| {
        while !scene.pending.is_empty() {
            placed += scene.pass(now()).placements.len();
        }
    });
    assert_eq!(placed, 10_000);
    // Comparing each Pod with each node would take ten million.
    assert!((10_000..300_000).contains(&steps), "{steps}");
    assert!(scene.cluster.offers().all(|(_, node, _)| node.pods.len() == 10));
}

fn packed(nodes: &[Node], pods: Vec<Pod>) -> Vec<String> {
    let settings = Settings { strategy: Strategy::MostAllocated, ..Settings::default() };
    World::new(settings, nodes, pods).pass(now()).placements.into_iter().map(|placement| placement.node).collect()
}

#[test]
fn packing_fills_one_node_before_the_next() {
    let nodes = [node("n1", ROOMY), node("n2", ROOMY), node("n3", ROOMY)];
    let mut pods: Vec<Pod> = (0..5).map(|index| pod(&format!("p{index}"), &[("cpu", "1")])).collect();
    pods.push(on("n2", pod("running", &[("cpu", "1")])));
    assert_eq!(packed(&nodes, pods), ["n2", "n2", "n2", "n1", "n1"]);
}

#[test]
fn packing_fills_gpus_first_and_keeps_other_pods_off_their_nodes() {
    let with_gpus = [ROOMY, &[("nvidia.com/gpu", "4")]].concat();
    let nodes = [node("g1", &with_gpus), node("g2", &with_gpus), node("plain", ROOMY)];
    let pods = vec![
        on("g1", pod("busy", &[("cpu", "3"), ("memory", "6Gi")])),
        on("g2", pod("trains", &[("nvidia.com/gpu", "1")])),
        pod("gpu", &[("nvidia.com/gpu", "1")]),
        pod("cpu1", &[("cpu", "1")]),
        pod("cpu2", &[("cpu", "3")]),
        pod("cpu3", &[("cpu", "1")]),
    ];
    assert_eq!(packed(&nodes, pods), ["g2", "plain", "plain", "g1"]);
}

/// 6,000 Pods of 3,000 sizes, on nodes that take 16 at once.
#[test]
fn a_deep_backlog_costs_few_attempts_and_few_writes() {
    let nodes: Vec<Node> = (0..4).map(|index| node(&format!("n{index}"), ROOMY)).collect();
    let sized = |index| pod(&format!("p{index}"), &[("cpu", "1"), ("memory", &format!("{}Ki", 1 + index * 7 % 3_000))]);
    let mut scene = world(&nodes, (0..6_000).map(sized).collect());
    let mut running: std::collections::VecDeque<_> = scene.pass(now()).placements.into();
    let (mut attempts, mut writes, mut time) = (0, 0, now());
    for next in 16..6_000 {
        time += TimeDelta::milliseconds(1);
        scene.pod_gone(&running.pop_front().unwrap().pod.uid);
        let pass = scene.pass(time);
        assert_eq!(*pass.placements[0].pod.uid, format!("p{next}"), "in order");
        (attempts, writes) = (attempts + pass.attempts, writes + pass.refusals.len());
        running.extend(pass.placements);
    }
    assert!(attempts <= 2 * 6_000 && writes <= 6 * 20, "{attempts} attempts, {writes} writes");
}

#[test]
fn every_pod_of_a_backlog_gets_the_present_reason_in_the_end() {
    let sized = |index| pod(&format!("p{index}"), &[("cpu", "1"), ("memory", &format!("{}Ki", 1 + index % 300))]);
    let mut scene = world(&[], (0..1_000).map(sized).collect());
    let (mut time, mut told) = (now(), std::collections::HashMap::new());
    for expected in ["no nodes available to schedule pods", "0/1 nodes are available: 1 Insufficient cpu."] {
        let end = time + TimeDelta::seconds(25);
        while time < end {
            let pass = scene.pass(time);
            time = if pass.is_empty() { pass.wake_at.unwrap() } else { time };
            told.extend(pass.refusals.into_iter().map(|refusal| (refusal.pod.uid.clone(), refusal.message)));
        }
        assert_eq!(told.values().filter(|message| message.message == *expected).count(), 1_000);
        scene.cluster.node_changed(&node("n", ROOMY));
        scene.see(on("n", pod("running", &[("cpu", "4")])));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// No node ever takes more than it offers, every Pod is placed or waits, and whoever waits fits nowhere.
    #[test]
    fn nobody_is_lost_and_no_node_is_overfull(
        nodes in prop::collection::vec((1_i64..8, 0_i64..6), 0..6),
        pods in prop::collection::vec((0_i64..4, 0_i32..3), 0..40),
    ) {
        let nodes: Vec<Node> = nodes.iter().enumerate().map(|(index, (cpu, pods))| {
            node(&format!("n{index}"), &[("cpu", &cpu.to_string()), ("memory", "64Gi"), ("pods", &pods.to_string())])
        }).collect();
        let count = pods.len();
        prop_assume!(count <= PASS_LIMIT);
        let pods = pods.iter().enumerate().map(|(index, (cpu, priority))| {
            let mut pod = pod(&format!("p{index}"), &[("cpu", &cpu.to_string())]);
            pod.spec.as_mut().unwrap().priority = Some(*priority);
            pod
        }).collect();
        let mut scene = world(&nodes, pods);
        let pass = scene.pass(now());
        prop_assert_eq!(pass.placements.len() + scene.pending.len(), count);
        for (_, node, offer) in scene.cluster.offers() {
            prop_assert!(node.pods.len() as i128 <= offer.allocatable.pods);
            prop_assert!(node.load.requested.cpu <= offer.allocatable.cpu);
        }
        for (_, waiting) in scene.pending.heads(None) {
            for (_, node, offer) in scene.cluster.offers() {
                prop_assert!(!crate::placement::filter::fits(&waiting.class, offer, &node.load));
            }
        }
        // Taking everything back leaves nothing behind.
        for placement in &pass.placements {
            scene.cluster.forget(&placement.pod.uid);
        }
        for (_, node, _) in scene.cluster.offers() {
            prop_assert_eq!(node.pods.len(), 0);
            prop_assert_eq!(node.load.requested.cpu, 0);
        }
    }
}
