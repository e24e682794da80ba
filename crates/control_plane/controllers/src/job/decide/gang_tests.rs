//! Gangs: the `minCount` of their Pods, preemption, and ResourceQuotas.

use api::job_state::JobState;
use serde_json::{Value, json};

use super::world::World;
use crate::cache::pod_view::Phase;

fn gang(mut spec: Value) -> World {
    spec["scheduling"] = json!({"schedulingPolicy": {"gang": {}}});
    spec["completionMode"] = json!("Indexed");
    World::of(&spec)
}

/// The `minCount` of each Pod that waits for a node.
fn pending(world: &World) -> Vec<i32> {
    world.alive().iter().filter(|pod| pod.node.is_empty()).map(|pod| pod.gang_min_count).collect()
}

#[test]
fn a_replacement_needs_only_the_members_that_remain() {
    let mut world = gang(json!({"parallelism": 4, "completions": 4}));
    world.settle();
    assert_eq!(pending(&world), [4; 4]);
    world.report_all(Phase::Running);
    let names = world.created.clone();
    world.report(&names[0], Phase::Succeeded);
    world.report(&names[1], Phase::Failed);
    world.settle();
    world.wait(10);
    assert_eq!(pending(&world), [3]);
    world.report(&names[2], Phase::Succeeded);
    world.settle();
    assert_eq!((pending(&world), world.status().failed), (vec![2], 1), "it is replaced without a failure");
}

#[test]
fn the_last_wave_is_smaller() {
    let mut world = gang(json!({"parallelism": 4, "completions": 10}));
    for expected in [&[4, 4, 4, 4][..], &[4, 4, 4, 4], &[2, 2]] {
        world.settle();
        assert_eq!(pending(&world), expected);
        world.report_all(Phase::Succeeded);
    }
    world.settle();
    assert_eq!(JobState::of(&world.job), JobState::Complete);
}

#[test]
fn scaling_a_pending_gang_changes_all_its_pods() {
    let mut world = gang(json!({"parallelism": 2, "completions": 10}));
    for parallelism in [2, 3, 1] {
        world.change(|spec| spec.parallelism = Some(parallelism));
        assert_eq!(pending(&world), vec![parallelism; parallelism as usize]);
    }
}

#[test]
fn a_gang_waits_until_enough_indexes_are_open() {
    let on = json!([{"name": "a", "condition": "IndexComplete"}]);
    let mut world = gang(json!({"parallelism": 3, "completions": 5, "dependsOn": on}));
    for (open, expected) in [("0-1", &[][..]), ("0-2", &[3, 3, 3])] {
        world.parent("a", "Running", Some((open, "", 5)));
        world.settle();
        assert_eq!(pending(&world), expected);
    }
}

#[test]
fn a_preempted_gang_restarts_whole_without_failures() {
    for policy in ["Failed", "TerminatingOrFailed"] {
        let size = 150;
        let mut world =
            gang(json!({"parallelism": size, "completions": size, "backoffLimit": 0, "podReplacementPolicy": policy}));
        world.settle();
        world.report_all(Phase::Running);
        let names = world.created.clone();
        world.preempt(&names[7]);
        world.report(&names[8], Phase::Failed);
        world.settle();
        assert!(world.alive().iter().all(|pod| pod.deletion.is_some()), "all are stopped, and none is replaced yet");
        world.report_all(Phase::Succeeded);
        world.settle();
        let status = world.status();
        assert_eq!((pending(&world), status.succeeded, status.failed), (vec![size; size as usize], 0, 0), "{policy}");
    }
}

#[test]
fn a_preempted_pod_outside_a_gang_fails_even_if_it_exits_0() {
    let mut world = World::of(&json!({"parallelism": 1, "completions": 1, "podReplacementPolicy": "Failed"}));
    world.settle();
    world.report_all(Phase::Running);
    world.preempt(&world.created[0].clone());
    world.report_all(Phase::Succeeded);
    world.settle();
    assert_eq!((world.status().succeeded, world.status().failed), (0, 1));
}

#[test]
fn a_gang_larger_than_the_resource_quota_is_not_told_to_wait() {
    let why = |hard: i32, used: i32| {
        let mut world = gang(json!({"parallelism": 8, "completions": 8}));
        world.pod_quota(hard, used);
        world.settle();
        api::why::of(&world.job, world.now)
    };
    let never = why(4, 1);
    assert!(never.line.ends_with("requested by the whole gang: pods=8, limited: pods=4"), "{never:?}");
    assert!(never.next_step.starts_with("The gang is larger than the whole ResourceQuota"), "{never:?}");
    assert!(why(8, 1).next_step.starts_with("It continues when other Pods"));
}

#[test]
fn a_gang_takes_all_of_its_resource_quota_or_none() {
    let mut world = gang(json!({"parallelism": 150, "completions": 150}));
    world.pod_quota(200, 0);
    world.look();
    assert_eq!(world.alive().len(), 98, "one group holds no more");
    world.pod_quota(200, 198);
    world.settle();
    let status = world.status();
    assert_eq!((world.alive().len(), status.failed), (0, 0));
    assert!(status.waiting.is_some_and(|waiting| waiting.message.starts_with("exceeded quota")));

    let mut plain = World::of(&json!({"parallelism": 10, "completions": 10}));
    plain.pod_quota(4, 1);
    plain.look();
    assert_eq!(plain.alive().len(), 3, "another Job takes what there is");
}
