//! Jobs with real containers: interruption, outputs, cancellation and retries.

use serde_json::json;
use tests::cluster::{Client, Cluster, job};
use tests::patience::{eventually, seconds};

use super::super::job_semantics::until_running;
use super::stage::Stage;
use super::{ends, names};

const ONCE: &str = r#""backoffLimit": 0"#;

fn after(name: &str, script: &str, on: &str, condition: &str) -> String {
    job(name, script, &format!(r#"{ONCE}, "dependsOn": [{{"name": "{on}", "condition": "{condition}"}}]"#))
}

#[track_caller]
fn wait_for_warning(client: &Client, job: &str, words: &str) {
    client.wait_for_events(&format!("type=Warning,involvedObject.name={job}"), seconds(60), words);
}

/// The Pod's exit follows its deletion so closely that the controller sees both at once.
#[test]
fn a_pod_that_was_told_to_stop_fails_however_fast_it_exits() {
    let stage = Stage::new("interrupted");
    for number in 0..10 {
        let name = format!("export-{number}");
        stage.create_job(&name, json!({"backoffLimit": 0}));
        stage.interrupt(&stage.pod(&name, None));
        ends(&stage.cli, &name, "Failed");
    }
    stage.create_job("by-code", json!({"podReplacementPolicy": "Failed"}));
    stage.interrupt(&stage.pod("by-code", None));
    ends(&stage.cli, "by-code", "Complete");
    wait_for_warning(&stage.cli, "by-code", "exited with code 0 after it was asked to terminate");
}

#[test]
fn an_evicted_program_that_exits_zero_does_not_start_its_dependents() {
    let client = Cluster::shared("evicted");
    client.create_from(&job("export", "trap 'exit 0' TERM; echo started; sleep 600 & wait", ONCE));
    client.create_from(&after("publish", "true", "export", "Complete"));
    let pods = client.wait_for_pods("export", seconds(90), |pods| !pods.is_empty());
    let pod = pods[0]["metadata"]["name"].as_str().unwrap();
    eventually(seconds(90), || match client.logs(pod, None)? {
        logs if logs.contains("started") => Ok(()),
        logs => Err(logs),
    });

    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
    let path = format!("/api/v1/namespaces/{}/pods/{pod}/eviction", client.namespace);
    client.kubectl_with(&["create", "--raw", &path, "-f", "-"], &eviction.to_string()).ok();
    assert!(ends(&client, "publish", "Failed").contains("export that this one depends on failed"));
}

#[test]
fn variables_can_refer_to_the_index_and_to_outputs() {
    let client = Cluster::shared("env-order");
    client.create_from(&job("pick", "printf batch7 > /dev/termination-log", ""));
    let spec = r#""completionMode": "Indexed", "completions": 1, "dependsOn": [{"name": "pick"}]"#;
    let mut using: serde_json::Value = serde_json::from_str(&job("use", "echo $BOTH", spec)).unwrap();
    using["spec"]["template"]["spec"]["containers"][0]["env"] =
        json!([{"name": "BOTH", "value": "part-$(JOB_COMPLETION_INDEX) in/$(OUTPUT_PICK)"}]);
    client.create(&using);
    ends(&client, "use", "Complete");
    assert_eq!(client.kubectl(&["logs", "job/use"]).ok(), "part-0 in/batch7\n");
}

#[test]
fn an_output_arrives_whole_or_the_user_is_told() {
    let client = Cluster::shared("whole");
    let write = |bytes: usize| format!("printf %0{bytes}d 1 > /dev/termination-log");
    client.create_from(&job("fits", &write(4_095), ""));
    client.create_from(&after("reads", r#"[ ${#OUTPUT_FITS} = 4095 ] && [ -n "$OUTPUT_FITS" ]"#, "fits", "Complete"));
    client.create_from(&job("long", &write(5_000), ""));
    client.create_from(&job("binary", r"printf '\377' > /dev/termination-log", ""));
    client.create_from(&job("several", &write(1), r#""completions": 2, "parallelism": 2"#));
    for parent in ["long", "binary", "several"] {
        client.create_from(&after(
            &format!("{parent}-used"),
            &format!("echo $OUTPUT_{}", parent.to_uppercase()),
            parent,
            "Complete",
        ));
    }
    client.create_from(&after("unused", "! env | grep OUTPUT_", "long", "Complete"));
    ends(&client, "reads", "Complete");
    for parent in ["long", "binary", "several"] {
        let why = ends(&client, &format!("{parent}-used"), "Failed");
        assert!(why.contains(&format!("outputs of the Job {parent} are missing")), "{why}");
    }
    let watched = client.raftsman(&["job", "watch", "unused"]);
    assert!(watched.stderr.contains("Warning: Pods run without OUTPUT_LONG"), "{}", watched.stderr);
    watched.ok();
    wait_for_warning(&client, "long", "shorter than 4 KiB");
    client.raftsman(&["job", "retry", "long-used"]).ok();
    ends(&client, "long-used-r1", "Failed");
}

#[test]
fn cancelling_a_job_fails_it_for_its_dependents() {
    let client = Cluster::shared("cancel");
    client.create_from(&job("work", "sleep 600", ""));
    client.create_from(&after("sweep", "true", "work", "Finished"));
    client.create_from(&after("publish", "true", "work", "Complete"));
    client.create_from(&after("orphan", "true", "wrok", "Complete"));
    until_running(&client, "work", 1);
    client.wait_for("job", "work", seconds(60), |job| job["metadata"]["finalizers"].is_array());
    assert_eq!(client.raftsman(&["job", "cancel", "work"]).ok(), "job.batch/work cancelled\n");
    assert_eq!(names(&client, "jobs"), ["orphan", "publish", "sweep"]);
    ends(&client, "sweep", "Complete");
    assert!(ends(&client, "publish", "Failed").ends_with("failed: Cancelled"));
    let listed = client.raftsman(&["job", "list", "orphan", "-o", "wide"]).ok();
    assert!(listed.contains("waits for wrok; not found: wrok"), "{listed}");
}

#[test]
fn cancelling_stops_the_pods_of_a_job_that_a_finalizer_holds() {
    let stage = Stage::new("cancel-held");
    stage.create_job("work", json!({}));
    stage.pod("work", None);
    stage.cli.patch("job", "work", &json!({"metadata": {"finalizers": ["example.com/audit"]}}));
    stage.cli.raftsman(&["job", "cancel", "work"]).ok();
    stage.until_no_pod("work");
}

#[test]
fn every_command_follows_retries_and_handlers_run_again() {
    let stage = Stage::new("retried");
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
}

#[test]
fn a_follower_grows_after_its_dependency_is_deleted() {
    let stage = Stage::new("grow");
    let indexed = |size: i32| json!({"completionMode": "Indexed", "completions": size, "parallelism": size});
    stage.create_job("extract", indexed(4));
    let mut load = indexed(2);
    load["dependsOn"] = json!([{"name": "extract", "condition": "IndexComplete"}]);
    stage.create_job("load", load);
    (0..4).for_each(|index| stage.finish(&stage.pod("extract", Some(index)), true, ""));
    stage.cli.wait_for("job", "load", seconds(60), |job| job["status"]["dependencies"][0]["result"] == "Complete");
    stage.cli.delete("job", "extract");
    stage.cli.patch("job", "load", &json!({"spec": indexed(5)}));
    (0..5).for_each(|index| stage.finish(&stage.pod("load", Some(index)), true, ""));
    ends(&stage.cli, "load", "Complete");
}

#[test]
fn a_follower_of_an_early_success_runs_what_it_can_and_says_why_it_fails() {
    let stage = Stage::new("early");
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
}

#[test]
fn suspending_a_job_keeps_the_failure_count_of_an_index() {
    let stage = Stage::new("index-failures");
    stage.create_job("flaky", json!({"completionMode": "Indexed", "completions": 1, "backoffLimitPerIndex": 1}));
    stage.finish(&stage.pod("flaky", Some(0)), false, "");
    stage.pod("flaky", Some(0));
    stage.cli.raftsman(&["job", "suspend", "flaky"]).ok();
    stage.until_no_pod("flaky");
    stage.cli.raftsman(&["job", "resume", "flaky"]).ok();
    stage.finish(&stage.pod("flaky", Some(0)), false, "");
    assert_eq!(stage.cli.wait_for_job("flaky", "Failed", seconds(60))["status"]["failed"], 2);
}
