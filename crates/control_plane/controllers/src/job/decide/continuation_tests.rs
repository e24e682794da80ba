//! Jobs with a checkpoint at their queue's run time limit.

use api::job_state::JobState;
use api::proto::batch_v1::JobAdmission;
use serde_json::json;

use super::queue_tests::queued;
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
            world.pods.get_mut(&pod.name).unwrap().checkpoint = Some(api::checkpoint::Outcome::Stored);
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
