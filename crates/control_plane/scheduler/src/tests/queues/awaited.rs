//! A reservation lets pass what the work in its way may wait for, but not more of that work itself.

use api::proto::core_v1::Pod;
use serde_json::json;

use super::cases::lab;
use super::lab::{Draft, FOREVER, GPU, Lab, job, object};

const HOURS_4: i64 = 4 * 3600;
const DRIVER: &str = "system:serviceaccount:ns:driver";
/// The cohort and quota with which a Job of a whole node reserves both quota and nodes, only nodes, and only quota.
const QUEUES: [(&str, i64); 3] = [("lab", 8), ("lab", 99), ("", 8)];

pub(super) fn unqueued(namespace: &str, name: &str, gpus: i64, creator: &str) -> Pod {
    object(&json!({"metadata": {"namespace": namespace, "name": name, "uid": name}, "status": {"createdBy": creator},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [{"resources": {"requests": {GPU: gpus.to_string()}}}]}}))
}

fn one_node((cohort, quota): (&str, i64)) -> Lab {
    let mut lab = lab(1, &[]);
    lab.queue("q", quota, json!({"spec": {"cohortName": cohort}}));
    lab
}

fn limited(seconds: i64, account: &str, creator: &str) -> Draft {
    let job = job("q", 1, seconds).pod(json!({"serviceAccountName": account}));
    job.with(json!({"spec": {"activeDeadlineSeconds": seconds}, "status": {"createdBy": creator}}))
}

/// `whole` has reserved what a driver uses for this long.
fn behind_driver(queue: (&str, i64), seconds: i64) -> Lab {
    let mut lab = one_node(queue);
    lab.run("driver", limited(seconds, "driver", "ann"));
    lab.run("whole", job("q", 8, 10));
    lab.advance(130);
    lab
}

#[test]
fn only_the_jobs_that_a_driver_in_the_way_creates_pass_at_once() {
    for queue in QUEUES {
        let mut lab = behind_driver(queue, HOURS_4);
        (0..10).for_each(|it| {
            lab.submit(&format!("other{it}"), limited(HOURS_4 + 9 + it, "", "system:serviceaccount:ns:ci"))
        });
        lab.run("limited", limited(HOURS_4, "", DRIVER));
        assert_eq!((lab.running("limited"), lab.running("other0")), (1, 0), "{queue:?}");
        lab.run("unlimited", job("q", 1, 9).with(json!({"status": {"createdBy": DRIVER}})));
        assert_eq!(lab.running("unlimited"), 1, "{queue:?}");
    }
}

#[test]
fn its_pods_pass_too_and_others_are_told_who_holds_the_node() {
    let mut lab = behind_driver(("lab", 99), HOURS_4);
    lab.create(unqueued("ns", "neighbor", 7, "ann"), FOREVER);
    lab.create(unqueued("far", "foreign", 7, "bob"), FOREVER);
    lab.advance(2);
    let until = api::time::rfc3339(api::time::later(crate::testing::now(), HOURS_4));
    for (name, holder) in
        [("neighbor", "the queued workload whole"), ("foreign", "a queued workload of another namespace")]
    {
        let expected = format!("Node n0 is reserved for {holder}, which is expected to start by {until}.");
        assert!(lab.message(name).ends_with(&expected), "{}", lab.message(name));
    }
    for mut executor in ["first", "second"].map(|name| unqueued("ns", name, 7, DRIVER)) {
        executor.spec.as_mut().unwrap().active_deadline_seconds = Some(HOURS_4);
        lab.create(executor, 5);
    }
    lab.advance(6);
    assert_eq!(["first", "second", "neighbor"].map(|name| lab.has_started(name)), [true, true, false]);
}

#[test]
fn drivers_that_create_drivers_do_not_starve_the_reserver() {
    for queue in QUEUES {
        let mut lab = behind_driver(queue, 300);
        for round in 0..12 {
            lab.submit(&format!("a{round}"), limited(200, "other", DRIVER));
            lab.submit(&format!("b{round}"), limited(200, "driver", "system:serviceaccount:ns:other"));
            lab.advance(100);
        }
        assert!(lab.started_at("whole").is_some(), "{queue:?}");
    }
}

#[test]
fn an_array_in_the_way_gets_nothing_back_however_far_apart_its_tasks_end() {
    for queue in QUEUES {
        let mut lab = one_node(queue);
        lab.run("first", job("q", 4, 600).with(json!({"spec": {"activeDeadlineSeconds": HOURS_4}})));
        lab.run("sweep", job("q", 4, HOURS_4).pods(9, 2).pod(json!({"activeDeadlineSeconds": HOURS_4})));
        lab.run("whole", job("q", 8, 10).with(json!({"status": {"queue": {"priority": 1}}})));
        lab.advance(HOURS_4);
        assert_eq!(&*lab.started[2].0, "whole", "{queue:?}");
    }
}

/// Each Job is admitted as another ends, and so never during a yield, which would grow the timeout.
#[test]
fn a_workflow_engine_that_shares_the_default_account_does_not_starve_the_reserver() {
    for queue in QUEUES {
        let mut lab = one_node(queue);
        for round in 0..12 {
            lab.run(&format!("task{round}"), limited(600, "", "system:serviceaccount:ns:default"));
            lab.run(&format!("bystander{round}"), limited(598, "", "ann"));
            if round == 1 {
                lab.submit("whole", job("q", 8, 10));
            }
            lab.advance(299);
        }
        assert!(lab.started_at("whole").is_some(), "{queue:?}");
    }
}

#[test]
fn a_driver_that_a_yield_lets_in_gets_its_executors() {
    for queue in QUEUES {
        let mut lab = behind_driver(queue, 900);
        lab.run("late", limited(1000, "late", "ann"));
        lab.advance(200);
        lab.run("executor", job("q", 1, 9).with(json!({"status": {"createdBy": "system:serviceaccount:ns:late"}})));
        assert_eq!((lab.running("late"), lab.running("executor")), (1, 1), "{queue:?}");
    }
}

#[test]
fn the_tasks_of_an_array_are_drivers_too() {
    for queue in QUEUES {
        let mut lab = one_node(queue);
        let pod = json!({"activeDeadlineSeconds": HOURS_4, "serviceAccountName": "driver"});
        lab.run("drivers", job("q", 1, HOURS_4).pods(9, 2).pod(pod));
        lab.run("whole", job("q", 8, 10));
        lab.advance(130);
        lab.run("executor", job("q", 1, 9).with(json!({"status": {"createdBy": DRIVER}})));
        assert_eq!(lab.running("executor"), 1, "{queue:?}");
    }
}
