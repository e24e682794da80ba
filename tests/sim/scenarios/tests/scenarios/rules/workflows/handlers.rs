//! When handlers run: not after a run that is skipped, paused or unknown, and not before its ancestors have ended.

use std::time::Duration;

use client::api::meta::Object;
use client::api::verdict::Verdict;
use proto::batch_v1::Job;
use serde_json::json;
use tests::jobs::{ends, names, pods};

use super::reruns::{backfill, create, paused};
use super::stage::{Stage, on_stage};
use crate::rules::SOON;

const MINUTES: Duration = Duration::from_secs(300);

fn job(stage: &Stage, name: &str, after: &[(&str, &str)]) {
    let on = Vec::from_iter(after.iter().map(|(name, condition)| json!({"name": name, "condition": condition})));
    stage.create_job(name, json!({"backoffLimit": 0, "dependsOn": on}));
}

fn verdict(stage: &Stage, name: &str) -> Verdict {
    ends(&stage.cli, name, "Failed");
    Verdict::ended(&stage.call(stage.api.get::<Job>(&stage.cli.namespace, name))).unwrap()
}

#[test]
fn a_skipped_handler_has_finished_but_not_failed() {
    on_stage(|stage| {
        job(&stage, "load", &[]);
        job(&stage, "rollback", &[("load", "Failed")]);
        job(&stage, "page", &[("rollback", "Failed")]);
        job(&stage, "cleanup", &[("page", "Finished")]);
        stage.finish(&stage.pod("load", None), true, "");
        assert_eq!(verdict(&stage, "page"), Verdict::Skipped);
        stage.pod("cleanup", None);
    });
}

#[test]
fn cleanup_waits_for_a_running_branch_but_not_for_one_that_cannot_start() {
    on_stage(|stage| {
        job(&stage, "a", &[]);
        job(&stage, "b", &[]);
        job(&stage, "c", &[("b", "Complete")]);
        job(&stage, "never", &[("missing", "Complete")]);
        job(&stage, "join", &[("a", "Complete"), ("c", "Complete"), ("never", "Complete")]);
        job(&stage, "cleanup", &[("join", "Finished")]);
        stage.finish(&stage.pod("a", None), false, "");
        for branch in ["b", "c"] {
            let note = format!("not finished upstream: {branch}");
            stage.cli.wait_for("job", "cleanup", SOON, |job| job.to_string().contains(&note));
            assert!(stage.cli.raftsman(&["job", "why", "cleanup"]).ok().contains(&format!("job why {branch} ")));
            assert!(pods(&stage.cli, "cleanup").is_empty());
            stage.finish(&stage.pod(branch, None), true, "");
        }
        stage.pod("cleanup", None);
    });
}

#[test]
fn a_run_that_is_no_longer_recorded_is_read_from_the_history_and_an_unknown_one_has_not_failed() {
    on_stage(|stage| {
        let cli = &stage.cli;
        create(&stage, "extract", paused("@daily"), &[]);
        for (run, succeeds) in backfill(&stage, "extract --from 2025-03-01 --to 2025-03-02").iter().zip([true, false]) {
            stage.finish(&stage.pod(run, None), succeeds, "rows");
            cli.wait_for("cronjob", "extract", SOON, |it| it["status"]["runs"].to_string().contains(run));
            cli.delete("job", run);
            cli.wait_until_gone("job", run, SOON);
        }
        cli.patch("cronjob", "extract/status", &json!({"status": {"runs": null}}));
        let [report, rollback] = [("report", "Complete"), ("rollback", "Failed")].map(|(name, condition)| {
            create(&stage, name, paused("@daily"), &[("extract", condition)]);
            backfill(&stage, &format!("{name} --from 2025-03-01 --to 2025-03-03 --parallel 3"))
        });
        assert_eq!(stage.pod(&report[0], None).annotation("output.raftsman.io/extract"), Some("rows"));
        stage.pod(&rollback[1], None);
        assert_eq!([1, 2].map(|day| verdict(&stage, &report[day])), [Verdict::Blocked; 2]);
        assert_eq!([0, 2].map(|day| verdict(&stage, &rollback[day])), [Verdict::Skipped; 2]);
    });
}

#[test]
fn a_pause_runs_no_failure_handler_but_a_missed_time_does() {
    on_stage(|stage| {
        let cli = &stage.cli;
        let mut spec = paused("* * * * *");
        (spec["concurrencyPolicy"], spec["startingDeadlineSeconds"]) = (json!("Forbid"), json!(10));
        create(&stage, "extract", spec, &[]);
        let after = |name, condition| {
            stage.create_job(name, json!({"dependsOn": [{"cronJob": "extract", "condition": condition}]}))
        };
        std::thread::sleep(Duration::from_secs(61));
        after("load", "Complete");
        after("cleanup", "Finished");
        after("page", "Failed");
        job(&stage, "rollback", &[("load", "Failed")]);
        std::thread::sleep(Duration::from_secs(61));
        assert!(cli.raftsman(&["job", "why", "load"]).ok().contains("raftsman cron resume extract"));
        cli.raftsman(&["cron", "resume", "extract"]).ok();
        assert_eq!(["page", "rollback"].map(|name| verdict(&stage, name)), [Verdict::Skipped; 2]);
        assert_eq!(verdict(&stage, "load"), Verdict::Blocked);
        assert_eq!(cli.get("job", "load")["status"]["rootCause"]["reason"], "Suspended");
        stage.pod("cleanup", None);

        // The first run ends after the deadline of the second, and before the third is due.
        cli.wait_for_events("reason=JobAlreadyActive", MINUTES, "Forbid");
        after("alarm", "Failed");
        std::thread::sleep(Duration::from_secs(20));
        let first = names(cli, "jobs").into_iter().find(|name| name.starts_with("extract-")).unwrap();
        stage.finish(&stage.pod(&first, None), true, "");
        stage.pod("alarm", None);
        let gap = &cli.get("cronjob", "extract")["status"]["gaps"][0];
        assert!(gap["reason"] == "ConcurrencyLimit" && gap["message"].to_string().contains(&first), "{gap}");
    });
}
