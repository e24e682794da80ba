//! Which Pod's files become the result of its index.

use api::files::RESULT_ANNOTATION;
use api::proto::raftsman_v1::write::Op;
use serde_json::json;

use super::world::World;
use crate::cache::pod_view::Phase;

#[test]
fn only_a_pod_that_counts_as_a_success_provides_a_result() {
    let mut world = World::of(&json!({"completionMode": "Indexed", "completions": 3, "parallelism": 3}));
    world.settle();
    world.job.status.as_mut().unwrap().results_id = "id".to_owned();
    let [failed, succeeded, interrupted] = &world.created.clone()[..] else { panic!("{:?}", world.created) };
    world.report(failed, Phase::Failed);
    world.report(succeeded, Phase::Succeeded);
    world.delete(interrupted);
    world.report(interrupted, Phase::Succeeded);

    let marks = world.decide().writes.into_iter().filter_map(|write| match write.op() {
        Op::Metadata(release) => release.annotations.get(RESULT_ANNOTATION).cloned(),
        _ => None,
    });
    assert_eq!(Vec::from_iter(marks), [format!("id/0000000001/{}", world.pods[succeeded].uid)]);
}

#[test]
fn indexes_never_read_two_generations_of_a_dependency() {
    for (second, state) in [("first", "Met"), ("other", "Failed")] {
        let on = json!([{"name": "up", "condition": "IndexComplete"}]);
        let mut world =
            World::of(&json!({"completionMode": "Indexed", "completions": 2, "parallelism": 2, "dependsOn": on}));
        for (id, completed) in [("first", "0"), (second, "0-1")] {
            world.parent("up", "Running", Some((completed, "", 2)));
            let status = std::sync::Arc::make_mut(world.parents.get_mut("up").unwrap()).status.as_mut().unwrap();
            (status.results_id, status.succeeded) = (id.to_owned(), 1);
            world.settle();
        }
        assert_eq!(world.status().dependencies[0].state, state);
    }
}
