//! The port and the address that the ranks of a gang get.

use std::collections::BTreeSet;

use api::cause::{CauseType, Diagnosed};
use api::meta::Object;
use api::proto::core_v1::Pod;
use api::rendezvous::{ANNOTATION, NO_ADDRESS, PORTS, falls_back_together};
use api::why::reason::{IMAGE_PULL, WAITING_FOR_RANK_0};
use serde_json::{Value, json};

use super::queue_tests::queued;
use super::rendezvous::{Meeting, Outdated, stamp};
use super::world::World;
use crate::cache::pod_view::{Phase, PodView};

fn spec(size: i32, restarts_all: bool) -> Value {
    let mut spec = json!({
        "parallelism": size, "completions": size, "completionMode": "Indexed", "backoffLimit": 5,
        "scheduling": {"schedulingPolicy": {"gang": {}}},
        "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main"}]}},
    });
    if restarts_all {
        spec["scheduling"]["restart"] = json!("All");
    }
    spec
}

fn started(mut world: World) -> World {
    let template = world.job.spec.as_mut().unwrap().template.as_mut().unwrap();
    template.metadata.as_mut().unwrap().annotations.insert(ANNOTATION.into(), "true".into());
    world.grant();
    world.settle();
    world
}

fn rank(world: &World, index: i32) -> String {
    world.alive().into_iter().find(|pod| pod.index == Some(index)).unwrap().name.clone()
}

/// The rank's node reports that only the address is missing.
fn prepare(world: &mut World, index: i32, address: &str) {
    let name = rank(world, index);
    world.stall(&name, WAITING_FOR_RANK_0);
    world.pods.get_mut(&name).unwrap().rank.as_mut().unwrap().offered_address = Some(address.into());
    world.settle();
}

/// The same for every rank but `late`.
fn prepare_others(world: &mut World, late: i32) {
    for pod in world.alive().iter().filter(|pod| pod.index != Some(late)) {
        world.stall(&pod.name, WAITING_FOR_RANK_0);
        world.pods.get_mut(&pod.name).unwrap().rank.as_mut().unwrap().offered_address = Some("10.0.0.3".into());
    }
    world.settle();
}

fn given(pod: &PodView) -> String {
    pod.rank.as_ref().unwrap().given_address.clone().unwrap_or_default()
}

/// The one port and address that all ranks have.
fn meeting(world: &World) -> (u16, String) {
    let mut all: BTreeSet<_> = world.alive().iter().map(|pod| (pod.rank.as_ref().unwrap().port, given(pod))).collect();
    assert_eq!(all.len(), 1, "{all:?}");
    all.pop_first().unwrap()
}

#[test]
fn each_attempt_has_its_own_port_and_address() {
    // The larger gang is created and annotated in several Commits.
    for size in [2, 300] {
        let mut world = started(World::of(&spec(size, true)));
        assert_eq!(world.last_spec.required_node_features, ["Rendezvous"]);
        prepare_others(&mut world, 0);
        let (first_port, address) = meeting(&world);
        assert!(PORTS.contains(&first_port) && address.is_empty());
        prepare(&mut world, 0, "10.0.0.1");
        assert_eq!(meeting(&world), (first_port, "10.0.0.1".into()));

        world.report_all(Phase::Running);
        world.exit(&rank(&world, 1), 1);
        world.settle();
        world.report_all(Phase::Failed);
        world.wait(60);
        prepare_others(&mut world, 1);
        let (port, address) = meeting(&world);
        assert!(port != first_port && address.is_empty(), "no rank starts before the slowest");
        prepare(&mut world, 1, "10.0.0.2");
        assert_eq!(meeting(&world), (port, "10.0.0.3".into()));
    }
}

#[test]
fn a_rank_that_is_replaced_alone_joins_its_peers_and_never_waits_for_a_finished_one() {
    let mut world = started(World::of(&spec(2, false)));
    prepare(&mut world, 0, "10.0.0.1");
    prepare(&mut world, 1, "10.0.0.2");
    let before = meeting(&world);
    world.report_all(Phase::Running);
    world.exit(&rank(&world, 1), 1);
    world.wait(60);
    prepare(&mut world, 1, "10.0.0.2");
    assert_eq!((world.created.len(), meeting(&world)), (3, before));

    world.report(&rank(&world, 0), Phase::Succeeded);
    world.exit(&rank(&world, 1), 1);
    world.wait(60);
    prepare(&mut world, 1, "10.0.0.2");
    assert_eq!((world.created.len(), meeting(&world).1.as_str()), (4, NO_ADDRESS));
}

#[test]
fn only_a_gang_that_meets_and_restarts_whole_falls_back() {
    // Each Pod is a copy of the one before it.
    let mut pod = Pod::default();
    for (meeting, restarts_all, expected) in
        [(Meeting::Port(1), true, true), (Meeting::Port(1), false, false), (Meeting::Unavailable, true, false)]
    {
        let job = World::of(&spec(2, restarts_all)).job;
        stamp(meeting, &mut pod, job.spec.as_ref().unwrap());
        assert_eq!(falls_back_together(pod.meta()), expected, "{restarts_all}");
    }
}

#[test]
fn during_an_upgrade_a_whole_attempt_goes_without_a_rendezvous() {
    for outdated in [Outdated::Servers, Outdated::Agent("n1".into())] {
        let mut world = World::of(&spec(2, false));
        world.outdated = Some(outdated);
        let mut world = started(world);
        world.report_all(Phase::Running);
        world.outdated = None;
        world.exit(&rank(&world, 1), 1);
        world.wait(60);
        assert!(world.created.len() == 3 && world.alive().iter().all(|pod| pod.rank.is_none()));
        assert!(world.last_spec.required_node_features.is_empty());
        assert!(world.last_spec.containers[0].env.iter().any(|variable| variable.name == "PET_NNODES"));
    }
}

#[test]
fn the_job_reports_what_holds_up_rank_0() {
    let mut world = started(World::of(&spec(3, true)));
    world.stall(&rank(&world, 0), IMAGE_PULL);
    (1..3).for_each(|index| prepare(&mut world, index, "10.0.0.2"));
    world.wait(20);
    let waiting = world.status().waiting.unwrap();
    assert_eq!(waiting.reason, IMAGE_PULL);
    assert_eq!(waiting.diagnosis().count(CauseType::Rank0Awaited), Some(2));
}

#[test]
fn ranks_that_wait_for_a_slow_rank_0_keep_their_quota() {
    let mut world = started(queued(&spec(2, true)));
    let queue = world.status().queue.unwrap();
    assert!(api::job_demand::requeue_after(queue.admission.as_ref().unwrap()).is_some_and(|seconds| seconds < 3600));
    world.stall(&rank(&world, 0), api::files::FETCHING);
    world.stall(&rank(&world, 1), WAITING_FOR_RANK_0);
    world.wait(3600);
    assert!(world.created.len() == 2 && world.alive().iter().all(|pod| pod.is_tracked()));
}
