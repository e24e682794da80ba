//! A Job's deadline passes while the control plane is down.

use std::time::Duration;

use api::job_state::JobState;
use chrono::TimeDelta;
use serde_json::json;

use super::world::World;
use crate::cache::pod_view::Phase;

/// Two Pods run, with a deadline of 25 seconds.
fn running(completions: i32) -> World {
    let mut world = World::of(&json!({"parallelism": 2, "completions": completions, "activeDeadlineSeconds": 25}));
    world.settle();
    world.report_all(Phase::Running);
    world.settle();
    world
}

/// A new leader starts at second 40.
fn after_outage(completions: i32) -> World {
    let mut world = running(completions);
    world.now += TimeDelta::seconds(40);
    world.leading_since = Some(world.now);
    world
}

fn report_success(world: &mut World, finished_at_second: i64) {
    let name = world.alive()[0].name.clone();
    world.report(&name, Phase::Succeeded);
    world.pods.get_mut(&name).unwrap().finished = chrono::DateTime::from_timestamp(finished_at_second, 0);
    world.settle();
}

fn fails(world: &World) -> bool {
    matches!(JobState::of(&world.job), JobState::Failing | JobState::Failed)
}

#[test]
fn a_job_completes_only_if_every_pod_finished_in_time() {
    for (seconds, expected) in [([5, 24], JobState::Complete), ([5, 25], JobState::Failed)] {
        let mut world = after_outage(2);
        world.settle();
        seconds.into_iter().for_each(|second| report_success(&mut world, second));
        assert_eq!(JobState::of(&world.job), expected);
    }
    let mut world = after_outage(2);
    report_success(&mut world, 30);
    assert!(fails(&world), "a late Pod must not be counted while the other is awaited");
}

#[test]
fn a_new_leader_waits_ten_seconds_for_reports() {
    let mut world = after_outage(2);
    assert_eq!(world.look().requeue_after, Some(Duration::from_secs(10)));
    world.wait(9);
    assert!(!fails(&world));
    world.wait(1);
    assert!(fails(&world));
}

#[test]
fn nothing_is_awaited_if_work_is_left_or_the_leader_saw_the_deadline() {
    let mut world = after_outage(3);
    report_success(&mut world, 5);
    assert!(fails(&world) && world.created.len() == 2);

    let mut world = running(2);
    world.wait(24);
    world.leading_since = Some(world.now);
    world.wait(1);
    assert!(fails(&world));
}
