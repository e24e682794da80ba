//! Scenarios of preemption.

use api::meta::Object;
use api::proto::core_v1::Pod;
use client::commit::GROUP_OPS_ETCD;

use crate::testing::{now, on, world};
use crate::tests::queues::lab::{Fault, Lab, gang, host, is_delete, member, nomination, task};

/// Nodes `a1`, `a2` and so on, with 4 CPUs and these Pods: name, CPUs and priority.
fn cluster(nodes: &[&[(&str, usize, i32)]]) -> Lab {
    let mut lab = Lab::of((1..=nodes.len()).map(|index| host(&format!("a{index}"), 4)).collect());
    for (index, pods) in nodes.iter().enumerate() {
        for (name, cpus, priority) in *pods {
            let mut pod = on(&format!("a{}", index + 1), task(name, *cpus, *priority));
            pod.status.get_or_insert_default().start_time = Some(api::time::to_time(lab.instant()));
            lab.create_all([pod]);
            lab.tick(1);
        }
    }
    lab
}

/// The victims for these Pods, which must all run in the end.
#[track_caller]
fn victims(mut lab: Lab, pods: Vec<Pod>) -> String {
    let count = pods.len();
    lab.create_all(pods);
    lab.tick(10);
    assert_eq!(lab.nodes_of("p").len(), count);
    lab.store.victims().join(" ")
}

#[test]
fn victims_are_as_few_and_as_unimportant_as_suffice() {
    let node: &[_] = &[("old", 1, 1), ("new", 1, 1), ("middle", 1, 5), ("equal", 1, 10)];
    assert_eq!(victims(cluster(&[node]), vec![task("p", 1, 10)]), "new");
    assert_eq!(victims(cluster(&[node]), vec![task("p", 2, 10)]), "new old");
    assert_eq!(victims(cluster(&[&[("small", 1, 1), ("large", 3, 5)]]), vec![task("p", 3, 10)]), "large");
}

#[test]
fn the_node_is_chosen_as_in_kubernetes() {
    let cases: [(&[&[_]], &str); 4] = [
        (&[&[("high", 4, 5)], &[("x", 2, 4), ("y", 2, 4)]], "x y"),
        (&[&[("v", 2, 5), ("w", 2, 4)], &[("x", 2, 5), ("y", 2, 1)]], "x y"),
        (&[&[("v", 2, -5), ("w", 2, -5)], &[("one", 4, -5)]], "one"),
        (&[&[("early", 4, 1)], &[("late", 4, 1)]], "late"),
    ];
    for (nodes, expected) in cases {
        assert_eq!(victims(cluster(nodes), vec![task("p", 4, 10)]), expected);
    }
}

#[test]
fn nobody_is_preempted_without_a_class_against_the_policy_or_to_no_avail() {
    let (mut raw, mut polite) = (task("raw", 1, 10), task("polite", 1, 10));
    raw.spec.as_mut().unwrap().resolved_priority_class = None;
    polite.spec.as_mut().unwrap().preemption_policy = Some("Never".into());
    let mut lab = cluster(&[&[("low", 2, 0), ("high", 2, 20)]]);
    lab.create_all([raw, polite, task("equal", 1, 0), task("large", 3, 10)]);
    lab.create_all(gang("gang", 3, 1, 10));
    lab.tick(30);
    assert!(lab.store.victims().is_empty() && lab.store.binds.is_empty());
}

#[test]
fn a_preemptor_waits_for_its_victim_and_keeps_the_room() {
    let mut lab = cluster(&[&[("low", 4, 0)], &[("spared", 4, 1)]]);
    lab.create_all([task("p", 4, 10)]);
    lab.tick(2);
    assert_eq!(nomination(&lab.store.pods["p"]), "a1");
    let event = lab.store.events.iter().find(|event| event.reason == "Preempted").unwrap();
    assert_eq!((event.object.name.as_str(), event.message.as_str()), ("low", "Preempted by pod p on node a1"));
    // A number without a class puts it first in the queue.
    let mut again = task("low-again", 4, 1000);
    again.spec.as_mut().unwrap().resolved_priority_class = None;
    lab.create_all([again]);
    lab.change_leader();
    lab.tick(2);
    assert!(lab.nodes_of("p").is_empty(), "the victim has its grace period");
    lab.tick(3);
    assert_eq!((lab.nodes_of("p"), lab.store.victims()), (vec!["a1"], vec!["low"]));
}

#[test]
fn a_reservation_with_a_raw_priority_does_not_keep_a_preemptor_out() {
    let mut lab = cluster(&[&[("low", 4, 0)]]);
    let mut raw = task("raw", 4, 9000);
    raw.spec.as_mut().unwrap().resolved_priority_class = None;
    lab.create_all([raw]);
    lab.tick(65);
    assert_eq!(nomination(&lab.store.pods["raw"]), "a1");
    assert_eq!(victims(lab, vec![task("p", 4, 10)]), "low");
}

#[test]
fn a_reservation_without_progress_yields_to_a_preemptor_on_a_full_node() {
    let mut lab = cluster(&[&[("driver", 2, 10), ("low", 2, 0)]]);
    lab.create_all([task("large", 4, 10)]);
    lab.tick(65);
    lab.create_all([task("executor", 2, 10)]);
    lab.tick(30);
    assert_eq!((nomination(&lab.store.pods["large"]), lab.store.victims().len()), ("a1", 0));
    lab.tick(45);
    assert_eq!((lab.nodes_of("executor"), lab.store.victims()), (vec!["a1"], vec!["low"]));
}

#[test]
fn equal_preemptors_share_a_victim_or_get_one_each() {
    let nodes: &[&[_]] = &[&[("x", 4, 0)], &[("y", 4, 1)], &[("z", 4, 2)]];
    let pods = (0..5).map(|index| task(&format!("p{index}"), 1, 10)).collect();
    assert_eq!(victims(cluster(nodes), pods), "x y");
}

#[test]
fn a_preemptor_tries_elsewhere_when_the_node_dies_or_the_victim_is_stuck() {
    for (is_tainted, seconds) in [(true, 10), (false, 45)] {
        let mut lab = cluster(&[&[("first", 4, 0)], &[("second", 4, 1)]]);
        lab.create_all([task("p", 4, 10)]);
        lab.tick(2);
        lab.frozen.push("a1".into());
        if is_tainted {
            lab.set_unreachable("a1", true);
        }
        lab.tick(seconds);
        assert_eq!((lab.nodes_of("p"), lab.store.victims()), (vec!["a2"], vec!["first", "second"]));
    }
}

#[test]
fn a_failed_deletion_costs_no_further_victim() {
    for fault in [Fault::RequestLost, Fault::ResponseLost, Fault::Rejected(0), Fault::LeaderDies] {
        let mut lab = cluster(&[&[("low", 4, 0)], &[("spared", 4, 1)]]);
        lab.store.fail(1, is_delete, fault);
        assert_eq!(victims(lab, vec![task("p", 4, 10)]), "low", "{fault:?}");
    }
}

/// Adds a running gang with one Pod of `cpus` on each of the nodes.
fn with_gang(mut lab: Lab, nodes: &[&str], cpus: usize, together: bool) -> Lab {
    for (mut pod, node) in gang("g", nodes.len(), cpus, 0).into_iter().zip(nodes) {
        pod.spec.as_mut().unwrap().gang.as_mut().unwrap().preempt_together = together;
        lab.create_all([on(node, pod)]);
    }
    lab
}

#[test]
fn a_gang_is_a_victim_as_a_whole_and_costs_all_its_pods() {
    let lab = |together| with_gang(cluster(&[&[], &[], &[]]), &["a1", "a2", "a3"], 4, together);
    assert_eq!(victims(lab(true), vec![task("p", 4, 10)]), "g-0 g-1 g-2");
    assert_eq!(victims(lab(false), vec![task("p", 4, 10)]), "g-0");
    let lab = with_gang(cluster(&[&[], &[], &[], &[("x", 2, 0), ("y", 2, 0)]]), &["a1", "a2", "a3"], 4, true);
    assert_eq!(victims(lab, vec![task("p", 4, 10)]), "x y");
}

#[test]
fn a_gang_spares_victims_that_a_preempted_gang_makes_unnecessary() {
    let lab = with_gang(cluster(&[&[], &[], &[("single", 4, 0)]]), &["a1", "a2"], 4, true);
    assert_eq!(victims(lab, gang("p", 2, 4, 10)), "g-0 g-1");
}

#[test]
fn a_gang_preempts_in_the_cheapest_domain() {
    let mut lab = Lab::of(["a1", "a2", "b1", "b2"].map(|name| host(name, 1)).into());
    lab.create_all(
        [("a1", 0), ("a2", 5), ("b1", 1), ("b2", 1)].map(|(node, priority)| on(node, task(node, 1, priority))),
    );
    let mut pods = gang("p", 2, 1, 10);
    pods.iter_mut().for_each(|pod| pod.spec.as_mut().unwrap().gang.as_mut().unwrap().topology_key = "rack".into());
    assert_eq!(victims(lab, pods), "b1 b2");
}

#[test]
fn a_new_leader_finishes_the_preemption_of_a_large_gang() {
    for nth in 1..=3 {
        let mut lab = Lab::of(vec![host("a1", 250)]);
        lab.store.max_ops = GROUP_OPS_ETCD;
        for mut pod in gang("g", 250, 1, 0) {
            // The first victims leave no trace.
            pod.spec.as_mut().unwrap().termination_grace_period_seconds = Some(0);
            lab.create_all([on("a1", pod)]);
        }
        lab.store.fail(nth, is_delete, Fault::LeaderDies);
        lab.create_all([task("p", 1, 10)]);
        lab.tick(3);
        assert_eq!((lab.leader_changes, lab.pods("g").count(), lab.nodes_of("p").len()), (1, 0, 1));
    }
}

#[test]
fn the_new_pods_of_a_preempted_gang_wait_for_the_old_ones() {
    let mut lab = with_gang(cluster(&[&[], &[]]), &["a1", "a2"], 4, true);
    lab.create_all([task("p", 4, 10)]);
    lab.tick(1);
    lab.nodes.push(host("b1", 8));
    lab.create_all(["g-2", "g-3"].map(|name| member("g", 2, task(name, 4, 0))));
    lab.change_leader();
    lab.tick(2);
    assert!(lab.nodes_of("g").is_empty());
    lab.tick(5);
    assert_eq!((lab.nodes_of("g").len(), lab.store.victims()), (2, vec!["g-0", "g-1"]));
}

#[test]
fn a_deep_backlog_on_many_nodes_is_searched_a_few_pods_at_a_time() {
    let nodes: Vec<_> = (0..1000).map(|index| host(&format!("a{index}"), 4)).collect();
    let running = nodes
        .iter()
        .flat_map(|node| (0..4).map(|index| on(node.name(), task(&format!("{}-{index}", node.name()), 1, 0))));
    let backlog = (1..=300).map(|priority| task(&format!("p{priority}"), 1, priority));
    let mut world = world(&nodes, running.chain(backlog).collect());
    let pass = world.pass(now());
    assert!((1..50).contains(&pass.preemptions.len()), "{}", pass.preemptions.len());
    assert_eq!(&*pass.preemptions[0].preemptor.as_ref().unwrap().uid, "p300");
    assert!(!world.pass(api::time::later(now(), 2)).preemptions.is_empty());
}
