//! Arrays take and return quota Pod by Pod.

use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use api::kind::Kind;
use api::proto::batch_v1::{JobAdmission, JobHold};
use api::proto::core_v1::Pod;
use api::{job_demand, time};
use queueing::{Directive, Notice};
use serde_json::json;

use super::queue_tests::queued;
use super::world::World;
use crate::cache::pod_view::Phase;
use crate::runtime::rejected::Target;

fn array(parallelism: i32) -> World {
    queued(&json!({"parallelism": parallelism, "completions": 1000, "completionMode": "Indexed"}))
}

/// `count`, `pending` and the Pods that have not ended, at rest.
pub(super) fn quota(world: &mut World) -> (i32, i32, usize) {
    world.settle();
    let held = job_demand::held(&world.job).unwrap();
    (held.count, held.pending, world.alive().len())
}

#[test]
fn each_new_pod_needs_a_grant_also_across_several_commits() {
    let mut world = array(250);
    for round in 1..=2 {
        world.grant();
        assert_eq!(quota(&mut world), (250, 0, 250));
        assert_eq!(job_demand::held(&world.job).unwrap().granted, 250 * round);
        world.report_all(Phase::Succeeded);
        assert_eq!(quota(&mut world), (0, 250, 0));
    }
    world.wait(299);
    assert_eq!(world.held(), Some(0));
    world.wait(1);
    assert_eq!((world.held(), job_demand::of(&world.job).is_some()), (None, true), "it may change its flavor");
}

#[test]
fn an_array_without_pods_returns_its_admission_at_once_only_if_a_resource_quota_holds_it_back() {
    for (cause, held) in [(CauseType::ReservedForOthers, Some(0)), (CauseType::QuotaExceeded, None)] {
        let mut world = array(2);
        world.grant();
        world.report_all(Phase::Succeeded);
        assert_eq!(quota(&mut world), (0, 2, 0));
        let why = Diagnosis::new("", cause);
        world.direct(Directive::Wait(Arc::new(Notice { reason: "WaitingForQuota", why, hold: None })));
        assert_eq!(world.held(), held);
    }
}

#[test]
fn a_minimum_above_one_stays_charged() {
    let mut world = array(4);
    world.job.metadata.as_mut().unwrap().annotations.insert(api::queue::MIN_PARALLELISM.into(), "2".into());
    world.grant();
    world.report_all(Phase::Succeeded);
    assert_eq!(quota(&mut world), (2, 2, 2));
}

#[test]
fn a_preempted_pod_does_not_count_towards_the_minimum() {
    let mut world = array(3);
    world.job.metadata.as_mut().unwrap().annotations.insert(api::queue::MIN_PARALLELISM.into(), "2".into());
    world.grant();
    world.report_all(Phase::Running);
    let first = world.created.clone();
    world.preempt(&first[2]);
    first[..2].iter().for_each(|pod| world.report(pod, Phase::Succeeded));
    assert_eq!(quota(&mut world), (3, 0, 3));
    world.report(&first[2], Phase::Failed);
    assert_eq!(quota(&mut world), (2, 1, 2));
}

#[test]
fn only_pods_that_could_be_created_are_pending() {
    for per_index in [None, Some(3)] {
        let mut world = array(4);
        world.change(|spec| spec.backoff_limit_per_index = per_index);
        world.grant();
        world.report(&world.created[0].clone(), Phase::Failed);
        assert_eq!(quota(&mut world), (3, 0, 3));
        world.wait(10);
        assert_eq!(quota(&mut world), (3, 1, 3));
        world.limits.violation = Some("a LimitRange rejects the Pod".to_owned());
        world.grant();
        assert_eq!((quota(&mut world), job_demand::held(&world.job).unwrap().granted), ((3, 0, 3), 5));
        world.limits.violation = None;
        world.report_all(Phase::Succeeded);
        assert_eq!(quota(&mut world), (0, 4, 0));
        world.rejected = [Target::create(Pod::INFO)].into_iter().collect();
        world.grant();
        assert_eq!(quota(&mut world), (1, 0, 0), "it keeps what the retry needs");
    }
}

#[test]
fn a_preempted_index_asks_again_when_its_pod_has_ended() {
    let mut world = array(4);
    world.grant();
    world.report_all(Phase::Running);
    let victim = world.created[3].clone();
    world.preempt(&victim);
    assert_eq!(quota(&mut world), (4, 0, 4));
    world.report(&victim, Phase::Succeeded);
    assert_eq!(quota(&mut world), (3, 1, 3));
    world.grant();
    assert_eq!(world.pods[&world.created[4]].index, Some(3));
}

#[test]
fn an_array_without_pods_keeps_its_flavor_while_its_victims_stop() {
    let mut world = array(2);
    world.grant_with(JobAdmission { requeue_after_seconds: Some(60), ..Default::default() });
    world.report_all(Phase::Succeeded);
    assert_eq!(quota(&mut world), (0, 2, 0));
    let expected_start = Some(time::to_time(time::later(world.now, 100)));
    let hold = Some(JobHold { preempting: true, expected_start, ..Default::default() });
    world.direct(Directive::Wait(Arc::new(Notice { reason: "WaitingForPreemptedWorkloads", why: "".into(), hold })));
    world.wait(100);
    assert_eq!(world.held(), Some(0));
    world.wait(60);
    assert_eq!(world.held(), None, "a hold that nobody removes must not keep it for ever");
}

#[test]
fn a_back_off_does_not_delay_the_pods_for_which_an_array_has_preempted() {
    let mut world = array(4);
    world.grant();
    world.report(&world.created[0].clone(), Phase::Succeeded);
    assert_eq!(quota(&mut world), (3, 1, 3));
    let hold = Some(JobHold { preempting: true, count: 1, ..Default::default() });
    world.direct(Directive::Wait(Arc::new(Notice { reason: "WaitingForPreemptedWorkloads", why: "".into(), hold })));
    world.report(&world.created[1].clone(), Phase::Failed);
    assert_eq!(quota(&mut world), (2, 1, 2));
    world.grant();
    assert_eq!((quota(&mut world), world.status().queue.unwrap().hold), ((3, 0, 3), None));
    assert_eq!(world.pods[&world.created[4]].index, Some(4), "the failed index waits");
    world.wait(10);
    assert_eq!(quota(&mut world), (3, 1, 3));
}

#[test]
fn an_array_asks_for_more_although_the_status_of_its_resource_quota_is_full() {
    let mut world = array(2);
    world.grant();
    world.pod_quota(2, 2);
    world.report(&world.created[0].clone(), Phase::Succeeded);
    assert_eq!((quota(&mut world), world.status().succeeded), ((1, 1, 1), 1));
}
