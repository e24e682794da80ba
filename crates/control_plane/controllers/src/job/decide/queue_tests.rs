//! Queued Jobs: examples, and properties under random directives, Pod results and edits.

use std::sync::Arc;

use api::job_demand;
use api::job_state::JobState;
use api::proto::batch_v1::{JobAdmission, JobHold, JobQueueStatus, JobWaiting};
use api::proto::core_v1::PodSpec;
use api::time;
use proptest::prelude::*;
use queueing::Notice;
use serde_json::{Value, json};

use super::world::World;
use crate::cache::pod_view::Phase;
use crate::directives::Directive;

pub(super) fn queued(spec: &Value) -> World {
    let mut world = World::of(spec);
    world.job.status.get_or_insert_default().queue = Some(JobQueueStatus { name: "q".into(), ..Default::default() });
    world
}

pub(super) fn notice(reason: &'static str) -> Arc<Notice> {
    Arc::new(Notice { reason, why: "a test".into(), hold: None })
}

impl World {
    /// The directive holds for one version of the Job.
    pub(super) fn direct(&mut self, directive: Directive) {
        self.directive = Some(directive);
        self.look();
        self.directive = None;
    }

    /// Grants what the Job asks for, if it asks.
    pub(super) fn grant(&mut self) {
        self.grant_with(JobAdmission::default());
    }

    pub(super) fn grant_with(&mut self, limits: JobAdmission) {
        let Some(demand) = job_demand::of(&self.job) else { return };
        let held = job_demand::held(&self.job).cloned().unwrap_or_default();
        let count = if held.min_count > 0 { held.count + held.pending } else { demand.count };
        let granted = held.granted + i64::from((count - held.count).max(0));
        self.direct(Directive::Grant(Arc::new(JobAdmission { cluster_queue: "cq".into(), count, granted, ..limits })));
    }

    pub(super) fn held(&self) -> Option<i32> {
        job_demand::held(&self.job).map(|admission| admission.count)
    }
}

#[test]
fn a_waiting_job_costs_one_write_and_its_clock_starts_at_admission() {
    let mut world = queued(&json!({"parallelism": 2, "completions": 3, "activeDeadlineSeconds": 60}));
    assert_eq!(world.look().writes.len(), 0);
    world.directive = Some(Directive::Wait(notice("WaitingForQuota")));
    let plan = world.look();
    assert_eq!((plan.writes.len(), plan.deferrable, world.look().writes.len()), (1, true, 0));
    world.wait(300);
    world.grant();
    assert_eq!(
        (world.held(), world.alive().len(), time::opt(&world.status().start_time)),
        (Some(2), 2, Some(world.now))
    );
    world.report_all(Phase::Succeeded);
    world.wait(59);
    world.grant();
    assert_eq!((world.held(), JobState::of(&world.job)), (Some(1), JobState::Running), "the tail needs less");
    world.wait(1);
    assert_eq!(JobState::of(&world.job), JobState::Failed);
}

#[test]
fn each_revoked_grant_is_refused_at_once_in_a_new_version() {
    let mut world = queued(&json!({"parallelism": 1, "completions": 1}));
    for _ in 0..2 {
        world.directive = Some(Directive::Revoke);
        let plan = world.look();
        assert_eq!((plan.writes.len(), plan.deferrable, world.held()), (1, false, None));
        world.directive = None;
        world.wait(1);
    }
}

#[test]
fn an_evicted_job_keeps_its_quota_until_its_pods_have_ended() {
    let mut world = queued(&json!({"parallelism": 1, "completions": 1, "backoffLimit": 0}));
    world.job.metadata.as_mut().unwrap().labels.insert(api::queue::MAX_EXEC_TIME_LABEL.into(), "100".into());
    world.grant();
    world.report_all(Phase::Running);
    world.wait(70);
    world.direct(Directive::Evict(notice("Preempted")));
    world.settle();
    assert_eq!((world.held(), world.status().terminating), (Some(1), Some(1)));
    world.report_all(Phase::Succeeded);
    world.wait(0);
    assert_eq!((world.held(), world.status().succeeded, world.status().failed), (None, 0, 0));
    world.wait(1000);
    world.grant();
    world.wait(29);
    assert_eq!(JobState::of(&world.job), JobState::Running);
    world.wait(1);
    assert_eq!(JobState::of(&world.job), JobState::Failed, "both admissions count towards max-exec-time");
}

#[test]
fn members_that_lose_their_peers_in_an_eviction_do_not_fail_a_large_gang() {
    let gang = json!({"schedulingPolicy": {"gang": {}}});
    let mut world = queued(&json!({"parallelism": 150, "completions": 150, "backoffLimit": 0, "scheduling": gang}));
    world.grant();
    world.settle();
    world.report_all(Phase::Running);
    world.direct(Directive::Evict(notice("Preempted")));
    assert!(world.alive().iter().any(|pod| pod.is_tracked()), "one group cannot release them all");
    world.report_all(Phase::Failed);
    world.settle();
    assert_eq!((JobState::of(&world.job), world.status().failed, world.held()), (JobState::Waiting, 0, None));
}

#[test]
fn an_evicted_work_queue_is_not_complete() {
    let mut world = queued(&json!({"parallelism": 3}));
    world.grant();
    world.report(&world.created[0].clone(), Phase::Succeeded);
    world.direct(Directive::Evict(notice("Preempted")));
    world.settle();
    world.grant();
    world.settle();
    assert_eq!((JobState::of(&world.job), world.alive().len()), (JobState::Running, 2));
}

#[test]
fn a_job_returns_its_quota_while_its_indexes_wait() {
    let on = json!([{"name": "a", "condition": "IndexComplete"}]);
    let mut world = queued(&json!({"parallelism": 4, "completions": 4, "completionMode": "Indexed", "dependsOn": on}));
    for (open, count) in [("0", 1), ("0-2", 2)] {
        world.parent("a", "Running", Some((open, "", 4)));
        world.settle();
        world.grant();
        assert_eq!(world.held(), Some(count));
        world.report_all(Phase::Succeeded);
        world.settle();
        assert_eq!((world.held(), job_demand::of(&world.job)), (None, None));
    }
}

#[test]
fn pods_that_would_request_more_need_a_new_admission() {
    let mut world = queued(&json!({"parallelism": 1, "completions": 2}));
    world.grant();
    let pod = r#"{"containers":[{"resources":{"requests":{"cpu":"1"}}}]}"#;
    world.limits.defaulted = Some(api::proto::json::decode::<PodSpec>(pod.as_bytes()).unwrap().value);
    world.settle();
    assert_eq!(world.alive().len(), 1, "the running Pod is left alone");
    world.report_all(Phase::Succeeded);
    world.settle();
    world.grant();
    assert_eq!((world.held(), world.alive().len()), (None, 0), "the grant is for no CPU");
}

#[test]
fn a_job_that_cannot_run_is_parked_until_its_cause_may_be_gone() {
    let mut world = queued(&json!({"parallelism": 1, "completions": 1}));
    world.pod_quota(0, 0);
    world.grant();
    world.wait(3600);
    assert_eq!((world.held(), job_demand::of(&world.job)), (None, None));
    world.pod_quota(1, 0);
    world.settle();
    world.grant();
    assert_eq!(world.alive().len(), 1);
}

#[test]
fn a_gang_larger_than_its_resource_quota_is_parked_before_its_turn() {
    for (hard, is_parked) in [(4, true), (8, false)] {
        let gang = json!({"schedulingPolicy": {"gang": {}}});
        let mut world = queued(&json!({"parallelism": 8, "completions": 8, "scheduling": gang}));
        world.pod_quota(hard, 1);
        world.directive = Some(Directive::Wait(notice("WaitingForQuota")));
        world.look();
        assert_eq!(job_demand::parked(&world.job).is_some(), is_parked);
    }
}

#[test]
fn a_parked_gang_asks_again_once_the_resource_quota_is_large_enough() {
    let gang = json!({"schedulingPolicy": {"gang": {}}});
    let mut world = queued(&json!({"parallelism": 8, "completions": 8, "scheduling": gang}));
    world.pod_quota(4, 1);
    world.grant();
    for hard in [4, 7] {
        world.pod_quota(hard, 1);
        world.settle();
        let message = &job_demand::parked(&world.job).expect("it is parked").message;
        assert!(message.contains(api::quota::REQUESTED_BY_GANG) && message.ends_with(&format!("={hard}")), "{message}");
    }
    world.pod_quota(8, 1);
    world.settle();
    assert!(job_demand::of(&world.job).is_some());
}

#[test]
fn a_hold_is_stored_while_the_job_waits() {
    let mut world = queued(&json!({"parallelism": 1, "completions": 1}));
    let hold = |world: &World| world.status().queue.unwrap().hold;
    for preempting in [false, true] {
        let kept = Some(JobHold { count: 1, preempting, ..Default::default() });
        let notice = Notice { reason: "Unschedulable", why: "".into(), hold: kept.clone() };
        world.directive = Some(Directive::Wait(Arc::new(notice)));
        assert_eq!(world.look().deferrable, !preempting);
        world.directive = None;
        world.settle();
        assert_eq!((hold(&world), job_demand::of(&world.job).is_some()), (kept, true));
    }
    let mut suspended = world.clone();
    suspended.change(|spec| spec.suspend = Some(true));
    world.grant();
    assert_eq!((hold(&world), hold(&suspended)), (None, None));
}

#[derive(Clone, Debug)]
enum Step {
    Look,
    Grant,
    Evict,
    Schedule,
    /// The nth Pod that has not ended, if it has a node.
    End(usize, Phase),
    Delete(usize),
    Preempt(usize),
    /// The nth Pod without a node gets one, and does not start there.
    Stall(usize),
    Wait(i64),
    Parallelism(i32),
    Suspend(bool),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => Just(Step::Look),
        5 => Just(Step::Grant),
        1 => Just(Step::Evict),
        4 => Just(Step::Schedule),
        5 => (0..8usize).prop_map(|n| Step::End(n, Phase::Succeeded)),
        2 => (0..8usize).prop_map(|n| Step::End(n, Phase::Failed)),
        1 => (0..8usize).prop_map(Step::Delete),
        1 => (0..8usize).prop_map(Step::Preempt),
        2 => (0..8usize).prop_map(Step::Stall),
        2 => (1..700i64).prop_map(Step::Wait),
        1 => (0..6i32).prop_map(Step::Parallelism),
        1 => any::<bool>().prop_map(Step::Suspend),
    ];
    prop::collection::vec(step, 1..100)
}

fn specs() -> impl Strategy<Value = Value> {
    (1..6i32, prop::option::of(1..12i32), any::<[bool; 4]>()).prop_map(|(parallelism, completions, flags)| {
        let [is_gang, is_indexed, is_per_index, replaces_late] = flags;
        let is_indexed = is_indexed && completions.is_some();
        json!({
            "parallelism": parallelism,
            "completions": completions,
            "backoffLimit": 1000,
            "completionMode": is_indexed.then_some("Indexed"),
            "backoffLimitPerIndex": (is_indexed && is_per_index).then_some(1),
            "podReplacementPolicy": replaces_late.then_some("Failed"),
            "scheduling": is_gang.then(|| json!({"schedulingPolicy": {"gang": {}}})),
        })
    })
}

/// Binds the pending Pods whose gang has enough members.
fn schedule(world: &mut World) {
    let members: Vec<_> = world.alive().into_iter().filter(|pod| pod.deletion.is_none()).collect();
    for pod in members.iter().filter(|pod| usize::try_from(pod.gang_min_count).unwrap() <= members.len()) {
        world.report(&pod.name, Phase::Running);
    }
}

fn end_bound(world: &mut World) {
    for pod in world.alive().iter().filter(|pod| !pod.node.is_empty()) {
        world.report(&pod.name, Phase::Succeeded);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn a_queued_job_stays_within_its_admission_and_ends(spec in specs(), steps in steps()) {
        let mut world = queued(&spec);
        let (mut successes, mut failures) = (0, 0);
        for step in steps {
            let bound: Vec<_> = world.alive().into_iter().filter(|pod| !pod.node.is_empty()).collect();
            let nth = |n: usize| bound.get(n % bound.len().max(1));
            match step {
                Step::Look => drop(world.look()),
                Step::Grant => world.grant(),
                Step::Evict => world.direct(Directive::Evict(notice("Preempted"))),
                Step::Schedule => schedule(&mut world),
                Step::End(n, phase) => if let Some(pod) = nth(n) {
                    successes += i32::from(phase == Phase::Succeeded && pod.is_tracked() && !pod.interrupted);
                    failures += i32::from(phase == Phase::Failed && pod.is_tracked() && !pod.preempted);
                    world.report(&pod.name, phase);
                },
                Step::Delete(n) => if let Some(pod) = nth(n) {
                    failures += 1;
                    world.delete(&pod.name);
                },
                Step::Preempt(n) => if let Some(pod) = nth(n) {
                    world.preempt(&pod.name);
                },
                Step::Stall(n) => if let Some(pod) = world.alive().iter().filter(|pod| pod.node.is_empty()).nth(n) {
                    world.stall(&pod.name, "FailedMount");
                },
                Step::Wait(seconds) => world.wait(seconds),
                Step::Parallelism(count) => world.change(|spec| spec.parallelism = Some(count)),
                Step::Suspend(suspend) => world.change(|spec| spec.suspend = Some(suspend)),
            }
            let (alive, status) = (i32::try_from(world.alive().len()).unwrap(), world.status());
            prop_assert!(alive <= world.held().unwrap_or_default(), "{alive} Pods: {status:?}");
            let mut granted = world.clone();
            granted.settle();
            if let Some(pending) = job_demand::held(&granted.job).map(|it| it.pending).filter(|it| *it > 0) {
                let before = granted.created.len();
                granted.grant();
                prop_assert_eq!(granted.created.len() - before, pending as usize, "all pending quota is used");
            }
            prop_assert!(status.succeeded <= successes && status.failed <= failures, "{status:?}");
        }
        world.change(|spec| (spec.suspend, spec.parallelism) = (Some(false), Some(3)));
        for _ in 0..30 {
            world.grant();
            world.wait(600);
            schedule(&mut world);
            end_bound(&mut world);
            world.settle();
        }
        prop_assert!(JobState::of(&world.job).is_finished(), "{:?}", world.job.status);
    }
}

#[test]
fn a_job_uses_its_grant_whatever_the_status_of_its_resource_quota_unless_its_pod_is_invalid() {
    for (violation, pods) in [(None, 1), (Some("a LimitRange rejects the Pod"), 0)] {
        let mut world = queued(&json!({"parallelism": 1, "completions": 1}));
        world.pod_quota(1, 1);
        world.limits.violation = violation.map(str::to_owned);
        world.grant();
        assert_eq!((world.alive().len(), job_demand::parked(&world.job).is_some()), (pods, pods == 0));
    }
}

#[test]
fn a_job_that_holds_more_than_a_lowered_resource_quota_follows_its_status() {
    let mut world = queued(&json!({"parallelism": 4, "completions": 4, "backoffLimit": 9}));
    world.grant();
    let names = world.created.clone();
    for name in &names[..3] {
        world.report(name, Phase::Failed);
    }
    world.pod_quota(1, 1);
    world.settle();
    world.wait(600);
    assert_eq!(world.alive().len(), 1);
}

#[test]
fn a_job_that_an_unqueued_pod_has_overtaken_returns_to_its_queue_without_a_back_off() {
    let mut world = queued(&json!({"parallelism": 1, "completions": 2}));
    world.grant();
    world.limits.has_queue_deadline = true;
    world.pod_quota(1, 1);
    let rejected = JobWaiting { reason: "FailedCreate".to_owned(), ..JobWaiting::default() };
    world.job.status.as_mut().unwrap().waiting = Some(rejected);
    world.report_all(Phase::Succeeded);
    world.settle();
    assert_eq!((world.held(), job_demand::of(&world.job).is_some()), (None, true));
}
