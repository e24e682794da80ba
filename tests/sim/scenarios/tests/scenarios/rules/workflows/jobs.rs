//! Interruption, cancellation, retries and dependencies by index.

use serde_json::json;
use tests::jobs::{ends, pods, wait_until};

use super::stage::on_stage;
use crate::rules::SOON;

/// The Pod's exit follows its deletion so closely that the controller sees both at once.
#[test]
fn a_pod_that_was_told_to_stop_fails_however_fast_it_exits() {
    on_stage(|stage| {
        for number in 0..10 {
            let name = format!("export-{number}");
            stage.create_job(&name, json!({"backoffLimit": 0}));
            stage.interrupt(&stage.pod(&name, None));
            ends(&stage.cli, &name, "Failed");
        }
        stage.create_job("by-code", json!({"podReplacementPolicy": "Failed"}));
        stage.interrupt(&stage.pod("by-code", None));
        ends(&stage.cli, "by-code", "Complete");
        stage.cli.wait_for_events(
            "type=Warning,involvedObject.name=by-code",
            SOON,
            "exited with code 0 after it was asked to terminate",
        );
    });
}

#[test]
fn cancelling_stops_the_pods_of_a_job_that_a_finalizer_holds() {
    on_stage(|stage| {
        stage.create_job("work", json!({}));
        stage.pod("work", None);
        stage.cli.patch("job", "work", &json!({"metadata": {"finalizers": ["example.com/audit"]}}));
        stage.cli.raftsman(&["job", "cancel", "work"]).ok();
        stage.until_no_pod("work");
    });
}

#[test]
fn every_command_follows_retries_and_handlers_run_again() {
    on_stage(|stage| {
        let cli = &stage.cli;
        stage.create_job("work", json!({"backoffLimit": 0}));
        for (name, condition) in [("page", "Failed"), ("sweep", "Finished")] {
            stage.create_job(name, json!({"dependsOn": [{"name": "work", "condition": condition}]}));
        }
        stage.finish(&stage.pod("work", None), false, "");
        for name in ["page", "sweep"] {
            stage.finish(&stage.pod(name, None), true, "");
            ends(cli, name, "Complete");
        }
        let created = ["work-r1", "page-r1", "sweep-r1"].map(|name| format!("job.batch/{name} created\n"));
        assert_eq!(cli.raftsman(&["job", "retry", "work"]).ok(), created.concat());
        assert_eq!(cli.raftsman(&["job", "suspend", "work"]).ok(), "job.batch/work-r1 suspended\n");
        ends(cli, "work-r1", "Suspended");
        stage.until_no_pod("work-r1");
        assert_eq!(cli.raftsman(&["job", "resume", "work"]).ok(), "job.batch/work-r1 resumed\n");
        stage.finish(&stage.pod("work-r1", None), false, "");
        stage.pod("page-r1", None);
        stage.pod("sweep-r1", None);

        cli.delete("job", "work");
        assert!(cli.raftsman(&["job", "retry", "work"]).ok().starts_with("job.batch/work-r2 created\n"));
        stage.finish(&stage.pod("work-r2", None), true, "");
        assert!(cli.raftsman(&["job", "watch", "work"]).ok().contains("work-r2   Complete"));
        assert_eq!(cli.raftsman(&["job", "list", "work"]).ok().lines().count(), 3);
        assert!(cli.raftsman(&["job", "graph", "work"]).ok().contains("work-r2"));
        assert_eq!(
            cli.raftsman(&["job", "cancel", "work"]).ok(),
            "job.batch/work-r1 cancelled\njob.batch/work-r2 cancelled\n"
        );
    });
}

#[test]
fn a_follower_grows_after_its_dependency_is_deleted() {
    on_stage(|stage| {
        let indexed = |size: i32| json!({"completionMode": "Indexed", "completions": size, "parallelism": size});
        stage.create_job("extract", indexed(4));
        let mut load = indexed(2);
        load["dependsOn"] = json!([{"name": "extract", "condition": "IndexComplete"}]);
        stage.create_job("load", load);
        (0..4).for_each(|index| stage.finish(&stage.pod("extract", Some(index)), true, ""));
        stage.cli.wait_for("job", "load", SOON, |job| job["status"]["dependencies"][0]["result"] == "Complete");
        stage.cli.delete("job", "extract");
        stage.cli.patch("job", "load", &json!({"spec": indexed(5)}));
        (0..5).for_each(|index| stage.finish(&stage.pod("load", Some(index)), true, ""));
        ends(&stage.cli, "load", "Complete");
    });
}

#[test]
fn a_follower_of_an_early_success_runs_what_it_can_and_says_why_it_fails() {
    on_stage(|stage| {
        let indexed = json!({"completionMode": "Indexed", "completions": 3, "parallelism": 3});
        let (mut search, mut report) = (indexed.clone(), indexed);
        search["successPolicy"] = json!({"rules": [{"succeededIndexes": "0"}]});
        stage.create_job("search", search);
        stage.finish(&stage.pod("search", Some(0)), true, "");
        ends(&stage.cli, "search", "Complete");
        report["dependsOn"] = json!([{"name": "search", "condition": "IndexComplete"}]);
        stage.create_job("report", report);
        stage.finish(&stage.pod("report", Some(0)), true, "");
        assert!(ends(&stage.cli, "report", "Failed").ends_with("met its successPolicy without the indexes 1,2"));
    });
}

#[test]
fn suspending_a_job_keeps_the_failure_count_of_an_index() {
    on_stage(|stage| {
        stage.create_job("flaky", json!({"completionMode": "Indexed", "completions": 1, "backoffLimitPerIndex": 1}));
        stage.finish(&stage.pod("flaky", Some(0)), false, "");
        stage.pod("flaky", Some(0));
        stage.cli.raftsman(&["job", "suspend", "flaky"]).ok();
        stage.until_no_pod("flaky");
        stage.cli.raftsman(&["job", "resume", "flaky"]).ok();
        stage.finish(&stage.pod("flaky", Some(0)), false, "");
        assert_eq!(stage.cli.wait_for_job("flaky", "Failed", SOON)["status"]["failed"], 2);
    });
}

#[test]
fn an_index_starts_when_the_same_one_of_the_other_job_is_complete() {
    on_stage(|stage| {
        let first = json!({"completionMode": "Indexed", "completions": 2, "parallelism": 2});
        let mut second = first.clone();
        second["dependsOn"] = json!([{"name": "first", "condition": "IndexComplete"}]);
        stage.create_job("second", second);
        stage.create_job("first", first);
        let finish = |index| ["first", "second"].map(|name| stage.finish(&stage.pod(name, Some(index)), true, ""));
        finish(1);
        let status = &wait_until(&stage.cli, "second", |status| status["completedIndexes"] == "1")["status"];
        assert_eq!(status["dependencies"][0]["state"], "Partial", "{status}");
        assert_eq!(pods(&stage.cli, "second").len(), 1);
        finish(0);
        ends(&stage.cli, "second", "Complete");
    });
}
