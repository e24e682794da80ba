//! CronJobs across the daylight saving transitions of Lord Howe Island, whose clocks move by only 30 minutes.
//! The default is ten minutes around the forward one. `RAFTSMAN_CRON_HOURS=24` divides a day between both.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::{sim, simulated};

/// The period of the CronJob that runs throughout, and of listing the Jobs.
const STEP_MINUTES: i64 = 5;
const START_WITHIN: TimeDelta = TimeDelta::seconds(1);

/// A name, a schedule, its `clockChange`, and its runs in minutes after the transition.
type Case = (&'static str, &'static str, &'static str, Vec<i64>);

#[test]
fn each_time_starts_once_across_a_transition() {
    sim::scenario(|| {
        let hours: i64 = std::env::var("RAFTSMAN_CRON_HOURS").map_or(0, |hours| hours.parse().expect("whole hours"));
        if hours > 0 {
            // 02:00 goes back to 01:30.
            let cases = vec![
                ("repeated", "45 1 7 4 *", "Crontab", vec![-15]),
                ("repeated-kubernetes", "45 1 7 4 *", "Kubernetes", vec![-15, 15]),
            ];
            run("2030-04-06T15:00:00Z", hours * 15, cases);
        }
        // 02:00 jumps to 02:30.
        let cases = vec![
            ("before", "55 1 6 10 *", "Crontab", vec![-5]),
            ("skipped", "5 2 6 10 *", "Crontab", vec![0]),
            ("skipped-kubernetes", "5 2 6 10 *", "Kubernetes", vec![]),
            ("after", "35 2 6 10 *", "Crontab", vec![5]),
        ];
        run("2030-10-05T15:30:00Z", STEP_MINUTES.max(hours * 15), cases);
    });
}

/// Runs for `margin` minutes before and after the transition.
fn run(transition: &str, margin: i64, mut cases: Vec<Case>) {
    let transition: DateTime<Utc> = transition.parse().unwrap();
    let at = |minutes: i64| transition + TimeDelta::minutes(minutes);
    let steps: Vec<i64> = (-margin..=margin).filter(|minutes| minutes % STEP_MINUTES == 0).collect();
    cases.push(("periodic", "*/5 * * * *", "Crontab", steps.clone()));

    sleep_until(at(-margin) - TimeDelta::seconds(20));
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let client = cluster.client();
    cases.iter().for_each(|case| create(&client, case));
    // By UID, so that a Job counts twice if it is created again after the history limit has deleted it.
    let mut jobs = BTreeMap::new();
    for minutes in steps {
        sleep_until(at(minutes) + TimeDelta::seconds(15));
        jobs.extend(client.list("job", "").into_iter().map(|job| (job["metadata"]["uid"].to_string(), job)));
    }
    for (name, _, _, expected) in cases {
        let own = jobs.values().filter(|job| job["metadata"]["ownerReferences"][0]["name"] == name);
        let mut started: Vec<_> = own.map(checked_time).collect();
        started.sort();
        assert_eq!(started, expected.into_iter().map(at).collect::<Vec<_>>(), "{name}");
    }
}

fn create(client: &Client, (name, schedule, clock_change, _): &Case) {
    let spec = json!({
        "schedule": schedule,
        "timeZone": "Australia/Lord_Howe",
        "clockChange": clock_change,
        "jobTemplate": {"spec": {"template": simulated::template("run=5s")}},
    });
    client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}));
}

/// The scheduled time of a Job, which must have started on time and succeeded once.
fn checked_time(job: &Value) -> DateTime<Utc> {
    let time = |value: &Value| value.as_str().unwrap().parse::<DateTime<Utc>>().unwrap();
    let scheduled = time(&job["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"]);
    assert!((scheduled..=scheduled + START_WITHIN).contains(&time(&job["metadata"]["creationTimestamp"])), "{job}");
    assert_eq!(job["status"]["succeeded"], 1, "{job}");
    scheduled
}

fn sleep_until(time: DateTime<Utc>) {
    std::thread::sleep((time - Utc::now()).to_std().expect("the time is in the future"));
}
