//! Skipped indexes, accepted Jobs and withdrawn attempts.

use std::sync::Arc;

use api::job_state::{self, JobState};
use api::proto::batch_v1::Job;
use api::proto::core_v1::Container;
use api::repair::{accept, rows, tasks};
use api::rerun;
use serde_json::{Value, json};

use super::world::World;
use crate::cache::pod_view::Phase;

fn array(more: &Value) -> World {
    let mut spec = json!({"completionMode": "Indexed", "completions": 3, "parallelism": 3});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    World::of(&spec)
}

fn skip_index_1(world: &mut World) {
    world.job.metadata.as_mut().unwrap().annotations.insert(tasks::SKIP_ANNOTATION.to_owned(), "1".to_owned());
}

#[test]
fn a_job_ends_without_its_skipped_indexes() {
    for (phase, state) in [(Phase::Succeeded, JobState::Complete), (Phase::Failed, JobState::Failed)] {
        let mut world = array(&json!({"backoffLimitPerIndex": 0, "backoffLimit": 100}));
        skip_index_1(&mut world);
        world.settle();
        world.report_all(phase);
        world.settle();
        assert_eq!((JobState::of(&world.job), world.created.len()), (state, 2));
        assert_eq!(world.status().skipped_indexes, "1");
    }
}

#[test]
fn an_index_that_the_dependency_skips_is_skipped_too() {
    let mut world = array(&json!({"dependsOn": [{"name": "up", "condition": "IndexComplete"}]}));
    world.parent("up", "Complete", Some(("0,2", "", 3)));
    Arc::make_mut(world.parents.get_mut("up").unwrap()).status.as_mut().unwrap().skipped_indexes = "1".to_owned();
    world.settle();
    world.parents.clear();
    world.report_all(Phase::Succeeded);
    world.settle();
    assert_eq!(JobState::of(&world.job), JobState::Complete);
    assert_eq!([world.status().completed_indexes, world.status().skipped_indexes], ["0,2", "1"]);
}

#[test]
fn an_accepted_job_completes_without_a_pod() {
    let mut world = array(&json!({}));
    accept::apply(&mut world.job, "alice", "loaded by hand", world.now);
    world.settle();
    assert_eq!((JobState::of(&world.job), world.created.len(), world.status().succeeded), (JobState::Complete, 0, 3));
    assert_eq!(api::why::of(&world.job, world.now).line, "accepted by alice: loaded by hand");
}

#[test]
fn no_handler_runs_after_a_withdrawn_attempt_of_its_rerun() {
    for condition in ["Complete", "Failed", "Finished"] {
        let mut world = World::of(&json!({"dependsOn": [{"name": "up", "condition": condition}]}));
        rerun::mark(&mut world.job, "one");
        world.parent("up", "Running", None);
        world.settle();
        let parent = Arc::make_mut(world.parents.get_mut("up").unwrap());
        rerun::mark(parent, "one");
        job_state::cancel(parent, world.now);
        world.settle();
        assert!(rerun::is_withdrawn(&world.job) && JobState::of(&world.job) == JobState::Failed, "{condition}");
        assert!(world.created.is_empty());
    }
}

#[test]
fn a_withdrawn_attempt_does_not_take_back_a_result_that_was_read() {
    let mut world = World::of(&json!({"dependsOn": [{"name": "up"}, {"name": "other"}]}));
    world.parent("up", "Complete", None);
    world.settle();
    world.parent("up", "Running", None);
    let attempt = Arc::make_mut(world.parents.get_mut("up").unwrap());
    attempt.metadata.as_mut().unwrap().uid = "second".to_owned();
    attempt.status.as_mut().unwrap().retry_of = "first".to_owned();
    rerun::mark(attempt, "one");
    job_state::cancel(attempt, world.now);
    world.settle();
    assert_eq!(world.status().dependencies[0].state, "Met");
}

#[test]
fn a_rerun_waits_untouched_until_an_index_that_it_repeats_is_open() {
    let mut world = array(&json!({"dependsOn": [{"name": "up", "condition": "IndexComplete"}]}));
    rerun::mark(&mut world.job, "one");
    let status = world.job.status.get_or_insert_default();
    status.completed_indexes = "0,2".to_owned();
    status.succeeded = 2;
    world.parent("up", "Running", Some(("0,2", "", 3)));
    world.settle();
    assert!(rerun::can_withdraw(&world.job));
    world.parent("up", "Complete", Some(("0-2", "", 3)));
    world.settle();
    assert_eq!(world.created.len(), 1);
}

#[test]
fn a_sweep_does_not_start_after_one_whose_rows_are_known_to_differ() {
    let with_table = |job: &mut Job, table: &str, conflicts: &str| {
        job.metadata.as_mut().unwrap().annotations.insert(rows::CONFLICTING_TABLES.to_owned(), conflicts.to_owned());
        let pod = job.spec.as_mut().unwrap().template.get_or_insert_default().spec.get_or_insert_default();
        pod.containers =
            vec![Container { name: "main".to_owned(), env_upload: table.to_owned(), ..Default::default() }];
    };
    for (listed_by_up, listed_by_down, pods) in [("x,down", "", 0), ("", "up", 0), ("older", "older", 3)] {
        let mut world = array(&json!({"dependsOn": [{"name": "up", "condition": "IndexComplete"}]}));
        with_table(&mut world.job, "down", listed_by_down);
        world.parent("up", "Complete", Some(("0-2", "", 3)));
        with_table(Arc::make_mut(world.parents.get_mut("up").unwrap()), "up", listed_by_up);
        world.settle();
        assert_eq!(world.created.len(), pods);
        assert_eq!(api::why::of(&world.job, world.now).next_step.contains("the same rows"), pods == 0);
    }
}

#[test]
fn a_gang_does_not_start_without_a_rank_that_its_dependency_skips() {
    for state in ["Running", "Complete"] {
        let on = json!([{"name": "up", "condition": "IndexComplete"}]);
        let mut world = array(&json!({"dependsOn": on, "scheduling": {"schedulingPolicy": {"gang": {}}}}));
        world.parent("up", state, Some(("0,2", "", 3)));
        Arc::make_mut(world.parents.get_mut("up").unwrap()).status.as_mut().unwrap().skipped_indexes = "1".to_owned();
        world.settle();
        assert_eq!((JobState::of(&world.job), world.created.len()), (JobState::Failed, 0));
        assert!(api::why::of(&world.job, world.now).line.contains("skips index 1"));
    }
}
