//! An interrupted Pod is no success, whatever its exit code.

use api::job_state::JobState;
use serde_json::{Value, json};

use super::queue_tests::{notice, queued};
use super::world::World;
use crate::cache::pod_view::Phase;
use crate::directives::Directive;

const DRAINED: &str = "EvictionByEvictionAPI";

/// Returns the names of the Pods too.
pub(super) fn running(mut world: World) -> (World, Vec<String>) {
    world.grant();
    world.settle();
    world.report_all(Phase::Running);
    world.wait(20);
    let names = world.alive().iter().map(|pod| pod.name.clone()).collect();
    (world, names)
}

/// The Pods that have succeeded, have failed and are active, at rest.
pub(super) fn counters(world: &mut World) -> (i32, i32, i32) {
    world.settle();
    let status = world.status();
    (status.succeeded, status.failed, status.active)
}

fn with_rule(action: &str) -> Value {
    let rule = json!({"action": action, "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
    json!({"parallelism": 1, "completions": 1, "podFailurePolicy": {"rules": [rule]}})
}

#[test]
fn a_stopped_pod_that_exits_0() {
    let plain = json!({"parallelism": 1, "completions": 1});
    let late = json!({"parallelism": 1, "completions": 1, "podReplacementPolicy": "Failed"});
    for (world, is_drained, expected) in [
        (queued(&plain), true, (0, 0, 1)),
        (queued(&late), true, (0, 0, 1)),
        (queued(&late), false, (0, 1, 0)),
        (queued(&with_rule("FailJob")), true, (0, 1, 0)),
        (World::of(&with_rule("Ignore")), true, (0, 0, 0)),
        (World::of(&with_rule("Count")), true, (0, 1, 0)),
        (World::of(&late), true, (1, 0, 0)),
    ] {
        let (mut world, names) = running(world);
        if is_drained {
            world.disrupt(&names[0], DRAINED);
        }
        world.delete(&names[0]);
        world.settle();
        world.report(&names[0], Phase::Succeeded);
        assert_eq!(counters(&mut world), expected, "{:?}", world.job);
    }
}

#[test]
fn a_pod_with_a_checkpoint_is_replaced_only_when_it_has_ended() {
    let template = json!({"spec": {"volumes": [{"name": "work", "files": {"checkpoint": {"path": "state"}}}]}});
    for (is_drained, expected) in [(true, (0, 0, 1)), (false, (0, 1, 0))] {
        let (mut world, names) = running(World::of(&json!({"parallelism": 1, "completions": 1, "template": template})));
        if is_drained {
            world.disrupt(&names[0], DRAINED);
        }
        world.delete(&names[0]);
        world.wait(600);
        assert_eq!(counters(&mut world), (0, 0, 0));
        world.report(&names[0], Phase::Succeeded);
        assert_eq!(counters(&mut world), expected);
    }
}

#[test]
fn ranks_that_exit_0_after_losing_a_peer_run_again() {
    let spec = json!({"parallelism": 250, "completions": 250, "scheduling": {"schedulingPolicy": {"gang": {}}}});
    for reason in [DRAINED, "Preempted"] {
        let (mut world, names) = running(queued(&spec));
        match reason {
            DRAINED => world.disrupt(&names[0], DRAINED),
            _ => world.direct(Directive::Evict(notice(reason))),
        }
        world.report_all(Phase::Succeeded);
        world.settle();
        world.grant();
        assert_eq!(counters(&mut world), (0, 0, 250));
        let entries = world.status().queue.unwrap().interruptions;
        let entries: Vec<_> = entries.iter().map(|it| (&*it.reason, it.pods, it.run_seconds, it.nodes.len())).collect();
        assert_eq!(entries, [(reason, 250, 20, 1)]);
    }
}

#[test]
fn a_work_queue_replaces_an_interrupted_worker_after_a_success() {
    for policy in ["Failed", "TerminatingOrFailed"] {
        let (mut world, names) = running(queued(&json!({"parallelism": 2, "podReplacementPolicy": policy})));
        world.disrupt(&names[1], DRAINED);
        for name in &names {
            world.settle();
            world.report(name, Phase::Succeeded);
        }
        assert_eq!(counters(&mut world), (1, 0, 1));
        world.change(|spec| spec.suspend = Some(true));
        world.change(|spec| spec.suspend = Some(false));
        world.grant();
        world.report_all(Phase::Succeeded);
        assert_eq!((counters(&mut world), JobState::of(&world.job)), ((2, 0, 0), JobState::Complete));
    }
}

#[test]
fn an_eviction_lets_a_pod_store_its_results() {
    for (size, state) in [(1, JobState::Complete), (2, JobState::Waiting)] {
        let (mut world, names) = running(queued(&json!({"parallelism": size, "completions": size})));
        world.pods.get_mut(&names[0]).unwrap().is_storing = true;
        world.directive = Some(Directive::Evict(notice("Preempted")));
        world.settle();
        world.report_all(Phase::Succeeded);
        assert_eq!((counters(&mut world), JobState::of(&world.job)), ((1, 0, 0), state));
    }
}

#[test]
fn only_the_latest_interruptions_are_kept() {
    let mut world = queued(&json!({"parallelism": 1, "completions": 1}));
    for _ in 0..40 {
        world.grant();
        world.direct(Directive::Evict(notice("Preempted")));
        world.settle();
    }
    let queue = world.status().queue.unwrap();
    assert_eq!((queue.evictions, queue.interruptions.iter().map(|it| it.pods).collect()), (40, vec![1; 32]));
}

#[test]
fn a_drained_job_gets_its_whole_deadline_again() {
    let (mut world, names) = running(queued(&json!({"parallelism": 1, "completions": 1, "activeDeadlineSeconds": 30})));
    world.disrupt(&names[0], DRAINED);
    world.delete(&names[0]);
    world.settle();
    world.report(&names[0], Phase::Failed);
    world.settle();
    let (mut world, _) = running(world);
    assert_eq!((counters(&mut world), JobState::of(&world.job)), ((0, 0, 1), JobState::Running));
}
