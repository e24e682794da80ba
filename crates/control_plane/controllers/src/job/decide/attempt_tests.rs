//! Gangs with `restart: All`.

use api::job_state::JobState;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::interruption_tests::{counters, running};
use super::queue_tests::{notice, queued};
use super::world::World;
use crate::cache::pod_view::Phase;
use crate::directives::Directive;

fn spec(size: i32, retries: i32) -> Value {
    json!({
        "parallelism": size, "completions": size, "completionMode": "Indexed", "backoffLimit": retries,
        "scheduling": {"schedulingPolicy": {"gang": {}}, "restart": "All"},
    })
}

#[test]
fn a_failed_attempt_costs_one_retry_and_leaves_no_result() {
    for (world, size) in [(World::of(&spec(4, 1)), 4), (queued(&spec(250, 1)), 250)] {
        let (mut world, names) = running(world);
        let held = world.held();
        world.pods.get_mut(&names[0]).unwrap().output = Some("first".into());
        world.report(&names[0], Phase::Succeeded);
        assert_eq!(counters(&mut world), (0, 0, size - 1));
        names[2..].iter().for_each(|name| world.exit(name, 1));
        world.wait(60);
        assert_eq!((counters(&mut world), world.held()), ((0, 1, 0), held), "one rank still stops");
        world.report_all(Phase::Succeeded);
        assert_eq!(counters(&mut world), (0, 1, size));

        let (mut failing, names) = running(world.clone());
        failing.report(&names[0], Phase::Succeeded);
        failing.exit(&names[1], 1);
        failing.settle();
        failing.report_all(Phase::Succeeded);
        assert_eq!((counters(&mut failing), JobState::of(&failing.job)), ((0, 2, 0), JobState::Failed));

        world.report_all(Phase::Succeeded);
        assert_eq!((counters(&mut world), JobState::of(&world.job)), ((size, 1, 0), JobState::Complete));
        assert_eq!(world.status().outputs, []);
    }
}

proptest! {
    #[test]
    fn attempts_never_overlap_and_succeed_whole(
        is_queued: bool,
        steps in prop::collection::vec((0..16, 0..3usize), 1..80),
    ) {
        let mut world = if is_queued { queued(&spec(3, 100)) } else { World::of(&spec(3, 100)) };
        let mut successes = 0;
        for (step, n) in steps {
            let (alive, created) = (world.alive(), world.created.len());
            match (step, alive.get(n)) {
                (0..=2, Some(pod)) => {
                    successes += i32::from(pod.deletion.is_none());
                    world.report(&pod.name, Phase::Succeeded);
                }
                (3, Some(pod)) => world.exit(&pod.name, 1),
                (4, Some(pod)) => world.delete(&pod.name),
                (5, Some(pod)) => world.preempt(&pod.name),
                (6, _) => world.direct(Directive::Evict(notice("Preempted"))),
                (7, _) => world.change(|spec| spec.suspend = Some(n == 0)),
                (8..=10, _) => world.grant(),
                (11, _) => world.wait(600),
                _ => drop(world.look()),
            }
            if world.created.len() > created {
                prop_assert_eq!((alive.len(), world.created.len() - created), (0, 3));
                world.report_all(Phase::Running);
                successes = 0;
            }
            let status = world.status();
            prop_assert!(status.succeeded == 0 || (status.succeeded, successes) == (3, 3), "{status:?}");
            prop_assert!(status.failed as usize <= world.created.len() / 3);
        }
        world.change(|spec| spec.suspend = Some(false));
        for _ in 0..4 {
            world.grant();
            world.report_all(Phase::Succeeded);
            world.wait(600);
        }
        prop_assert_eq!(JobState::of(&world.job), JobState::Complete);
    }
}

#[test]
fn a_rank_that_exits_on_the_deadline_signal_lets_the_others_finish_saving() {
    let (mut world, names) = running(queued(&spec(2, 1)));
    for (name, expected) in names.iter().zip([(0, 0, 2), (0, 1, 0)]) {
        world.exit(name, 1);
        world.pods.get_mut(name).unwrap().failure.as_mut().unwrap().cause.reason =
            api::deadline_signal::SIGNALED.into();
        assert_eq!(counters(&mut world), expected);
    }
}
