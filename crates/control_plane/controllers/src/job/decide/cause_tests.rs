//! `status.waiting`, `status.failures` and `status.usage`: what they say, and which writes they cause.

use std::sync::Arc;
use std::time::Duration;

use api::cause::{CauseType, Diagnosis};
use api::indexes::INDEXED;
use api::job_state::JobState;
use api::proto::batch_v1::{JobFailure, JobSpec, JobStatus, JobUsage};
use api::proto::core_v1::{PodSpec, PodTemplateSpec};
use api::why::pod::{Failure, Pending};
use chrono::TimeDelta;

use super::world::World;
use crate::cache::pod_view::Phase;

/// A Job whose Pods have been created.
fn started(pods: i32, spec: JobSpec) -> World {
    let mut world = World::new(JobSpec { parallelism: Some(pods), completions: Some(pods), ..spec });
    world.settle();
    world
}

fn pass(world: &mut World, seconds: i64) {
    world.now += TimeDelta::seconds(seconds);
    world.settle();
}

fn status(world: &World) -> JobStatus {
    world.job.status.clone().unwrap()
}

fn line(world: &World) -> String {
    api::why::of(&world.job, world.now).line
}

#[test]
fn a_wait_is_written_once_it_lasts_and_not_again_for_other_counts() {
    let mut world = started(1, JobSpec::default());
    let pod = world.created[0].clone();
    world.unschedulable(&pod, 3);
    let early = world.look();
    assert_eq!((early.writes.len(), early.requeue_after), (0, Some(Duration::from_secs(2))));

    world.now += TimeDelta::seconds(2);
    let due = world.look();
    assert_eq!((due.writes.len(), due.deferrable), (1, true));
    assert_eq!(line(&world), "waits for a node: 0/3 nodes are available: 3 Insufficient cpu.");

    world.unschedulable(&pod, 12);
    assert!(world.look().writes.is_empty());
    let message = "0/1 nodes are available: 1 node(s) had untolerated taint(s).";
    let tainted = Pending::obstacle("Unschedulable", Diagnosis::new(message, CauseType::UntoleratedTaint.counted(1)));
    world.pods.get_mut(&pod).unwrap().wait = Some(Arc::new(tainted));
    let node = br#"{"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}"#;
    let node = api::proto::json::decode::<api::proto::core_v1::Node>(node).unwrap().value;
    world.nodes.troubled.update(None, Some(&node));
    assert!(world.look().deferrable);
    assert!(line(&world).ends_with("taint(s). 1 node(s) are unreachable."), "{}", line(&world));

    world.report(&pod, Phase::Running);
    assert!(!world.look().deferrable, "the ready count changes too");
    assert_eq!(status(&world).waiting, None);

    world.nodes.reasons.insert("n1".into(), "NodeUnreachable");
    world.settle();
    assert_eq!(line(&world), "waits for node n1, which is unreachable");
}

#[test]
fn another_cause_behind_the_same_message_is_written_once() {
    let mut world = started(1, JobSpec::default());
    let pod = world.created[0].clone();
    for secret in ["db", "mail"] {
        let why = Diagnosis::new("references non-existent secret key: k", api::cause::missing_key(secret, "k"));
        world.pods.get_mut(&pod).unwrap().wait = Some(Arc::new(Pending::obstacle("FailedMount", why.clone())));
        pass(&mut world, 5);
        assert_eq!(status(&world).waiting.unwrap().causes, why.causes);
        assert!(world.look().writes.is_empty());
    }
}

#[test]
fn a_job_runs_while_some_of_its_pods_do() {
    let mut world = started(3, JobSpec::default());
    let pods = world.created.clone();
    world.report(&pods[0], Phase::Running);
    pods[1..].iter().for_each(|pod| world.unschedulable(pod, 1));
    pass(&mut world, 2);
    let why = api::why::of(&world.job, world.now);
    assert_eq!((why.state, why.running), (JobState::Running, 1));
    assert!(why.line.starts_with("2 of 3 Pods: waits for a node"), "{why:?}");
}

#[test]
fn a_deadline_keeps_what_the_pods_waited_for() {
    let mut world = started(1, JobSpec { active_deadline_seconds: Some(1), ..Default::default() });
    let pod = world.created[0].clone();
    world.unschedulable(&pod, 1);
    pass(&mut world, 1);
    assert!(world.pods.is_empty() && JobState::of(&world.job) == JobState::Failed);
    assert_eq!(
        line(&world),
        "exceeded its deadline of 1s (activeDeadlineSeconds); at that time: waits for a node: 0/1 nodes are available: 1 \
         Insufficient cpu."
    );
}

#[test]
fn an_earlier_crash_explains_the_backoff_limit_but_not_a_deadline() {
    for (restarts, expected) in [(2, "exit 3"), (1, "exceeded its deadline of 5s (activeDeadlineSeconds)")] {
        let spec = Some(PodSpec { restart_policy: "OnFailure".into(), ..Default::default() });
        let template = Some(PodTemplateSpec { spec, ..Default::default() });
        let spec = JobSpec { template, backoff_limit: Some(2), active_deadline_seconds: Some(5), ..Default::default() };
        let mut world = started(1, spec);
        let name = world.created[0].clone();
        world.report(&name, Phase::Running);
        let cause = JobFailure { reason: "Error".into(), exit_code: Some(3), ..Default::default() };
        let pod = world.pods.get_mut(&name).unwrap();
        (pod.restarts, pod.failure) = (restarts, Some(Box::new(Failure { cause, is_past: true })));
        pass(&mut world, 5);
        world.exit(&name, 137);
        world.settle();
        assert!(world.pods.is_empty() && JobState::of(&world.job) == JobState::Failed);
        assert_eq!(line(&world), expected);
    }
}

#[test]
fn pods_that_the_failure_stops_are_not_its_cause() {
    let mut world = started(5, JobSpec { backoff_limit: Some(1), ..Default::default() });
    let pods = world.created.clone();
    pods[..2].iter().for_each(|pod| world.exit(pod, 9));
    world.settle();
    assert_eq!(line(&world), "2 of 5 Pods: exit 9");
    assert_eq!(status(&world).usage, Some(JobUsage { peak_memory_bytes: 9, cpu_milliseconds: 14, incomplete: false }));
}

#[test]
fn the_back_off_of_an_index_names_the_failure() {
    let mode = Some(INDEXED.to_owned());
    let mut world =
        started(1, JobSpec { completion_mode: mode, backoff_limit_per_index: Some(1), ..Default::default() });
    world.exit(&world.created[0].clone(), 4);
    world.settle();
    assert_eq!(line(&world), "waits to retry (back-off until 1970-01-01T00:00:10Z) after exit 4");
    pass(&mut world, 10);
    world.exit(&world.created[1].clone(), 4);
    world.settle();
    assert_eq!(line(&world), "2 of 2 Pods: exit 4; failed indexes: 0");
}

#[test]
fn the_last_attempt_of_a_failed_index_leads_however_rare() {
    let spec =
        JobSpec { completion_mode: Some(INDEXED.to_owned()), backoff_limit_per_index: Some(1), ..Default::default() };
    let mut world = started(4, JobSpec { backoff_limit: Some(99), ..spec });
    world.created.clone().iter().for_each(|pod| world.exit(pod, 75));
    pass(&mut world, 10);
    let second = world.created[4..].to_vec();
    world.exit(&second[3], 9);
    pass(&mut world, 1);
    second[..3].iter().for_each(|pod| world.report(pod, Phase::Succeeded));
    world.settle();
    let why = api::why::of(&world.job, world.now);
    assert_eq!(why.line, "1 of 8 Pods: exit 9; failed indexes: 3");
    assert!(why.next_step.contains(" --index 3`"), "{why:?}");
}

#[test]
fn the_pod_that_exceeds_the_backoff_limit_leads_and_not_those_that_follow_it() {
    let mut world = started(3, JobSpec { backoff_limit: Some(0), ..Default::default() });
    let pods = world.created.clone();
    world.exit(&pods[2], 9);
    world.now += TimeDelta::seconds(1);
    pods[..2].iter().for_each(|pod| world.exit(pod, 1));
    world.settle();
    assert_eq!(line(&world), "1 of 3 Pods: exit 9");
}

#[test]
fn a_suspension_keeps_the_run_time_and_the_incidents() {
    let mut world = started(1, JobSpec::default());
    let first = world.created[0].clone();
    world.report(&first, Phase::Running);
    let pod = world.pods.get_mut(&first).unwrap();
    pod.incidents = Box::new([JobFailure { reason: "OOMKilled".into(), ..Default::default() }]);
    pod.usage.incomplete = true;
    for (suspend, after) in [(true, 20), (false, 100)] {
        pass(&mut world, after);
        world.job.spec.as_mut().unwrap().suspend = Some(suspend);
        world.settle();
        world.exit(&first, 143);
    }
    pass(&mut world, 2);
    assert_eq!(api::job_state::run_time(&world.job, world.now), Some(TimeDelta::seconds(22)));
    let status = status(&world);
    assert!(status.usage.is_some_and(|usage| usage.incomplete));
    assert_eq!(status.incidents.len(), 1);
}
