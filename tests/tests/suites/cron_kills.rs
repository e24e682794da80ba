//! kill -9 in the very moment in which many CronJobs are due: each minute is started exactly once all the same, for the
//! firing and its Job are one atomic group.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::patience::seconds;

const CRON_JOBS: usize = 60;

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
}

fn manifest() -> Value {
    let cron_job = |index: usize| {
        json!({
            "apiVersion": "batch/v1",
            "kind": "CronJob",
            "metadata": {"name": format!("c{index}")},
            "spec": {"schedule": "* * * * *", "successfulJobsHistoryLimit": 10, "jobTemplate": {"spec": {"template": {"spec": {
                "restartPolicy": "Never",
                "containers": [{"name": "main", "image": "any"}],
            }}}}},
        })
    };
    json!({"apiVersion": "v1", "kind": "List", "items": (0..CRON_JOBS).map(cron_job).collect::<Vec<_>>()})
}

/// How many Jobs each CronJob has for a minute.
fn starts(jobs: &[Value], minute: u64) -> BTreeMap<String, usize> {
    let mut starts = BTreeMap::new();
    for job in jobs {
        let name = job["metadata"]["name"].as_str().unwrap();
        let (cron_job, started) = name.rsplit_once('-').unwrap();
        if started == minute.to_string() {
            *starts.entry(cron_job.to_owned()).or_default() += 1;
        }
    }
    starts
}

/// Kills the process so long after the next full minute.
fn each_is_started_once(kill_after: Duration) {
    let flags = ["--runtime", "simulated"];
    let mut cluster = Cluster::start(&flags);
    let client = cluster.client();
    client.create(&manifest());
    let minute = now().as_secs() / 60 + 1;
    std::thread::sleep((seconds(minute * 60) + kill_after).saturating_sub(now()));
    cluster.kill_and_restart(&flags);
    client.wait_for_all("jobs", "", seconds(30), |jobs| match starts(jobs, minute).len() {
        CRON_JOBS => Ok(()),
        started => Err(format!("{started} of {CRON_JOBS} were started for this minute")),
    });
    // What was created was also run, once.
    let jobs = client.wait_for_all("jobs", "", seconds(30), |jobs| {
        let done = jobs.iter().filter(|job| job["status"]["succeeded"] == 1).count();
        if done == jobs.len() { Ok(jobs.to_vec()) } else { Err(format!("{done} of {} Jobs are complete", jobs.len())) }
    });
    assert_eq!(jobs.iter().find(|job| job["status"].get("failed").is_some()), None);
    let starts = starts(&jobs, minute);
    assert!(starts.values().all(|count| *count == 1), "{starts:?}");
}

#[test]
fn a_minute_is_started_once_over_a_kill_before_it_fires() {
    each_is_started_once(Duration::from_millis(15));
}

#[test]
fn a_minute_is_started_once_over_a_kill_while_it_fires() {
    each_is_started_once(Duration::from_millis(60));
}

#[test]
fn a_minute_is_started_once_over_a_kill_after_it_fires() {
    each_is_started_once(Duration::from_millis(180));
}
