//! Back-off, deadlines, TTL, and the ways in which a Job that always restarts ends.

use std::time::Instant;

use serde_json::{Value, json};
use tests::fields::condition;
use tests::jobs::{ends, pods, until_running};
use tests::patience::seconds;
use tests::process::assert_has;
use tests::simulated::job;

use crate::rules::{SOON, assert_due, assert_elapsed, in_cluster};

fn terminated(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]["state"]["terminated"]
}

#[test]
fn a_failing_job_is_retried_with_back_off_and_then_fails() {
    in_cluster(|client| {
        client.create(&job("f", "run=1s,exit=1", json!({"backoffLimit": 2})));
        for (failures, delay) in [(1, 10), (2, 20)] {
            let pods = client.wait_for_pods("f", seconds(30), |pods| pods.len() > failures);
            assert_due(
                pods.iter().map(|pod| &terminated(pod)["finishedAt"]).max_by_key(|at| at.as_str()).unwrap(),
                delay,
            );
        }
        assert_eq!(ends(&client, "f", "Failed"), "Job has reached the specified backoff limit");
        let status = &client.get("job", "f")["status"];
        assert_eq!(condition(status, "Failed")["reason"], "BackoffLimitExceeded");
        assert_eq!(status["failed"], 3);
        assert!(pods(&client, "f").iter().map(|pod| terminated(pod)["exitCode"].as_i64()).eq([Some(1); 3]));
        assert_has(&client.raftsman(&["job", "watch", "f"]).fails(1), &["BackoffLimitExceeded"]);
    });
}

#[test]
fn a_job_fails_at_its_deadline_and_is_deleted_after_its_ttl() {
    in_cluster(|client| {
        let start = Instant::now();
        client.create(&job("failed", "run=1h", json!({"activeDeadlineSeconds": 7, "ttlSecondsAfterFinished": 4})));
        client.create(&job("complete", "", json!({"ttlSecondsAfterFinished": 14})));
        client.wait_for_job("failed", "FailureTarget", seconds(10));
        assert_elapsed(start, 7.0..7.25);
        for (name, result, ttl) in [("failed", "Failed", 4), ("complete", "Complete", 14)] {
            let status = &client.wait_for_job(name, result, SOON)["status"];
            client.wait_until_gone("job", name, seconds(15));
            assert_due(&condition(status, result)["lastTransitionTime"], ttl);
            client.wait_for_pods(name, seconds(1), <[_]>::is_empty);
        }
    });
}

#[test]
fn eight_pods_run_in_four_waves_of_two() {
    in_cluster(|client| {
        let start = Instant::now();
        client.create(&job("waves", "run=3s", json!({"completions": 8, "parallelism": 2})));
        let pods = client.wait_for_pods("waves", seconds(15), |pods| {
            let succeeded = pods.iter().filter(|pod| pod["status"]["phase"] == "Succeeded").count();
            assert!(pods.len() - succeeded <= 2, "{pods:?}");
            succeeded == 8
        });
        assert_elapsed(start, 12.0..13.0);
        assert_eq!(pods.len(), 8);
    });
}

#[test]
fn always_ends_by_its_back_off_limit_by_suspension_and_by_cancellation() {
    in_cluster(|client| {
        for (name, simulate) in [("failing", "exit=7"), ("suspend", "run=1h"), ("cancel", "run=1h")] {
            let mut job = job(name, simulate, json!({"backoffLimit": 1}));
            job["spec"]["template"]["spec"]["restartPolicy"] = json!("Always");
            client.create(&job);
        }
        let failed = client.wait_for_job("failing", "Failed", SOON);
        assert_eq!(condition(&failed["status"], "Failed")["reason"], "BackoffLimitExceeded");
        for verb in ["suspend", "cancel"] {
            until_running(&client, verb, 1);
            client.raftsman(&["job", verb, verb]).ok();
            client.wait_for_pods(verb, SOON, <[_]>::is_empty);
        }
        client.wait_for_job("suspend", "Suspended", SOON);
    });
}
