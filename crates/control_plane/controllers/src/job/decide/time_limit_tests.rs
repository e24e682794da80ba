//! A queue's limits on the time to start and to run.

use std::time::Duration;

use api::job_state::JobState;
use api::proto::batch_v1::JobAdmission;
use api::why::reason::NOT_STARTED;
use api::{condition, job_demand};
use serde_json::json;

use super::array_tests::quota;
use super::queue_tests::queued;
use super::world::World;
use crate::cache::pod_view::Phase;

fn single() -> World {
    queued(&json!({"parallelism": 1, "completions": 1, "backoffLimit": 0}))
}

fn newest(world: &World) -> String {
    world.created.last().unwrap().clone()
}

fn may_preempt(world: &World) -> bool {
    !condition::is_true(&world.status().conditions, queueing::REQUEUED)
}

fn is_evicted(world: &World) -> bool {
    job_demand::is_evicted(&world.status())
}

/// Admits the Job. All its Pods run but one, until it is parked.
fn time_out(world: &mut World) {
    world.grant();
    world.report_all(Phase::Running);
    world.stall(&newest(world), "FailedMount");
    world.wait(299);
    assert!(!is_evicted(world));
    world.wait(1);
    world.report_all(Phase::Failed);
    world.settle();
    assert_eq!(job_demand::parked(&world.job).unwrap().message, "FailedMount: a test");
}

#[test]
fn a_job_that_does_not_start_parks_for_longer_each_time() {
    let gang = queued(&json!({"parallelism": 3, "completions": 3, "scheduling": {"schedulingPolicy": {"gang": {}}}}));
    for mut world in [single(), gang] {
        for delay in [10, 20, 40] {
            time_out(&mut world);
            world.wait(delay - 1);
            assert_eq!((world.held(), job_demand::of(&world.job)), (None, None));
            world.wait(1);
        }
        world.grant();
        world.settle();
        assert!(!may_preempt(&world));
        world.report_all(Phase::Running);
        world.settle();
        assert_eq!((may_preempt(&world), world.status().failed, world.status().queue.unwrap().requeues), (true, 0, 0));
    }
}

#[test]
fn a_gang_that_did_not_start_is_charged_only_for_its_pod_on_an_unreachable_node() {
    let mut world =
        queued(&json!({"parallelism": 3, "completions": 3, "scheduling": {"schedulingPolicy": {"gang": {}}}}));
    world.grant();
    world.report_all(Phase::Running);
    let frozen = newest(&world);
    world.stall(&frozen, NOT_STARTED);
    world.pods.get_mut(&frozen).unwrap().node = "far".into();
    world.nodes.reasons.insert("far".into(), api::silence::NODE_UNREACHABLE);
    world.wait(300);
    for (pod, held) in world.created.clone().iter().zip([Some(2), Some(1), None]) {
        world.report(pod, Phase::Failed);
        world.settle();
        assert_eq!((world.held(), world.created.len()), (held, 3));
    }
}

#[test]
fn pulls_and_transfers_do_not_count() {
    let mut world = single();
    world.grant();
    let name = newest(&world);
    for step in ["FetchingFiles", "ContainerCreating"] {
        world.stall(&name, step);
        world.wait(1000);
    }
    world.stall(&name, "CreateContainerConfigError");
    for (seconds, expected) in [(299, false), (300, true)] {
        world.stalls.insert(world.pods[&name].uid.clone(), Duration::from_secs(seconds));
        world.settle();
        assert_eq!(is_evicted(&world), expected);
    }
}

#[test]
fn the_jobs_own_deadlines_outlast_a_requeue() {
    let mut world = single();
    world.change(|spec| (spec.active_deadline_seconds, spec.start_deadline_seconds) = (Some(920), Some(600)));
    time_out(&mut world);
    world.wait(10);
    world.grant();
    world.stall(&newest(&world), "FailedMount");
    world.wait(609);
    assert_eq!(JobState::of(&world.job), JobState::Running, "the node gets the time to fail the Pod");
    world.wait(1);
    assert_eq!(JobState::of(&world.job), JobState::Failing);
}

#[test]
fn waiting_for_a_node_that_never_responds_costs_no_time() {
    for (stall, limit, is_free) in [(NOT_STARTED, 1, true), (NOT_STARTED, 0, false), ("FailedMount", 1, false)] {
        for mut world in [single(), queued(&json!({"parallelism": 2, "completions": 9}))] {
            world.change(|spec| (spec.active_deadline_seconds, spec.requeue_limit) = (Some(400), Some(limit)));
            world.grant();
            world.report_all(Phase::Running);
            world.stall(&newest(&world), stall);
            world.nodes.reasons.clear();
            world.wait(300);
            world.wait(399);
            assert_eq!(JobState::of(&world.job) != JobState::Failing, is_free, "{stall}: {:?}", world.job);
        }
    }
}

#[test]
fn a_job_that_loses_its_placement_asks_again_at_once_the_first_time() {
    let mut world = single();
    for is_first in [true, false] {
        world.grant();
        world.unschedulable(&newest(&world), 2);
        world.wait(10);
        let asks = job_demand::of(&world.job).is_some();
        assert_eq!((world.held(), asks, may_preempt(&world)), (None, is_first, is_first));
    }
}

#[test]
fn the_next_wave_waits_for_the_previous_one() {
    let mut world = queued(&json!({"parallelism": 2, "completions": 2}));
    world.grant();
    world.unschedulable(&newest(&world), 1);
    for (phase, seconds) in [(Phase::Running, 1000), (Phase::Succeeded, 9)] {
        world.report(&world.created[0].clone(), phase);
        world.settle();
        world.wait(seconds);
        assert!(!is_evicted(&world));
    }
    world.wait(1);
    assert!(is_evicted(&world));
}

#[test]
fn an_array_gives_up_only_its_unstarted_pods() {
    let mut world = queued(&json!({"parallelism": 2, "completions": 9}));
    world.grant();
    world.report(&world.created[0].clone(), Phase::Running);
    for delay in [10, 20] {
        world.unschedulable(&newest(&world), 1);
        world.wait(10);
        world.wait(delay - 1);
        assert_eq!((quota(&mut world), &*world.status().waiting.unwrap().reason), ((1, 0, 1), "PodsReadyTimeout"));
        world.wait(1);
        assert_eq!((quota(&mut world), may_preempt(&world)), ((1, 1, 1), false));
        world.grant();
    }
    assert_eq!(world.status().queue.unwrap().interruptions.len(), 2);
}

#[test]
fn the_run_time_limit_binds_each_pod_of_an_array_and_any_other_job_whole() {
    let limits = JobAdmission { run_seconds: Some(60), max_grace_seconds: Some(5), ..Default::default() };
    for (completions, of_pod, state) in [(1, None, JobState::Failed), (2, Some(60), JobState::Running)] {
        let signal = json!({"signal": "SIGUSR1", "secondsBefore": 9});
        let mut world = queued(&json!({"parallelism": 1, "completions": completions, "deadlineSignal": signal}));
        world.grant_with(limits.clone());
        let pod = &world.last_spec;
        assert_eq!((pod.active_deadline_seconds, pod.termination_grace_period_seconds), (of_pod, Some(5)));
        assert_eq!((pod.job_deadline.is_some(), pod.deadline_signal.is_some()), (of_pod.is_none(), true));
        world.report_all(Phase::Running);
        world.change(|spec| spec.parallelism = Some(2));
        world.wait(60);
        world.report_all(Phase::Succeeded);
        world.settle();
        assert_eq!((JobState::of(&world.job), world.status().succeeded), (state, completions - 1));
    }
}
