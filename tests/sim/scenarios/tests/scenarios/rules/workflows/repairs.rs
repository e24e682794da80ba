//! Retries with changes, reruns, and nights whose Jobs have been deleted.

use std::process::Command;

use client::api::meta::Object;
use proto::core_v1::Pod;
use serde_json::{Value, json};
use tests::cluster::Client;
use tests::jobs::{ends, names};
use tests::process::{Ran, binary};

use super::stage::{Stage, index_of, job_spec, on_stage};
use crate::rules::SOON;

/// In the namespace `default`, because a flag at the end would be among the words after `--`.
fn run(cli: &Client, command: &str) -> Ran {
    Ran::run(Command::new(binary("raftsman")).args(command.split(' ')).env("RAFTSMAN_KUBECONFIG", cli.kubeconfig()))
}

fn created(names: &[&str]) -> String {
    names.iter().map(|name| format!("job.batch/{name} created\n")).collect::<Vec<_>>().concat()
}

fn memory(pod: &Pod) -> Option<&str> {
    Some(&pod.spec.as_ref()?.containers[0].resources.as_ref()?.limits.get("memory")?.string)
}

/// A paused daily CronJob that keeps no finished Job.
fn step(stage: &Stage, name: &str, job: Value) {
    let spec = json!({
        "schedule": "@daily", "suspend": true, "successfulJobsHistoryLimit": 0, "jobTemplate": {"spec": job_spec(job)},
    });
    stage.cli.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}));
}

const NIGHT: &str = "--from 2025-03-01 --to 2025-03-01";
const EXTRACT: &str = "extract-29013120";
const LOAD: &str = "load-29013120";

#[test]
fn a_retry_with_more_memory_repairs_a_night_whose_jobs_are_gone() {
    on_stage(|stage| {
        let cli = &stage.cli;
        let array = json!({
            "completionMode": "Indexed", "completions": 3, "parallelism": 3, "backoffLimitPerIndex": 0,
            "ttlSecondsAfterFinished": 0,
        });
        step(&stage, "extract", array);
        step(&stage, "load", json!({"dependsOn": [{"cronJob": "extract"}], "ttlSecondsAfterFinished": 0}));
        run(cli, &format!("cron backfill extract load {NIGHT}")).ok();
        (0..3).for_each(|index| stage.finish(&stage.pod(EXTRACT, Some(index)), index != 1, "old"));
        [EXTRACT, LOAD].iter().for_each(|job| cli.wait_until_gone("job", job, SOON));
        let blocked = run(cli, &format!("job retry {LOAD}")).fails(1);
        assert!(blocked.contains(&format!("retry {EXTRACT}")), "{blocked}");

        for (attempt, changes) in [(1, " --memory 8Gi -e TOKEN=secret"), (2, "")] {
            let [extract, load] = [EXTRACT, LOAD].map(|job| format!("{job}-r{attempt}"));
            assert_eq!(run(cli, &format!("job retry {EXTRACT}{changes}")).ok(), created(&[&extract, &load]));
            let pod = stage.pod(&extract, Some(1));
            assert_eq!(stage.pending().iter().map(index_of).collect::<Vec<_>>(), [Some(1)]);
            assert_eq!(memory(&pod), Some("8Gi"));
            let second = run(cli, &format!("job retry {EXTRACT} --cpu 2")).fails(1);
            assert!(second.contains(&extract) && second.contains("wait until it has finished"), "{second}");
            stage.finish(&pod, attempt == 2, "new");
            cli.wait_until_gone("job", &extract, SOON);
            if attempt == 1 {
                cli.wait_until_gone("job", &load, SOON);
            }
        }
        let pod = stage.pod(&format!("{LOAD}-r2"), None);
        assert_eq!((pod.annotation("output.raftsman.io/extract"), memory(&pod)), (Some("old\nnew\nold"), None));
        let record = stage.call(stage.api.job_record(&cli.namespace, &format!("{EXTRACT}-r2"), ""));
        assert_eq!(record.job.unwrap().status.unwrap().changes, ["memory=8Gi", "env.TOKEN"]);
    });
}

#[test]
fn a_rerun_repeats_deleted_followers_with_the_new_output() {
    on_stage(|stage| {
        let cli = &stage.cli;
        step(&stage, "extract", json!({"backoffLimit": 0}));
        step(&stage, "load", json!({"dependsOn": [{"cronJob": "extract"}]}));
        step(&stage, "alarm", json!({"dependsOn": [{"cronJob": "extract", "condition": "Failed"}]}));
        run(cli, &format!("cron backfill extract {NIGHT}")).ok();
        stage.finish(&stage.pod(EXTRACT, None), true, "old");
        cli.wait_until_gone("job", EXTRACT, SOON);
        run(cli, &format!("cron backfill load alarm {NIGHT}")).ok();
        stage.finish(&stage.pod(LOAD, None), true, "");
        cli.wait_until_gone("job", LOAD, SOON);
        assert!(run(cli, &format!("job retry {EXTRACT}")).fails(1).contains("use --rerun"));

        assert_eq!(run(cli, &format!("job retry {EXTRACT} --rerun")).ok().lines().count(), 3);
        stage.finish(&stage.pod(&format!("{EXTRACT}-r1"), None), true, "new");
        let pod = stage.pod(&format!("{LOAD}-r1"), None);
        assert_eq!(pod.annotation("output.raftsman.io/extract"), Some("new"));
        stage.finish(&pod, true, "");
        cli.wait_until_gone("job", &format!("{LOAD}-r1"), SOON);

        run(cli, "cron delete load").ok();
        let again = run(cli, &format!("job retry {EXTRACT} --rerun"));
        assert!(again.stderr.contains(&format!("their CronJobs no longer exist: {LOAD}-r1")), "{again}");
        stage.finish(&stage.pod(&format!("{EXTRACT}-r2"), None), false, "");
        stage.pod("alarm-29013120-r2", None);
    });
}

#[test]
fn the_backfill_of_a_missed_run_retries_what_it_blocked() {
    on_stage(|stage| {
        let cli = &stage.cli;
        step(&stage, "extract", json!({}));
        step(&stage, "load", json!({"dependsOn": [{"cronJob": "extract"}], "backoffLimit": 0}));
        run(cli, &format!("cron backfill load {NIGHT}")).ok();
        ends(cli, LOAD, "Failed");
        let retry = format!("{LOAD}-r1");
        assert_eq!(run(cli, &format!("cron backfill load extract {NIGHT}")).ok(), created(&[EXTRACT, &retry]));
        stage.finish(&stage.pod(EXTRACT, None), true, "");
        stage.finish(&stage.pod(&retry, None), false, "");
        ends(cli, &retry, "Failed");
        let again = run(cli, &format!("cron backfill load {NIGHT}"));
        assert!(again.stderr.contains(&format!("`raftsman job retry {LOAD} -n ")), "{again}");
    });
}

#[test]
fn a_backfill_skips_or_warns_of_a_success_that_only_the_history_knows() {
    on_stage(|stage| {
        let cli = &stage.cli;
        step(&stage, "extract", json!({}));
        run(cli, &format!("cron backfill extract {NIGHT}")).ok();
        stage.finish(&stage.pod(EXTRACT, None), true, "");
        cli.wait_until_gone("job", EXTRACT, SOON);
        cli.patch("cronjob", "extract/status", &json!({"status": {"runs": null}}));
        assert_eq!(run(cli, &format!("cron backfill extract {NIGHT} --skip-succeeded")).ok(), "");
        for flags in [" --dry-run", ""] {
            let again = run(cli, &format!("cron backfill extract {NIGHT}{flags}"));
            assert!(again.stderr.contains(&format!("{EXTRACT} repeats a run that has succeeded")), "{again}");
            again.ok();
        }
    });
}

#[test]
fn a_follower_of_the_first_index_to_fail_is_retried() {
    on_stage(|stage| {
        let mut spec = json!({"completionMode": "Indexed", "completions": 2, "parallelism": 2});
        spec["dependsOn"] = json!([{"name": "extract", "condition": "IndexComplete"}]);
        stage.create_job("load", spec.clone());
        (spec["dependsOn"], spec["backoffLimitPerIndex"]) = (Value::Null, json!(0));
        stage.create_job("extract", spec);
        stage.finish(&stage.pod("extract", Some(0)), false, "");
        ends(&stage.cli, "load", "Failed");
        let seen = &stage.cli.get("job", "load")["status"]["dependencies"][0];
        assert_eq!(seen["uid"], stage.cli.get("job", "extract")["metadata"]["uid"]);
        stage.finish(&stage.pod("extract", Some(1)), true, "");
        ends(&stage.cli, "extract", "Failed");
        assert_eq!(run(&stage.cli, "job retry extract").ok(), created(&["extract-r1", "load-r1"]));
    });
}

#[test]
fn nothing_starts_before_all_arguments_are_understood() {
    on_stage(|stage| {
        let cli = &stage.cli;
        run(cli, "cron create purge --schedule @yearly --suspend --image x -- purge --all").ok();
        run(cli, "cron create script --schedule @hourly --suspend --after purge --image x -- sh -c purge").ok();
        let rejected = [
            ("cron run purge dry-run", 1, "not found"),
            ("cron run script -- --dry-run", 1, "would ignore the arguments"),
            ("cron run purge script -- --dry-run", 2, "exactly one CronJob"),
            ("cron backfill purge script --from 2025-01-01 --to 2025-06-01", 2, "1000 runs of CronJob script"),
            ("cron backfill purge typo --from 2025-01-01", 1, "not found"),
        ];
        for (command, code, expected) in rejected {
            let error = run(cli, command).fails(code);
            assert!(error.contains(expected) && names(cli, "jobs").is_empty(), "{command}: {error}");
        }
        run(cli, "cron run purge --name trial -e DAYS=7 -- --dry-run").ok();
        let job = cli.get("job", "trial");
        let container = &job["spec"]["template"]["spec"]["containers"][0];
        assert_eq!((&container["args"], &container["env"][0]["value"]), (&json!(["--dry-run"]), &json!("7")));
        assert_eq!(job["status"]["changes"], json!(["args=--dry-run", "env.DAYS"]));
        run(cli, "cron run -- purge").ok();
    });
}
