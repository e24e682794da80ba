//! Node failures, in each order in which they and their consequences can be noticed.

use api::job_state::JobState;
use api::proto::core_v1::NodeCondition;
use api::requeue;
use serde_json::{Value, json};

use super::Heartbeat;
use super::queue_tests::{notice, queued};
use super::world::World;
use crate::cache::pod_view::Phase;
use crate::directives::Directive;

/// Starts the Job's Pods, the last of them on the node `far`, whose Lease is old. Returns the first and the last.
fn start(world: &mut World) -> (String, String) {
    world.settle();
    world.grant();
    world.report_all(Phase::Running);
    let mut pods = world.alive();
    pods.sort_by_key(|pod| pod.index);
    let (first, last) = (pods[0].name.clone(), pods.pop().unwrap().name.clone());
    world.pods.get_mut(&last).unwrap().node = "far".into();
    world.nodes.heartbeats.insert("far".into(), Heartbeat::default());
    world.nodes.reasons.clear();
    world.settle();
    (first, last)
}

fn reboot(world: &mut World, name: &str, phase: Phase) {
    let pod = world.pods.get_mut(name).unwrap();
    (pod.node_failure, pod.exits) = (Some(Box::new(requeue::disruption("far", "rebooted"))), vec![("c".into(), 255)]);
    world.report(name, phase);
    world.settle();
}

fn answer(world: &mut World, name: &str) {
    let pod = world.pods.get_mut(name).unwrap();
    pod.observed_ping = pod.ping;
    world.settle();
}

/// A queued Job and one with `requeueLimit`, both without retries.
fn both(pods: i32, mut spec: Value) -> [World; 2] {
    (spec["completions"], spec["parallelism"]) = (json!(pods), json!(pods));
    (spec["completionMode"], spec["backoffLimit"]) = (json!("Indexed"), json!(0));
    let in_queue = queued(&spec);
    spec["requeueLimit"] = json!(requeue::LIMIT_DEFAULT);
    [in_queue, World::of(&spec)]
}

fn gangs() -> impl Iterator<Item = World> {
    let policy = json!({"rules": [{"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [3]}}]});
    let specs = [json!({}), json!({"activeDeadlineSeconds": 50}), json!({"podFailurePolicy": policy})];
    specs.into_iter().flat_map(|spec| [(spec.clone(), ""), (spec, "All")]).flat_map(|(mut spec, restart)| {
        spec["scheduling"] = json!({"schedulingPolicy": {"gang": {}}, "restart": restart});
        both(2, spec)
    })
}

#[track_caller]
fn assert_runs(world: &World, created: usize) {
    let status = world.status();
    let seen = (JobState::of(&world.job), status.failed, status.succeeded, world.created.len());
    assert_eq!(seen, (JobState::Running, 0, 0, created), "{:?}", world.job);
}

#[test]
fn reboots_are_free_up_to_the_limit_and_never_a_success() {
    for mut world in both(1, json!({"activeDeadlineSeconds": 50, "podReplacementPolicy": "Failed"})) {
        for attempt in 1..=11 {
            let (_, pod) = start(&mut world);
            world.wait(40);
            assert_runs(&world, attempt);
            reboot(&mut world, &pod, [Phase::Failed, Phase::Succeeded][attempt % 2]);
        }
        let why = api::why::of(&world.job, world.now);
        assert_eq!((why.state, &*why.reason), (JobState::Failed, requeue::LIMIT_EXCEEDED));
        assert!(why.line.contains("node far rebooted"), "{}", why.line);
    }
}

#[test]
fn other_jobs_count_a_reboot() {
    let [_, mut world] = both(1, json!({}));
    world.job.spec.as_mut().unwrap().requeue_limit = None;
    let (_, pod) = start(&mut world);
    reboot(&mut world, &pod, Phase::Failed);
    assert_eq!((JobState::of(&world.job), world.status().restarts), (JobState::Failed, None));
}

#[test]
fn each_task_has_its_own_limit() {
    let [_, mut world] = both(30, json!({}));
    start(&mut world);
    world.alive().iter().for_each(|pod| reboot(&mut world, &pod.name, Phase::Failed));
    assert_runs(&world, 60);
    assert_eq!(world.status().restarts.unwrap().node_failures[0].indexes, "0-29");
    let incident = &world.status().incidents[0];
    assert!(incident.last_pod.contains(&format!("-{}-", incident.last_index.unwrap())), "{incident:?}");
}

#[test]
fn a_gang_restarts_whole_although_its_survivor_ends_first() {
    for (phase, is_noticed) in [Phase::Failed, Phase::Succeeded].into_iter().flat_map(|it| [(it, false), (it, true)]) {
        for mut world in gangs() {
            let (survivor, lost) = start(&mut world);
            world.pods.get_mut(&survivor).unwrap().exits.extend((phase == Phase::Failed).then(|| ("c".into(), 1)));
            world.report(&survivor, phase);
            world.wait(20);
            if is_noticed {
                world.pods.get_mut(&lost).unwrap().in_grace = true;
                world.nodes.reasons.insert("far".into(), api::silence::NODE_UNREACHABLE);
                world.wait(400);
                let why = api::why::of(&world.job, world.now);
                assert!(why.line.contains("far, which is unreachable"), "{}", why.line);
            }
            assert_eq!(world.created.len(), 2);
            reboot(&mut world, &lost, Phase::Failed);
            start(&mut world);
            assert_runs(&world, 4);
        }
    }
}

#[test]
fn a_gang_with_a_bug_fails_when_its_nodes_answer_or_renew() {
    for (mut world, is_old_agent) in gangs().flat_map(|world| [(world.clone(), false), (world, true)]) {
        let (buggy, peer) = start(&mut world);
        world.exit(&buggy, 1);
        world.settle();
        assert_runs(&world, 2);
        if is_old_agent {
            world.nodes.heartbeats.insert("far".into(), Heartbeat { revision: 1000, seen: world.now });
            world.settle();
        } else {
            answer(&mut world, &peer);
        }
        assert_eq!(JobState::of(&world.job), JobState::Failing);
    }
}

#[test]
fn a_gang_in_the_mode_single_replaces_only_the_lost_pod() {
    let scheduling = json!({"schedulingPolicy": {"gang": {}}, "disruptionMode": {"single": {}}});
    for mut world in both(2, json!({"scheduling": scheduling, "activeDeadlineSeconds": 50})) {
        let (_, lost) = start(&mut world);
        world.wait(40);
        reboot(&mut world, &lost, Phase::Failed);
        world.wait(49);
        assert_runs(&world, 3);
    }
}

#[test]
fn a_deadline_waits_for_a_silent_node_and_then_starts_again() {
    for mut world in both(1, json!({"activeDeadlineSeconds": 50})) {
        let (_, lost) = start(&mut world);
        world.wait(60);
        assert!(world.look().requeue_after.is_some_and(|delay| !delay.is_zero()));
        reboot(&mut world, &lost, Phase::Failed);
        let (_, slow) = start(&mut world);
        for (seconds, state) in [(49, JobState::Running), (1, JobState::Failing)] {
            world.wait(seconds);
            answer(&mut world, &slow);
            assert_eq!(JobState::of(&world.job), state);
        }
    }
}

#[test]
fn pods_on_healthy_nodes_do_not_escape_the_deadline() {
    let [_, mut world] = both(30, json!({"activeDeadlineSeconds": 1000}));
    start(&mut world);
    let mut silent = world.clone();
    silent.nodes.reasons.insert("far".into(), api::silence::NODE_UNREACHABLE);
    silent.wait(1599);
    assert_runs(&silent, 30);
    silent.wait(1);
    assert!(api::why::of(&silent.job, silent.now).line.contains("unreachable"));
    assert_eq!(JobState::of(&silent.job), JobState::Failing);

    world.nodes.heartbeats.clear();
    let survived = world.alive().into_iter().take_while(|pod| {
        reboot(&mut world, &pod.name, Phase::Failed);
        world.wait(800);
        JobState::of(&world.job) == JobState::Running
    });
    assert_eq!(survived.count(), 21);
}

#[test]
fn a_node_that_dies_during_its_drain_costs_no_time() {
    let [_, mut world] = both(1, json!({"activeDeadlineSeconds": 50}));
    let (_, pod) = start(&mut world);
    world.disrupt(&pod, api::drain::EVICTION);
    world.settle();
    world.nodes.reasons.insert("far".into(), api::silence::NODE_UNREACHABLE);
    world.settle();
    world.wait(400);
    reboot(&mut world, &pod, Phase::Failed);
    world.wait(49);
    assert_runs(&world, 2);
}

#[test]
fn draining_the_dead_node_of_an_overdue_gang_does_not_fail_it() {
    let spec = json!({"activeDeadlineSeconds": 50, "scheduling": {"schedulingPolicy": {"gang": {}}}});
    for mut world in both(2, spec) {
        let (peer, lost) = start(&mut world);
        world.wait(60);
        world.pods.get_mut(&lost).unwrap().in_grace = true;
        world.disrupt(&lost, api::drain::EVICTION);
        world.settle();
        assert!(super::decided_end(&world.job).is_none(), "{:?}", world.job);
        world.report(&peer, Phase::Failed);

        let mut healthy = world.clone();
        healthy.nodes.heartbeats.insert("far".into(), Heartbeat { revision: 1, seen: healthy.now });
        healthy.settle();
        // A queued gang has been evicted by then, which ends its time limit.
        let expected = healthy.status().queue.is_none().then_some(JobState::Failing);
        assert_eq!(super::decided_end(&healthy.job), expected);

        reboot(&mut world, &lost, Phase::Failed);
        start(&mut world);
        world.wait(49);
        assert_runs(&world, 4);
    }
}

#[test]
fn container_restarts_that_a_reboot_causes_are_free() {
    let template = json!({"spec": {"restartPolicy": "OnFailure"}});
    for mut world in both(2, json!({"template": template, "scheduling": {"schedulingPolicy": {"gang": {}}}})) {
        let (survivor, lost) = start(&mut world);
        world.pods.get_mut(&survivor).unwrap().restarts = 2;
        world.wait(20);
        world.pods.get_mut(&lost).unwrap().restarts = 1;
        reboot(&mut world, &lost, Phase::Running);
        assert!(world.alive().iter().all(|pod| pod.deletion.is_some()));
        world.report_all(Phase::Failed);
        start(&mut world);
        assert_runs(&world, 4);
    }
}

#[test]
fn a_work_queue_replaces_a_lost_worker_after_a_success() {
    let mut world = World::of(&json!({"parallelism": 2, "requeueLimit": 1}));
    let (done, lost) = start(&mut world);
    world.report(&done, Phase::Succeeded);
    reboot(&mut world, &lost, Phase::Failed);
    assert_eq!((JobState::of(&world.job), world.alive().len()), (JobState::Running, 1));
    world.report_all(Phase::Succeeded);
    world.settle();
    assert_eq!(JobState::of(&world.job), JobState::Complete);
}

#[test]
fn what_agents_report_tells_a_nodes_failure_from_the_programs() {
    let exit = |reason: &str| json!({"terminated": {"reason": reason, "startedAt": "2026-01-01T00:00:00Z"}});
    for (phase, reason, container, expected) in [
        ("Failed", "NodeUnreachable", json!({"state": exit("Error")}), true),
        ("Failed", "DeadlineExceeded", json!({"state": exit("Unknown")}), true),
        ("Failed", "", json!({"state": exit("ContainerStatusUnknown")}), true),
        ("Failed", "", json!({"state": {"terminated": {"reason": "ContainerStatusUnknown"}}}), false),
        ("Failed", "Evicted", json!({"state": exit("Error")}), false),
        ("Running", "", json!({"lastState": exit("Unknown")}), true),
        ("Succeeded", "", json!({"lastState": exit("Unknown")}), false),
        ("Succeeded", "", json!({"state": exit("NodeShutdown")}), true),
    ] {
        let text = json!({"phase": phase, "reason": reason, "containerStatuses": [container]}).to_string();
        let status = api::proto::json::decode(text.as_bytes()).unwrap().value;
        assert_eq!(requeue::node_failure(&Default::default(), &status).is_some(), expected, "{text}");
    }
}

#[test]
fn an_eviction_is_a_node_failure_only_if_others_have_filled_the_disk() {
    for (cause, expected) in [("DiskFilledByOthers", true), ("StorageLimit", false), ("Other", false)] {
        let text = json!({"phase": "Failed", "reason": "Evicted", "causes": [{"type": cause}]}).to_string();
        let status = api::proto::json::decode(text.as_bytes()).unwrap().value;
        assert_eq!(requeue::node_failure(&Default::default(), &status).is_some(), expected, "{cause}");
    }
}

#[test]
fn preempting_a_pod_does_not_hide_the_failure_of_its_node() {
    for (preempted_at, has_crashed) in [(45, true), (55, true), (45, false)] {
        let [_, mut world] = both(2, json!({"activeDeadlineSeconds": 50}));
        let (_, pod) = start(&mut world);
        world.wait(preempted_at);
        world.pods.get_mut(&pod).unwrap().in_grace = true;
        world.preempt(&pod);
        world.settle();
        world.wait(10);
        if has_crashed {
            reboot(&mut world, &pod, Phase::Failed);
            world.wait(49);
            assert_runs(&world, 3);
        } else {
            answer(&mut world, &pod);
            assert_eq!(JobState::of(&world.job), JobState::Failing);
        }
    }
}

#[test]
fn a_drain_stays_free_when_its_node_fails_beyond_the_limit() {
    let [_, mut world] = both(1, json!({"activeDeadlineSeconds": 50}));
    world.change(|spec| spec.requeue_limit = Some(0));
    let (_, pod) = start(&mut world);
    world.pods.get_mut(&pod).unwrap().in_grace = true;
    world.disrupt(&pod, api::drain::EVICTION);
    world.settle();
    reboot(&mut world, &pod, Phase::Failed);
    assert_runs(&world, 2);
}

#[test]
fn a_signal_before_an_outdated_limit_costs_no_retry() {
    let signal = json!({"signal": "SIGUSR1", "secondsBefore": 10});
    for mut world in both(2, json!({"activeDeadlineSeconds": 100, "deadlineSignal": signal})) {
        let (survivor, lost) = start(&mut world);
        world.wait(40);
        reboot(&mut world, &lost, Phase::Failed);
        world.report_all(Phase::Running);
        let replacement = world.created[2].clone();
        for (pod, at, is_free) in
            [(&survivor, 80, false), (&survivor, 90, true), (&survivor, 130, false), (&replacement, 90, false)]
        {
            let mut world = world.clone();
            world.wait(at - 40);
            world.exit(pod, 138);
            world.settle();
            if is_free {
                assert_runs(&world, 4);
            } else {
                assert_eq!(JobState::of(&world.job), JobState::Failing, "{pod} at {at}");
            }
        }
    }
}

#[test]
fn a_limit_that_moves_under_running_pods_warns_once() {
    let limit = json!({"activeDeadlineSeconds": 50});
    for (spec, lost, expected) in [(limit.clone(), 2, 1), (limit, 3, 0), (json!({}), 2, 0)] {
        let [_, mut world] = both(3, spec);
        start(&mut world);
        world.wait(40);
        for pod in world.pods.values_mut().take(lost) {
            (pod.phase, pod.node_failure) = (Phase::Failed, Some(Box::new(requeue::disruption("far", "rebooted"))));
        }
        assert_eq!(world.look().events.iter().filter(|it| it.reason == "TimeLimitRestarted").count(), expected);
    }
}

#[test]
fn a_pod_that_starts_while_the_limit_awaits_a_node_has_a_future_deadline() {
    let mut world =
        World::of(&json!({"parallelism": 2, "completions": 3, "requeueLimit": 1, "activeDeadlineSeconds": 50}));
    let (healthy, _) = start(&mut world);
    world.wait(60);
    world.report(&healthy, Phase::Succeeded);
    world.settle();
    assert_eq!(world.created.len(), 3);
    assert_eq!(api::time::opt(&world.last_spec.job_deadline), Some(api::time::later(world.now, 50)));
}

#[test]
fn a_deleted_pod_is_free_only_if_its_node_was_lost_before_it_reported_the_end() {
    for is_reported in [true, false] {
        let [_, mut world] = both(1, json!({"podReplacementPolicy": "Failed"}));
        let (_, pod) = start(&mut world);
        world.delete(&pod);
        world.pods.get_mut(&pod).unwrap().exits.extend(is_reported.then(|| ("c".into(), 143)));
        world.report(&pod, Phase::Failed);
        world.nodes.reasons.insert(world.pods[&pod].node.clone(), api::silence::NODE_UNREACHABLE);
        world.settle();
        assert_eq!(world.status().failed, i32::from(is_reported));
    }
}

#[test]
fn a_stopping_job_with_a_stuck_pod_is_charged_only_for_its_remaining_pods() {
    let stops: [fn(&mut World); 3] = [
        |world| world.direct(Directive::Evict(notice("Preempted"))),
        |world| world.direct(Directive::Evict(notice("ClusterQueueStopped"))),
        |world| world.change(|spec| spec.active_deadline_seconds = Some(1)),
    ];
    for (completions, scheduling) in [(2, json!({})), (9, json!({})), (2, json!({"schedulingPolicy": {"gang": {}}}))] {
        for (stop, is_unreachable) in stops.into_iter().flat_map(|stop| [(stop, true), (stop, false)]) {
            let mut world = queued(&json!({"parallelism": 2, "completions": completions, "scheduling": scheduling}));
            let (near, far) = start(&mut world);
            world.wait(60);
            world.nodes.heartbeats.insert("far".into(), Heartbeat { revision: u64::MAX, seen: world.now });
            stop(&mut world);
            world.settle();
            world.report(&near, Phase::Failed);
            world.wait(29);
            assert_eq!(world.held(), Some(2), "it is returned at once, so that smaller Jobs do not pass");
            world.nodes.reasons.extend(is_unreachable.then(|| ("far".into(), api::silence::NODE_UNREACHABLE)));
            world.wait(i64::from(!is_unreachable));
            assert_eq!(world.held(), Some(1), "{completions}, {scheduling}, {is_unreachable}");
            world.report(&far, Phase::Failed);
            world.settle();
            assert_eq!(world.held(), None);
        }
    }
}

#[test]
fn an_interrupted_gang_keeps_its_quota_for_as_long_as_its_room() {
    let mut world =
        queued(&json!({"parallelism": 2, "completions": 2, "scheduling": {"schedulingPolicy": {"gang": {}}}}));
    let (near, _) = start(&mut world);
    world.nodes.reasons.insert("far".into(), api::silence::NODE_UNREACHABLE);
    world.direct(Directive::Evict(notice(requeue::NODE_FAILURE)));
    world.settle();
    world.report(&near, Phase::Failed);
    for (seconds, held) in [(599, 2), (1, 1)] {
        world.wait(seconds);
        assert_eq!(world.held(), Some(held));
    }
}

#[test]
fn a_victim_that_is_deleted_in_the_foreground_is_charged_only_for_its_stuck_pod() {
    let mut world = queued(&json!({"parallelism": 2, "completions": 2}));
    let (near, _) = start(&mut world);
    world.direct(Directive::Evict(notice("Preempted")));
    world.settle();
    world.job.metadata.as_mut().unwrap().deletion_timestamp = Some(api::time::to_time(world.now));
    world.report(&near, Phase::Failed);
    world.wait(60);
    assert_eq!(world.held(), Some(1));
}

fn notes(world: &World) -> String {
    api::why::explanation::of(&world.job, world.now, Vec::new()).notes.join("\n")
}

/// A container exits with 1, and the node `far` fails its health check so many seconds later.
fn exit_beside_failing_check(world: &mut World, name: &str, seconds: i64) {
    let last_transition_time = Some(api::time::to_time(api::time::later(world.now, seconds)));
    let problem = NodeCondition { message: "no GPU".into(), last_transition_time, ..Default::default() };
    world.unhealthy_nodes.insert("far".into(), problem);
    let node = world.pods[name].node.clone();
    world.exit(name, 1);
    let pod = world.pods.get_mut(name).unwrap();
    pod.node = node;
    pod.failure.as_mut().unwrap().cause.last_time = Some(api::time::to_time(world.now));
}

#[test]
fn a_failure_on_an_unhealthy_node_is_free_unless_it_came_first_or_the_pod_would_return() {
    for (template, phase, seconds, is_free) in [
        (json!({"restartPolicy": "Never"}), Phase::Failed, 0, true),
        (json!({"restartPolicy": "OnFailure"}), Phase::Running, 0, true),
        (json!({"restartPolicy": "Never"}), Phase::Failed, 1, false),
        (json!({"restartPolicy": "Never", "tolerations": [{"operator": "Exists"}]}), Phase::Failed, 0, false),
    ] {
        let [_, mut world] = both(1, json!({"template": {"spec": template}}));
        let (_, pod) = start(&mut world);
        exit_beside_failing_check(&mut world, &pod, seconds);
        world.pods.get_mut(&pod).unwrap().phase = phase;
        world.settle();
        world.report(&pod, Phase::Failed);
        world.settle();
        assert_eq!(world.status().failed == 0, is_free, "{template}");
        assert_eq!(notes(&world).contains("node far was unhealthy (no GPU)"), is_free, "{template}");
    }
}

#[test]
fn a_gang_is_requeued_if_a_peer_of_its_failed_rank_is_on_an_unhealthy_node() {
    for mut world in gangs() {
        let (healthy, hung) = start(&mut world);
        exit_beside_failing_check(&mut world, &healthy, 1);
        world.settle();
        world.report(&hung, Phase::Failed);
        world.unhealthy_nodes.clear();
        start(&mut world);
        assert_runs(&world, 4);
        assert!(notes(&world).contains("node far was unhealthy (no GPU)"), "{}", notes(&world));
    }
}

#[test]
fn a_failed_gang_waits_for_the_health_checks_of_its_other_nodes_but_not_forever() {
    for is_answered in [true, false] {
        let mut world = gangs().next().unwrap();
        let (failed, other) = start(&mut world);
        world.nodes.heartbeats.clear();
        world.nodes.checked.insert("far".into());
        world.exit(&failed, 1);
        world.wait(119);
        assert_runs(&world, 2);
        if is_answered {
            answer(&mut world, &other)
        } else {
            world.wait(1)
        }
        assert_eq!(JobState::of(&world.job), JobState::Failing);
    }
}

#[test]
fn an_unqueued_job_remembers_a_drain() {
    let [_, mut world] = both(1, json!({}));
    let (_, pod) = start(&mut world);
    world.disrupt(&pod, api::drain::EVICTION);
    world.report(&pod, Phase::Failed);
    world.settle();
    assert!(notes(&world).contains("was drained, which used no retry"), "{}", notes(&world));
}

#[test]
fn finished_ranks_run_again_after_a_node_failure() {
    for restart in ["", "All"] {
        for mut world in both(2, json!({"scheduling": {"schedulingPolicy": {"gang": {}}, "restart": restart}})) {
            let (finished, lost) = start(&mut world);
            world.pods.get_mut(&lost).unwrap().has_run = true;
            world.report(&finished, Phase::Succeeded);
            world.settle();
            answer(&mut world, &lost);
            reboot(&mut world, &lost, Phase::Failed);
            assert_eq!(world.status().succeeded, 0);
        }
    }
}
