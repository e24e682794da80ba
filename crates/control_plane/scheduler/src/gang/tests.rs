//! Scenarios of gang scheduling.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::kind::Kind;
use api::meta::Object;
use api::placement::never_fits;
use api::proto::core_v1::{ContainerPort, PersistentVolumeClaim, Pod};
use client::commit::GROUP_OPS_ETCD;

use super::simulation::{Fault, Simulation, gang, host, is_bind, member, node_of, nomination, task};
use crate::testing::{now, on, world};

fn cluster(names: &[&str], cpus: usize) -> Simulation {
    Simulation::new(names.iter().map(|name| host(name, cpus)).collect())
}

/// Decodes JSON that is written with single quotes.
fn parse<K: Kind>(json: &str) -> K {
    api::proto::json::decode::<K>(json.replace('\'', "\"").as_bytes()).unwrap().value
}

/// Gives the Pods the affinity, spread constraints and volumes of this spec.
fn with(spec: &str, mut pods: Vec<Pod>) -> Vec<Pod> {
    let given = parse::<Pod>(&format!("{{'spec':{{{spec}}}}}")).spec.unwrap();
    for spec in pods.iter_mut().map(|pod| pod.spec.as_mut().unwrap()) {
        spec.affinity.clone_from(&given.affinity);
        spec.topology_spread_constraints.clone_from(&given.topology_spread_constraints);
        spec.volumes.clone_from(&given.volumes);
    }
    pods
}

fn required(rule: &str, key: &str) -> String {
    let term = format!("{{'topologyKey':'{key}','labelSelector':{{'matchLabels':{{'app':'g'}}}}}}");
    format!("'affinity':{{'{rule}':{{'requiredDuringSchedulingIgnoredDuringExecution':[{term}]}}}}")
}

fn in_one(key: &str, mut pods: Vec<Pod>) -> Vec<Pod> {
    pods.iter_mut().for_each(|pod| pod.spec.as_mut().unwrap().gang.as_mut().unwrap().topology_key = key.into());
    pods
}

fn group_sizes(simulation: &Simulation) -> Vec<usize> {
    simulation.store.binds.iter().map(Vec::len).collect()
}

#[test]
fn a_gang_waits_without_blocking_others_and_is_bound_in_one_group() {
    let mut sim = cluster(&["a1", "a2"], 2);
    sim.submit([on("a1", task("other", 1, 0))]);
    sim.submit(gang("g", 4, 1, 0));
    sim.submit([task("later", 1, 0)]);
    sim.run(2);
    assert_eq!((sim.running("g").len(), sim.running("later").len()), (0, 1));
    let expected = "0/2 nodes are available: 2 Insufficient cpu. Only 3 of 4 Pods of the gang fit.";
    assert_eq!(sim.message("g-3"), expected);
    sim.store.remove("other");
    sim.store.remove("later");
    sim.run(1);
    assert_eq!(group_sizes(&sim), [1, 4]);
}

#[test]
fn pods_say_that_members_are_missing_or_that_the_gang_exceeds_the_cluster() {
    let mut sim = cluster(&["a1"], 3);
    let mut pods = gang("g", 4, 1, 0);
    let last = pods.pop();
    sim.submit(pods);
    sim.run(15);
    assert_eq!(sim.message("g-0"), "Waiting for the other Pods of the gang: only 3 of 4 exist.");
    sim.submit(last);
    sim.run(75);
    assert!(never_fits(sim.message("g-0")), "{}", sim.message("g-0"));
    assert!(sim.store.binds.is_empty() && sim.pods("g").all(|pod| nomination(pod).is_empty()));
}

#[test]
fn pods_beyond_the_minimum_and_replacements_start_as_they_fit() {
    let mut sim = cluster(&["a1"], 3);
    sim.submit((0..5).map(|index| member("g", 2, task(&format!("g-{index}"), 1, 0))));
    sim.run(1);
    sim.store.remove("g-0");
    sim.run(1);
    assert_eq!(group_sizes(&sim), [3, 1]);
}

#[test]
fn a_gang_and_its_replacements_stay_in_one_domain() {
    let mut sim = cluster(&["a1", "b1", "b2", "b3", "c1", "c2"], 1);
    sim.submit(in_one("rack", gang("g", 2, 1, 0)));
    sim.run(1);
    assert_eq!(sim.running("g"), ["c1", "c2"], "the smallest domain that suffices");
    sim.store.remove("g-1");
    sim.submit([on("c2", task("other", 1, 0))]);
    sim.submit(in_one("rack", vec![member("g", 2, task("g-new", 1, 0))]));
    sim.run(5);
    assert!(sim.message("g-new").ends_with("Only 1 of 2 Pods of the gang fit in one domain of \"rack\"."));
    sim.store.remove("other");
    sim.run(1);
    assert_eq!(sim.running("g-new"), ["c2"]);

    sim.submit(in_one("zone", gang("h", 1, 1, 0)));
    sim.run(2);
    assert!(sim.message("h-0").contains("no node has the label \"zone\""), "{}", sim.message("h-0"));
}

#[test]
fn the_first_pod_does_not_tie_its_gang_to_a_place_that_is_too_small() {
    let mut sim = Simulation::new(vec![host("a1", 3), host("b1", 2), host("b2", 2)]);
    sim.submit(with(&required("podAffinity", "rack"), gang("g", 4, 1, 0)));
    sim.run(1);
    assert_eq!(sim.running("g"), ["b1", "b2", "b1", "b2"]);
}

#[test]
fn members_respect_each_others_ports_anti_affinity_and_spread() {
    let mut with_port = gang("g", 3, 1, 0);
    for pod in &mut with_port {
        let port = ContainerPort { container_port: 80, host_port: 80, protocol: "TCP".into(), ..Default::default() };
        pod.spec.as_mut().unwrap().containers[0].ports.push(port);
    }
    let spread = "'topologySpreadConstraints':[{'maxSkew':1,'minDomains':3,'topologyKey':'host',\
                  'whenUnsatisfiable':'DoNotSchedule','labelSelector':{'matchLabels':{'app':'g'}}}]";
    let apart = with(&required("podAntiAffinity", "host"), gang("g", 3, 1, 0));
    for pods in [with_port, apart, with(spread, gang("g", 3, 1, 0))] {
        let mut sim = cluster(&["a1", "a2"], 8);
        sim.submit(pods);
        sim.run(2);
        assert!(sim.message("g-0").contains("Only 2 of 3 Pods"), "{}", sim.message("g-0"));
        sim.world.cluster.node_changed(&host("a3", 8));
        sim.run(1);
        assert_eq!(BTreeSet::from_iter(sim.running("g")).len(), 3);
    }
}

#[test]
fn members_of_different_sizes_are_packed() {
    let mut sim = cluster(&["a1", "a2"], 6);
    let sizes = [2, 3, 2, 3, 2].into_iter().enumerate();
    sim.submit(sizes.map(|(index, cpus)| member("g", 5, task(&format!("g-{index}"), cpus, 0))));
    sim.run(1);
    assert_eq!(sim.running("g"), ["a2", "a1", "a2", "a1", "a2"]);
}

#[test]
fn members_that_share_an_unbound_claim_bind_it_once_on_a_node_with_room_for_all() {
    let mut nodes = [host("a1", 2), host("a2", 4)];
    for node in &mut nodes {
        node.status.as_mut().unwrap().declared_features = vec![api::node_features::PERSISTENT_VOLUMES.to_owned()];
    }
    let mut pods = with("'volumes':[{'name':'v','persistentVolumeClaim':{'claimName':'data'}}]", gang("g", 3, 1, 0));
    // The small node has the better score.
    pods.push(on("a2", task("other", 1, 0)));
    let mut world = world(&nodes, pods);
    let class = format!(
        "{{'metadata':{{'name':'local'}},'provisioner':'{}','volumeBindingMode':'WaitForFirstConsumer'}}",
        api::volumes::LOCAL_PROVISIONER
    );
    let claim: PersistentVolumeClaim = parse(
        "{'metadata':{'namespace':'ns','name':'data','uid':'data'},'spec':{'storageClassName':'local',\
         'accessModes':['ReadWriteOnce'],'resources':{'requests':{'storage':'1Gi'}}}}",
    );
    world.cluster.storage_mut().class_changed("local", Some(Arc::new(parse(&class))));
    world.cluster.storage_mut().claim_changed("ns/data", Some(Arc::new(claim)));
    let pass = world.pass(now());
    let placed: Vec<_> = pass.gangs.iter().flatten().map(|it| (it.node.as_str(), it.bindings.len())).collect();
    assert_eq!(placed, [("a2", 1), ("a2", 0), ("a2", 0)]);
}

#[test]
fn a_failed_group_is_retried_whole() {
    for fault in [Fault::RequestLost, Fault::ResponseLost, Fault::Rejected(0), Fault::LeaderDies] {
        let mut sim = cluster(&["a1"], 4);
        sim.fail(1, is_bind, fault);
        sim.submit(gang("g", 4, 1, 0));
        sim.run(5);
        assert_eq!(group_sizes(&sim), [4], "{fault:?}");
    }
}

#[test]
fn the_store_and_the_size_of_the_pods_decide_what_fits_one_group() {
    for (max_ops, padding, expected) in [(400, 0, 1), (GROUP_OPS_ETCD, 0, 3), (400, 6_000, 3)] {
        let mut sim = cluster(&["a1", "a2"], 100);
        sim.store.max_ops = max_ops;
        sim.submit(gang("g", 200, 1, 0).into_iter().map(|mut pod| {
            pod.metadata.as_mut().unwrap().annotations.insert("padding".into(), "x".repeat(padding));
            pod
        }));
        sim.run(1);
        assert_eq!((sim.running("g").len(), sim.store.binds.len()), (200, expected));
        assert!(sim.store.binds.iter().flatten().all(|pod| nomination(pod).is_empty() == (expected == 1)));
    }
}

/// A gang of 200 on two nodes that it fills. Its `nth` group of binds has just been lost.
fn interrupted(nth: usize) -> Simulation {
    let mut sim = cluster(&["a1", "a2"], 100);
    sim.store.max_ops = GROUP_OPS_ETCD;
    sim.fail(nth, is_bind, Fault::RequestLost);
    sim.submit(gang("g", 200, 1, 0));
    sim.settle();
    assert_eq!(sim.running("g").len(), 95 * (nth - 1));
    sim
}

#[test]
fn a_new_leader_completes_a_stored_reservation_before_older_pods() {
    for nth in 1..=3 {
        let mut sim = interrupted(nth);
        let waiting = sim.pods("g").filter(|pod| node_of(pod).is_empty());
        let reserved: Vec<_> = waiting.map(|pod| (pod.name().to_owned(), nomination(pod).to_owned())).collect();
        // It is first among Pods that were created in the same second.
        sim.submit([task("a-rival", 1, 0)]);
        sim.change_leader();
        sim.run(1);
        assert_eq!((sim.running("g").len(), sim.running("a-rival").len()), (200, 0));
        assert!(reserved.iter().all(|(name, node)| node_of(&sim.store.pods[name]) == node));
    }
}

#[test]
fn the_rest_starts_although_the_first_pods_have_ended() {
    let mut sim = interrupted(2);
    let first: Vec<String> = sim.store.binds[0].iter().map(|pod| pod.name().to_owned()).collect();
    first.iter().for_each(|name| sim.store.remove(name));
    sim.change_leader();
    sim.run(1);
    assert_eq!(sim.running("g").len(), 105);
}

#[test]
fn a_reservation_of_which_nothing_is_bound_is_discarded() {
    for (loses_node, changes_leader) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut sim = interrupted(1);
        if loses_node {
            sim.set_unreachable("a2", true)
        } else {
            sim.store.remove("g-7")
        }
        sim.submit([task("small", 1, 0)]);
        if changes_leader {
            sim.change_leader();
        }
        sim.run(15);
        assert_eq!((sim.running("g").len(), sim.running("small").len()), (0, 1));
        assert!(sim.pods("g").all(|pod| nomination(pod).is_empty()), "{loses_node} {changes_leader}");
    }
}

#[test]
fn a_started_gang_that_loses_a_node_moves_or_is_stopped() {
    let mut sim = interrupted(2);
    sim.set_unreachable("a2", true);
    sim.nodes.push(host("a3", 100));
    sim.change_leader();
    sim.run(2);
    assert_eq!(sim.running("g").len(), 200);

    let mut sim = interrupted(2);
    sim.set_unreachable("a2", true);
    sim.run(55);
    assert_eq!((sim.running("g").len(), sim.victims().len()), (95, 0));
    sim.run(10);
    assert_eq!((sim.running("g").len(), sim.victims().len()), (0, 200));
}

#[test]
fn a_started_gang_whose_bind_is_always_rejected_is_stopped() {
    let mut sim = interrupted(3);
    sim.store.faults = Box::new(|writes| {
        let culprit = writes.iter().position(|write| is_bind(write.op()) && write.target().1 == "g-190");
        culprit.map_or(Fault::None, Fault::Rejected)
    });
    sim.run(130);
    assert_eq!(sim.running("g").len(), 0);
}

#[test]
fn of_two_gangs_that_wait_for_each_others_nodes_one_is_stopped() {
    let mut sim = cluster(&["a1", "a2"], 1);
    for (name, node) in [("g", "a1"), ("h", "a2")] {
        let [first, second] = gang(name, 2, 1, 0).try_into().unwrap();
        sim.submit([on(node, first), second]);
    }
    sim.run(590);
    assert!(sim.victims().is_empty());
    sim.run(30);
    assert_eq!((sim.victims(), sim.running("h").len()), (vec!["g-0"], 2));
}

#[test]
fn a_running_gang_whose_replacement_only_has_to_wait_is_left_alone() {
    let mut sim = cluster(&["a1", "a2"], 1);
    let [first, second] = gang("g", 2, 1, 0).try_into().unwrap();
    sim.submit([on("a1", first), on("a2", task("other", 1, 0)), second]);
    sim.run(1300);
    assert!(sim.victims().is_empty());
}

#[test]
fn waiting_gangs_are_not_tried_while_nothing_changes() {
    let pods = (0..300).flat_map(|index| gang(&format!("g{index}"), 3, 1, 0)).collect();
    let mut world = world(&[host("a1", 2)], pods);
    assert_eq!(world.pass(now()).attempts, 300);
    assert_eq!(world.state.this_pass.misfits.len(), 1, "equal gangs share one trial");
    assert_eq!(world.pass(now()).attempts, 0);
}
