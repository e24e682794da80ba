//! Runs of CronJobs: scheduled, manual and backfilled, with their outputs and their concurrency limit.

use client::api::meta::Object;
use proto::batch_v1::{CronJob, Job};
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::seconds;

use super::stage::{Stage, job_spec};
use super::{cron_job, ends, names};

const YEARLY: &str = "0 2 1 1 *";

fn staged(name: &str, mut spec: Value, job: Value) -> Value {
    spec["jobTemplate"] = json!({"spec": job_spec(job)});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec})
}

#[track_caller]
fn wait_for_jobs(client: &Client, count: usize) {
    client.wait_for_all("jobs", "", seconds(60), |jobs| {
        if jobs.len() == count { Ok(()) } else { Err(format!("{} Jobs", jobs.len())) }
    });
}

fn backfill(client: &Client, name: &str, from: &str, to: &str, parallel: &str) -> Vec<String> {
    let created = client.raftsman(&["cron", "backfill", name, "--from", from, "--to", to, "--parallel", parallel]).ok();
    created.lines().map(|line| line.trim_start_matches("job.batch/").trim_end_matches(" created").to_owned()).collect()
}

#[test]
fn a_chain_run_by_hand_gets_the_output_of_a_deleted_run() {
    let client = Cluster::shared("by-hand");
    let spec = || json!({"schedule": YEARLY, "timeZone": "Asia/Tokyo"});
    client.create(&cron_job(
        "gather",
        spec(),
        "printf batch7 > /dev/termination-log",
        r#""ttlSecondsAfterFinished": 0"#,
    ));
    let script = "echo $OUTPUT_GATHER $CRONJOB_SCHEDULED_TIME";
    client.create(&cron_job("store", spec(), script, r#""dependsOn": [{"cronJob": "gather"}]"#));
    client.raftsman(&["cron", "run", "store", "--name", "early"]).ok();
    assert!(ends(&client, "early", "Failed").contains("raftsman cron backfill gather --from"));
    client.kubectl(&["create", "job", "one", "--from=cronjob/gather"]).ok();
    client.wait_until_gone("job", "one", seconds(90));
    assert_eq!(names(&client, "jobs"), ["early"]);
    client.raftsman(&["cron", "run", "store", "--name", "two"]).ok();
    ends(&client, "two", "Complete");
    let logs = client.kubectl(&["logs", "job/two"]).ok();
    assert!(logs.starts_with("batch7 20") && logs.ends_with("+09:00\n") && logs.len() == 33, "{logs}");
}

#[test]
fn a_cancelled_manual_run_is_not_passed_over() {
    let stage = Stage::new("cancelled-run");
    stage.cli.create(&staged("up", json!({"schedule": YEARLY}), json!({})));
    stage.cli.raftsman(&["cron", "run", "up", "--name", "older"]).ok();
    stage.finish(&stage.pod("older", None), true, "stale");
    stage.cli.raftsman(&["cron", "run", "up", "--name", "newer"]).ok();
    stage.cli.raftsman(&["job", "cancel", "newer"]).ok();
    stage.create_job("down", json!({"dependsOn": [{"cronJob": "up"}]}));
    assert!(ends(&stage.cli, "down", "Failed").starts_with("The Job newer "));
}

#[test]
fn a_backfilled_chain_gets_each_days_output_and_time() {
    let stage = Stage::new("backfill");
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
}

#[test]
fn each_failed_day_of_a_backfill_can_be_retried_and_a_changed_template_is_named() {
    let stage = Stage::new("failed-days");
    stage.cli.create(&staged("daily", json!({"schedule": "0 2 * * *", "suspend": true}), json!({"backoffLimit": 0})));
    let days = backfill(&stage.cli, "daily", "2025-03-01", "2025-03-05", "1");
    days.iter().for_each(|day| stage.finish(&stage.pod(day, None), false, ""));
    ends(&stage.cli, &days[3], "Failed");
    let retried = stage.cli.raftsman(&["job", "retry", &days[0]]);
    assert_eq!((&*retried.stdout, &*retried.stderr), (&*format!("job.batch/{}-r1 created\n", days[0]), ""));
    stage.cli.kubectl(&["set", "image", "cronjob/daily", "main=mended"]).ok();
    let warning = stage.cli.raftsman(&["job", "retry", &days[1]]).stderr;
    assert!(warning.contains("has changed") && warning.contains("--from 2025-03-02T02:00:00Z"), "{warning}");
}

#[test]
fn manual_backfilled_and_scheduled_runs_take_turns_under_forbid() {
    let stage = Stage::new("forbid");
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
    cli.wait_for("cronjob", "solo", seconds(60), |solo| solo["status"]["counts"]["skipped"].as_i64() > Some(2));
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
    assert!(!cli.kubectl(&["events"]).ok().contains("UnexpectedJob"));
    cli.delete("cronjob", "solo");
}

#[test]
fn deleting_a_cron_job_does_not_start_its_waiting_runs() {
    let stage = Stage::new("deleted");
    stage.cli.create(&staged("daily", json!({"schedule": "@daily", "suspend": true}), json!({})));
    let days = backfill(&stage.cli, "daily", "2025-03-01", "2025-03-10", "1");
    stage.pod(&days[0], None);
    let hold = json!({"metadata": {"finalizers": ["example.com/audit"]}});
    stage.cli.patch("job", &days[9], &hold);
    stage.cli.delete("cronjob", "daily");
    wait_for_jobs(&stage.cli, 1);
    assert_eq!(stage.list::<Job>().remove(0).status.unwrap().start_time, None);
}

#[test]
fn replace_stops_a_run_that_a_finalizer_holds() {
    let stage = Stage::new("replace");
    let tick = staged("tick", json!({"schedule": "@every 3s", "concurrencyPolicy": "Replace"}), json!({}));
    stage.cli.create(&tick);
    let hold = json!({"metadata": {"finalizers": ["example.com/audit"]}});
    let active = || stage.cli.get("cronjob", "tick")["status"]["active"][0]["name"].as_str().map(str::to_owned);
    stage.cli.wait_for("cronjob", "tick", seconds(60), |tick| tick["status"]["active"][0].is_object());
    // Paused, so that the finalizer does not race with a replacement that is already decided.
    stage.cli.raftsman(&["cron", "pause", "tick"]).ok();
    let held = active().unwrap();
    stage.pod(&held, None);
    stage.cli.patch("job", &held, &hold);
    stage.cli.raftsman(&["cron", "resume", "tick"]).ok();
    stage.until_no_pod(&held);
    assert!(names(&stage.cli, "jobs").contains(&held));
    stage.cli.delete("cronjob", "tick");
}

#[test]
fn every_scheduled_time_is_started_or_missed() {
    let stage = Stage::new("accounts");
    let spec =
        json!({"schedule": "* * * * *", "catchUp": "All", "catchUpLimit": 3, "stopAfter": "2025-03-04T00:00:00Z"});
    stage.cli.create(&staged("tick", spec, json!({})));
    // The last minute but one.
    stage.create_job("tick-29017439", json!({}));
    stage.cli.patch("cronjob", "tick/status", &json!({"status": {"lastScheduleTime": "2025-03-01T00:00:00Z"}}));
    let counts = || stage.list::<CronJob>().remove(0).status.and_then(|status| status.counts).unwrap_or_default();
    stage.cli.wait_for("cronjob", "tick", seconds(60), |tick| tick["status"]["counts"]["started"] == 2);
    assert_eq!(counts().missed, 3 * 1_440 - 2);
    stage.cli.wait_for_events(
        "type=Warning",
        seconds(60),
        "tick-29017439 already exists and is not owned by this CronJob",
    );

    let change =
        |spec: &str| stage.cli.kubectl(&["patch", "cronjob", "tick", "-p", &format!(r#"{{"spec": {spec}}}"#)]).ok();
    change(r#"{"suspend": true, "stopAfter": "2025-03-04T00:10:00Z"}"#);
    change(r#"{"schedule": "@daily"}"#);
    assert_eq!(counts().missed, 3 * 1_440 - 2 + 10, "an edit gives up what the old schedule had not started");
}

#[test]
fn a_cron_job_is_checked_for_what_would_go_wrong_later() {
    let client = Cluster::shared("checked");
    let create = |name: &str, schedule: &str, job: Value| {
        let cron_job = staged(name, json!({"schedule": schedule}), job).to_string();
        client.kubectl_with(&["create", "--dry-run=server", "-f", "-"], &cron_job)
    };
    let indexed = json!({"completionMode": "Indexed", "completions": 2});
    assert!(create(&"x".repeat(52), "@every 3s", indexed.clone()).fails(1).contains("choose another name"));
    assert!(create("a.b", "@daily", indexed.clone()).fails(1).contains("must not contain dots"));
    create(&"x".repeat(52), "0 9,17, * * *", indexed).ok();
    assert!(create("sweep", "0 3 */14 * 0", json!({})).stderr.contains("Kubernetes runs it on days that match either"));

    let next =
        |schedule: &str| client.raftsman(&["cron", "next", "--schedule", schedule, "--time-zone", "America/Vancouver"]);
    assert!(next("CRON_TZ=Asia/Tokyo 0 9 * * *").fails(2).contains("--time-zone"));
    let winter = next("0 9 15 1 *").ok();
    assert!(winter.contains("-01-15T09:00:00-07:00"), "British Columbia has no winter time since 2026: {winter}");
}
