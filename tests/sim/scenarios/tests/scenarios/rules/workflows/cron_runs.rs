//! Runs of CronJobs: scheduled, manual and backfilled, with their outputs and their concurrency limit.

use client::api::meta::Object;
use proto::batch_v1::{CronJob, Job};
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::jobs::{ends, names, pods};
use tests::sim::scenario;

use super::stage::{Stage, job_spec, on_stage};
use crate::rules::SOON;

fn staged(name: &str, mut spec: Value, job: Value) -> Value {
    spec["jobTemplate"] = json!({"spec": job_spec(job)});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec})
}

#[track_caller]
fn wait_for_jobs(client: &Client, count: usize) {
    client.wait_for_all("jobs", "", SOON, |jobs| {
        if jobs.len() == count { Ok(()) } else { Err(format!("{} Jobs", jobs.len())) }
    });
}

fn backfill(client: &Client, name: &str, from: &str, to: &str, parallel: &str) -> Vec<String> {
    let created = client.raftsman(&["cron", "backfill", name, "--from", from, "--to", to, "--parallel", parallel]).ok();
    created.lines().map(|line| line.trim_start_matches("job.batch/").trim_end_matches(" created").to_owned()).collect()
}

#[test]
fn a_cancelled_manual_run_is_not_passed_over() {
    on_stage(|stage| {
        stage.cli.create(&staged("up", json!({"schedule": "@yearly"}), json!({})));
        stage.cli.raftsman(&["cron", "run", "up", "--name", "older"]).ok();
        stage.finish(&stage.pod("older", None), true, "stale");
        stage.cli.raftsman(&["cron", "run", "up", "--name", "newer"]).ok();
        stage.cli.raftsman(&["job", "cancel", "newer"]).ok();
        stage.create_job("down", json!({"dependsOn": [{"cronJob": "up"}]}));
        assert!(ends(&stage.cli, "down", "Failed").starts_with("The Job newer "));
    });
}

#[test]
fn a_backfilled_chain_gets_each_days_output_and_time() {
    on_stage(|stage| {
        stage.cli.create(&staged("gather", json!({"schedule": "0 2 * * *", "suspend": true}), json!({})));
        let days = backfill(&stage.cli, "gather", "2025-03-01", "2025-03-26", "25");
        for (day, name) in days.iter().enumerate() {
            stage.finish(&stage.pod(name, None), true, &format!("day {}", day + 1));
        }
        wait_for_jobs(&stage.cli, 3);
        let on = json!({"dependsOn": [{"cronJob": "gather"}]});
        stage.cli.create(&staged("store", json!({"schedule": "0 3 * * *", "suspend": true}), on));
        for (day, name) in (1..).zip(backfill(&stage.cli, "store", "2025-03-01", "2025-03-26", "25")) {
            let pod = stage.pod(&name, None);
            assert_eq!(pod.annotation("output.raftsman.io/gather"), Some(&*format!("day {day}")));
            let time = pod.annotation("batch.kubernetes.io/cronjob-scheduled-timestamp");
            assert_eq!(time, Some(&*format!("2025-03-{day:02}T03:00:00Z")));
        }
    });
}

#[test]
fn each_failed_day_of_a_backfill_can_be_retried_and_a_changed_template_is_named() {
    on_stage(|stage| {
        stage.cli.create(&staged(
            "daily",
            json!({"schedule": "0 2 * * *", "suspend": true}),
            json!({"backoffLimit": 0}),
        ));
        let days = backfill(&stage.cli, "daily", "2025-03-01", "2025-03-05", "1");
        days.iter().for_each(|day| stage.finish(&stage.pod(day, None), false, ""));
        ends(&stage.cli, &days[3], "Failed");
        let retried = stage.cli.raftsman(&["job", "retry", &days[0]]);
        assert_eq!((&*retried.stdout, &*retried.stderr), (&*format!("job.batch/{}-r1 created\n", days[0]), ""));
        let template = json!({"spec": {"containers": [{"name": "main", "image": "mended"}]}});
        stage.cli.patch("cronjob", "daily", &json!({"spec": {"jobTemplate": {"spec": {"template": template}}}}));
        let warning = stage.cli.raftsman(&["job", "retry", &days[1]]).stderr;
        assert!(warning.contains("has changed") && warning.contains("-n default --latest`"), "{warning}");
    });
}

#[test]
fn manual_backfilled_and_scheduled_runs_take_turns_under_forbid() {
    on_stage(|stage| {
        let cli = &stage.cli;
        cli.create(&staged(
            "solo",
            json!({"schedule": "@every 1s", "concurrencyPolicy": "Forbid", "suspend": true}),
            json!({}),
        ));
        cli.raftsman(&["cron", "run", "solo", "--name", "first"]).ok();
        stage.pod("first", None);
        let waits = cli.raftsman(&["cron", "run", "solo", "--name", "second"]).stderr;
        assert!(waits.contains("The Job is queued"), "{waits}");
        let past = backfill(cli, "solo", "2025-03-04T10:00:00Z", "2025-03-04T10:00:00Z", "1").remove(0);
        cli.raftsman(&["cron", "resume", "solo"]).ok();
        cli.wait_for("cronjob", "solo", SOON, |solo| solo["status"]["counts"]["skipped"].as_i64() > Some(2));
        assert!(
            cli.raftsman(&["job", "list", "second", "-o", "wide"])
                .ok()
                .contains("waits for a free slot of the CronJob solo")
        );
        let mut left = vec!["first".to_owned(), "second".to_owned(), past, "scheduled".to_owned()];
        while !left.is_empty() {
            let pods =
                stage.until(|| Some(stage.pending()).filter(|pods| !pods.is_empty()).ok_or(format!("{left:?} wait")));
            assert_eq!(pods.len(), 1, "one at a time");
            let job = &pods[0].controller().unwrap().name;
            let name = if left.contains(job) { job } else { "scheduled" };
            left.retain(|left| left != name);
            stage.finish(&pods[0], true, "");
        }
        assert!(!json!(cli.list("events", "")).to_string().contains("UnexpectedJob"));
    });
}

#[test]
fn deleting_a_cron_job_does_not_start_its_waiting_runs() {
    on_stage(|stage| {
        stage.cli.create(&staged("daily", json!({"schedule": "@daily", "suspend": true}), json!({})));
        let days = backfill(&stage.cli, "daily", "2025-03-01", "2025-03-10", "1");
        stage.pod(&days[0], None);
        let hold = json!({"metadata": {"finalizers": ["example.com/audit"]}});
        stage.cli.patch("job", &days[9], &hold);
        stage.cli.delete("cronjob", "daily");
        wait_for_jobs(&stage.cli, 1);
        assert_eq!(stage.list::<Job>().remove(0).status.unwrap().start_time, None);
    });
}

#[test]
fn replace_stops_a_run_that_a_finalizer_holds() {
    on_stage(|stage| {
        let tick = staged("tick", json!({"schedule": "@every 3s", "concurrencyPolicy": "Replace"}), json!({}));
        stage.cli.create(&tick);
        let hold = json!({"metadata": {"finalizers": ["example.com/audit"]}});
        let active = || stage.cli.get("cronjob", "tick")["status"]["active"][0]["name"].as_str().map(str::to_owned);
        stage.cli.wait_for("cronjob", "tick", SOON, |tick| tick["status"]["active"][0].is_object());
        // Paused, so that the finalizer does not race with a replacement that is already decided.
        stage.cli.raftsman(&["cron", "pause", "tick"]).ok();
        let held = active().unwrap();
        stage.pod(&held, None);
        stage.cli.patch("job", &held, &hold);
        stage.cli.raftsman(&["cron", "resume", "tick"]).ok();
        stage.until_no_pod(&held);
        assert!(names(&stage.cli, "jobs").contains(&held));
    });
}

#[test]
fn every_scheduled_time_is_started_or_missed() {
    on_stage(|stage| {
        let spec =
            json!({"schedule": "* * * * *", "catchUp": "All", "catchUpLimit": 3, "stopAfter": "2025-03-04T00:00:00Z"});
        stage.cli.create(&staged("tick", spec, json!({})));
        // The last minute but one.
        stage.create_job("tick-29017439", json!({}));
        stage.cli.patch("cronjob", "tick/status", &json!({"status": {"lastScheduleTime": "2025-03-01T00:00:00Z"}}));
        let counts = || stage.list::<CronJob>().remove(0).status.and_then(|status| status.counts).unwrap_or_default();
        stage.cli.wait_for("cronjob", "tick", SOON, |tick| tick["status"]["counts"]["started"] == 2);
        assert_eq!(counts().missed, 3 * 1_440 - 2);
        stage.cli.wait_for_events(
            "type=Warning",
            SOON,
            "tick-29017439 already exists and is not owned by this CronJob",
        );

        stage.cli.patch("cronjob", "tick", &json!({"spec": {"suspend": true, "stopAfter": "2025-03-04T00:10:00Z"}}));
        stage.cli.patch("cronjob", "tick", &json!({"spec": {"schedule": "@daily"}}));
        assert_eq!(counts().missed, 3 * 1_440 - 2 + 10, "an edit gives up what the old schedule had not started");
    });
}

/// Lets each Job of a chain succeed, and checks that it has one Pod and that the later Jobs have none yet.
fn finish_in_order(stage: &Stage, chain: &[String]) {
    for (step, job) in chain.iter().enumerate() {
        let pod = stage.pod(job, None);
        assert_eq!(chain[step..].iter().flat_map(|job| pods(&stage.cli, job)).count(), 1, "{job}");
        stage.finish(&pod, true, "");
    }
}

/// Seven nights are backfilled at once. The third fails, and the control plane is killed while the later ones run.
#[test]
fn every_run_belongs_to_its_own_night() {
    scenario(|| {
        let mut cluster = Cluster::start(&["--runtime", "simulated"]);
        let stage = Stage::new(cluster.client());
        let steps = [(1, "extract", None), (2, "transform", Some("extract")), (3, "load", Some("transform"))];
        let runs = steps.map(|(hour, name, after)| {
            let job = json!({"backoffLimit": 0, "dependsOn": after.map(|name| [json!({"cronJob": name})])});
            stage.cli.create(&staged(name, json!({"schedule": format!("0 {hour} * * *"), "suspend": true}), job));
            backfill(&stage.cli, name, "2026-03-02", "2026-03-09", "7")
        });
        let chain = |night: usize| runs.each_ref().map(|runs| runs[night - 1].clone());
        [2, 1].into_iter().for_each(|night| finish_in_order(&stage, &chain(night)));
        let third = chain(3);
        stage.finish(&stage.pod(&third[0], None), false, "");
        ends(&stage.cli, &third[2], "Failed");

        drop(stage);
        cluster.kill_and_restart(&["--runtime", "simulated"]);
        let stage = Stage::new(cluster.client());
        [4, 6, 7, 5].into_iter().for_each(|night| finish_in_order(&stage, &chain(night)));
        let created = stage.cli.raftsman(&["job", "retry", &third[0]]).ok();
        let retries = third.map(|job| format!("{job}-r1"));
        assert_eq!(created, retries.each_ref().map(|job| format!("job.batch/{job} created\n")).concat());
        finish_in_order(&stage, &retries);
        std::thread::sleep(SOON);
        assert_eq!(stage.pending(), [], "no run is repeated");
        ends(&stage.cli, &retries[2], "Complete");
    });
}
