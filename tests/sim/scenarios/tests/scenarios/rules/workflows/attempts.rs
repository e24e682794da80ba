//! Which code and which inputs a new attempt gets, and when it starts.

use client::api::meta::Object;
use proto::core_v1::Pod;
use serde_json::{Value, json};
use tests::jobs::ends;
use tests::webhooks::create_cron_job;

use super::advice::{deploy, follow, run, why};
use super::stage::{Stage, job_spec, on_stage};
use crate::rules::{SOON, post};

const EXTRACT: &str = "extract-29013120";
const LOAD: &str = "load-29013120";

fn backfill(stage: &Stage, steps: &str) {
    run(stage, &format!("cron backfill {steps} --from 2025-03-01 --to 2025-03-01")).ok();
}

fn step(stage: &Stage, name: &str, mut job: Value) {
    job["backoffLimit"] = json!(0);
    create_cron_job(&stage.cli, name, "0", json!({"schedule": "@daily", "suspend": true}), job_spec(job));
}

fn attempt(stage: &Stage, job: &str, number: u32, index: Option<i32>) -> Pod {
    stage.pod(&format!("{job}-r{number}"), index)
}

fn end(stage: &Stage, job: &str, succeeds: bool, output: &str) {
    stage.finish(&stage.pod(job, None), succeeds, output);
    ends(&stage.cli, job, if succeeds { "Complete" } else { "Failed" });
}

fn delete(stage: &Stage, job: &str) {
    run(stage, &format!("job cancel {job}")).ok();
    stage.cli.wait_until_gone("job", job, SOON);
}

#[test]
fn a_retry_reads_the_current_input_and_warns_of_successes_from_the_old_one() {
    on_stage(|stage| {
        let stage = &stage;
        step(stage, "extract", json!({}));
        step(
            stage,
            "load",
            json!({"completionMode": "Indexed", "completions": 2, "dependsOn": [{"cronJob": "extract"}]}),
        );
        backfill(stage, "extract load");
        end(stage, EXTRACT, true, "old");
        (0..2).for_each(|index| stage.finish(&stage.pod(LOAD, Some(index)), index == 0, ""));
        ends(&stage.cli, LOAD, "Failed");
        delete(stage, EXTRACT);
        backfill(stage, "extract");
        end(stage, EXTRACT, true, "new");
        let warning = run(stage, &format!("job retry {LOAD}")).stderr;
        let pod = attempt(stage, LOAD, 1, Some(1));
        assert_eq!(pod.annotation("output.raftsman.io/extract"), Some("new"));
        stage.finish(&pod, true, "");
        ends(&stage.cli, &format!("{LOAD}-r1"), "Complete");
        assert!(why(stage, LOAD)["outdated"].is_object());

        delete(stage, EXTRACT);
        backfill(stage, "extract");
        end(stage, EXTRACT, true, "recorded");
        delete(stage, EXTRACT);
        follow(stage, &warning);
        assert_eq!(attempt(stage, LOAD, 2, Some(0)).annotation("output.raftsman.io/extract"), Some("recorded"));
    });
}

#[test]
fn advice_passes_over_a_root_cause_that_was_repaired() {
    on_stage(|stage| {
        let (stage, report) = (&stage, "report-29013120");
        step(stage, "extract", json!({}));
        step(stage, "load", json!({"dependsOn": [{"cronJob": "extract"}]}));
        step(stage, "report", json!({"dependsOn": [{"cronJob": "load"}]}));
        backfill(stage, "extract load report");
        end(stage, EXTRACT, false, "");
        ends(&stage.cli, report, "Failed");
        delete(stage, EXTRACT);
        backfill(stage, "extract");
        end(stage, EXTRACT, true, "");
        let explained = why(stage, report);
        assert_eq!(explained["rootCause"]["job"], LOAD);
        follow(stage, explained["nextStep"].as_str().unwrap());
        [LOAD, report].iter().for_each(|job| end(stage, &format!("{job}-r1"), true, ""));
    });
}

#[test]
fn latest_reaches_waiting_followers_and_starts_a_reshaped_array_over() {
    on_stage(|stage| {
        let stage = &stage;
        step(stage, "extract", json!({"completionMode": "Indexed", "completions": 2}));
        step(stage, "load", json!({"dependsOn": [{"cronJob": "extract", "whenFailed": "Wait"}]}));
        backfill(stage, "extract load");
        (0..2).for_each(|index| stage.finish(&stage.pod(EXTRACT, Some(index)), index == 0, ""));
        ends(&stage.cli, EXTRACT, "Failed");
        assert!(!run(stage, &format!("job retry {EXTRACT} --memory 1Gi")).stderr.contains("old code"));
        stage.finish(&attempt(stage, EXTRACT, 1, Some(1)), false, "");
        ends(&stage.cli, &format!("{EXTRACT}-r1"), "Failed");
        assert!(why(stage, &format!("{EXTRACT}-r1"))["nextStep"].as_str().unwrap().contains("--latest --memory 1Gi`"));
        let preview = || run(stage, &format!("job retry {EXTRACT} --dry-run")).stderr;
        let plan = preview();
        assert!(
            plan.contains("current template") && !plan.contains("Warning"),
            "a change is no edit of the template: {plan}"
        );
        deploy(stage, "load", "fixed");
        assert!(preview().contains(&format!("old code of {LOAD}")));

        stage.cli.patch("cronjob", "extract", &json!({"spec": {"jobTemplate": {"spec": {"completions": 1}}}}));
        let warnings = run(stage, &format!("job retry {EXTRACT} --latest")).stderr;
        assert!(warnings.contains("memory=1Gi") && warnings.contains("starts over"), "{warnings}");
        stage.finish(&attempt(stage, EXTRACT, 2, Some(0)), true, "");
        assert_eq!(attempt(stage, LOAD, 1, None).spec.unwrap().containers[0].image, "fixed");
        assert_eq!(stage.pending().len(), 1, "the attempt with the old template was cancelled");
    });
}

#[test]
fn latest_drops_a_removed_dependency_and_repeats_a_success_only_with_new_code() {
    on_stage(|stage| {
        let (stage, latest) = (&stage, format!("job retry {LOAD} --latest"));
        step(stage, "extract", json!({}));
        step(stage, "load", json!({"dependsOn": [{"cronJob": "extract"}]}));
        backfill(stage, "extract load");
        end(stage, EXTRACT, false, "");
        ends(&stage.cli, LOAD, "Failed");
        stage.cli.patch("cronjob", "load", &json!({"spec": {"jobTemplate": {"spec": {"dependsOn": null}}}}));
        assert_eq!(run(stage, &latest).ok().lines().count(), 1);
        end(stage, &format!("{LOAD}-r1"), true, "");
        assert!(run(stage, &latest).fails(1).contains("--rerun"));
        deploy(stage, "load", "fixed");
        run(stage, &latest).ok();
        attempt(stage, LOAD, 2, None);

        run(stage, "cron run load --name trial -e DRY=1").ok();
        end(stage, "trial", false, "");
        assert!(run(stage, "job retry trial --latest").fails(1).contains("would drop"));
    });
}

#[test]
fn an_attempt_waits_until_the_earlier_one_has_stopped() {
    on_stage(|stage| {
        let stage = &stage;
        let waits = |job: &str| {
            stage.until(|| {
                let why = why(stage, job);
                if why["reason"] == "WaitingForAttempt" { Ok(()) } else { Err(why.to_string()) }
            })
        };
        stage.create_job("a", json!({}));
        stage.create_job("b", json!({"dependsOn": [{"name": "a"}]}));
        end(stage, "a", true, "");
        stage.pod("b", None);
        assert!(run(stage, "job retry a --rerun").stderr.contains("b is still running"));
        end(stage, "a-r1", true, "");
        waits("b-r1");
        assert_eq!(stage.pending().len(), 1);
        end(stage, "b", true, "");

        let pod = stage.pod("b-r1", None);
        let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod.name()}, "target": {"name": "elsewhere"}});
        post(&stage.cli, pod.name(), "binding", &binding);
        delete(stage, "b");
        run(stage, "job retry b").ok();
        waits("b-r2");
        stage.finish(&pod, false, "");
        stage.pod("b-r2", None);
    });
}

#[test]
fn either_branch_of_a_diamond_retries_both_and_all_leaves_skipped_jobs_alone() {
    on_stage(|stage| {
        let stage = &stage;
        ["left", "right", "fine"].iter().for_each(|name| stage.create_job(name, json!({"backoffLimit": 0})));
        stage.create_job("join", json!({"dependsOn": [{"name": "left"}, {"name": "right"}]}));
        stage.create_job("unneeded", json!({"dependsOn": [{"name": "fine", "condition": "Failed"}]}));
        end(stage, "fine", true, "");
        end(stage, "left", false, "");
        for job in ["join", "unneeded"] {
            ends(&stage.cli, job, "Failed");
        }
        end(stage, "right", false, "");
        let retries_all = |words: &str| {
            let printed = run(stage, &format!("job retry {words} --dry-run -o name")).ok();
            let mut names = Vec::from_iter(printed.lines());
            names.sort_unstable();
            assert_eq!(names, ["job.batch/join-r1", "job.batch/left-r1", "job.batch/right-r1"], "{words}");
        };
        ["left", "right", "--all"].into_iter().for_each(retries_all);
        delete(stage, "right");
        retries_all("left");
        assert!(run(stage, "job retry left --latest").fails(1).contains("needs a run of a CronJob"));
    });
}

#[test]
fn admission_and_the_history_do_not_make_a_template_look_changed() {
    on_stage(|stage| {
        let stage = &stage;
        run(stage, "queue create q --cpu 4").ok();
        run(stage, "cron create extract --schedule @daily --suspend --image x --queue q --cpu 1 --array 2 --gang --label a=b -- x").ok();
        backfill(stage, "extract");
        delete(stage, EXTRACT);
        let retried = run(stage, &format!("job retry {EXTRACT} --rerun"));
        assert!(!retried.stderr.contains("old code"), "{retried}");
        retried.ok();
    });
}
