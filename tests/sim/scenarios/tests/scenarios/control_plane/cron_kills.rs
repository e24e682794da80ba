//! kill -9 in the very moment in which many CronJobs are due: each minute is started exactly once all the same, for the
//! firing and its Job are one atomic group.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use client::api::time::parse_rfc3339;
use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::patience::seconds;
use tests::sim::scenario;

const CRON_JOBS: usize = 20;
const FLAGS: [&str; 2] = ["--runtime", "simulated"];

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

/// Kills the process at this time after the start of `minute`. Returns how many of its Jobs had been created by then.
fn each_is_started_once(cluster: &mut Cluster, minute: u64, kill_after: Duration) -> usize {
    let client = cluster.client();
    std::thread::sleep(seconds(minute * 60) + kill_after - now());
    cluster.daemon.kill();
    // Creation times are whole seconds.
    std::thread::sleep(seconds(1));
    cluster.kill_and_restart(&FLAGS);
    client.wait_for_all("jobs", "", seconds(10), |jobs| match starts(jobs, minute).len() {
        CRON_JOBS => Ok(()),
        started => Err(format!("{started} of {CRON_JOBS} were started for this minute")),
    });
    // What was created was also run, once.
    let jobs = client.wait_for_all("jobs", "", seconds(10), |jobs| {
        let done = jobs.iter().filter(|job| job["status"]["succeeded"] == 1).count();
        if done == jobs.len() { Ok(jobs.to_vec()) } else { Err(format!("{done} of {} Jobs are complete", jobs.len())) }
    });
    assert_eq!(jobs.iter().find(|job| job["status"].get("failed").is_some()), None);
    let starts = starts(&jobs, minute);
    assert!(starts.values().all(|count| *count == 1), "{starts:?}");
    let created = |job: &Value| parse_rfc3339(job["metadata"]["creationTimestamp"].as_str().unwrap()).unwrap();
    jobs.iter().filter(|job| created(job).timestamp() as u64 == minute * 60).count()
}

#[test]
fn a_minute_is_started_once_over_a_kill_before_while_and_after_it_fires() {
    scenario(|| {
        let mut cluster = Cluster::start(&FLAGS);
        cluster.client().create(&manifest());
        let created = [0, 2, 4, 8, 180]
            .map(|millis| each_is_started_once(&mut cluster, now().as_secs() / 60 + 1, Duration::from_millis(millis)));
        println!("Jobs before each kill: {created:?}");
        assert!(matches!(created, [0, .., CRON_JOBS]), "the kills must span the start of the Jobs");
    });
}
