//! The verdicts, filters and orders of `raftsman job history`.

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::job_history::{history, wait_for_results};
use tests::patience::seconds;
use tests::simulated;

use crate::rules::in_cluster;

#[track_caller]
fn column(client: &Client, flags: &str, field: &str) -> Vec<Value> {
    history(client, &flags.split(' ').collect::<Vec<_>>()).iter().map(|record| record[field].clone()).collect()
}

#[test]
fn records_are_found_by_verdict_cause_label_and_duration() {
    in_cluster(|client| {
        let mut large = simulated::job("large", "run=20s", json!({}));
        // A record has room for 1 KiB of labels.
        large["metadata"]["labels"] = (10..30).map(|key| (format!("k{key}"), json!("v".repeat(63)))).collect();
        large["metadata"]["labels"]["team"] = json!("data");
        let after = |name: &str, on: Value| simulated::job(name, "", json!({"dependsOn": [on]}));
        for job in [
            large,
            simulated::job("bad", "run=2s,exit=1", json!({"backoffLimit": 0})),
            after("load", json!({"name": "bad"})),
            after("handler", json!({"name": "large", "condition": "Failed"})),
        ] {
            client.create(&job);
        }
        client.wait_for_job("handler", "Failed", seconds(60));
        for (flags, expected) in [
            ("--failed", &["load", "bad"][..]),
            ("--verdict skipped,Blocked", &["handler", "load"]),
            ("--cause Error", &["bad"]),
            ("-l team=data", &["large"]),
            ("-l !team --verdict Succeeded", &[]),
            ("--min-duration 15s", &["large"]),
            ("--until 10s --since 2030-01-01", &["load", "bad"]),
            ("--until 2029-12-31", &[]),
        ] {
            assert_eq!(column(&client, flags, "name"), expected, "{flags}");
        }
        wait_for_results(&client, &["handler"], &["handler Failed"]);
        let table = client.raftsman(&["job", "history", "handler", "--no-headers"]).ok();
        assert!(table.starts_with("handler   Skipped ") && !table.contains("Failed"), "{table}");
        assert!(client.raftsman(&["job", "history", "-l", "a in b"]).stderr.contains("invalid `label_selector`"));
    });
}

#[test]
fn runs_are_found_and_ordered_by_their_scheduled_time_in_the_zone_of_their_cron_job() {
    in_cluster(|client| {
        let job = json!({"spec": {"template": simulated::template("run=1s")}});
        let spec = json!({"schedule": "0 2 * * *", "timeZone": "Asia/Tokyo", "jobTemplate": job});
        client
            .create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "night"}, "spec": spec}));
        for day in ["2029-12-20", "2029-12-22", "2029-12-21"] {
            let at = format!("{day}T02:00");
            client.raftsman(&["cron", "backfill", "night", "--from", &at, "--to", &at]).ok();
            std::thread::sleep(seconds(5));
        }
        for (flags, days) in [
            ("--sort-by ended", &[20, 21, 19][..]),
            ("--sort-by scheduled", &[21, 20, 19]),
            ("--cron night --scheduled 2029-12-21", &[20]),
            ("--scheduled 2029-12-21", &[20]),
            ("--scheduled 2029-12-21 --time-zone UTC", &[21]),
            ("--scheduled-to 2029-12-20T02:00 --limit 1", &[19]),
            ("--scheduled-from 2029-12-21 --limit 1", &[20]),
            ("--scheduled-from 2029-12-20 --scheduled-to 2029-12-21 --time-zone Asia/Tokyo", &[20, 19]),
        ] {
            let expected: Vec<String> = days.iter().map(|day| format!("2029-12-{day}T17:00:00Z")).collect();
            assert_eq!(column(&client, flags, "scheduledTime"), expected, "{flags}");
        }
        let table = client.raftsman(&["job", "history"]).ok();
        assert!(table.contains("SCHEDULED") && table.contains("2029-12-20T02:00:00+09:00"), "{table}");
    });
}
