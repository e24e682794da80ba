//! Planned cordons. An unqueued Pod has a grace period of 5 s, and a queued one of 30 s.

use api::cause::CauseType;
use api::proto::core_v1::Pod;
use serde_json::json;

use crate::Settings;
use crate::testing::{now, on};
use crate::tests::queues::lab::{Draft, FOREVER, Lab, gang, host, job, object, task};

/// Plans the cordon of the first node.
fn plan(lab: &mut Lab, at: i64) {
    lab.change_node(0, |node| assert!(api::maintenance::cordon(node, None, Some(api::time::later(now(), at)))));
}

fn closing_at(at: i64, nodes: &[&str]) -> Lab {
    let mut lab = Lab::of(nodes.iter().map(|name| host(name, 4)).collect());
    plan(&mut lab, at);
    lab
}

fn limited(mut pod: Pod, seconds: i64) -> Pod {
    pod.spec.as_mut().unwrap().active_deadline_seconds = Some(seconds);
    pod
}

fn with_grace(mut pod: Pod, seconds: i64) -> Pod {
    pod.spec.as_mut().unwrap().termination_grace_period_seconds = Some(seconds);
    pod
}

fn queued(queue: &str, seconds: i64) -> Draft {
    job(queue, 8, seconds).with(json!({"spec": {"activeDeadlineSeconds": seconds}}))
}

#[test]
fn a_pod_starts_only_if_its_time_limit_and_grace_period_end_in_time() {
    let mut lab = closing_at(100, &["a1"]);
    let mut tolerant = task("tolerant", 0, 0);
    tolerant.spec.as_mut().unwrap().tolerations = vec![object(&json!({"operator": "Exists"}))];
    let pod = |name, seconds| limited(task(name, 1, 0), seconds);
    lab.create_all([
        task("endless", 1, 0),
        pod("long", 96),
        with_grace(pod("slow", 95), 6),
        pod("short", 95),
        tolerant,
    ]);
    lab.tick(3);
    assert_eq!(Vec::from_iter(lab.starts.keys()), ["short", "tolerant"]);
    assert!(lab.message("long").ends_with("may not end before a planned cordon."), "{}", lab.message("long"));
    lab.change_node(0, |node| assert!(api::drain::set_cordoned(node, false)));
    lab.tick(1);
    assert_eq!(lab.starts.len(), 5);
}

#[test]
fn a_pod_does_not_avoid_the_only_node_that_stays_open() {
    let (mut lab, mut pod) = (closing_at(100, &["a1", "a2"]), task("retry", 1, 0));
    pod.spec.as_mut().unwrap().avoided_nodes = Some(object(&json!({"broken": ["a2"]})));
    lab.create_all([pod]);
    lab.tick(1);
    assert_eq!(lab.nodes_of("retry"), ["a2"]);
}

#[test]
fn a_gang_preempts_only_if_it_ends_in_time_after_its_slowest_victim() {
    for (seconds, expected) in [(75, 2), (76, 0)] {
        let mut lab = closing_at(100, &["a1", "a2"]);
        lab.create_all([on("a1", task("quick", 4, 0)), on("a2", with_grace(task("slow", 4, 1), 20))]);
        lab.create_all(gang("g", 2, 4, 9).into_iter().map(|pod| limited(pod, seconds)));
        lab.tick(25);
        assert_eq!((lab.store.victims().len(), lab.nodes_of("g").len()), (expected, expected), "{seconds}");
    }
}

#[test]
fn a_reservation_avoids_and_leaves_a_node_that_would_be_free_too_late() {
    let mut lab = closing_at(305, &["a1", "a2"]);
    lab.create_all([on("a1", limited(task("soon", 1, 0), 200)), on("a2", limited(task("late", 1, 0), 900))]);
    lab.create_all([limited(task("big", 4, 0), 100)]);
    lab.tick(62);
    assert_eq!(lab.nominated("big"), "a1");
    plan(&mut lab, 304);
    lab.tick(2);
    assert_eq!(lab.nominated("big"), "a2");
}

#[test]
fn a_queued_job_that_would_outlast_the_cordon_takes_no_quota_and_says_why() {
    let mut lab = Lab::new(2, Settings::default());
    lab.queue("q", 16, json!({}));
    plan(&mut lab, 1000);
    lab.submit("long", queued("q", 971).gang(2));
    lab.run("short", queued("q", 900).gang(2));
    lab.run("endless", job("q", 1, FOREVER).on(0));
    lab.advance(950);
    assert_eq!(lab.started_at("short"), Some(0));
    for run in [&lab.jobs["long"], &lab.jobs["endless"]] {
        assert!(run.place().admission.is_none() && run.notice.as_ref().unwrap().why.has(CauseType::Cordoned));
    }
}

#[test]
fn a_queued_job_reclaims_only_if_it_ends_in_time_after_its_victim() {
    for (seconds, expected) in [(900, 1), (950, 0)] {
        let mut lab = Lab::new(1, Settings::default());
        lab.queue("owner", 8, json!({}));
        lab.queue("guest", 0, json!({}));
        lab.run("borrower", job("guest", 8, FOREVER));
        plan(&mut lab, 1000);
        lab.run("mine", queued("owner", seconds));
        lab.advance(100);
        assert_eq!((lab.victims().len() as i64, lab.running("mine")), (expected, expected), "{seconds}");
    }
}

#[test]
fn a_queued_job_that_has_waited_too_long_holds_back_nobody() {
    for quota in [8, 16] {
        let mut lab = Lab::new(1, Settings::default());
        lab.queue("q", quota, json!({}));
        plan(&mut lab, 1000);
        lab.run("first", job("q", 8, 500).with(json!({"spec": {"activeDeadlineSeconds": 500}})));
        lab.run("missed", queued("q", 600));
        lab.run("short", queued("q", 300));
        lab.advance(600);
        assert_eq!(["missed", "short"].map(|name| lab.started_at(name)), [None, Some(500)], "{quota}");
    }
}
