//! Jobs with a checkpoint at their queue's run time limit.

use api::checkpoint::Outcome;
use api::job_state::JobState;
use api::proto::batch_v1::{JobAdmission, JobFailure};
use api::why::pod::Failure;
use serde_json::json;

use super::queue_tests::queued;
use super::turn::count;
use super::world::World;
use crate::cache::pod_view::Phase;

/// One Pod, an array, peers, and both kinds of gang.
fn jobs() -> [World; 5] {
    let gang = |restart: &str| json!({"schedulingPolicy": {"gang": {}}, "restart": restart});
    [(1, 1, json!({})), (1, 2, json!({})), (2, 2, json!({})), (2, 2, gang("")), (2, 2, gang("All"))].map(|shape| {
        let volume = json!({"name": "v", "files": {"checkpoint": {"path": "state", "maxContinuations": 2}}});
        queued(&json!({
            "parallelism": shape.0, "completions": shape.1, "scheduling": shape.2,
            "completionMode": "Indexed", "backoffLimit": 0,
            "deadlineSignal": {"signal": "SIGUSR1", "secondsBefore": 10},
            "template": {"spec": {"restartPolicy": "Never", "volumes": [volume]}},
        }))
    })
}

/// All Pods exit after `seconds`, and only the last one `saves`. Returns the continuations, and whether the Job has failed.
fn run_slice(world: &mut World, seconds: i64, saves: bool) -> (i32, bool) {
    world.grant_with(JobAdmission { run_seconds: Some(60), ..Default::default() });
    world.report_all(Phase::Running);
    world.wait(seconds);
    for (at, pod) in world.alive().iter().enumerate().rev() {
        if saves && at == 0 {
            world.pods.get_mut(&pod.name).unwrap().checkpoint = Some(Outcome::Stored);
        }
        world.exit(&pod.name, 1);
        world.settle();
    }
    (world.status().restarts.unwrap_or_default().continuations, JobState::of(&world.job) == JobState::Failed)
}

#[test]
fn a_job_continues_while_it_saves_and_up_to_the_limit() {
    for (mut world, seconds) in jobs().into_iter().flat_map(|world| [(world.clone(), 50), (world, 60)]) {
        assert_eq!(run_slice(&mut world, seconds, true), (1, false), "{:?}", world.job);
        assert_eq!(world.held().unwrap_or(0), 0);
        let mut stuck = world.clone();
        assert_eq!(run_slice(&mut stuck, seconds, false), (1, true));
        assert!(stuck.status().incidents[0].message.contains("no new checkpoint"));
        assert_eq!(run_slice(&mut world, seconds, true), (2, false));
        assert_eq!(run_slice(&mut world, seconds, true), (2, true));
        assert!(world.status().incidents[0].message.contains("--max-continuations 2"));
    }
}

#[test]
fn a_success_during_an_outage_is_kept() {
    let [mut world, ..] = jobs();
    world.grant_with(JobAdmission { run_seconds: Some(60), ..Default::default() });
    world.report_all(Phase::Running);
    world.leading_since = Some(api::time::later(world.now, 100));
    world.wait(100);
    world.report_all(Phase::Succeeded);
    world.settle();
    assert_eq!(JobState::of(&world.job), JobState::Complete);
}

#[test]
fn a_lost_sibling_does_not_move_the_limit() {
    let [_, _, mut world, ..] = jobs();
    world.grant_with(JobAdmission { run_seconds: Some(60), ..Default::default() });
    world.report_all(Phase::Running);
    world.wait(30);
    let lost = world.created[0].clone();
    world.pods.get_mut(&lost).unwrap().node_failure = Some(Box::new(api::requeue::disruption("n1", "rebooted")));
    world.report(&lost, Phase::Failed);
    world.settle();
    assert_eq!(run_slice(&mut world, 20, true), (1, false));
}

#[test]
fn an_early_failure_and_the_jobs_own_limit_are_final() {
    for mut world in jobs() {
        assert_eq!(run_slice(&mut world.clone(), 30, true), (0, true));
        world.change(|spec| spec.active_deadline_seconds = Some(60));
        assert_eq!(run_slice(&mut world, 60, true), (0, true));
    }
}

/// The Jobs whose limit is that of their admission.
fn whole_jobs() -> [World; 4] {
    let [single, _, peers, gang, restarting_gang] = jobs();
    [single, peers, gang, restarting_gang]
}

/// The first Pod fails after `exit` seconds, and stores its checkpoint until `stored`. Then the others exit. Returns whether the
/// first was deleted meanwhile.
fn fail_and_store(world: &mut World, exit: i64, stored: i64, outcome: Outcome) -> bool {
    world.grant_with(JobAdmission { run_seconds: Some(60), ..Default::default() });
    world.report_all(Phase::Running);
    world.wait(exit);
    let name = world.alive()[0].name.clone();
    let pod = world.pods.get_mut(&name).unwrap();
    let cause = JobFailure { reason: "Error".into(), exit_code: Some(1), ..Default::default() };
    pod.failure = Some(Box::new(Failure { cause, is_past: false }));
    pod.finished = Some(world.now);
    world.store(&name, 1, false);
    world.wait(stored - exit);
    let pod = world.pods.get_mut(&name).unwrap();
    let was_deleted = pod.deletion.is_some();
    pod.checkpoint = Some(outcome);
    pod.phase = Phase::Failed;
    world.settle();
    world.alive().iter().for_each(|pod| world.exit(&pod.name, 143));
    world.settle();
    was_deleted
}

fn continuations(world: &World) -> i32 {
    world.status().restarts.unwrap_or_default().continuations
}

fn failure_reason(world: &World) -> Option<String> {
    JobState::Failed.condition(&world.status()).map(|condition| condition.reason.clone())
}

#[test]
fn an_early_failure_counts_although_its_checkpoint_is_stored_after_the_signal_or_the_limit() {
    for world in whole_jobs() {
        for stored in [55, 100] {
            let mut world = world.clone();
            let was_deleted = fail_and_store(&mut world, 30, stored, Outcome::Stored);
            assert!(!was_deleted, "a rule for DisruptionTarget would match it");
            assert_eq!(failure_reason(&world).as_deref(), Some("BackoffLimitExceeded"), "{:?}", world.job);
            assert_eq!(continuations(&world), 0);
        }
    }
}

#[test]
fn an_exit_after_the_signal_is_no_failure_however_long_it_stores() {
    for mut world in whole_jobs() {
        fail_and_store(&mut world, 50, 100, Outcome::Stored);
        assert_eq!((continuations(&world), world.status().failed, failure_reason(&world)), (1, 0, None));
    }
}

#[test]
fn an_early_failure_uses_a_retry_and_then_the_job_continues_if_it_has_saved() {
    for mut world in whole_jobs() {
        world.change(|spec| spec.backoff_limit = Some(5));
        let mut stuck = world.clone();
        fail_and_store(&mut stuck, 30, 100, Outcome::NothingNew);
        assert_eq!(failure_reason(&stuck).as_deref(), Some("DeadlineExceeded"), "{:?}", stuck.job);

        fail_and_store(&mut world, 30, 100, Outcome::Stored);
        assert_eq!((continuations(&world), world.status().failed, world.held()), (1, 1, None), "{:?}", world.job);
        assert_eq!(Some(count(world.created.len())), world.job.spec.as_ref().unwrap().parallelism);
    }
}

#[test]
fn an_early_failure_counts_toward_the_limit_of_its_index() {
    let [mut world, ..] = jobs();
    world.change(|spec| {
        spec.backoff_limit = Some(5);
        spec.backoff_limit_per_index = Some(1);
    });
    fail_and_store(&mut world, 30, 100, Outcome::Stored);
    assert_eq!((continuations(&world), failure_reason(&world)), (1, None));
    fail_and_store(&mut world, 30, 100, Outcome::Stored);
    assert_eq!(failure_reason(&world).as_deref(), Some("FailedIndexes"));
}
