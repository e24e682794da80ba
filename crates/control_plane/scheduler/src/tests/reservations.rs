//! Reservations and nominations, in simulated time. Each node has four CPUs.

use api::placement::{NEVER_FITS, RESERVED_FOR_OTHERS};
use api::proto::core_v1::{ContainerPort, Node, Pod, PodGang};
use chrono::TimeDelta;

use crate::Settings;
use crate::reservations::RESERVATIONS_MAX;
use crate::testing::{ROOMY, node, now, on, pod};
use crate::tests::simulation::{FOREVER, Simulation};

fn nodes(count: usize) -> Vec<Node> {
    let named = |index| {
        let mut node = node(&format!("n{index}"), ROOMY);
        node.metadata.as_mut().unwrap().labels.insert("zone".into(), "a".into());
        node
    };
    (1..=count).map(named).collect()
}

fn cpus(name: &str, cpus: u32) -> Pod {
    pod(name, &[("cpu", &cpus.to_string())])
}

fn limited(mut pod: Pod, seconds: i64) -> Pod {
    pod.spec.as_mut().unwrap().active_deadline_seconds = Some(seconds);
    pod
}

/// `big` has just reserved a node. Each node runs a copy of `blocker`, named after the node.
fn reserved(count: usize, blocker: impl Fn(&str) -> Pod, big: Pod) -> Simulation {
    let mut sim = Simulation::new(Settings::default(), &nodes(count));
    (1..=count).map(|index| format!("n{index}")).for_each(|name| sim.submit(on(&name, blocker(&name)), FOREVER));
    sim.submit(big, 10);
    sim.run(60);
    assert_eq!(sim.nominated("big"), "");
    sim.run(1);
    assert_eq!(sim.nominated("big"), "n1");
    sim
}

/// Keeps Pods of one CPU waiting, which run for `seconds` and end one by one. Returns when `big` has started.
fn under_a_stream(sim: &mut Simulation, seconds: i64, until: i64) -> Option<i64> {
    let mut count = 0;
    while sim.clock < until && !sim.has_started("big") {
        while sim.world.pending.len() < 12 {
            count += 1;
            sim.submit(cpus(&format!("small{count}"), 1), if count < 8 { seconds * count / 8 } else { seconds });
        }
        sim.step();
    }
    sim.starts.get("big").map(|(at, _)| *at)
}

fn starved(settings: Settings) -> Simulation {
    let mut sim = Simulation::new(settings, &nodes(1));
    sim.submit(on("n1", cpus("first", 1)), 13);
    sim.submit(cpus("big", 4), 10);
    sim
}

#[test]
fn a_whole_node_pod_starts_under_a_stream_of_small_ones_only_with_reservations() {
    assert!(under_a_stream(&mut starved(Settings::default()), 16, 600).is_some_and(|at| (60..=76).contains(&at)));
    assert_eq!(under_a_stream(&mut starved(Settings { reserve_after: None, ..Settings::default() }), 16, 600), None);
}

#[test]
fn a_large_pod_starts_behind_pods_that_outlast_the_timeout() {
    let mut sim = starved(Settings::default());
    assert!(under_a_stream(&mut sim, 1_800, 4 * 1_800).is_some());
    assert!(sim.yields > 0);
}

#[test]
fn a_reservation_yields_to_the_executors_of_a_driver_and_stays_away() {
    let mut sim = reserved(1, |name| cpus(name, 1), cpus("big", 4));
    sim.submit(cpus("big2", 4), 10);
    (0..30).for_each(|index| sim.submit(cpus(&format!("executor{index}"), 1), 20));
    sim.run(55);
    assert!(!sim.has_started("executor0") && sim.message("executor0").contains(RESERVED_FOR_OTHERS));
    sim.run(10 + 200);
    assert!(sim.has_started("executor29"), "the node is not reserved again, by either Pod");
    assert_eq!((sim.yields, sim.nominated("big")), (1, ""));
    sim.end("n1");
    sim.run(30);
    assert!(sim.has_started("big") && sim.has_started("big2"));
}

#[test]
fn a_reservation_behind_pods_that_never_end_moves_to_a_node_that_drains() {
    let mut sim = Simulation::new(Settings::default(), &nodes(2));
    sim.submit(on("n1", cpus("service", 4)), FOREVER);
    sim.submit(on("n2", cpus("first", 1)), 13);
    sim.submit(cpus("big", 4), 10);
    assert!(under_a_stream(&mut sim, 16, 200).is_some());
}

#[test]
fn later_pods_backfill_only_if_they_end_before_the_expected_start() {
    let mut sim = reserved(1, |name| limited(cpus(name, 1), 100), cpus("big", 4));
    let start = api::time::rfc3339(now() + TimeDelta::seconds(100));
    let expected =
        format!("0/1 nodes are available: 1 Insufficient cpu. Reserved node n1; expected to start by {start}.");
    assert_eq!(sim.message("big"), expected);
    let mut of_job = cpus("of-job", 1);
    of_job.spec.as_mut().unwrap().job_deadline = Some(api::time::to_time(now() + TimeDelta::seconds(90)));
    for pod in [cpus("endless", 1), limited(cpus("long", 1), 50), limited(cpus("short", 1), 30), of_job] {
        sim.submit(pod, 20);
    }
    sim.run(1);
    assert_eq!(["endless", "long", "short", "of-job"].map(|name| sim.has_started(name)), [false, false, true, true]);
    assert_eq!(sim.message("long"), format!("0/1 nodes are available: 1 {RESERVED_FOR_OTHERS}."));
}

#[test]
fn the_node_with_the_earliest_known_start_is_reserved() {
    let mut sim = Simulation::new(Settings::default(), &nodes(3));
    sim.submit(on("n1", cpus("endless", 1)), FOREVER);
    sim.submit(on("n2", limited(cpus("late", 2), 900)), 900);
    sim.submit(on("n3", limited(cpus("soon", 3), 300)), 300);
    sim.submit(cpus("big", 4), 10);
    sim.run(200);
    assert_eq!(sim.nominated("big"), "n3");
}

#[test]
fn an_overdue_pod_gives_no_expected_start() {
    let mut sim = reserved(1, |name| limited(cpus(name, 1), 70), cpus("big", 4));
    sim.run(90);
    assert!(sim.message("big").ends_with("expected to start when running Pods end."), "{}", sim.message("big"));
}

#[test]
fn later_pods_get_what_the_reservation_leaves_over() {
    let mut sim = reserved(1, |name| cpus(name, 2), cpus("big", 3));
    for pod in [cpus("leftover", 1), cpus("too-much", 1), pod("memory-only", &[("memory", "1Gi")])] {
        sim.submit(pod, FOREVER);
    }
    sim.run(1);
    assert_eq!(["leftover", "too-much", "memory-only"].map(|name| sim.has_started(name)), [true, false, true]);
    sim.end("n1");
    sim.run(1);
    assert!(sim.has_started("big"));
}

#[test]
fn a_higher_priority_is_not_blocked() {
    let mut sim = reserved(1, |name| cpus(name, 1), cpus("big", 4));
    let mut urgent = cpus("urgent", 1);
    urgent.spec.as_mut().unwrap().priority = Some(1);
    sim.submit(urgent, 10);
    sim.run(1);
    assert!(sim.has_started("urgent"));
}

#[test]
fn a_reservation_keeps_its_host_port_and_its_anti_affinity() {
    let listening = |name: &str, count| {
        let mut pod = cpus(name, count);
        pod.spec.as_mut().unwrap().containers[0].ports = vec![ContainerPort { host_port: 80, ..Default::default() }];
        pod
    };
    let mut big = listening("big", 3);
    let affinity = r#"{"spec": {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "noisy"}}}]}}}}"#;
    let affinity = api::proto::json::decode::<Pod>(affinity.as_bytes()).unwrap().value.spec.unwrap().affinity;
    big.spec.as_mut().unwrap().affinity = affinity;
    let mut sim = reserved(2, |name| cpus(name, 2), big);
    let mut noisy = cpus("noisy", 0);
    noisy.metadata.as_mut().unwrap().labels.insert("app".into(), "noisy".into());
    for pod in [listening("port1", 0), listening("port2", 0), noisy] {
        sim.submit(pod, FOREVER);
    }
    sim.run(1);
    assert_eq!(sim.starts["port1"].1, "n2");
    assert!(!sim.has_started("port2") && !sim.has_started("noisy"));
    sim.run(65);
    assert!(sim.yields > 0, "Pods that it keeps out in these ways also make it yield");
}

#[test]
fn a_lost_node_loses_its_reservation() {
    for is_deleted in [false, true] {
        let mut sim = reserved(2, |name| cpus(name, 1), cpus("big", 4));
        let mut cordoned = nodes(1).remove(0);
        cordoned.spec.as_mut().unwrap().unschedulable = true;
        if is_deleted {
            sim.world.cluster.node_gone("n1")
        } else {
            sim.world.cluster.node_changed(&cordoned)
        }
        sim.run(1);
        assert_eq!(sim.nominated("big"), "n2");
    }
}

#[test]
fn a_leader_change_restarts_neither_the_wait_nor_the_reservation() {
    let mut sim = Simulation::new(Settings::default(), &nodes(1));
    sim.submit(on("n1", cpus("blocker", 1)), 90);
    sim.submit(cpus("z-big", 4), 10);
    sim.run(50);
    sim.change_leader();
    sim.run(11);
    assert_eq!(sim.nominated("z-big"), "n1");
    sim.submit(cpus("a-small", 1), 100);
    sim.change_leader();
    sim.run(45);
    assert_eq!((sim.starts["z-big"].0, sim.starts["a-small"].0), (90, 100));
}

#[test]
fn pods_that_never_fit_say_so_and_hide_nobody() {
    let mut sim = Simulation::new(Settings::default(), &nodes(1));
    sim.submit(on("n1", cpus("blocker", 1)), FOREVER);
    (0..100).for_each(|index| sim.submit(cpus(&format!("huge{index}"), 5 + index), 10));
    sim.submit(cpus("big", 4), 10);
    sim.run(70);
    assert_eq!(sim.message("huge0"), format!("0/1 nodes are available: 1 Insufficient cpu. {NEVER_FITS}"));
    assert_eq!((sim.nominated("huge0"), sim.nominated("big")), ("", "n1"));
}

#[test]
fn only_the_first_few_reserve() {
    let mut sim = reserved(6, |name| cpus(name, 1), cpus("big", 4));
    (1..6).for_each(|index| sim.submit(limited(cpus(&format!("big{index}"), 4), 10), 10));
    sim.run(62);
    let reserved = (1..6).map(|index| !sim.nominated(&format!("big{index}")).is_empty());
    assert!(reserved.eq((1..6).map(|index| index < RESERVATIONS_MAX)));
}

#[test]
fn a_gang_reserves_nodes_for_all_its_pods() {
    let mut sim = Simulation::new(Settings::default(), &nodes(2));
    sim.submit(on("n1", cpus("first", 1)), 13);
    for name in ["big", "big1", "big2", "big3"] {
        let mut member = cpus(name, 2);
        member.spec.as_mut().unwrap().gang = Some(PodGang { name: "g".into(), min_count: 4, ..Default::default() });
        sim.submit(member, 10);
    }
    assert!(under_a_stream(&mut sim, 16, 200).is_some_and(|at| (60..=76).contains(&at)));
    assert_eq!(sim.starts["big"].0, sim.starts["big3"].0);
}

#[test]
fn a_nominated_pod_holds_its_room_while_victims_terminate() {
    let mut sim = Simulation::new(Settings::default(), &nodes(1));
    let mut victim = on("n1", cpus("victim", 1));
    victim.metadata.as_mut().unwrap().deletion_timestamp = Some(api::time::to_time(now() + TimeDelta::seconds(30)));
    let mut nominated = cpus("nominated", 4);
    nominated.status.get_or_insert_default().nominated_node_name = "n1".into();
    let mut raw_priority = cpus("raw", 1);
    raw_priority.spec.as_mut().unwrap().priority = Some(100);
    [(victim, 30), (nominated, 10), (raw_priority, 10)].into_iter().for_each(|(pod, seconds)| sim.submit(pod, seconds));
    sim.change_leader();
    sim.run(45);
    assert_eq!((sim.starts["nominated"].0, sim.starts["raw"].0), (30, 40));
}
