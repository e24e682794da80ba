//! What a Job avoids, and for how long.

use api::cause::CauseType;
use api::proto::batch_v1::JobSharedNode;
use chrono::TimeDelta;
use serde_json::{Value, json};

use super::queue_tests::queued;
use super::world::World;
use crate::cache::pod_view::{Phase, PodView};

fn job(spec: &Value) -> World {
    let mut world = World::of(spec);
    world.settle();
    world
}

fn indexed(size: i32, mut spec: Value) -> World {
    (spec["completionMode"], spec["completions"], spec["parallelism"]) = (json!("Indexed"), json!(size), json!(size));
    job(&spec)
}

fn sweep() -> World {
    indexed(20, json!({"backoffLimitPerIndex": 1, "backoffLimit": 1000}))
}

fn pod(world: &mut World, index: i32) -> &mut PodView {
    let mut alive = world.pods.values_mut().filter(|pod| !pod.is_terminal() && pod.deletion.is_none());
    alive.find(|pod| pod.index.unwrap_or(0) == index).unwrap()
}

/// Reports the phase of a task's Pod, which the controller has yet to see.
fn report<'w>(world: &'w mut World, index: i32, node: &str, phase: Phase) -> &'w mut PodView {
    let name = pod(world, index).name.clone();
    if phase == Phase::Failed {
        world.exit(&name, 1)
    } else {
        world.report(&name, phase)
    }
    let pod = world.pods.get_mut(&name).unwrap();
    pod.node = node.into();
    pod
}

fn fail(world: &mut World, indexes: impl IntoIterator<Item = i32>, node: &str) {
    for index in indexes {
        report(world, index, node, Phase::Failed);
        world.settle();
    }
}

fn run(world: &mut World, index: i32, node: &str) {
    report(world, index, node, Phase::Running);
    world.settle();
}

fn excluded(world: &mut World, index: i32) -> String {
    let avoided = pod(world, index).avoided_nodes.clone().unwrap_or_default();
    Vec::from_iter(api::avoidance::excluded(&avoided).cloned()).join(",")
}

fn notes(world: &World) -> String {
    api::why::explanation::of(&world.job, world.now, Vec::new()).notes.join("\n")
}

#[test]
fn three_failures_exclude_a_node_for_doubling_periods_and_retries_never_try_it() {
    let world = &mut sweep();
    run(world, 0, "good");
    fail(world, 1..3, "bad");
    world.wait(10);
    assert_eq!([excluded(world, 1), excluded(world, 19)], ["bad", ""]);
    for (probe, period) in [(3, 60), (4, 120)] {
        fail(world, [probe], "bad");
        world.wait(period - 1);
        assert_eq!([excluded(world, 1), excluded(world, 19)], ["bad", "bad"]);
        assert!(notes(world).contains("were on node bad\nthe Job avoids node bad until 1970-"), "{}", notes(world));
        world.wait(1);
        assert_eq!([excluded(world, 1), excluded(world, 19)], ["bad", ""]);
    }
    assert_eq!((world.status().failed, pod(world, 1).index_failures.counted), (4, 1));
    run(world, 5, "bad");
    world.wait(10);
    assert_eq!(excluded(world, 1), "", "the node has recovered");
}

#[test]
fn two_broken_nodes_are_avoided_until_the_job_fails_everywhere() {
    let world = &mut sweep();
    fail(world, 1..4, "a");
    fail(world, 4..7, "b");
    assert_eq!(excluded(world, 19), "", "nothing shows that it can work");
    run(world, 0, "c");
    fail(world, [7], "c");
    assert_eq!(excluded(world, 19), "a,b");
    fail(world, [0], "c");
    world.wait(10);
    assert_eq!([excluded(world, 1), excluded(world, 19), notes(world)], [""; 3]);
}

#[test]
fn older_pods_and_crash_loops_do_not_show_that_a_node_works() {
    let world = &mut sweep();
    run(world, 0, "bad");
    world.wait(60);
    report(world, 9, "looping", Phase::Failed).phase = Phase::Running;
    fail(world, 1..4, "bad");
    assert_eq!(excluded(world, 19), "");
    run(world, 4, "good");
    report(world, 0, "bad", Phase::Succeeded);
    world.wait(59);
    assert_eq!(excluded(world, 19), "bad");
}

#[test]
fn a_single_retry_waits_once_and_keeps_half_of_its_time_limit() {
    for (spec, wait) in [(json!({}), 120), (json!({"activeDeadlineSeconds": 100}), 50)] {
        let world = &mut job(&spec);
        fail(world, [0], "a");
        world.wait(wait - 1);
        assert_eq!((excluded(world, 0).as_str(), world.decide().requeue_after.unwrap().as_secs()), ("a", 1));
        world.wait(1);
        assert_eq!((excluded(world, 0).as_str(), world.status().failed), ("", 1));
        fail(world, [0], "a");
        world.wait(20);
        assert_eq!(excluded(world, 0), "");
    }
}

#[test]
fn a_job_with_a_bug_waits_two_minutes_in_all_for_a_full_node() {
    let array = indexed(4, json!({"backoffLimitPerIndex": 3, "backoffLimit": 1000}));
    for (mut world, failures) in [(job(&json!({"backoffLimit": 3})), 4), (array, 16)] {
        // The wait includes the first back-off.
        for _ in 0..=120 + 20 + 40 {
            for index in world.alive().iter().map(|pod| pod.index.unwrap_or(0)) {
                if excluded(&mut world, index).is_empty() {
                    fail(&mut world, [index], "free");
                }
            }
            world.wait(1);
        }
        assert_eq!((world.status().failed, world.status().active), (failures, 0));
    }
}

#[test]
fn a_retry_does_not_wait_forever_for_tasks_that_wait_for_it() {
    let world = &mut indexed(2, json!({"backoffLimitPerIndex": 1}));
    run(world, 0, "good");
    fail(world, [1], "a");
    world.wait(3600);
    assert_eq!(excluded(world, 1), "a");
    world.wait(600);
    assert_eq!(excluded(world, 1), "");
}

#[test]
fn an_interrupted_retry_still_avoids_the_node_hours_later() {
    let world = &mut job(&json!({}));
    fail(world, [0], "bad");
    world.wait(10);
    run(world, 0, "good");
    world.wait(7200);
    let name = pod(world, 0).name.clone();
    world.preempt(&name);
    world.wait(20);
    assert_eq!(excluded(world, 0), "bad");
}

#[test]
fn a_gang_first_suspects_the_rank_that_failed_first() {
    for (restart, is_seen_first) in [("", false), ("", true), ("All", false)] {
        let scheduling = json!({"schedulingPolicy": {"gang": {}}, "restart": restart});
        let world = &mut indexed(2, json!({"scheduling": scheduling}));
        run(world, 0, "good");
        report(world, 1, "bad", Phase::Failed);
        if is_seen_first {
            world.settle();
        }
        world.now += TimeDelta::milliseconds(100);
        fail(world, [0], "good");
        world.wait(30);
        assert_eq!([excluded(world, 0), excluded(world, 1)], ["bad"; 2]);
    }
}

#[test]
fn a_device_is_avoided_until_a_pod_works_on_it() {
    let world = &mut sweep();
    report(world, 0, "a", Phase::Failed).devices = ["x/gpu=0".to_owned()].into();
    report(world, 1, "a", Phase::Running).devices = ["x/gpu=1".to_owned()].into();
    world.wait(10);
    let [device] = &world.last_spec.avoided_devices[..] else { panic!("{:?}", world.last_spec) };
    assert_eq!((&*device.node, &*device.name, device.until.is_some()), ("a", "x/gpu=0", true));
    assert!(notes(world).contains("all failures were on node a (device x/gpu=0)"));
    report(world, 2, "a", Phase::Succeeded).devices = ["x/gpu=0".to_owned()].into();
    world.settle();
    assert_eq!(world.last_spec.avoided_devices, []);
}

#[test]
fn a_pod_avoids_no_more_than_validation_allows() {
    let world = &mut sweep();
    for index in 0..20 {
        report(world, index, &format!("n{index}"), Phase::Failed).devices =
            (0..20).map(|it| format!("x/gpu={it}")).collect();
    }
    world.wait(10);
    let spec = &world.last_spec;
    assert_eq!((spec.avoided_nodes.as_ref().unwrap().suspect.len(), spec.avoided_devices.len()), (16, 256));
}

#[test]
fn nothing_is_avoided_after_opting_out_or_at_a_memory_limit() {
    for case in ["opt-out", "memory"] {
        let world = &mut job(&json!({"avoidFailedNodes": case != "opt-out"}));
        let cause = &mut report(world, 0, "a", Phase::Failed).failure.as_mut().unwrap().cause;
        cause.causes.extend((case == "memory").then(|| CauseType::MemoryLimit.counted(1 << 20)));
        world.wait(10);
        assert_eq!((world.created.len(), &world.last_spec.avoided_nodes), (2, &None), "{case}");
        assert_eq!(world.status().avoidance.is_some(), case == "opt-out");
    }
}

#[test]
fn indexes_that_fail_elsewhere_too_clear_their_first_node() {
    let world = &mut sweep();
    run(world, 0, "c");
    fail(world, 1..4, "a");
    world.wait(10);
    assert_eq!(excluded(world, 19), "a");
    fail(world, 1..4, "b");
    fail(world, 4..6, "b");
    assert_eq!(excluded(world, 19), "");
}

#[test]
fn one_index_does_not_break_a_node() {
    let world = &mut indexed(3, json!({"backoffLimitPerIndex": 5}));
    run(world, 0, "good");
    for _ in 0..4 {
        fail(world, [1], "a");
        assert_eq!(excluded(world, 2), "");
        world.wait(100);
    }
}

/// The node `a` has just begun its third period, of four minutes, and nothing else has started meanwhile.
fn after_five_bad_rows() -> World {
    let mut world = indexed(20, json!({"backoffLimitPerIndex": 0, "backoffLimit": 1000}));
    run(&mut world, 0, "b");
    run(&mut world, 18, "c");
    fail(&mut world, 1..4, "a");
    for (row, period) in [(4, 60), (5, 120)] {
        world.wait(period);
        fail(&mut world, [row], "a");
    }
    world.wait(70);
    assert_eq!(excluded(&mut world, 19), "a");
    world
}

#[test]
fn a_node_is_tried_again_when_a_run_of_bad_rows_moves_on_or_ends() {
    let world = &mut after_five_bad_rows();
    fail(world, 6..9, "b");
    assert_eq!(excluded(world, 19), "b");

    let world = &mut after_five_bad_rows();
    run(world, 6, "b");
    world.wait(10);
    assert_eq!(excluded(world, 19), "");

    // It was the node after all.
    fail(world, [7], "a");
    world.wait(1);
    run(world, 8, "b");
    world.wait(1198);
    assert_eq!(excluded(world, 19), "a");

    // Or bad rows are common.
    fail(world, [9], "b");
    assert_eq!(excluded(world, 19), "a");
    fail(world, [10], "b");
    assert_eq!(excluded(world, 19), "");
}

#[test]
fn failures_on_one_device_exclude_it_and_those_on_three_exclude_the_node() {
    let end = |world: &mut World, index, gpu: i32, phase| {
        report(world, index, "a", phase).devices = [format!("x/gpu={gpu}")].into();
        world.wait(1);
    };
    let world = &mut sweep();
    for index in 0..3 {
        end(world, index, 0, Phase::Failed);
        end(world, index + 3, 1, Phase::Succeeded);
    }
    end(world, 6, 2, Phase::Failed);
    let avoided = pod(world, 19).avoided_nodes.clone().unwrap();
    assert_eq!(Vec::from_iter(avoided.devices.iter().map(|device| &device.name)), ["x/gpu=0"]);
    assert_eq!(excluded(world, 19), "");
    assert!(notes(world).contains("the Job avoids device x/gpu=0 of node a until"), "{}", notes(world));

    let world = &mut sweep();
    run(world, 9, "b");
    (0..3).for_each(|index| end(world, index, index, Phase::Failed));
    assert_eq!(excluded(world, 19), "a");
}

#[test]
fn a_gang_blames_the_nodes_that_its_failed_attempts_have_in_common() {
    for restart in ["", "All"] {
        let scheduling = json!({"schedulingPolicy": {"gang": {}}, "restart": restart});
        let world = &mut indexed(3, json!({"scheduling": scheduling, "backoffLimit": 99}));
        // Rank 0 always exits first.
        for (nodes, blamed) in [(["a", "b", "c"], "a"), (["d", "b", "c"], "b,c"), (["a", "d", "c"], "c")] {
            for (rank, node) in (0..).zip(nodes) {
                report(world, rank, node, Phase::Failed);
                world.now += TimeDelta::milliseconds(100);
            }
            world.settle();
            let avoided = api::avoidance::next_nodes(&world.job, &world.status()).unwrap();
            let memory = world.status().avoidance.unwrap();
            assert_eq!(Vec::from_iter(api::avoidance::excluded(&avoided).cloned()).join(","), blamed, "{memory:?}");
            // Without the back-off, which would outlast the wait for other nodes.
            world.job.status.as_mut().unwrap().back_off = None;
            world.wait(2);
        }
        assert!(notes(world).contains("failed attempts have node c in common"), "{}", notes(world));
    }
}

fn shared(node: &str) -> Vec<JobSharedNode> {
    vec![JobSharedNode { name: node.into(), excluded: true, jobs: vec!["j1".into()], devices: Vec::new() }]
}

#[test]
fn a_waiting_pod_follows_other_jobs_for_half_of_its_time_limit() {
    let world = &mut job(&json!({"backoffLimit": 0, "activeDeadlineSeconds": 100}));
    world.shared = shared("bad");
    world.wait(49);
    assert_eq!(excluded(world, 0), "bad");
    assert!(notes(world).contains("(j1) have failed on node bad, so the Job avoids it"), "{}", notes(world));
    world.wait(1);
    assert_eq!((excluded(world, 0).as_str(), world.status().failed), ("", 0));
}

#[test]
fn other_jobs_do_not_affect_one_that_needs_no_node_or_runs_on_theirs() {
    for (mut world, node) in [(job(&json!({})), "b"), (sweep(), "a")] {
        run(&mut world, 0, node);
        world.shared = shared("a");
        assert!(world.decide().writes.is_empty(), "{node}");
    }
}

#[test]
fn a_grant_from_before_a_shared_exclusion_is_refused() {
    let world = &mut queued(&json!({}));
    world.settle();
    world.shared = shared("bad");
    world.grant();
    assert!(world.created.is_empty());
    world.grant();
    assert_eq!(excluded(world, 0), "bad");
}
