//! Reads and continues the retries, reruns and backfills that `scripts/recording/runs.py` left in a release's data directory.

use std::fs;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::fields::{each, parse};
use tests::patience::{eventually, seconds};
use tests::process::assert_has;
use tests::turn::LIGHT;

use super::data::dev;
use super::projects::{complete, download, download_with};
use super::{RELEASES, expected, unpack};

/// The Jobs of a daily CronJob end with these scheduled times.
const MARCH_1: &str = "29013120";
const MARCH_2: &str = "29014560";
const MARCH_3: &str = "29016000";

/// Calls `check` with each release's cluster, and with what its recording has noted.
fn with_each_release(check: impl Fn(&Client, &Value)) {
    let _turn = LIGHT.take();
    // Release 0.5.0 is the first that has the namespace.
    for release in &RELEASES[5..] {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        unpack(release, "dev.tar.gz", &data);
        // Files and logs must come from the server.
        fs::remove_dir_all(data.join("agent")).unwrap();
        let (_daemon, _) = dev(dir.path(), &data);
        check(&Client::at(&data, "runs"), &expected(release, "dev.json")["runs"]);
    }
}

fn json_of(client: &Client, args: &[&str]) -> Value {
    parse(&client.raftsman(&[args, &["-o=json"]].concat()).ok())
}

/// The values at these JSON pointers, for each item.
fn rows(items: &Value, pointers: &[&str]) -> Value {
    let row = |item: &Value| -> Value {
        pointers.iter().map(|pointer| item.pointer(pointer).cloned().unwrap_or_default()).collect()
    };
    items.as_array().unwrap().iter().map(row).collect()
}

/// The name, verdict and reason of each record, newest first.
fn history(client: &Client, selection: &str) -> Value {
    rows(&json_of(client, &["job", "history", selection])["items"], &["/name", "/verdict", "/reason"])
}

#[track_caller]
fn assert_why(client: &Client, job: &[&str], verdict: &str, reason: &str, words: &str) {
    let why = json_of(client, &[&["job", "why"][..], job].concat());
    assert_eq!([&why["verdict"], &why["reason"]], [verdict, reason], "{why}");
    assert_has(why["message"].as_str().unwrap(), &[words]);
}

/// Waits for the state of each backfill of a CronJob, newest first, with its numbers of done, waiting and cancelled runs.
#[track_caller]
fn wait_for_backfills(client: &Client, cron_job: &str, wanted: &Value) {
    eventually(seconds(60), || {
        let backfills = json_of(client, &["cron", "backfills", cron_job]);
        let found = rows(&backfills["items"], &["/state", "/done", "/waiting", "/cancelled"]);
        if found == *wanted { Ok(()) } else { Err(backfills.to_string()) }
    });
}

#[test]
fn the_jobs_of_a_reused_name_stay_apart() {
    with_each_release(|client, noted| {
        let first = format!("--uid={}", noted["firstReused"].as_str().unwrap());
        assert_eq!(
            history(client, "reused"),
            json!([["reused", "Failed", "Error"], ["reused-r1", "Succeeded", ""], ["reused", "Failed", "Error"]])
        );
        // The first Job's retry has succeeded, and is the only one of the three that exists.
        assert_why(client, &["reused"], "Failed", "Error", "exit 4");
        assert_why(client, &["reused", &first], "Failed", "Error", "exit 3");
        assert_eq!(client.raftsman(&["job", "logs", "reused"]).ok(), "second \n");

        assert_eq!(complete(client, &["job", "retry", "reused", "--env=FIXED=fixed"]), "second fixed\n");
        assert_eq!(download(client, "reused", ["out"]), ["second fixed\n"]);
        assert_eq!(download_with(client, &["reused", &first], ["out"]), ["first fixed\n"]);
    });
}

#[test]
fn a_cancelled_rerun_leaves_the_earlier_result_and_resumes() {
    with_each_release(|client, _| {
        assert_eq!(
            history(client, "once"),
            json!([["once-r1", "Cancelled", "CancelledBeforeStart"], ["once", "Succeeded", ""]])
        );
        assert_why(client, &["once"], "Succeeded", "", "");
        assert_eq!(download(client, "once", ["out"]), ["kept\n"]);

        let repeated = format!("load-{MARCH_1}");
        let cancelled = format!("load-{MARCH_2}");
        wait_for_backfills(client, "load", &json!([["Cancelled", 2, 0, 2], ["Succeeded", 2, 0, 0]]));
        assert_why(client, &[&cancelled], "Succeeded", "", "");
        assert_eq!(download(client, &repeated, ["out"]), ["2025-03-01 new\n"]);
        assert_eq!(download(client, &cancelled, ["out"]), ["2025-03-02 old\n"]);
        let pipeline = json_of(client, &["cron", "history", "load"]);
        let load = &pipeline["steps"][0];
        assert_eq!(
            rows(&load["runs"], &["/verdict/job", "/verdict/verdict", "/cancelledAttempt/reason"]),
            json!([[format!("{repeated}-r1"), "Succeeded", null], [cancelled, "Succeeded", "CancelledBeforeStart"]])
        );
        // Only the repeated day has the CronJob's current code.
        assert_eq!(load["runs"][0]["code"], load["code"]);
        assert!(
            load["runs"][1]["code"].as_str().is_some_and(|code| !code.is_empty() && load["code"] != code),
            "{load}"
        );
        // The failure handler has run for neither day.
        assert_eq!(rows(&pipeline["steps"][1]["runs"], &["/verdict/verdict"]), json!([["Skipped"], ["Cancelled"]]));

        let rerun = ["cron", "backfill", "load", "--from=2025-03-01", "--to=2025-03-02", "--rerun", "-o=name"];
        let created = client.raftsman(&rerun).ok();
        assert!(!created.contains(MARCH_1), "{created}");
        wait_for_backfills(client, "load", &json!([["Succeeded", 4, 0, 0], ["Succeeded", 2, 0, 0]]));
        assert_eq!(download(client, &cancelled, ["out"]), ["2025-03-02 new\n"]);
    });
}

#[test]
fn an_unfinished_backfill_resumes() {
    with_each_release(|client, _| {
        let jobs = [MARCH_1, MARCH_2, MARCH_3].map(|time| format!("export-{time}"));
        wait_for_backfills(client, "export", &json!([["Running", 1, 1, 0]]));
        assert_why(client, &[&jobs[1]], "Waiting", "Suspended", "ClusterQueue short is held");

        client.raftsman(&["queue", "update", "short", "--max-length=0"]).ok();
        let backfill = ["cron", "backfill", "export", "--from=2025-03-01", "--to=2025-03-03", "-o=name"];
        assert_eq!(client.raftsman(&backfill).ok(), format!("job.batch/{}\n", jobs[2]));
        client.raftsman(&["queue", "resume", "short"]).ok();
        wait_for_backfills(client, "export", &json!([["Succeeded", 3, 0, 0]]));
        for (job, day) in jobs.iter().zip(1..) {
            assert_eq!(download(client, job, ["out"]), [format!("2025-03-0{day} old\n")]);
        }
        // Each day has run once.
        let once_each = json!([[jobs[2], "Succeeded", ""], [jobs[1], "Succeeded", ""], [jobs[0], "Succeeded", ""]]);
        eventually(seconds(60), || {
            let records = history(client, "--cron=export");
            if records == once_each { Ok(()) } else { Err(records.to_string()) }
        });
    });
}

#[test]
fn a_repeated_index_keeps_its_new_result_and_a_skipped_one_can_run() {
    with_each_release(|client, _| {
        let tasks =
            || rows(&json_of(client, &["job", "tasks", "grid"]), &["/state", "/parameters/SIZE", "/outputs/by"]);
        let repeated = json!(["succeeded", "small", "second"]);
        let kept = json!(["succeeded", "medium", "first"]);
        assert_eq!(tasks(), json!([repeated, kept, ["skipped", "large", null]]));
        assert_why(client, &["grid-r1"], "Succeeded", "IndexesSkipped", "skipped indexes 2");
        let [first, second, table] = download(client, "grid", ["0/out", "1/out", "tasks.csv"]);
        assert_eq!([first, second], ["small second\n", "medium first\n"]);
        assert_has(&table, &["2,skipped,large"]);

        assert_eq!(complete(client, &["job", "retry", "grid", "--index=2", "--env=ATTEMPT=third"]), "large third\n");
        assert_eq!(tasks(), json!([repeated, kept, ["succeeded", "large", "third"]]));
        let results = download(client, "grid", ["0/out", "1/out", "2/out"]);
        assert_eq!(results, ["small second\n", "medium first\n", "large third\n"]);
    });
}

/// Rank 0 has a later checkpoint, from an attempt in which rank 1 saved nothing.
#[test]
fn a_gang_continues_from_the_checkpoints_of_one_attempt() {
    with_each_release(|client, _| {
        assert_has(&client.raftsman(&["job", "download", "gang", "--list"]).ok(), &["unmatched"]);
        let saved =
            download_with(client, &["gang", "--checkpoint"], ["checkpoint/0/state/step", "checkpoint/1/state/step"]);
        assert_eq!(saved, ["rank 0 saved 1\n", "rank 1 saved 1\n"]);

        client.raftsman(&["job", "retry", "gang", "--env=STEP=3"]).ok();
        client.wait_for_job("gang-r2", "Complete", seconds(120));
        for rank in 0..2 {
            let log = client.raftsman(&["job", "logs", "gang-r2", &format!("--index={rank}")]).ok();
            assert_eq!(log, format!("rank {rank} saved 1\nstep 1\n"));
        }
        // The collected files continue with the checkpoint.
        assert_eq!(download(client, "gang", ["0/log", "1/log"]), ["step 1\nstep 3\n"; 2]);
    });
}

#[test]
fn acceptances_memory_sizes_stalls_and_releases_are_kept() {
    with_each_release(|client, _| {
        assert_eq!(
            history(client, "manual"),
            json!([["manual-r1", "Succeeded", "Accepted"], ["manual", "Failed", "Error"]])
        );
        assert_why(client, &["manual-r1"], "Succeeded", "Accepted", "accepted by admin: loaded by hand");
        assert_why(client, &["stalled"], "Failed", "Stalled", "printed nothing for 1s");

        assert_why(client, &["hungry"], "Failed", "OOMKilled", "limit 64Mi");
        let attempts = json_of(client, &["job", "tasks", "hungry", "--attempts"]);
        assert_eq!(each(&attempts, "/memoryRequestBytes"), json!([32 << 20, 64 << 20]));
        assert_eq!(complete(client, &["job", "retry", "hungry", "--env=FIXED=yes"]), "64 MiB\n");

        let files = json_of(client, &["files", "list"]);
        let released = files["items"].as_array().unwrap().iter().filter(|file| file["releasedBytes"] != 0);
        assert_eq!(released.map(|file| &file["name"]).collect::<Vec<_>>(), ["delivered"]);
        assert_eq!(download(client, "delivered", ["out"]), ["parcel\n"]);
    });
}
