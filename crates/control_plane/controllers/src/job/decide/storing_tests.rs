//! Pods that only store their files hold no quota.

use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use api::files::STORING;
use api::job_state::JobState;
use api::proto::batch_v1::JobAdmission;
use api::why::pod::{Failure, Pending};
use queueing::Workload;
use serde_json::{Value, json};

use super::interruption_tests::{counters, running};
use super::queue_tests::{notice, queued};
use super::world::World;
use crate::cache::pod_view::Phase;
use crate::directives::Directive;

impl World {
    /// The Pod's container exits with `code`, and its node begins to store its files.
    pub(super) fn store(&mut self, name: &str, code: i32, is_full: bool) {
        let why = match is_full {
            true => Diagnosis::new("retrying: no room", CauseType::FilesFull).with(CauseType::TransferRetrying),
            false => "1.0 of 2.0 MiB".into(),
        };
        let pod = self.pods.get_mut(name).unwrap();
        pod.is_storing = true;
        pod.wait = Some(Arc::new(Pending::obstacle(STORING, why)));
        pod.exits = Vec::from_iter((code != 0).then(|| ("main".to_owned(), code)));
        self.settle();
    }

    /// The Pods that its queue charges the Job for, and those that it would grant.
    fn charge(&self) -> (i32, i32) {
        match Workload::of_job(&self.job, &[]) {
            Some(Workload::Admitted(admitted)) => (admitted.count, (admitted.wanted - admitted.count).max(0)),
            other => panic!("{other:?}"),
        }
    }

    fn why(&self) -> String {
        api::why::of(&self.job, self.now).line
    }
}

fn job(parallelism: i32, completions: i32, scheduling: &Value) -> (World, Vec<String>) {
    let volume = json!({"name": "v", "files": {"checkpoint": {"path": "state"}}});
    running(queued(&json!({
        "parallelism": parallelism, "completions": completions, "scheduling": scheduling, "completionMode": "Indexed",
        "template": {"spec": {"restartPolicy": "Never", "volumes": [volume]}},
    })))
}

fn gang(restart: &str) -> Value {
    json!({"schedulingPolicy": {"gang": {}}, "restart": restart})
}

#[test]
fn results_are_stored_without_quota() {
    for (scheduling, after_first) in [(json!({}), 1), (gang(""), 1), (gang("All"), 2)] {
        let (mut world, names) = job(2, 2, &scheduling);
        world.store(&names[0], 0, false);
        assert_eq!(world.charge(), (after_first, 0), "{scheduling}");
        world.store(&names[1], 0, false);
        assert_eq!(world.charge(), (0, 0), "{scheduling}");
        world.report_all(Phase::Succeeded);
        assert_eq!((counters(&mut world), JobState::of(&world.job)), ((2, 0, 0), JobState::Complete));
    }
}

#[test]
fn a_job_that_has_run_to_its_end_stores_its_results_past_the_run_limit_and_a_suspension() {
    for (scheduling, suspends) in [json!({}), gang(""), gang("All")].iter().flat_map(|it| [(it, false), (it, true)]) {
        for has_checkpoint in [false, true] {
            let (mut world, names) = job(2, 2, scheduling);
            let admission = world.job.status.as_mut().unwrap().queue.as_mut().unwrap().admission.as_mut();
            admission.unwrap().run_seconds = Some(60);
            if !has_checkpoint {
                world.change(|spec| spec.template.as_mut().unwrap().spec.as_mut().unwrap().volumes.clear());
            }
            world.store(&names[0], 0, true);
            let mut unfinished = world.clone();
            world.store(&names[1], 0, true);
            names.iter().for_each(|name| world.pods.get_mut(name).unwrap().finished = Some(world.now));
            world.change(|spec| spec.suspend = Some(suspends));
            world.wait(600);
            assert!(world.alive().iter().all(|pod| pod.deletion.is_none() && pod.is_tracked()), "{scheduling}");
            names.iter().for_each(|name| world.pods.get_mut(name).unwrap().phase = Phase::Succeeded);
            world.settle();
            assert_eq!((JobState::of(&world.job), world.created.len()), (JobState::Complete, 2), "{scheduling}");
            unfinished.wait(600);
            assert!(unfinished.pods.get(&names[1]).is_none_or(|pod| pod.deletion.is_some()), "{scheduling}");
        }
    }
}

#[test]
fn a_stopped_sidecar_does_not_cost_a_finished_task_its_results() {
    for (is_sidecar, suspends) in [(true, false), (true, true), (false, true)] {
        let (mut world, names) = job(1, 1, &json!({}));
        let admission = world.job.status.as_mut().unwrap().queue.as_mut().unwrap().admission.as_mut();
        admission.unwrap().run_seconds = Some(60);
        world.store(&names[0], 0, true);
        let pod = world.pods.get_mut(&names[0]).unwrap();
        pod.finished = Some(world.now);
        pod.exits = vec![("proxy".to_owned(), 143)];
        pod.failure = Some(Box::new(Failure { cause: Default::default(), is_past: is_sidecar }));
        world.change(|spec| spec.suspend = Some(suspends));
        world.wait(600);
        let is_spared = world.pods.get(&names[0]).is_some_and(|pod| pod.deletion.is_none());
        assert_eq!(is_spared, is_sidecar, "suspends: {suspends}");
    }
}

#[test]
fn a_deadline_is_not_blamed_on_the_checkpoint_that_follows_it() {
    let (mut world, names) = job(1, 1, &json!({}));
    world.change(|spec| spec.active_deadline_seconds = Some(60));
    world.wait(61);
    world.store(&names[0], 143, false);
    let why = world.why();
    assert!(why.contains("waits for its results") && !why.contains("at that time"), "{why}");
    world.report_all(Phase::Failed);
    world.settle();
    assert_eq!((JobState::of(&world.job), world.status().waiting), (JobState::Failed, None));
}

#[test]
fn the_next_attempt_keeps_the_quota_unless_the_transfer_stalls() {
    let (mut world, names) = job(1, 1, &json!({}));
    world.store(&names[0], 1, false);
    assert_eq!(world.charge(), (1, 0));
    world.store(&names[0], 1, true);
    assert_eq!(world.charge(), (0, 0));
    world.exit(&names[0], 1);
    world.wait(60);
    world.grant();
    assert_eq!((world.held(), counters(&mut world)), (Some(1), (0, 1, 1)));
}

#[test]
fn a_stopped_job_returns_its_quota_when_its_containers_have_exited_and_says_what_it_waits_for() {
    let stops: [fn(&mut World); 3] = [
        |world| world.direct(Directive::Evict(notice("Preempted"))),
        |world| world.change(|spec| spec.suspend = Some(true)),
        |world| world.change(|spec| spec.active_deadline_seconds = Some(1)),
    ];
    for stop in stops {
        for (parallelism, completions, scheduling) in [(1, 1, json!({})), (2, 9, json!({})), (2, 2, gang(""))] {
            let (mut world, names) = job(parallelism, completions, &scheduling);
            stop(&mut world);
            world.settle();
            assert_eq!(world.held(), Some(parallelism));
            names.iter().for_each(|name| world.store(name, 143, true));
            assert_eq!((world.charge(), world.alive().len()), ((0, 0), names.len()));
            assert!(world.why().contains("waits for its results to be stored: retrying: no room"), "{}", world.why());
        }
    }
}

#[test]
fn an_array_asks_for_its_next_task_unless_results_find_no_room() {
    for is_full in [false, true] {
        let mut world = queued(&json!({"parallelism": 3, "completions": 9, "completionMode": "Indexed"}));
        let one = JobAdmission { cluster_queue: "cq".into(), count: 1, granted: 1, ..Default::default() };
        world.direct(Directive::Grant(Arc::new(one)));
        world.report_all(Phase::Running);
        world.settle();
        assert_eq!(world.charge(), (1, 2));
        world.store(&world.created[0].clone(), 0, is_full);
        let more = if is_full { 0 } else { 2 };
        assert_eq!(world.charge(), (0, more));
        world.grant();
        assert_eq!((world.charge(), counters(&mut world)), ((more, 0), (0, 0, 1 + more)));
    }
}

#[test]
fn tasks_that_only_store_their_results_at_the_limit_are_kept_although_others_remain() {
    let (mut world, names) = job(2, 4, &gang(""));
    let admission = world.job.status.as_mut().unwrap().queue.as_mut().unwrap().admission.as_mut();
    admission.unwrap().run_seconds = Some(60);
    names.iter().for_each(|name| world.store(name, 0, true));
    world.wait(600);
    assert!(world.alive().iter().all(|pod| pod.deletion.is_none()));
    for name in &names {
        world.pods.get_mut(name).unwrap().phase = Phase::Succeeded;
        world.settle();
    }
    assert_eq!((world.status().succeeded, world.created.len()), (2, 2));
    assert_eq!(world.status().queue.unwrap().admission, None, "it needs a new admission for the others");
    world.grant_with(JobAdmission { run_seconds: Some(60), ..Default::default() });
    world.report_all(Phase::Succeeded);
    world.settle();
    assert_eq!((JobState::of(&world.job), world.created.len()), (JobState::Complete, 4));
}
