//! `cron backfill --rerun`, and runs of earlier times.

use client::api::meta::Object;
use proto::batch_v1::Job;
use serde_json::{Value, json};
use tests::jobs::{ends, names, pods};

use super::stage::{Stage, job_spec, on_stage};
use crate::rules::SOON;

pub fn create(stage: &Stage, name: &str, mut spec: Value, after: &[(&str, &str)]) {
    let on: Value = after.iter().map(|(name, condition)| json!({"cronJob": name, "condition": condition})).collect();
    spec["jobTemplate"] = json!({"spec": job_spec(json!({"backoffLimit": 0, "dependsOn": on}))});
    stage.cli.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}));
}

pub fn paused(schedule: &str) -> Value {
    json!({"schedule": schedule, "suspend": true, "successfulJobsHistoryLimit": 1})
}

/// The names of the new Jobs.
pub fn backfill(stage: &Stage, args: &str) -> Vec<String> {
    let args = Vec::from_iter(["cron", "backfill", "-o", "name"].into_iter().chain(args.split(' ')));
    stage.cli.raftsman(&args).ok().lines().map(|line| line.trim_start_matches("job.batch/").to_owned()).collect()
}

#[test]
fn a_range_runs_again_with_its_dependents_whether_its_jobs_are_pruned_finished_or_running() {
    on_stage(|stage| {
        let cli = &stage.cli;
        create(&stage, "extract", paused("30 23 * * *"), &[]);
        create(&stage, "load", paused("30 0 * * *"), &[("extract", "Complete")]);
        let rerun = "extract --rerun --from 2025-03-01 --to 2025-03-04 --parallel 2";
        let old = backfill(&stage, rerun);
        old[..5].iter().for_each(|job| stage.finish(&stage.pod(job, None), true, "old"));
        let running = stage.pod(&old[5], None);
        for pruned in [0, 1, 3] {
            cli.wait_until_gone("job", &old[pruned], SOON);
        }
        let template = json!({"spec": {"containers": [{"name": "main", "image": "fixed"}]}});
        for name in ["extract", "load"] {
            cli.patch("cronjob", name, &json!({"spec": {"jobTemplate": {"spec": {"template": template}}}}));
        }

        let preview = backfill(&stage, &format!("{rerun} --dry-run"));
        assert_eq!(stage.list::<Job>().len(), 3);
        let new = backfill(&stage, rerun);
        let expected = old.iter().zip(["", "", "-r1", "", "-r1", "-r1"]).map(|(name, end)| format!("{name}{end}"));
        assert_eq!((&new, &preview), (&Vec::from_iter(expected), &new));
        assert_eq!(backfill(&stage, rerun), [""; 0], "repeating the command resumes the rerun, which lacks nothing");
        for (position, job) in new.iter().enumerate() {
            if position == 5 {
                std::thread::sleep(SOON);
                assert!(pods(cli, job).is_empty(), "the earlier attempt still runs");
                stage.finish(&running, true, "old");
            }
            let pod = stage.pod(job, None);
            assert_eq!(pod.spec.as_ref().unwrap().containers[0].image, "fixed");
            assert_eq!(pod.annotation("output.raftsman.io/extract"), position.checked_sub(3).map(|night| &*new[night]));
            stage.finish(&pod, true, job);
        }
        ends(cli, &new[5], "Complete");
    });
}

#[test]
fn a_backfill_of_an_earlier_time_is_not_the_latest_run() {
    on_stage(|stage| {
        let cli = &stage.cli;
        create(&stage, "extract", paused("@daily"), &[]);
        cli.raftsman(&["cron", "run", "extract", "--name", "today"]).ok();
        stage.finish(&stage.pod("today", None), true, "");
        cli.wait_for("cronjob", "extract", SOON, |it| it["status"]["lastSuccessfulTime"].is_string());
        let last_success = || cli.get("cronjob", "extract")["status"]["lastSuccessfulTime"].clone();
        let before = last_success();
        std::thread::sleep(SOON);
        let old = backfill(&stage, "extract --from 2025-03-01 --to 2025-03-01").remove(0);
        stage.finish(&stage.pod(&old, None), true, "");
        cli.wait_until_gone("job", &old, SOON);
        assert_eq!((names(cli, "jobs"), last_success()), (vec!["today".to_owned()], before));
        assert!(cli.raftsman(&["cron", "logs", "extract"]).stderr.contains("using Job today"));
    });
}
