//! A gang stalls only as a whole.

use std::sync::Arc;

use serde_json::json;

use super::interruption_tests::running;
use super::world::World;
use crate::cache::pod_view::Phase;

fn gang() -> (World, Vec<String>) {
    running(World::of(&json!({
        "parallelism": 3, "completions": 3, "completionMode": "Indexed", "scheduling": {"schedulingPolicy": {"gang": {}}},
        "template": {"spec": {"restartPolicy": "Never", "stallDeadlineSeconds": 60}},
    })))
}

impl World {
    fn fall_silent(&mut self, name: &str) {
        self.pods.get_mut(name).unwrap().conditions = Arc::new(vec![(api::stall::CONDITION.into(), "True".into())]);
        self.settle();
    }

    fn stopped_as_stalled(&self) -> usize {
        self.pods.values().filter(|pod| pod.is_stopped_as_stalled).count()
    }
}

#[test]
fn a_gang_is_stopped_when_its_last_rank_falls_silent_and_blames_no_node() {
    let (mut world, names) = gang();
    names[..2].iter().for_each(|name| world.fall_silent(name));
    world.wait(3600);
    assert_eq!(world.stopped_as_stalled(), 0);
    world.fall_silent(&names[2]);
    assert_eq!(world.stopped_as_stalled(), 3);
    names.iter().for_each(|name| world.exit(name, 143));
    world.settle();
    assert_eq!((world.status().failed, world.status().avoidance), (3, None));
}

#[test]
fn quiet_ranks_get_the_whole_deadline_after_the_rank_that_prints_has_finished() {
    let (mut world, names) = gang();
    names[..2].iter().for_each(|name| world.fall_silent(name));
    world.pods.get_mut(&names[2]).unwrap().has_run = true;
    world.report(&names[2], Phase::Succeeded);
    world.settle();
    world.wait(59);
    assert_eq!((world.status().succeeded, world.stopped_as_stalled()), (1, 0));
    world.wait(1);
    assert_eq!(world.stopped_as_stalled(), 2);
}
