//! When a Pod that its node cannot start is asked to move.

use std::sync::Arc;

use api::cause::{CauseType, Diagnosed, Diagnosis};
use api::proto::batch_v1::JobFailure;
use api::relocation::MOVES_MAX;
use api::why::pod::{Failure, Pending};
use api::why::reason::{IMAGE_PULL, OUT_OF_SERVICE};
use serde_json::{Value, json};

use super::world::World;
use crate::cache::pod_view::Phase;

fn stuck_job(spec: &Value, cause: CauseType) -> World {
    let mut world = World::of(spec);
    world.settle();
    stick(&mut world, "n1", cause, "n2");
    world
}

fn stick(world: &mut World, node: &str, cause: CauseType, alternative: &str) {
    let name = world.alive()[0].name.clone();
    world.report(&name, Phase::Pending);
    let pod = world.pods.get_mut(&name).unwrap();
    pod.node = node.into();
    pod.wait = Some(Arc::new(Pending::obstacle(IMAGE_PULL, Diagnosis::new("a test", cause))));
    world.nodes.alternatives = [(alternative.to_owned(), 1)].into();
}

fn is_asked_after(world: &mut World, seconds: i64) -> bool {
    world.wait(seconds);
    world.alive()[0].is_asked_to_move
}

fn is_announced(world: &World) -> bool {
    world.status().waiting.unwrap().diagnosis().has(CauseType::Relocating)
}

fn confirm(world: &mut World) {
    let name = world.alive()[0].name.clone();
    world.report(&name, Phase::Failed);
    let pod = world.pods.get_mut(&name).unwrap();
    let cause = JobFailure { reason: OUT_OF_SERVICE.into(), ..JobFailure::default() };
    pod.failure = Some(Box::new(Failure { cause, is_past: false }));
    pod.conditions = Arc::new(vec![("DisruptionTarget".into(), "True".into())]);
    pod.started = None;
    pod.interrupted = true;
    world.settle();
}

#[test]
fn a_stuck_pod_is_replaced_for_free_once_its_agent_confirms() {
    let rule = json!({"action": "FailJob", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
    let spec = json!({"backoffLimit": 0, "requeueLimit": 0, "podFailurePolicy": {"rules": [rule]}});
    let world = &mut stuck_job(&spec, CauseType::RegistryRateLimit);
    assert!(!is_asked_after(world, 14) && is_announced(world));
    assert!(is_asked_after(world, 1));
    world.wait(100);
    assert_eq!(world.created.len(), 1);
    confirm(world);
    assert_eq!((world.created.len(), world.status().failed), (2, 0));
    assert_eq!(world.last_spec.avoided_nodes.as_ref().unwrap().broken, ["n1"]);
}

#[test]
fn a_pod_moves_before_its_start_deadline() {
    assert!(is_asked_after(&mut stuck_job(&json!({"startDeadlineSeconds": 10}), CauseType::NodeMount), 5));
}

#[test]
fn a_fault_of_all_nodes_causes_few_moves_and_then_none() {
    let world = &mut stuck_job(&json!({}), CauseType::NodeMount);
    let mut nodes = ["n1", "n2"];
    for _ in 0..MOVES_MAX {
        assert!(is_asked_after(world, 15));
        confirm(world);
        nodes.reverse();
        stick(world, nodes[0], CauseType::NodeMount, nodes[1]);
        assert!(!is_asked_after(world, 590) && !is_announced(world));
    }
    assert!(!is_asked_after(world, 3600) && !is_announced(world));
}

#[test]
fn a_pod_stays_unless_a_move_can_help() {
    let moves = |cause, change: fn(&mut World)| {
        let world = &mut stuck_job(&json!({}), cause);
        change(world);
        is_asked_after(world, 60)
    };
    assert!(!moves(CauseType::ImageUnavailable, |_| {}));
    assert!(!moves(CauseType::SecretMissing, |_| {}));
    assert!(!moves(CauseType::NodeMount, |world| world.nodes.alternatives.clear()));
    assert!(!moves(CauseType::NodeMount, |world| world.cluster_version = 4));
    assert!(!moves(CauseType::NodeMount, |world| world.pods.values_mut().for_each(|pod| pod.has_run = true)));
    let opt_out: fn(&mut World) = |world| world.change(|spec| spec.avoid_failed_nodes = Some(false));
    assert!(!moves(CauseType::NodeMount, opt_out));
    assert!(moves(CauseType::NodeDisk, opt_out));
}
