//! A queue's limits on starting, running and stopping, and reservations that rely on limits.

use std::thread::sleep;
use std::time::Instant;

use serde_json::json;
use tests::fields::{condition, name};
use tests::jobs::{names, wait_complete};
use tests::patience::seconds;
use tests::process::assert_has;
use tests::queue_fixture::job;
use tests::queues::wait_held;

use super::{on_nodes, on_server, owner_and_guest, set_policy};
use crate::rules::{SOON, assert_elapsed, delete_with, post};

#[test]
fn a_pod_that_does_not_start_returns_its_quota() {
    on_nodes(1, |lab| {
        lab.queue("create q --jobs 1");
        set_policy(lab, "q", "requeue-after", "5s");
        let begun = Instant::now();
        lab.submit(job("early", "q", 1).pod(json!({"schedulerName": "absent"})));
        lab.submit(job("next", "q", 1).simulate("run=1s"));
        lab.wait(5, |running| running == ["next"]);
        assert_elapsed(begun, 4.0..7.0);
        wait_held(lab, "early", "PodsReadyTimeout");
        let pod = &lab.wait_for_pods("early", seconds(12), |pods| !pods.is_empty())[0];
        assert_elapsed(begun, 14.0..17.0);
        let target = json!({"name": names(lab, "nodes")[0]});
        post(lab, name(pod), "binding", &json!({"metadata": {"name": name(pod)}, "target": target}));
        sleep(seconds(7));
        lab.runs(&["early"]);
        let status = &lab.get("job", "early")["status"];
        assert!(status["failed"].is_null() && status["queue"]["evictions"] == 1, "{status}");
    });
}

#[test]
fn a_gang_with_an_unstarted_pod_on_a_lost_node_returns_its_other_quota() {
    on_server(|members, lab| {
        let mut agents = ["n1", "n2"].map(|node| members.simulated_agent(node));
        lab.queue("create q --cpu 128");
        set_policy(lab, "q", "requeue-after", "5s");
        agents[1].kill();
        lab.submit(job("gang", "q", 64).indexed(2, 2).spec(json!({"scheduling": {"schedulingPolicy": {"gang": {}}}})));
        lab.submit(job("next", "q", 64));
        lab.wait(30, |running| running == ["next"]);
        assert_eq!(lab.get("job", "gang")["status"]["queue"]["admission"]["count"], 1);
    });
}

#[test]
fn a_planned_cordon_warns_of_a_pod_that_outlasts_it() {
    on_nodes(1, |lab| {
        lab.start(job("late", "", 1));
        lab.raftsman(&["node", "cordon", &lab.node_of("late"), "--at", "2s"]).ok();
        sleep(seconds(4));
        assert!(lab.list("events", "").iter().any(|event| event["reason"] == "CordonedWithPods"));
    });
}

#[test]
fn an_orphaned_pod_keeps_the_time_limit_of_its_job() {
    on_nodes(1, |lab| {
        lab.queue("create q --cpu 1 --max-run-time 6s");
        lab.start(job("orphan", "q", 1));
        lab.start(job("unqueued", "", 1).spec(json!({"activeDeadlineSeconds": 3})));
        lab.submit(job("next", "q", 1));
        ["orphan", "unqueued"].into_iter().for_each(|name| delete_with(lab, "job", name, "Orphan"));
        sleep(seconds(3));
        lab.runs(&["orphan", "unqueued"]);
        lab.wait(6, |running| running == ["next", "unqueued"]);
    });
}

#[test]
fn a_queue_has_a_default_and_a_maximum_run_time() {
    on_nodes(1, |lab| {
        lab.queue("create q --cpu 64");
        set_policy(lab, "q", "default-run-time", "4s");
        set_policy(lab, "q", "max-run-time", "10s");
        let limited = |name, seconds: u32| job(name, "q", 1).spec(json!({"activeDeadlineSeconds": seconds}));
        assert_has(&lab.try_create(&limited("long", 11).0).unwrap_err().to_string(), &["activeDeadlineSeconds", "10"]);
        let begun = Instant::now();
        lab.start(job("default", "q", 1));
        lab.start(job("long-tasks", "q", 1).indexed(6, 1));
        lab.start(job("short-tasks", "q", 1).indexed(6, 1).simulate("run=2s"));
        lab.start(limited("own", 7));
        // Admitted Jobs keep the limits that they got.
        lab.patch("clusterqueue", "q", &json!({"metadata": {"annotations": {"raftsman.io/default-run-time": null}}}));
        sleep(seconds(1));
        lab.start(job("capped", "q", 1));
        for (name, end, reason) in [
            ("default", 4.0, "DeadlineExceeded"),
            ("long-tasks", 4.0, "BackoffLimitExceeded"),
            ("own", 7.0, "DeadlineExceeded"),
            ("capped", 11.0, "DeadlineExceeded"),
        ] {
            let job = lab.wait_for_job(name, "Failed", 2 * SOON);
            assert_eq!(condition(&job["status"], "Failed")["reason"], reason, "{job}");
            assert_elapsed(begun, end - 1.0..end + 1.5);
        }
        wait_complete(lab, "short-tasks");
    });
}

#[test]
fn a_queue_caps_the_grace_period_of_its_victims() {
    on_nodes(1, |lab| {
        owner_and_guest(lab, 2, 1);
        set_policy(lab, "guest", "max-grace-period", "3s");
        lab.start(job("array", "guest", 1).indexed(9, 2).stops_after(86_400));
        sleep(seconds(1));
        lab.start(job("single", "guest", 1).stops_after(86_400));
        for name in ["first", "second"] {
            let begun = Instant::now();
            lab.start(job(name, "owner", 1));
            assert_elapsed(begun, 2.0..4.5);
        }
        assert_eq!(lab.victims(), ["array", "single"]);
    });
}

#[test]
fn a_reservation_with_a_known_start_does_not_yield_to_a_long_job() {
    on_nodes(1, |lab| {
        lab.queue("create q --cpu 64");
        let limited = |name, cpus, seconds: u32| job(name, "q", cpus).spec(json!({"activeDeadlineSeconds": seconds}));
        // `big` reserves after a minute, and its timeout passes a minute after `long` has arrived.
        lab.start(limited("first", 32, 135));
        lab.submit(limited("big", 64, 600));
        sleep(seconds(62));
        lab.submit(limited("long", 32, 86_400));
        lab.start(limited("backfill", 32, 10).simulate("run=1s"));
        lab.wait(73, |running| running == ["big"]);
    });
}
