//! Reservations and nominations, in simulated time. Each node has four CPUs.

use api::placement::{NEVER_FITS, RESERVED_FOR_OTHERS};
use api::proto::core_v1::{ContainerPort, Node, Pod, PodGang};
use chrono::TimeDelta;

use crate::Settings;
use crate::reservations::RESERVATIONS_MAX;
use crate::testing::{ROOMY, node, now, on, pod};
use crate::tests::queues::lab::{FOREVER, Lab};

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
fn reserved(count: usize, blocker: impl Fn(&str) -> Pod, big: Pod) -> Lab {
    let mut lab = Lab::with_nodes(Settings::default(), &nodes(count));
    (1..=count).map(|index| format!("n{index}")).for_each(|name| lab.create(on(&name, blocker(&name)), FOREVER));
    lab.create(big, 10);
    lab.tick(60);
    assert_eq!(lab.nominated("big"), "");
    lab.tick(1);
    assert_eq!(lab.nominated("big"), "n1");
    lab
}

/// Keeps Pods of one CPU waiting, which run for `seconds` and end one by one. Returns when `big` has started.
fn under_a_stream(lab: &mut Lab, seconds: i64, until: i64) -> Option<i64> {
    let mut count = 0;
    while lab.now < until && !lab.has_started("big") {
        while lab.world.pending.len() < 12 {
            count += 1;
            lab.create(cpus(&format!("small{count}"), 1), if count < 8 { seconds * count / 8 } else { seconds });
        }
        lab.tick(1);
    }
    lab.starts.get("big").map(|(at, _)| *at)
}

fn starved(settings: Settings) -> Lab {
    let mut lab = Lab::with_nodes(settings, &nodes(1));
    lab.create(on("n1", cpus("first", 1)), 13);
    lab.create(cpus("big", 4), 10);
    lab
}

#[test]
fn a_whole_node_pod_starts_under_a_stream_of_small_ones_only_with_reservations() {
    assert!(under_a_stream(&mut starved(Settings::default()), 16, 600).is_some_and(|at| (60..=76).contains(&at)));
    assert_eq!(under_a_stream(&mut starved(Settings { reserve_after: None, ..Settings::default() }), 16, 600), None);
}

#[test]
fn a_large_pod_starts_behind_pods_that_outlast_the_timeout() {
    let mut lab = starved(Settings::default());
    assert!(under_a_stream(&mut lab, 1_800, 4 * 1_800).is_some());
    assert!(lab.yields > 0);
}

#[test]
fn a_reservation_yields_to_the_executors_of_a_driver_and_stays_away() {
    let mut lab = reserved(1, |name| cpus(name, 1), cpus("big", 4));
    lab.create(cpus("big2", 4), 10);
    (0..30).for_each(|index| lab.create(cpus(&format!("executor{index}"), 1), 20));
    lab.tick(55);
    assert!(!lab.has_started("executor0") && lab.message("executor0").contains(RESERVED_FOR_OTHERS));
    lab.tick(10 + 200);
    assert!(lab.has_started("executor29"), "the node is not reserved again, by either Pod");
    assert_eq!((lab.yields, lab.nominated("big")), (1, ""));
    lab.store.remove("n1");
    lab.tick(30);
    assert!(lab.has_started("big") && lab.has_started("big2"));
}

#[test]
fn a_reservation_behind_pods_that_never_end_moves_to_a_node_that_drains() {
    let mut lab = Lab::with_nodes(Settings::default(), &nodes(2));
    lab.create(on("n1", cpus("service", 4)), FOREVER);
    lab.create(on("n2", cpus("first", 1)), 13);
    lab.create(cpus("big", 4), 10);
    assert!(under_a_stream(&mut lab, 16, 200).is_some());
}

#[test]
fn later_pods_backfill_only_if_they_end_before_the_expected_start() {
    let mut lab = reserved(1, |name| limited(cpus(name, 1), 100), cpus("big", 4));
    let start = api::time::rfc3339(now() + TimeDelta::seconds(100));
    let expected =
        format!("0/1 nodes are available: 1 Insufficient cpu. Reserved node n1; expected to start by {start}.");
    assert_eq!(lab.message("big"), expected);
    let mut of_job = cpus("of-job", 1);
    of_job.spec.as_mut().unwrap().job_deadline = Some(api::time::to_time(now() + TimeDelta::seconds(90)));
    for pod in [cpus("endless", 1), limited(cpus("long", 1), 50), limited(cpus("short", 1), 30), of_job] {
        lab.create(pod, 20);
    }
    lab.tick(1);
    assert_eq!(["endless", "long", "short", "of-job"].map(|name| lab.has_started(name)), [false, false, true, true]);
    assert_eq!(lab.message("long"), format!("0/1 nodes are available: 1 {RESERVED_FOR_OTHERS}."));
}

#[test]
fn the_node_with_the_earliest_known_start_is_reserved() {
    let mut lab = Lab::with_nodes(Settings::default(), &nodes(3));
    lab.create(on("n1", cpus("endless", 1)), FOREVER);
    lab.create(on("n2", limited(cpus("late", 2), 900)), 900);
    lab.create(on("n3", limited(cpus("soon", 3), 300)), 300);
    lab.create(cpus("big", 4), 10);
    lab.tick(200);
    assert_eq!(lab.nominated("big"), "n3");
}

#[test]
fn an_overdue_pod_gives_no_expected_start() {
    let mut lab = reserved(1, |name| limited(cpus(name, 1), 70), cpus("big", 4));
    lab.tick(90);
    assert!(lab.message("big").ends_with("expected to start when running Pods end."), "{}", lab.message("big"));
}

#[test]
fn later_pods_get_what_the_reservation_leaves_over() {
    let mut lab = reserved(1, |name| cpus(name, 2), cpus("big", 3));
    for pod in [cpus("leftover", 1), cpus("too-much", 1), pod("memory-only", &[("memory", "1Gi")])] {
        lab.create(pod, FOREVER);
    }
    lab.tick(1);
    assert_eq!(["leftover", "too-much", "memory-only"].map(|name| lab.has_started(name)), [true, false, true]);
    lab.store.remove("n1");
    lab.tick(1);
    assert!(lab.has_started("big"));
}

#[test]
fn a_higher_priority_is_not_blocked() {
    let mut lab = reserved(1, |name| cpus(name, 1), cpus("big", 4));
    let mut urgent = cpus("urgent", 1);
    urgent.spec.as_mut().unwrap().priority = Some(1);
    lab.create(urgent, 10);
    lab.tick(1);
    assert!(lab.has_started("urgent"));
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
    let mut lab = reserved(2, |name| cpus(name, 2), big);
    let mut noisy = cpus("noisy", 0);
    noisy.metadata.as_mut().unwrap().labels.insert("app".into(), "noisy".into());
    for pod in [listening("port1", 0), listening("port2", 0), noisy] {
        lab.create(pod, FOREVER);
    }
    lab.tick(1);
    assert_eq!(lab.starts["port1"].1, "n2");
    assert!(!lab.has_started("port2") && !lab.has_started("noisy"));
    lab.tick(65);
    assert!(lab.yields > 0, "Pods that it keeps out in these ways also make it yield");
}

#[test]
fn a_lost_node_loses_its_reservation() {
    for is_deleted in [false, true] {
        let mut lab = reserved(2, |name| cpus(name, 1), cpus("big", 4));
        let mut cordoned = nodes(1).remove(0);
        cordoned.spec.as_mut().unwrap().unschedulable = true;
        if is_deleted {
            lab.world.cluster.node_gone("n1")
        } else {
            lab.world.cluster.node_changed(&cordoned)
        }
        lab.tick(1);
        assert_eq!(lab.nominated("big"), "n2");
    }
}

#[test]
fn a_leader_change_restarts_neither_the_wait_nor_the_reservation() {
    let mut lab = Lab::with_nodes(Settings::default(), &nodes(1));
    lab.create(on("n1", cpus("blocker", 1)), 90);
    lab.create(cpus("z-big", 4), 10);
    lab.tick(50);
    lab.change_leader();
    lab.tick(11);
    assert_eq!(lab.nominated("z-big"), "n1");
    lab.create(cpus("a-small", 1), 100);
    lab.change_leader();
    lab.tick(45);
    assert_eq!((lab.starts["z-big"].0, lab.starts["a-small"].0), (90, 100));
}

#[test]
fn pods_that_never_fit_say_so_and_hide_nobody() {
    let mut lab = Lab::with_nodes(Settings::default(), &nodes(1));
    lab.create(on("n1", cpus("blocker", 1)), FOREVER);
    (0..100).for_each(|index| lab.create(cpus(&format!("huge{index}"), 5 + index), 10));
    lab.create(cpus("big", 4), 10);
    lab.tick(70);
    assert_eq!(lab.message("huge0"), format!("0/1 nodes are available: 1 Insufficient cpu. {NEVER_FITS}"));
    assert_eq!((lab.nominated("huge0"), lab.nominated("big")), ("", "n1"));
}

#[test]
fn only_the_first_few_reserve() {
    let mut lab = reserved(6, |name| cpus(name, 1), cpus("big", 4));
    (1..6).for_each(|index| lab.create(limited(cpus(&format!("big{index}"), 4), 10), 10));
    lab.tick(62);
    let reserved = (1..6).map(|index| !lab.nominated(&format!("big{index}")).is_empty());
    assert!(reserved.eq((1..6).map(|index| index < RESERVATIONS_MAX)));
}

#[test]
fn a_gang_reserves_nodes_for_all_its_pods() {
    let mut lab = Lab::with_nodes(Settings::default(), &nodes(2));
    lab.create(on("n1", cpus("first", 1)), 13);
    for name in ["big", "big1", "big2", "big3"] {
        let mut member = cpus(name, 2);
        member.spec.as_mut().unwrap().gang = Some(PodGang { name: "g".into(), min_count: 4, ..Default::default() });
        lab.create(member, 10);
    }
    assert!(under_a_stream(&mut lab, 16, 200).is_some_and(|at| (60..=76).contains(&at)));
    assert_eq!(lab.starts["big"].0, lab.starts["big3"].0);
}

#[test]
fn a_nominated_pod_holds_its_room_while_victims_terminate() {
    let mut lab = Lab::with_nodes(Settings::default(), &nodes(1));
    let mut victim = on("n1", cpus("victim", 1));
    victim.metadata.as_mut().unwrap().deletion_timestamp = Some(api::time::to_time(now() + TimeDelta::seconds(30)));
    let mut nominated = cpus("nominated", 4);
    nominated.status.get_or_insert_default().nominated_node_name = "n1".into();
    let mut raw_priority = cpus("raw", 1);
    raw_priority.spec.as_mut().unwrap().priority = Some(100);
    [(victim, 30), (nominated, 10), (raw_priority, 10)].into_iter().for_each(|(pod, seconds)| lab.create(pod, seconds));
    lab.change_leader();
    lab.tick(45);
    assert_eq!((lab.starts["nominated"].0, lab.starts["raw"].0), (30, 40));
}
