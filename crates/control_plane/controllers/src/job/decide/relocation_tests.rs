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
    give_up(world, &world.alive()[0].name.clone());
}

fn give_up(world: &mut World, name: &str) {
    world.report(name, Phase::Failed);
    let pod = world.pods.get_mut(name).unwrap();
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
    world.wait(50);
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
    let blocked_minutes: [i64; MOVES_MAX as usize] = [1, 2, 4, 8, 16, 32, 60, 60, 60, 60];
    for minutes in blocked_minutes {
        assert!(is_asked_after(world, 15));
        confirm(world);
        nodes.reverse();
        stick(world, nodes[0], CauseType::NodeMount, nodes[1]);
        assert!(!is_asked_after(world, minutes * 60 - 10) && !is_announced(world));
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
    assert!(!moves(CauseType::NodeMount, |world| world.pods.values_mut().for_each(|pod| pod.has_run = true)));
    let opt_out: fn(&mut World) = |world| world.change(|spec| spec.avoid_failed_nodes = Some(false));
    assert!(!moves(CauseType::NodeMount, opt_out));
    assert!(moves(CauseType::NodeDisk, opt_out));
}

#[test]
fn a_job_says_which_node_it_avoids_and_uses_it_again_after_a_minute() {
    let world = &mut stuck_job(&json!({}), CauseType::RegistryUnreachable);
    assert!(is_asked_after(world, 15));
    confirm(world);
    let notes = api::why::explanation::of(&world.job, world.now, Vec::new()).notes.join("\n");
    let until = api::time::rfc3339(api::time::later(world.now, 60));
    assert!(notes.contains(&format!("avoids node n1 until {until}")), "{notes}");
    world.wait(60);
    assert_eq!((world.alive().len(), &world.last_spec.avoided_nodes), (1, &None));
}

#[test]
fn a_pod_leaves_a_broken_disk_even_for_a_node_that_its_job_avoids() {
    let world = &mut stuck_job(&json!({}), CauseType::RegistryRateLimit);
    assert!(is_asked_after(world, 15));
    confirm(world);
    stick(world, "n2", CauseType::NodeDisk, "n1");
    assert!(is_asked_after(world, 15));
}

#[test]
fn a_moved_rank_restarts_its_gang_unless_the_others_have_gone_on_without_it() {
    for is_replacement in [false, true] {
        let scheduling = json!({"schedulingPolicy": {"gang": {}}});
        let spec = json!({"completions": 2, "parallelism": 2, "completionMode": "Indexed", "scheduling": scheduling});
        let world = &mut World::of(&spec);
        world.settle();
        let peer = world.created[0].clone();
        world.report(&peer, Phase::Running);
        let first = world.pods.get_mut(&peer).unwrap();
        first.has_run = true;
        // As in a large gang.
        first.created = first.created.map(|at| api::time::later(at, -1));
        if is_replacement {
            world.exit(&world.created[1].clone(), 1);
            world.settle();
            world.wait(10);
        }
        let moved = world.created.last().unwrap().clone();
        give_up(world, &moved);
        assert_eq!(world.pods[&peer].deletion.is_none(), is_replacement);
        assert_eq!(world.created.len(), if is_replacement { 4 } else { 2 });
    }
}
