//! A gang restarts with its finished ranks, and continues as one attempt.

use api::checkpoint::Outcome;
use api::job_state::JobState;
use api::proto::batch_v1::JobCheckpoints;
use serde_json::{Value, json};

use super::interruption_tests::{counters, running};
use super::queue_tests::{notice, queued};
use super::world::World;
use crate::cache::pod_view::Phase;
use crate::directives::Directive;

const DRAINED: &str = "EvictionByEvictionAPI";

fn gang(ranks: i32, edit: impl Fn(&mut Value)) -> (World, Vec<String>) {
    let volume = json!({"name": "v", "files": {"checkpoint": {"path": "state", "exitCode": 85}}});
    let mut spec = json!({
        "parallelism": ranks, "completions": ranks, "completionMode": "Indexed", "backoffLimit": 1,
        "scheduling": {"schedulingPolicy": {"gang": {}}},
        "template": {"spec": {"restartPolicy": "Never", "volumes": [volume]}},
    });
    edit(&mut spec);
    let mut world = queued(&spec);
    world.job.status.as_mut().unwrap().checkpoints =
        Some(JobCheckpoints { id: "a-checkpoint".into(), ..Default::default() });
    let (world, _) = running(world);
    let names = world.created.clone();
    (world, names)
}

impl World {
    fn attempt(&self) -> i64 {
        api::checkpoint::of_pod(&self.last_spec).unwrap().attempt
    }

    /// Lets the stopped Pods end, and admits the Job again.
    fn come_back(&mut self) {
        self.settle();
        let stopping = self.alive().into_iter().filter(|pod| pod.deletion.is_some());
        stopping.for_each(|pod| self.report(&pod.name, Phase::Failed));
        self.change(|spec| spec.suspend = Some(false));
        self.grant();
        self.settle();
    }

    fn ask_to_continue(&mut self, name: &str, outcome: Outcome) {
        self.exit(name, 85);
        let pod = self.pods.get_mut(name).unwrap();
        pod.checkpoint = Some(outcome);
        if outcome == Outcome::Continued {
            outcome.reason().clone_into(&mut pod.failure.as_mut().unwrap().cause.reason);
        }
        self.settle();
    }
}

#[test]
fn every_stop_of_the_whole_gang_reopens_its_finished_ranks() {
    let stops: [fn(&mut World, &str); 4] = [
        |world, pod| world.disrupt(pod, DRAINED),
        |world, pod| world.preempt(pod),
        |world, _| world.direct(Directive::Evict(notice("Preempted"))),
        |world, _| world.change(|spec| spec.suspend = Some(true)),
    ];
    for stop in stops {
        for mode in ["Indexed", "NonIndexed"] {
            let (mut world, names) = gang(3, |spec| spec["completionMode"] = json!(mode));
            let first = world.attempt();
            names[1..].iter().for_each(|name| world.report(name, Phase::Succeeded));
            assert_eq!((counters(&mut world), world.held()), ((2, 0, 1), Some(1)));
            stop(&mut world, &names[0]);
            world.come_back();
            assert_eq!((counters(&mut world), world.held()), ((0, 0, 3), Some(3)), "{mode}");
            assert!(first != 0 && world.attempt() != first);
        }
    }
}

#[test]
fn a_gang_that_is_evicted_between_pods_asks_for_all_its_ranks() {
    let (mut world, names) = gang(2, |_| ());
    world.report(&names[1], Phase::Succeeded);
    world.exit(&names[0], 1);
    world.settle();
    world.direct(Directive::Evict(notice("Preempted")));
    world.settle();
    let status = world.status();
    assert_eq!((status.succeeded, status.completed_indexes.as_str()), (0, ""));
    world.come_back();
    assert_eq!((counters(&mut world), world.held()), ((0, 1, 2), Some(2)));
}

#[test]
fn a_replacement_that_does_not_start_leaves_finished_ranks_alone() {
    type Obstruct = fn(&mut World, &str);
    let obstacles: [(&str, Obstruct); 3] = [
        ("FailedCreate", |world, pod| {
            world.pods.remove(pod);
            world.limits.violation = Some("a LimitRange rejects the Pod".to_owned());
        }),
        ("Unschedulable", |world, pod| world.unschedulable(pod, 2)),
        ("PodsReadyTimeout", |world, pod| world.stall(pod, "ImagePullBackOff")),
    ];
    for (reason, obstruct) in obstacles {
        let (mut world, names) = gang(3, |_| ());
        let first = world.attempt();
        names[1..].iter().for_each(|name| world.report(name, Phase::Succeeded));
        world.exit(&names[0], 1);
        world.wait(60);
        let replacement = world.alive()[0].name.clone();
        obstruct(&mut world, &replacement);
        world.wait(3600);
        let eviction = world.status().queue.unwrap().eviction;
        assert_eq!(eviction.map(|eviction| eviction.reason).as_deref(), Some(reason));
        world.report_all(Phase::Failed);
        world.limits.violation = None;
        world.settle();
        world.wait(3600);
        world.come_back();
        assert_eq!((counters(&mut world), world.attempt()), ((2, 1, 1), first), "{reason}");
        assert_eq!(world.status().completed_indexes, "1,2");
    }
}

#[test]
fn a_replacement_that_gets_a_running_rank_stopped_reopens_the_finished_ones() {
    let (mut world, names) = gang(3, |_| ());
    world.report(&names[2], Phase::Succeeded);
    world.exit(&names[0], 1);
    world.wait(60);
    let replacement = world.created[3].clone();
    world.stall(&replacement, "ImagePullBackOff");
    world.wait(3600);
    let status = world.status();
    assert_eq!(status.queue.unwrap().eviction.unwrap().reason, "PodsReadyTimeout");
    assert_eq!((status.succeeded, status.completed_indexes.as_str()), (0, ""));
}

#[test]
fn a_failed_rank_and_the_mode_single_leave_finished_ranks_alone() {
    let (mut world, names) = gang(2, |_| ());
    let first = world.attempt();
    world.report(&names[1], Phase::Succeeded);
    world.exit(&names[0], 1);
    world.wait(60);
    assert_eq!((counters(&mut world), world.attempt()), ((1, 1, 1), first));

    let (mut world, names) = gang(2, |spec| spec["scheduling"]["disruptionMode"] = json!({"single": {}}));
    world.report(&names[1], Phase::Succeeded);
    world.settle();
    world.disrupt(&names[0], DRAINED);
    world.come_back();
    assert_eq!((counters(&mut world), world.attempt()), ((1, 0, 1), 0));
}

#[test]
fn a_suspension_takes_nothing_from_a_gang_that_has_just_finished() {
    let (mut world, names) = gang(2, |_| ());
    world.report(&names[1], Phase::Succeeded);
    world.settle();
    world.report(&names[0], Phase::Succeeded);
    world.change(|spec| spec.suspend = Some(true));
    assert_eq!(JobState::of(&world.job), JobState::Complete);
}

#[test]
fn ranks_continue_together_if_one_has_saved() {
    for (restart, ranks) in [("", 2), ("All", 2), ("", 150)] {
        let (mut world, names) = gang(ranks, |spec| spec["scheduling"]["restart"] = json!(restart));
        let first = world.attempt();
        names[1..].iter().for_each(|name| world.ask_to_continue(name, Outcome::NothingToContinue));
        world.wait(120);
        assert_eq!((world.created.len(), world.alive()[0].deletion), (names.len(), None), "rank 0 is still saving");
        let mut stuck = world.clone();
        world.ask_to_continue(&names[0], Outcome::Continued);
        assert_eq!(counters(&mut world), (0, 0, ranks));
        assert!(world.attempt() != first && world.status().queue.unwrap().evictions == 0);
        stuck.ask_to_continue(&names[0], Outcome::NothingToContinue);
        assert!(stuck.status().failed > 0);
    }
}

#[test]
fn a_rank_that_is_behind_keeps_its_gang_from_continuing() {
    for (outcome, failed) in [(Outcome::NothingNew, 0), (Outcome::Behind, 1)] {
        let (mut world, names) = gang(2, |_| ());
        world.ask_to_continue(&names[0], Outcome::Continued);
        world.exit(&names[1], 1);
        world.pods.get_mut(&names[1]).unwrap().checkpoint = Some(outcome);
        world.settle();
        assert_eq!(world.status().failed, failed, "{outcome:?}");
    }
}

#[test]
fn a_rank_whose_peers_run_on_continues_alone() {
    let (mut world, names) = gang(2, |_| ());
    let first = world.attempt();
    world.ask_to_continue(&names[0], Outcome::Continued);
    assert_eq!(world.created.len(), 2);
    world.wait(10);
    assert_eq!((world.created.len(), counters(&mut world), world.attempt()), (3, (0, 0, 2), first));
}
