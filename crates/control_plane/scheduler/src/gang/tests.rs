//! Scenarios of gang scheduling.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::kind::Kind;
use api::meta::Object;
use api::placement::NEVER_FITS;
use api::proto::core_v1::{ContainerPort, PersistentVolumeClaim, Pod};
use client::commit::GROUP_OPS_ETCD;

use crate::testing::{now, on, world};
use crate::tests::queues::lab::{Fault, Lab, gang, host, is_bind, member, node_of, nomination, task};

fn cluster(names: &[&str], cpus: usize) -> Lab {
    Lab::of(names.iter().map(|name| host(name, cpus)).collect())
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

fn group_sizes(lab: &Lab) -> Vec<usize> {
    lab.store.binds.iter().map(Vec::len).collect()
}

#[test]
fn a_gang_waits_without_blocking_others_and_is_bound_in_one_group() {
    let mut lab = cluster(&["a1", "a2"], 2);
    lab.create_all([on("a1", task("other", 1, 0))]);
    lab.create_all(gang("g", 4, 1, 0));
    lab.create_all([task("later", 1, 0)]);
    lab.tick(2);
    assert_eq!((lab.nodes_of("g").len(), lab.nodes_of("later").len()), (0, 1));
    let expected = "0/2 nodes are available: 2 Insufficient cpu. Only 3 of 4 Pods of the gang fit.";
    assert_eq!(lab.message("g-3"), expected);
    lab.store.remove("other");
    lab.store.remove("later");
    lab.tick(1);
    assert_eq!(group_sizes(&lab), [1, 4]);
}

#[test]
fn pods_say_that_members_are_missing_or_that_the_gang_exceeds_the_cluster() {
    let mut lab = cluster(&["a1"], 3);
    let mut pods = gang("g", 4, 1, 0);
    let last = pods.pop();
    lab.create_all(pods);
    lab.tick(15);
    assert_eq!(lab.message("g-0"), "Waiting for the other Pods of the gang: only 3 of 4 exist.");
    lab.create_all(last);
    lab.tick(75);
    assert!(lab.message("g-0").ends_with(NEVER_FITS), "{}", lab.message("g-0"));
    assert!(lab.store.binds.is_empty() && lab.pods("g").all(|pod| nomination(pod).is_empty()));
}

#[test]
fn pods_beyond_the_minimum_and_replacements_start_as_they_fit() {
    let mut lab = cluster(&["a1"], 3);
    lab.create_all((0..5).map(|index| member("g", 2, task(&format!("g-{index}"), 1, 0))));
    lab.tick(1);
    lab.store.remove("g-0");
    lab.tick(1);
    assert_eq!(group_sizes(&lab), [3, 1]);
}

#[test]
fn a_gang_and_its_replacements_stay_in_one_domain() {
    let mut lab = cluster(&["a1", "b1", "b2", "b3", "c1", "c2"], 1);
    lab.create_all(in_one("rack", gang("g", 2, 1, 0)));
    lab.tick(1);
    assert_eq!(lab.nodes_of("g"), ["c1", "c2"], "the smallest domain that suffices");
    lab.store.remove("g-1");
    lab.create_all([on("c2", task("other", 1, 0))]);
    lab.create_all(in_one("rack", vec![member("g", 2, task("g-new", 1, 0))]));
    lab.tick(5);
    assert!(lab.message("g-new").ends_with("Only 1 of 2 Pods of the gang fit in one domain of \"rack\"."));
    lab.store.remove("other");
    lab.tick(1);
    assert_eq!(lab.nodes_of("g-new"), ["c2"]);

    lab.create_all(in_one("zone", gang("h", 1, 1, 0)));
    lab.tick(2);
    assert!(lab.message("h-0").contains("no node has the label \"zone\""), "{}", lab.message("h-0"));
}

#[test]
fn the_first_pod_does_not_tie_its_gang_to_a_place_that_is_too_small() {
    let mut lab = Lab::of(vec![host("a1", 3), host("b1", 2), host("b2", 2)]);
    lab.create_all(with(&required("podAffinity", "rack"), gang("g", 4, 1, 0)));
    lab.tick(1);
    assert_eq!(lab.nodes_of("g"), ["b1", "b2", "b1", "b2"]);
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
        let mut lab = cluster(&["a1", "a2"], 8);
        lab.create_all(pods);
        lab.tick(2);
        assert!(lab.message("g-0").contains("Only 2 of 3 Pods"), "{}", lab.message("g-0"));
        lab.world.cluster.node_changed(&host("a3", 8));
        lab.tick(1);
        assert_eq!(BTreeSet::from_iter(lab.nodes_of("g")).len(), 3);
    }
}

#[test]
fn members_of_different_sizes_are_packed() {
    let mut lab = cluster(&["a1", "a2"], 6);
    let sizes = [2, 3, 2, 3, 2].into_iter().enumerate();
    lab.create_all(sizes.map(|(index, cpus)| member("g", 5, task(&format!("g-{index}"), cpus, 0))));
    lab.tick(1);
    assert_eq!(lab.nodes_of("g"), ["a2", "a1", "a2", "a1", "a2"]);
}

#[test]
fn members_that_share_an_unbound_claim_bind_it_once_on_a_node_with_room_for_all() {
    let nodes = [host("a1", 2), host("a2", 4)];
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
        let mut lab = cluster(&["a1"], 4);
        lab.store.fail(1, is_bind, fault);
        lab.create_all(gang("g", 4, 1, 0));
        lab.tick(5);
        assert_eq!(group_sizes(&lab), [4], "{fault:?}");
    }
}

#[test]
fn the_store_and_the_size_of_the_pods_decide_what_fits_one_group() {
    for (max_ops, padding, expected) in [(400, 0, 1), (GROUP_OPS_ETCD, 0, 3), (400, 6_000, 3)] {
        let mut lab = cluster(&["a1", "a2"], 100);
        lab.store.max_ops = max_ops;
        lab.create_all(gang("g", 200, 1, 0).into_iter().map(|mut pod| {
            pod.metadata.as_mut().unwrap().annotations.insert("padding".into(), "x".repeat(padding));
            pod
        }));
        lab.tick(1);
        assert_eq!((lab.nodes_of("g").len(), lab.store.binds.len()), (200, expected));
        assert!(lab.store.binds.iter().flatten().all(|pod| nomination(pod).is_empty() == (expected == 1)));
    }
}

/// A gang of 200 on two nodes that it fills. Its `nth` group of binds has just been lost.
fn interrupted(nth: usize) -> Lab {
    let mut lab = cluster(&["a1", "a2"], 100);
    lab.store.max_ops = GROUP_OPS_ETCD;
    lab.store.fail(nth, is_bind, Fault::RequestLost);
    lab.create_all(gang("g", 200, 1, 0));
    lab.settle();
    assert_eq!(lab.nodes_of("g").len(), 95 * (nth - 1));
    lab
}

#[test]
fn a_new_leader_completes_a_stored_reservation_before_older_pods() {
    for nth in 1..=3 {
        let mut lab = interrupted(nth);
        let waiting = lab.pods("g").filter(|pod| node_of(pod).is_empty());
        let reserved: Vec<_> = waiting.map(|pod| (pod.name().to_owned(), nomination(pod).to_owned())).collect();
        // It is first among Pods that were created in the same second.
        lab.create_all([task("a-rival", 1, 0)]);
        lab.change_leader();
        lab.tick(1);
        assert_eq!((lab.nodes_of("g").len(), lab.nodes_of("a-rival").len()), (200, 0));
        assert!(reserved.iter().all(|(name, node)| node_of(&lab.store.pods[name]) == node));
    }
}

#[test]
fn the_rest_starts_although_the_first_pods_have_ended() {
    let mut lab = interrupted(2);
    let first: Vec<String> = lab.store.binds[0].iter().map(|pod| pod.name().to_owned()).collect();
    first.iter().for_each(|name| lab.store.remove(name));
    lab.change_leader();
    lab.tick(1);
    assert_eq!(lab.nodes_of("g").len(), 105);
}

#[test]
fn a_reservation_of_which_nothing_is_bound_is_discarded() {
    for (loses_node, changes_leader) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut lab = interrupted(1);
        if loses_node {
            lab.set_unreachable("a2", true)
        } else {
            lab.store.remove("g-7")
        }
        lab.create_all([task("small", 1, 0)]);
        if changes_leader {
            lab.change_leader();
        }
        lab.tick(15);
        assert_eq!((lab.nodes_of("g").len(), lab.nodes_of("small").len()), (0, 1));
        assert!(lab.pods("g").all(|pod| nomination(pod).is_empty()), "{loses_node} {changes_leader}");
    }
}

#[test]
fn a_started_gang_that_loses_a_node_moves_or_is_stopped() {
    let mut lab = interrupted(2);
    lab.set_unreachable("a2", true);
    lab.nodes.push(host("a3", 100));
    lab.change_leader();
    lab.tick(2);
    assert_eq!(lab.nodes_of("g").len(), 200);

    let mut lab = interrupted(2);
    lab.set_unreachable("a2", true);
    lab.tick(55);
    assert_eq!((lab.nodes_of("g").len(), lab.store.victims().len()), (95, 0));
    lab.tick(10);
    assert_eq!((lab.nodes_of("g").len(), lab.store.victims().len()), (0, 200));
}

#[test]
fn a_started_gang_whose_bind_is_always_rejected_is_stopped() {
    let mut lab = interrupted(3);
    lab.store.faults = Box::new(|writes| {
        let culprit = writes.iter().position(|write| is_bind(write.op()) && write.target().1 == "g-190");
        culprit.map_or(Fault::None, Fault::Rejected)
    });
    lab.tick(130);
    assert_eq!(lab.nodes_of("g").len(), 0);
}

#[test]
fn of_two_gangs_that_wait_for_each_others_nodes_one_is_stopped() {
    let mut lab = cluster(&["a1", "a2"], 1);
    for (name, node) in [("g", "a1"), ("h", "a2")] {
        let [first, second] = gang(name, 2, 1, 0).try_into().unwrap();
        lab.create_all([on(node, first), second]);
    }
    lab.tick(590);
    assert!(lab.store.victims().is_empty());
    lab.tick(30);
    assert_eq!((lab.store.victims(), lab.nodes_of("h").len()), (vec!["g-0"], 2));
}

#[test]
fn a_running_gang_whose_replacement_only_has_to_wait_is_left_alone() {
    let mut lab = cluster(&["a1", "a2"], 1);
    let [first, second] = gang("g", 2, 1, 0).try_into().unwrap();
    lab.create_all([on("a1", first), on("a2", task("other", 1, 0)), second]);
    lab.tick(1300);
    assert!(lab.store.victims().is_empty());
}

#[test]
fn waiting_gangs_are_not_tried_while_nothing_changes() {
    let pods = (0..300).flat_map(|index| gang(&format!("g{index}"), 3, 1, 0)).collect();
    let mut world = world(&[host("a1", 2)], pods);
    assert_eq!(world.pass(now()).attempts, 300);
    assert_eq!(world.state.this_pass.misfits.len(), 1, "equal gangs share one trial");
    assert_eq!(world.pass(now()).attempts, 0);
}
